//! Chooses the voters among the reachable nodes so as to maximise fault tolerance.
//!
//! ```text
//!   {A,B,C} --A and B miss C for voter_timeout--> {A}, B is a learner --C is stable--> {A,B,C}
//! ```
//!
//! A failed voter counts against every majority, so it loses its vote after
//! [`voter_timeout`](crate::model::ClusterConfig::voter_timeout). The cluster moves to the best set
//! of live nodes in one step. Passing through {A, B} would be worse, because the failure of either
//! would stop it. A demoted voter becomes a learner and regains its vote once it is reachable and
//! caught up.
//!
//! Sets are ranked by the number of arbitrary failures that they tolerate and, if that is zero, by
//! how few nodes are critical. Voter sets therefore have an odd size, a cluster of two has one
//! voter, and no change is made without a gain.
//!
//! A planned [`absence`] delays the change to one voter, and a clean stop can bring it forward.
//!
//! See `docs/dev/design.md#automatic-voter-changes`.

use super::{absence, possible_owners};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::Action;
use crate::control::controller::context::Context;
use crate::control::controller::inputs::Inputs;
use crate::control::controller::proposal::Proposal;
use crate::model::Role;
use crate::state::command::Command;
use crate::state::restarts::Restart;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The leader's record of node availability.
#[derive(Debug, Default)]
pub struct Voters {
    /// When each unreachable node became unreachable.
    unreachable_since: BTreeMap<NodeId, Instant>,
    /// Voters that were stopping when they were last reachable. A restart erases the report before
    /// the node is reachable again.
    stopped: BTreeSet<NodeId>,
    /// Since when each learner has been reachable and caught up.
    steady_since: BTreeMap<NodeId, Instant>,
    /// Nodes that were unreachable or demoted. They must be stable for a while before promotion.
    returning: BTreeSet<NodeId>,
    /// The last requested voters.
    asked: Proposal<BTreeSet<NodeId>>,
    /// The reason for that request, for the event that reports its completion.
    reason: String,
    /// When this leader first saw the joint membership, or last tried to settle it.
    joint_since: Option<Instant>,
}

/// The fault tolerance of a voter set. Greater is better.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ToleranceScore {
    /// Number of arbitrary live voters that may fail.
    deaths: usize,
    /// If `deaths` is zero, the number of voters that must all stay up.
    critical: Reverse<usize>,
}

impl ToleranceScore {
    /// `None` if the set has no quorum.
    fn of(voters: usize, live: usize) -> Option<ToleranceScore> {
        let deaths = live.checked_sub(voters / 2 + 1)?;
        let critical = Reverse(if deaths == 0 { live } else { 0 });
        Some(ToleranceScore { deaths, critical })
    }
}

/// How to count a reachable voter that has not caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LagPolicy {
    /// As missing, because it cannot commit anything until it catches up.
    IsMissing,
    /// As present, because a user waits for it.
    IsForgiven,
}

/// The cluster's current fault tolerance.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FaultTolerance {
    /// Number of arbitrary voters that may fail without an outage.
    pub deaths: usize,
    /// If `deaths` is zero, the nodes whose failure causes an outage.
    pub critical: BTreeSet<NodeId>,
    /// There is only one voter. Committed changes are only on its disk and on those of caught-up
    /// learners.
    pub alone: bool,
    /// The only running node that can own the VIP, if more voters would not help.
    pub sole_owner: Option<NodeId>,
    /// How many of the `deaths` cost the quorum, so that a survivor serves.
    pub without_quorum: usize,
}

/// Why the voters cannot change now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VoterChangeRefusal {
    #[error(
        "the VIP owner's lease from before the timing change has not expired: try again in 10 seconds"
    )]
    LongerLease,
    #[error("no quorum: only {} of {voters} voters are reachable and caught up. Bring back {} first", .voters - .missing.len(), .missing.join(", "))]
    NoQuorum { voters: usize, missing: Vec<String> },
}

impl Voters {
    /// Starts a term. Any of the `learners` may be a demoted voter.
    pub fn new(learners: BTreeSet<NodeId>) -> Self {
        Voters {
            returning: learners,
            ..Voters::default()
        }
    }

