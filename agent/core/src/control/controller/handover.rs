//! Hands the VIP over in the only safe order: drop the VIP, send `Release`, transfer leadership.
//!
//! ```text
//!   Dropping --dropped--> Releasing --target and quorum, or 50 ms--> Transferring --new term--> done
//!                             `--sole voter--> MovingVote --target is sole voter--^
//! ```
//!
//! A transfer cannot be cancelled within its term, so it is repeated every 200 ms until the term
//! ends. A sole voter first moves its vote in one membership change. While that membership is
//! joint, both nodes must agree and neither owns the VIP.

use super::{Action, Controller, DropReason};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::lease::{Lease, LeaseGrants, VoterSets};
use crate::control::survivor::SegmentFault;
use crate::control::vip_check::{ObstacleKind, VipCheckState};
use crate::model::{AdminState, Failback, Role};
use crate::state::events::typed::{HandoverCause, TypedEvent};
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// A new leader waits this long before it fails back to the preferred node.
const FAILBACK_DELAY: Duration = Duration::from_secs(2);

/// A handover that takes longer is an outage.
const HANDOVER_MAX: Duration = Duration::from_secs(2);
/// Timeout for the replies to `Release`.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(50);
/// Interval between transfer attempts.
const TRANSFER_INTERVAL: Duration = Duration::from_millis(200);
/// If moving the vote has not begun within this time, this node keeps the vote and the VIP.
const VOTE_MOVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for the kernel to drop the VIP. The wait also lasts until the old lease has expired.
const DROP_TIMEOUT: Duration = Duration::from_millis(2500);

/// Why a leader hands over to another node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandoverReason {
    Operator(String),
    Shutdown,
    /// This node cannot own the VIP, for the given reason.
    NotEligible(String),
    /// This node is a witness.
    Witness,
    /// A user put this node into maintenance.
    Administrative {
        who: String,
        node: String,
    },
    /// This node of a failover-only cluster is drained.
    Drained,
    /// This node was elected during its warm-up.
    Warming,
    /// The preferred node is back.
    Failback,
    /// The Raft log has stalled for too long.
    LogStuck,
    /// This node leads but gets no quorum of lease grants.
    NoLeaseQuorum,
    /// No standby reaches the VIP on this node. The text names the likely cause.
    Unreachable(String),
}

impl HandoverReason {
    pub const fn cause(&self) -> HandoverCause {
        match self {
            Self::Operator(_) => HandoverCause::Requested,
            Self::Shutdown
            | Self::Administrative { .. }
            | Self::Drained
            | Self::Warming
            | Self::Failback => HandoverCause::Planned,
            Self::NotEligible(_)
            | Self::Witness
            | Self::LogStuck
            | Self::NoLeaseQuorum
            | Self::Unreachable(_) => HandoverCause::Fault,
        }
    }
}

impl fmt::Display for HandoverReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandoverReason::Operator(who) => write!(f, "requested by {who}"),
            HandoverReason::Shutdown => f.write_str("the agent is stopping"),
            HandoverReason::NotEligible(why) => write!(f, "this node cannot own the VIP: {why}"),
            HandoverReason::Witness => f.write_str("a witness cannot own the VIP"),
            HandoverReason::Administrative { who, node } => write!(
                f,
                "{} set {node} to {}",
                if who.is_empty() { "a user" } else { who },
                AdminState::Maintenance.word()
            ),
            HandoverReason::Unreachable(fault) => f.write_str(fault),
            HandoverReason::Drained => f.write_str("this node is drained"),
            HandoverReason::Warming => f.write_str("this node is still warming up"),
            HandoverReason::Failback => f.write_str("the preferred node is healthy again"),
            HandoverReason::LogStuck => f.write_str("the Raft log is stalled: check the disks"),
            HandoverReason::NoLeaseQuorum => f.write_str("no quorum grants the lease"),
        }
    }
}

/// A handover in progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Handover {
    to: NodeId,
    reason: HandoverReason,
    stage: HandoverStage,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
enum HandoverStage {
    /// Waiting for the drop with this number.
    Dropping {
        number: u64,
        dropped: bool,
        deadline: Instant,
    },
    Releasing {
        release: Lease,
        answered: BTreeSet<NodeId>,
    },
    MovingVote {
        began: Instant,
        retry_at: Instant,
    },
    Transferring {
        retry_at: Instant,
    },
}

