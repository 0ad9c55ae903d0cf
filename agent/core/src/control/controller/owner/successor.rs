//! Chooses the node that gets the VIP in a handover.

use super::candidate::{Candidate, Urgency};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::survivor::SegmentTiming;
use crate::control::vip_check::VipCheckState;
use crate::model::{AdminState, Role};

/// Why a user may not move the VIP to a node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TakeoverRefusal {
    #[error("{name} is a witness and cannot own the VIP")]
    Witness { name: String },
    #[error(
        "{name} is a learner, not a voter: choose a follower from `ha-cli status`, or wait if it is still catching up"
    )]
    NotVoter { name: String },
    #[error(
        "the link to {name} is unstable or has only just recovered: try again in a few seconds"
    )]
    UnstableLink { name: String },
    #[error("{name} is unreachable or has just started: try again in a second")]
    Unreachable { name: String },
    #[error(
        "too few voters can write to their disks to elect another owner: repair the disks that `ha-cli status` names"
    )]
    NoWriteQuorum,
    #[error("{name} cannot own the VIP: {reason}")]
    Ineligible { name: String, reason: String },
    #[error("{name} is in maintenance{} and would hand the VIP back immediately: run `ha-cli ready {name}` first", attribution(.by))]
    InMaintenance { name: String, by: String },
    #[error("{name} is drained{} and another node can own the VIP: run `ha-cli ready {name}` first", attribution(.by))]
    Drained { name: String, by: String },
}

fn attribution(user: &str) -> String {
    match user {
        "" => String::new(),
        user => format!(" (by {user})"),
    }
}

/// The best candidate, if it suits the urgency. A move never passes over a better node.
pub fn choose(cx: &Context<'_>, urgency: Urgency) -> Option<NodeId> {
    let best = candidates(cx).min()?;
    best.suits(cx, urgency).then_some(best.node)
}

/// The best node that a user could also have named, for a requested move without a target.
pub fn choose_for_user(cx: &Context<'_>) -> Option<NodeId> {
    let permitted = candidates(cx).filter(|candidate| may_take_over(cx, candidate.node).is_ok());
    permitted.min().map(|best| best.node)
}

/// Whether a move with this urgency may go to `node`, although another node may be better.
pub fn accepts(cx: &Context<'_>, node: NodeId, urgency: Urgency) -> bool {
    is_electable(cx, node) && Candidate::of(cx, node).suits(cx, urgency)
}

pub fn candidates(cx: &Context<'_>) -> impl Iterator<Item = Candidate> {
    let electable = cx.other_members().filter(|node| is_electable(cx, *node));
    electable.map(|node| Candidate::of(cx, node))
}

/// The urgency of a leader that cannot serve. Only the leader can own the VIP, so it must make way
/// even for a node that merely has a lesser obstacle.
pub fn urgency_of_ineligible(cx: &Context<'_>) -> Urgency {
    match (cx.settings.role, cx.own.vip_check()) {
        (Role::Witness, _) | (_, Some(VipCheckState::Barred)) => {
            Urgency::LastResort(VipCheckState::Impaired)
        }
        (_, Some(VipCheckState::Impaired)) => Urgency::LastResort(VipCheckState::Failing),
        _ => Urgency::Forced,
    }
}

/// The survivor, once it can be elected. As the leader, it keeps its connections and its verdicts.
pub fn survivor(cx: &Context<'_>, now: Instant) -> Option<NodeId> {
    let node = cx.survival.offered_to(cx, now)?;
    let has_log = cx.raft.matched.get(&node) >= Some(&cx.raft.committed);
    (has_log && accepts(cx, node, Urgency::Forced)).then_some(node)
}

/// Whether `to` may not have read this owner's beacon yet. It would then listen for a survivor for
/// seconds before it takes the VIP, so a move that can wait does.
pub fn may_lack_beacon(cx: &Context<'_>, now: Instant, to: NodeId) -> bool {
    // A node distrusts the frames of its first round, and reads the beacon of the next one.
    let read_within = SegmentTiming::of(cx.settings.failover_timeout).round * 5 / 2;
    let resumed_at = cx.term.links.resumed_at(to);
    let has_just_returned = resumed_at.is_some_and(|at| now < at + read_within);
    // Without the VIP, this node sends no owner's beacon to wait for.
    let sends_beacons = cx.survival.is_possible() && cx.ownership.holding().is_some();
    sends_beacons && (has_just_returned || cx.survival.is_newly_elected(now))
}