    /// Changes the voters if that increases fault tolerance.
    pub fn reconcile(&mut self, cx: &Context<'_>, now: Instant, actions: &mut Vec<Action>) {
        self.watch(cx, now);
        let [current] = cx.raft.voters.as_slice() else {
            return;
        };
        if self.asked.value() == Some(current) {
            self.asked = Proposal::default();
            let mut names: Vec<String> = current.iter().map(|n| cx.facts.node_name(*n)).collect();
            names.sort();
            let vote = if current.len() == 1 {
                "is now the only voter"
            } else {
                "are now the voters"
            };
            actions.push(Action::Propose(Command::Note {
                kind: "member".to_owned(),
                text: format!("{} {vote}: {}", names.join(", "), self.reason),
            }));
        }
        if cx.raft.applied_term != cx.raft.term || cx.holds_longer_lease(now) {
            return;
        }
        let is_in_step = |n| cx.standing(now, n).can_commit();
        let with_owner = possible_owners::voters_with_an_owner(cx, now, current, is_in_step);
        let Some((to, why)) = with_owner.or_else(|| self.better_voters(cx, now, current)) else {
            return;
        };
        if !self.asked.attempt(now, to.clone()) {
            return;
        }
        let from = current.clone();
        let gone = from.difference(&to).filter(|n| !cx.is_reachable(now, **n));
        let gone: Vec<NodeId> = gone.copied().collect();
        self.returning.extend(gone);
        self.reason = why;
        actions.push(Action::ChangeVoters { from, to });
    }

    fn watch(&mut self, cx: &Context<'_>, now: Instant) {
        let (known, unreachable) = (&mut self.unreachable_since, cx.unreachable);
        known.retain(|n, _| unreachable.contains(n));
        for n in unreachable {
            known.entry(*n).or_insert(now);
        }
        for node in cx.other_voters().filter(|n| cx.is_reachable(now, *n)) {
            match cx.is_stopping(node) {
                true => self.stopped.insert(node),
                false => self.stopped.remove(&node),
            };
        }
        let steady: BTreeSet<NodeId> = cx
            .raft
            .learners
            .iter()
            .copied()
            .filter(|n| cx.standing(now, *n).can_commit())
            .collect();
        let unsteady = self.steady_since.keys().filter(|n| !steady.contains(n));
        self.returning.extend(unsteady.copied());
        self.steady_since.retain(|n, _| steady.contains(n));
        for n in &steady {
            self.steady_since.entry(*n).or_insert(now);
        }
    }

    /// Whether `node` has been unreachable from here for `timeout`, and no reachable voter hears
    /// it.
    fn is_gone(&self, cx: &Context<'_>, now: Instant, node: NodeId, timeout: Duration) -> bool {
        self.unreachable_since
            .get(&node)
            .is_some_and(|since| now.saturating_since(*since) >= timeout)
            && absence::is_absent(cx, now, node)
    }

    /// With survivors, any node serves anyway, and the wait would only add a dependency on the standby.
    fn is_expected_back(&self, cx: &Context<'_>, node: NodeId) -> bool {
        absence::is_enabled(cx)
            && !cx.facts.survivors_possible()
            && (self.stopped.contains(&node) || cx.facts.is_under_maintenance(node))
    }

    /// Learners that may be promoted: reachable, caught up and, if returning, stable for long
    /// enough.
    fn promotable(&self, cx: &Context<'_>, now: Instant) -> impl Iterator<Item = NodeId> {
        self.steady_since.iter().filter_map(move |(n, since)| {
            let steady = !self.returning.contains(n)
                || now.saturating_since(*since) >= cx.settings.steady_for;
            (steady && cx.facts.members.contains_key(n)).then_some(*n)
        })
    }