impl Handover {
    /// `gone` is when this node can no longer answer for the VIP, even if the drop fails.
    fn start(now: Instant, to: NodeId, reason: HandoverReason, number: u64, gone: Instant) -> Self {
        Handover {
            to,
            reason,
            stage: HandoverStage::Dropping {
                number,
                dropped: false,
                deadline: gone.max(now + DROP_TIMEOUT),
            },
        }
    }

    pub(super) const fn target(&self) -> NodeId {
        self.to
    }

    /// Whether the transfer has been requested from the Raft library.
    const fn is_transferring(&self) -> bool {
        matches!(self.stage, HandoverStage::Transferring { .. })
    }

    /// Whether the membership change that moves the vote has been requested.
    const fn is_moving_vote(&self) -> bool {
        matches!(self.stage, HandoverStage::MovingVote { .. })
    }

    /// Whether that change has not begun in time, because the target is down or another change is
    /// in progress.
    fn is_refused(&self, now: Instant, target_votes: bool, alone: bool) -> bool {
        match self.stage {
            HandoverStage::MovingVote { began, .. } => {
                alone && !target_votes && now.saturating_since(began) > VOTE_MOVE_TIMEOUT
            }
            _ => false,
        }
    }

    pub(super) fn on_dropped(&mut self, drop: u64) {
        if let HandoverStage::Dropping {
            number, dropped, ..
        } = &mut self.stage
            && *number == drop
        {
            *dropped = true;
        }
    }

    pub(super) fn on_release_answered(&mut self, from: NodeId, release: Lease) {
        if let HandoverStage::Releasing {
            release: ours,
            answered,
        } = &mut self.stage
            && *ours == release
        {
            answered.insert(from);
        }
    }

    fn advance(
        &mut self,
        now: Instant,
        term: u64,
        me: NodeId,
        others: &BTreeSet<NodeId>,
        voters: &VoterSets,
        actions: &mut Vec<Action>,
    ) {
        if let HandoverStage::Dropping {
            dropped, deadline, ..
        } = &self.stage
            && (*dropped || now >= *deadline)
        {
            let release = Lease { term, sent: now };
            actions.push(Action::SendRelease {
                release,
                to: others.clone(),
            });
            self.stage = HandoverStage::Releasing {
                release,
                answered: BTreeSet::from([me]),
            };
        }
        if let HandoverStage::Releasing { release, answered } = &self.stage {
            let quorum = voters
                .iter()
                .all(|set| set.intersection(answered).count() > set.len() / 2);
            if (quorum && answered.contains(&self.to))
                || now.saturating_since(release.sent) >= RELEASE_TIMEOUT
            {
                self.stage = if voters.iter().all(|set| set.contains(&self.to)) {
                    HandoverStage::Transferring { retry_at: now }
                } else {
                    HandoverStage::MovingVote {
                        began: now,
                        retry_at: now,
                    }
                };
            }
        }
        if let HandoverStage::MovingVote { retry_at, .. } = &mut self.stage {
            if matches!(voters.as_slice(), [set] if set.contains(&self.to)) {
                self.stage = HandoverStage::Transferring { retry_at: now };
            } else if now >= *retry_at {
                *retry_at = now + TRANSFER_INTERVAL;
                actions.push(match voters.as_slice() {
                    [set] => Action::ChangeVoters {
                        from: set.clone(),
                        to: BTreeSet::from([self.to]),
                    },
                    // The task that began the change may have given up, and the library does not
                    // resume it.
                    _ => Action::SettleMembership { forward: true },
                });
            }
        }
        if let HandoverStage::Transferring { retry_at } = &mut self.stage
            && now >= *retry_at
        {
            *retry_at = now + TRANSFER_INTERVAL;
            actions.push(Action::Transfer { to: self.to });
        }
    }

    pub(super) fn next_deadline(&self) -> Instant {
        match &self.stage {
            HandoverStage::Dropping { deadline, .. } => *deadline,
            HandoverStage::Releasing { release, .. } => release.sent + RELEASE_TIMEOUT,
            HandoverStage::MovingVote { retry_at, .. }
            | HandoverStage::Transferring { retry_at } => *retry_at,
        }
    }
}