/// Whether no answer of `to` to a `Lease` is overdue. A handover to a node that has just died stops
/// the VIP until it times out, so a move that can wait does.
pub fn is_answering(cx: &Context<'_>, to: NodeId) -> bool {
    let overdue_before = cx
        .newest_lease()
        .saturating_sub(cx.settings.lease_overdue_after());
    cx.term.grants.heard(to) >= Some(overdue_before)
}

/// Checks whether a user may move the VIP to `node`.
pub fn may_take_over(cx: &Context<'_>, node: NodeId) -> Result<(), TakeoverRefusal> {
    let name = cx.facts.node_name(node);
    if !cx.facts.is_server(node) {
        return Err(TakeoverRefusal::Witness { name });
    }
    if !cx.raft.votes_throughout(node) && !can_receive_vote(cx, cx.newest_lease(), node) {
        // A sole voter would give its vote to that learner, if the learner answered.
        if cx.is_only_voter() && !cx.is_reachable(cx.newest_lease(), node) {
            return Err(TakeoverRefusal::Unreachable { name });
        }
        return Err(TakeoverRefusal::NotVoter { name });
    }
    check_admin_state(cx, node, &name)?;
    if cx.lacks_write_quorum() {
        return Err(TakeoverRefusal::NoWriteQuorum);
    }
    match cx.term.reports.get(&node) {
        Some(report) if !report.eligible => Err(TakeoverRefusal::Ineligible {
            name,
            reason: report.why_not.clone(),
        }),
        Some(_) if vote_transfer_may_stall(cx, node) => Err(TakeoverRefusal::UnstableLink { name }),
        Some(_) if is_answering(cx, node) && !cx.find_unreachable().contains(&node) => Ok(()),
        _ => Err(TakeoverRefusal::Unreachable { name }),
    }
}

/// Refuses a node in maintenance, and a drained node if another node is ready.
fn check_admin_state(cx: &Context<'_>, node: NodeId, name: &str) -> Result<(), TakeoverRefusal> {
    let Some(order) = cx.facts.node_admin.get(&node) else {
        return Ok(());
    };
    let (name, by) = (name.to_owned(), order.by.clone());
    let me = cx.settings.me;
    let another_is_ready =
        (cx.own.eligible && cx.facts.may_lead(me)) || choose(cx, Urgency::Advisable).is_some();
    match order.state {
        AdminState::Maintenance => Err(TakeoverRefusal::InMaintenance { name, by }),
        AdminState::Drain if another_is_ready => Err(TakeoverRefusal::Drained { name, by }),
        AdminState::Drain | AdminState::Ready => Ok(()),
    }
}

/// Whether `node` is another reachable server that votes, or can get this sole voter's vote.
fn is_electable(cx: &Context<'_>, node: NodeId) -> bool {
    let votes = cx.raft.votes_throughout(node) && cx.unreachable_nodes().all(|n| n != node);
    (votes || can_receive_vote(cx, cx.newest_lease(), node))
        && node != cx.settings.me
        && cx.facts.is_server(node)
        && !cx.is_stopping(node)
}

/// Whether a handover would move the only vote over an unstable link. That change cannot be
/// undone, and the VIP is down until both nodes have committed it.
pub fn vote_transfer_may_stall(cx: &Context<'_>, to: NodeId) -> bool {
    cx.is_only_voter()
        && !cx
            .term
            .links
            .is_stable(cx.newest_lease(), to, cx.settings.failover_timeout)
}

/// Whether this node is the only voter and can move its vote to `node`.
pub fn can_receive_vote(cx: &Context<'_>, now: Instant, node: NodeId) -> bool {
    cx.is_only_voter()
        && cx.raft.learners.contains(&node)
        && cx.facts.members.contains_key(&node)
        && cx.standing(now, node).can_commit()
}