    /// A voter set with a higher fault tolerance than `current`, and the reason for the change.
    fn better_voters(
        &self,
        cx: &Context<'_>,
        now: Instant,
        current: &BTreeSet<NodeId>,
    ) -> Option<(BTreeSet<NodeId>, String)> {
        let timeout = cx.facts.voter_timeout();
        let mut joiners: Vec<NodeId> = self.promotable(cx, now).collect();
        if timeout.is_zero() {
            return promote_all(cx, current, joiners);
        }
        joiners.sort_by_key(|n| !cx.is_possible_owner(*n));
        let live: BTreeSet<NodeId> = current
            .iter()
            .copied()
            .filter(|n| cx.standing(now, *n).can_commit())
            .collect();
        let current_score = ToleranceScore::of(current.len(), live.len())?;
        let is_urgent = absence::must_shrink(cx, now, cx.own.is_stopping);
        let mut timeout = if is_urgent { Duration::ZERO } else { timeout };
        // A voter that has just returned may still count as timed out.
        let gone: BTreeSet<NodeId> = current
            .difference(&live)
            .copied()
            .filter(|n| self.is_gone(cx, now, *n, timeout))
            .collect();
        let undecided = current.len() - live.len() - gone.len();
        // While any voter is unreachable but not yet timed out, no voter is demoted.
        let may_shrink = undecided == 0 && (is_urgent || may_be_sole_voter(cx));
        let mut pool: Vec<NodeId> = if may_shrink {
            live.clone()
        } else {
            current.clone()
        }
        .into_iter()
        .collect();
        pool.sort_by_key(|n| (*n != cx.settings.me, !cx.is_possible_owner(*n)));
        let keep_at_least = if may_shrink { 1 } else { pool.len() };
        pool.extend(joiners.iter().filter(|n| !current.contains(n)));
        let sizes = keep_at_least..=pool.len().min(cx.settings.voters_max.max(keep_at_least));
        let best = sizes.filter_map(|size| {
            let set: BTreeSet<NodeId> = pool[..size].iter().copied().collect();
            let dead = set
                .iter()
                .filter(|n| current.contains(n) && !live.contains(n))
                .count();
            Some((ToleranceScore::of(size, size - dead)?, Reverse(size), set))
        });
        let (score, _, best) = best.max_by(|a, b| (a.0, a.1).cmp(&(b.0, b.1)))?;
        if score <= current_score || may_change_to(cx, now, &best, LagPolicy::IsMissing).is_err() {
            return None;
        }
        if best.len() == 1 && !is_urgent && gone.iter().any(|n| self.is_expected_back(cx, *n)) {
            timeout = Restart::OVERDUE_AFTER;
            if !gone.iter().all(|n| self.is_gone(cx, now, *n, timeout)) {
                return None;
            }
        }
        let joined: Vec<NodeId> = best.difference(current).copied().collect();
        let why = if is_urgent {
            "an agent is stopping, and the quorum would have been lost".to_owned()
        } else if let Some(dead) = gone.first() {
            format!(
                "{} has been unreachable for {}",
                cx.facts.node_name(*dead),
                crate::base::time::format_duration(timeout)
            )
        } else if joined.is_empty() {
            "more voters would lower the fault tolerance".to_owned()
        } else {
            caught_up(cx, &joined)
        };
        Some((best, why))
    }

    /// This node's own changes leave the joint state within milliseconds. A change begun by an
    /// earlier leader would stay joint forever and block all further changes.
    pub fn settle_membership(&mut self, inputs: &Inputs, now: Instant, actions: &mut Vec<Action>) {
        if inputs.raft.voters.len() < 2 || inputs.raft.applied_term != inputs.raft.term {
            self.joint_since = None;
            return;
        }
        let since = *self.joint_since.get_or_insert(now);
        if now.saturating_since(since) < JOINT_MAX {
            return;
        }
        self.joint_since = Some(now);
        // The VIP owner must not be removed, so a change that removes this node is reverted. The
        // user was told that it failed and can repeat it.
        let forward = inputs
            .raft
            .voters
            .last()
            .is_some_and(|target| target.contains(&inputs.settings.me));
        actions.push(Action::SettleMembership { forward });
    }
}

/// Without demotion, every learner is promoted while there is room.
fn promote_all(
    cx: &Context<'_>,
    current: &BTreeSet<NodeId>,
    mut joiners: Vec<NodeId>,
) -> Option<(BTreeSet<NodeId>, String)> {
    joiners.truncate(cx.settings.voters_max.saturating_sub(current.len()));
    let to = current | &joiners.iter().copied().collect();
    // Two voters are less available than one, so the second waits for a third member, unless the
    // configuration asks for every node to vote.
    let awaits_third =
        to.len() == 2 && cx.facts.members.len() > 2 && cx.facts.config.voter_timeout.is_none();
    (!joiners.is_empty() && !awaits_third).then(|| (to, caught_up(cx, &joiners)))
}

fn caught_up(cx: &Context<'_>, joined: &[NodeId]) -> String {
    let names: Vec<String> = joined.iter().map(|n| cx.facts.node_name(*n)).collect();
    format!("{} caught up", names.join(" and "))
}