impl Controller {
    pub(super) fn start_handover(
        &mut self,
        now: Instant,
        to: Option<NodeId>,
        reason: HandoverReason,
        actions: &mut Vec<Action>,
    ) {
        let Some(to) = to.or_else(|| self.best_successor()) else {
            return;
        };
        if !self.leads()
            || self.handover.is_some()
            || self.survival.is_serving()
            || to == self.settings.me
            || !(self.raft.votes_throughout(to) || self.can_receive_vote(now, to))
            || (reason != HandoverReason::Shutdown
                && (self.vote_transfer_may_stall(to) || self.disks_prevent_handover(now)))
        {
            return;
        }
        actions.push(Action::Propose(self.facts.record(TypedEvent::Handover {
            from: self.facts.node_name(self.settings.me),
            to: self.facts.node_name(to),
            cause: reason.cause(),
            reason: reason.to_string(),
        })));
        self.moved_at = Some((now, self.raft.term));
        // The order is drop, release, transfer, even if this node does not own the VIP. With any
        // fence, the VIP is gone when the grants behind the lease expire.
        let beyond = self.settings.promise.saturating_sub(self.settings.lease);
        // After a failed check, an earlier drop may still be pending.
        let granted = self.hold.until(&self.raft.voters);
        let until = self.holding.take().map(|h| h.until);
        let until = until.or(granted.filter(|_| self.has_held));
        let gone = until.map_or(now, |until| until + beyond);
        self.drop_addresses(DropReason::Handover, actions);
        self.hold.release();
        self.handover = Some(Handover::start(now, to, reason, self.drops, gone));
    }

    /// When the last handover that this node knows of began, and whether it is still under way. It
    /// is until the new owner is recorded and has heard from the other nodes.
    pub fn last_handover(&self, now: Instant) -> Option<(Instant, bool)> {
        let (at, term) = self.moved_at?;
        let owner = self
            .facts
            .holder
            .as_ref()
            .map(|h| (Some(h.node), h.epoch.0));
        let is_recorded =
            self.raft.term > term && owner == Some((self.raft.leader, self.raft.term));
        let mut others = self
            .other_voters()
            .chain(self.raft.learners.iter().copied());
        let has_heard = others.all(|n| self.hold.heard(n).is_some())
            || now.saturating_since(self.led_since) > self.settings.promise;
        let is_over = is_recorded && (!self.leads() || (self.holding.is_some() && has_heard));
        Some((at, !is_over && now.saturating_since(at) < HANDOVER_MAX))
    }

    pub(super) fn advance_handover(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let Some(target) = self.handing_over_to() else {
            return;
        };
        // The library cannot cancel a transfer, and a non-voter never wins one. A sole voter can
        // still abort, but not once its vote is being moved.
        let votes = self.raft.votes_throughout(target);
        let can_vote = votes || (self.is_only_voter() && self.raft.learners.contains(&target));
        let given_up = |h: &Handover| {
            !h.is_transferring()
                && (!(can_vote || h.is_moving_vote())
                    || h.is_refused(now, votes, self.is_only_voter()))
        };
        if self.handover.as_ref().is_some_and(given_up) {
            self.handover = None;
            self.hold = LeaseGrants::resumed(self.raft.term, now);
            return;
        }
        let others = self.other_voters().chain([target]).collect();
        if let Some(h) = &mut self.handover {
            h.advance(
                now,
                self.raft.term,
                self.settings.me,
                &others,
                &self.raft.voters,
                actions,
            );
        }
    }

    pub(super) fn consider_handover(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let reason = self.handover_reason(now);
        if let Some((to, reason)) = reason {
            self.start_handover(now, to, reason, actions);
        }
    }