/// The fault tolerance if the `reverted` nodes count as failed. They still grant leases, but
/// they store no changes and cannot be elected.
pub fn fault_tolerance_without(
    cx: &Context<'_>,
    now: Instant,
    reverted: &BTreeSet<NodeId>,
) -> Option<FaultTolerance> {
    let sets = &cx.raft.voters;
    if !cx.leads() || sets.is_empty() {
        return None;
    }
    let mut found: Option<FaultTolerance> = None;
    for set in sets {
        let live: BTreeSet<NodeId> = set
            .iter()
            .copied()
            .filter(|n| cx.standing(now, *n).counts_for_lease() && !reverted.contains(n))
            .collect();
        let cannot_vote = |n: &&NodeId| !cx.standing(now, **n).can_vote();
        let without_vote = live.iter().filter(cannot_vote).count();
        let deaths = ToleranceScore::of(set.len(), live.len())?
            .deaths
            .saturating_sub(without_vote);
        // A restarted node is critical only if there is no quorum without it.
        let mut granting = live.clone();
        granting.retain(|n| cx.is_reachable(now, *n));
        let has_quorum = granting.len() > set.len() / 2;
        let needed = if has_quorum { granting } else { live };
        let fault_tolerance = FaultTolerance {
            deaths,
            critical: if deaths == 0 { needed } else { BTreeSet::new() },
            alone: set.len() == 1,
            ..FaultTolerance::default()
        };
        // A joint membership needs a quorum in both halves.
        found = Some(match found {
            None => fault_tolerance,
            Some(other) => FaultTolerance {
                deaths: deaths.min(other.deaths),
                critical: &fault_tolerance.critical | &other.critical,
                alone: fault_tolerance.alone && other.alone,
                ..FaultTolerance::default()
            },
        });
    }
    let is_live = |n| cx.is_reachable(now, n) && !reverted.contains(&n);
    found.map(|found| possible_owners::limit_to_owners(cx, found, is_live))
}

/// Checks that a change to `target` can commit and leaves a quorum. In each voter set involved,
/// a majority must answer a `Lease` and be caught up. A node's log position alone does not show
/// that it is alive.
pub fn may_change_to(
    cx: &Context<'_>,
    now: Instant,
    target: &BTreeSet<NodeId>,
    behind: LagPolicy,
) -> Result<(), VoterChangeRefusal> {
    if cx.holds_longer_lease(now) {
        return Err(VoterChangeRefusal::LongerLease);
    }
    for set in cx.raft.voters.iter().chain([target]) {
        let missing: Vec<NodeId> = set
            .iter()
            .copied()
            .filter(|n| match behind {
                LagPolicy::IsMissing => !cx.standing(now, *n).can_commit(),
                LagPolicy::IsForgiven => !cx.standing(now, *n).can_vote(),
            })
            .collect();
        if (set.len() - missing.len()) * 2 <= set.len() {
            let names: Vec<String> = missing.iter().map(|n| cx.facts.node_name(*n)).collect();
            return Err(VoterChangeRefusal::NoQuorum {
                voters: set.len(),
                missing: names,
            });
        }
    }
    Ok(())
}

/// Whether this node may become the only voter: it owns the VIP and can keep it.
fn may_be_sole_voter(cx: &Context<'_>) -> bool {
    cx.settings.role == Role::Server
        && cx.ownership.holding().is_some()
        && cx.own.eligible
        && cx.facts.may_lead(cx.settings.me)
}

/// Members that neither the VIP owner nor a majority of each voter set can reach. Includes
/// unreachable learners, because demoting a voter needed such a majority. Empty on all other
/// nodes.
pub fn failed_nodes(cx: &Context<'_>) -> BTreeSet<NodeId> {
    if cx.ownership.holding().is_none() {
        return BTreeSet::new();
    }
    let unreachable = cx.find_unreachable();
    let says_so = |node: &NodeId, unreachable_one: &NodeId| {
        *node == cx.settings.me
            || !unreachable.contains(node)
                && cx
                    .report_of(*node)
                    .is_some_and(|r| r.unheard.contains(unreachable_one))
    };
    let is_gone = |one: &&NodeId| {
        cx.raft.voters.iter().all(|set| {
            let many = set.iter().filter(|n| says_so(n, one)).count();
            !set.contains(*one) || many > set.len() / 2
        })
    };
    let now = cx.newest_lease();
    let silent = unreachable
        .iter()
        .filter(|n| !cx.standing(now, **n).is_starting());
    silent.filter(is_gone).copied().collect()
}

/// A joint membership that lasts longer than this is settled.
const JOINT_MAX: Duration = Duration::from_secs(2);