    fn handover_reason(&mut self, now: Instant) -> Option<(Option<NodeId>, HandoverReason)> {
        let settled = now.saturating_since(self.led_since) > self.settings.promise * 2;
        if self.log_is_stuck(now) {
            return Some((self.fallback_successor(), HandoverReason::LogStuck));
        }
        if settled
            && now.saturating_since(self.quorum_seen) > self.settings.promise * 2
            && self.successors_known()
        {
            return Some((None, HandoverReason::NoLeaseQuorum));
        }
        if self.raft.applied_term != self.raft.term {
            return None;
        }
        let wanted = if self.own.never_owns_vip() {
            HandoverReason::NotEligible(self.own.why_not.clone())
        } else if self.settings.role == Role::Witness {
            HandoverReason::Witness
        } else if !self.own.eligible && (settled || self.holding.is_none_or(|h| h.last_resort)) {
            // A leader that has never been able to serve only prolongs the outage by waiting.
            HandoverReason::NotEligible(self.own.why_not.clone())
        } else if self.is_worse_connected_than_successor(now) {
            HandoverReason::NotEligible(SegmentFault::NoHost.to_string())
        } else if let Some(order) = self
            .facts
            .node_admin
            .get(&self.settings.me)
            .filter(|a| a.state == AdminState::Maintenance)
        {
            // A drained node can still forward, and moving the VIP would reset the sessions of all
            // servers. Moving it to another node in maintenance gains nothing.
            let to = self
                .fallback_successor()
                .filter(|to| self.facts.admin_of(*to) < AdminState::Maintenance);
            let (who, node) = (order.by.clone(), self.facts.node_name(self.settings.me));
            return to.map(|to| (Some(to), HandoverReason::Administrative { who, node }));
        } else if let Some((to, reason)) = self.application_handover(now) {
            return Some((Some(to), reason));
        } else {
            return self
                .failback(now)
                .map(|to| (Some(to), HandoverReason::Failback));
        };
        let to = match self.fallback_successor() {
            None if settled => self.better_last_resort(),
            to => to,
        };
        to.map(|to| (Some(to), wanted))
    }

    /// A node whose check fails, but which would serve better than this one. Only the leader can
    /// own the VIP, so it must make way for that node.
    pub(super) fn better_last_resort(&self) -> Option<NodeId> {
        let worst = match (self.settings.role, self.own.vip_check()) {
            (Role::Witness, _) | (_, Some(VipCheckState::Barred)) => VipCheckState::Impaired,
            (_, Some(VipCheckState::Impaired)) => VipCheckState::Failing,
            _ => return None,
        };
        self.failing_successor(worst)
    }

    /// The successor of a stopping leader. A node whose check fails will do, because a sole voter
    /// would otherwise take the quorum with it.
    pub fn successor_at_shutdown(&self) -> Option<NodeId> {
        self.fallback_successor()
            .or_else(|| self.failing_successor(VipCheckState::Barred))
    }

    /// The best node that the checks of the virtual IPs make ineligible, with `worst` as the limit.
    fn failing_successor(&self, worst: VipCheckState) -> Option<NodeId> {
        let ranked = self.electable_servers().filter_map(|n| {
            let report = self.reports.get(&n)?;
            // A disk that seems full may still take a vote.
            let disk = (report.obstacle == ObstacleKind::Disk).then_some(VipCheckState::Impaired);
            let state = report.vip_check().or(disk)?;
            (state <= worst).then(|| (state, self.facts.admin_of(n), n))
        });
        ranked.min().map(|(_, _, node)| node)
    }

    fn failback(&mut self, now: Instant) -> Option<NodeId> {
        let Failback::Auto { prefer, hold_down } = &self.facts.config.failback else {
            return None;
        };
        let preferred = self.facts.member_named(prefer)?.id;
        if preferred == self.settings.me
            || self.gave_up_vip(preferred)
            || self.is_warming(preferred)
            || crate::control::drill::is_running(&self.facts)
            || !self
                .successors()
                .any(|n| n == preferred && self.facts.may_lead(n))
        {
            self.preferred_since = None;
            return None;
        }
        let since = *self.preferred_since.get_or_insert(now);
        (now.saturating_since(since) >= *hold_down
            && now.saturating_since(self.led_since) > FAILBACK_DELAY)
            .then_some(preferred)
    }

    fn successors_known(&self) -> bool {
        self.other_voters()
            .any(|n| self.reports.get(&n).is_some_and(|r| r.eligible))
    }

    /// The best ready successor.
    pub fn best_successor(&self) -> Option<NodeId> {
        self.fallback_successor()
            .filter(|n| self.facts.may_lead(*n))
    }

    /// The successor when the VIP cannot stay here. It may be drained or in maintenance, because
    /// such a node can still forward, which is better than an outage.
    pub fn fallback_successor(&self) -> Option<NodeId> {
        // The node with the longest log takes over fastest.
        self.successors().min_by_key(|n| {
            let matched = self.raft.matched.get(n).copied().unwrap_or(0);
            (
                self.survival.awaits_segment() && self.reaches_no_host(*n),
                self.facts.admin_of(*n),
                self.vote_transfer_may_stall(*n),
                self.gave_up_vip(*n),
                self.is_warming(*n),
                Reverse(matched),
                *n,
            )
        })
    }

    /// Checks whether a user may move the VIP to `node`.
    ///
    /// # Errors
    /// Why the VIP would not move or would not stay there, with the remedy.
    pub fn may_take_over(&self, node: NodeId) -> Result<(), String> {
        let name = self.facts.node_name(node);
        if !self.facts.is_server(node) {
            return Err(format!("{name} is a witness and cannot own the VIP"));
        }
        if !self.raft.votes_throughout(node) && !self.is_successor_without_vote(node) {
            return Err(format!(
                "{name} is not a voter yet: wait until it has caught up (`ha-cli status`)"
            ));
        }
        self.check_admin_state(node, &name)?;
        if self.lacks_write_quorum() {
            return Err("too few voters can write to their disks to elect another owner: repair the disks that `ha-cli status` names".to_owned());
        }
        match self.reports.get(&node) {
            Some(report) if !report.eligible => {
                Err(format!("{name} cannot own the VIP: {}", report.why_not))
            }
            Some(_) if self.vote_transfer_may_stall(node) => Err(format!(
                "the link to {name} is unstable or has only just recovered: try again in a few seconds"
            )),
            Some(_) if !self.unreachable().contains(&node) => Ok(()),
            _ => Err(format!(
                "{name} is unreachable or has just started: try again in a second"
            )),
        }
    }

    /// Refuses a node in maintenance, and a drained node if another node is ready.
    fn check_admin_state(&self, node: NodeId, name: &str) -> Result<(), String> {
        let Some(order) = self.facts.node_admin.get(&node) else {
            return Ok(());
        };
        let by = match order.by.as_str() {
            "" => String::new(),
            by => format!(" (by {by})"),
        };
        let me = self.settings.me;
        let another_is_ready =
            (self.own.eligible && self.facts.may_lead(me)) || self.best_successor().is_some();
        match order.state {
            AdminState::Maintenance => Err(format!(
                "{name} is in maintenance{by} and would hand the VIP back immediately: run `ha-cli ready {name}` first"
            )),
            AdminState::Drain if another_is_ready => Err(format!(
                "{name} is drained{by} and another node can own the VIP: run `ha-cli ready {name}` first"
            )),
            AdminState::Drain | AdminState::Ready => Ok(()),
        }
    }

    /// The electable servers that are eligible.
    pub(super) fn successors(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.electable_servers()
            .filter(|n| self.reports.get(n).is_some_and(|r| r.eligible))
    }

    /// Reachable servers: the voters, and the learners to which a sole voter can move its vote.
    fn electable_servers(&self) -> impl Iterator<Item = NodeId> + '_ {
        let silent = self.unreachable();
        let voters: BTreeSet<NodeId> = self.other_voters().collect();
        let learners = self.raft.learners.iter().copied();
        let could_vote = learners.filter(|n| self.is_successor_without_vote(*n));
        voters
            .into_iter()
            .filter(move |n| !silent.contains(n) && self.raft.votes_throughout(*n))
            .chain(could_vote)
            .filter(|n| self.facts.is_server(*n))
    }

    /// Whether this sole voter could move its vote to `node`, as of the latest lease.
    fn is_successor_without_vote(&self, node: NodeId) -> bool {
        self.can_receive_vote(self.newest_lease(), node)
    }

    /// Whether a handover would move the only vote over an unstable link. That change cannot be
    /// undone, and the VIP is down until both nodes have committed it.
    pub(super) fn vote_transfer_may_stall(&self, to: NodeId) -> bool {
        self.is_only_voter()
            && !self
                .links
                .is_stable(self.newest_lease(), to, self.settings.promise)
    }

    fn newest_lease(&self) -> Instant {
        self.hold
            .newest(&self.raft.voters)
            .unwrap_or(self.led_since)
    }
}
