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
//! See "The last of three" in `docs/dev/design.md`.

use super::{Action, Controller};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::model::Role;
use crate::state::command::Command;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A node that lags by at most this many entries is caught up.
const LAG_MAX: u64 = 64;
/// Interval before the same change is requested again.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The leader's record of node availability.
#[derive(Debug, Default)]
pub struct Voters {
    /// When each unreachable node became unreachable.
    silent_since: BTreeMap<NodeId, Instant>,
    /// Since when each learner has been reachable and caught up.
    steady_since: BTreeMap<NodeId, Instant>,
    /// Nodes that were unreachable or demoted. They must be stable for a while before promotion.
    returning: BTreeSet<NodeId>,
    /// The last requested change.
    asked: Option<VoterChange>,
}

#[derive(Debug)]
struct VoterChange {
    to: BTreeSet<NodeId>,
    at: Instant,
    why: String,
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

impl Controller {
    /// The fault tolerance. `None` on a follower and without a quorum.
    pub fn fault_tolerance(&self, now: Instant) -> Option<FaultTolerance> {
        self.fault_tolerance_without(now, &BTreeSet::new())
    }

    /// The fault tolerance if the `reverted` nodes count as failed. They still grant leases, but
    /// they store no changes and cannot be elected.
    pub fn fault_tolerance_without(
        &self,
        now: Instant,
        reverted: &BTreeSet<NodeId>,
    ) -> Option<FaultTolerance> {
        let sets = &self.raft.voters;
        if !self.leads() || sets.is_empty() {
            return None;
        }
        let mut found: Option<FaultTolerance> = None;
        for set in sets {
            let live: BTreeSet<NodeId> = set
                .iter()
                .copied()
                .filter(|n| self.is_reachable(now, *n) && !reverted.contains(n))
                .collect();
            // A node that cannot write still grants leases, but takes no part in an election.
            let full = live.iter().filter(|n| self.cannot_write(**n)).count();
            let deaths = ToleranceScore::of(set.len(), live.len())?
                .deaths
                .saturating_sub(full);
            let endurance = FaultTolerance {
                deaths,
                critical: if deaths == 0 { live } else { BTreeSet::new() },
                alone: set.len() == 1,
                ..FaultTolerance::default()
            };
            // A joint membership needs a quorum in both halves.
            found = Some(match found {
                None => endurance,
                Some(other) => FaultTolerance {
                    deaths: deaths.min(other.deaths),
                    critical: &endurance.critical | &other.critical,
                    alone: endurance.alone && other.alone,
                    ..FaultTolerance::default()
                },
            });
        }
        let is_live = |n| self.is_reachable(now, n) && !reverted.contains(&n);
        found.map(|found| self.limit_to_owners(found, is_live))
    }

    /// Checks that a change to `target` can commit and leaves a quorum. In each voter set involved,
    /// a majority must answer a `Lease` and be caught up. A node's log position alone does not show
    /// that it is alive.
    ///
    /// # Errors
    /// A message that names the missing nodes, or says how long to wait.
    pub fn may_change_to(
        &self,
        now: Instant,
        target: &BTreeSet<NodeId>,
        behind: LagPolicy,
    ) -> Result<(), String> {
        if self.holds_longer_lease(now) {
            return Err("the VIP owner's lease from before the timing change has not expired: try again in 10 seconds".to_owned());
        }
        for set in self.raft.voters.iter().chain([target]) {
            let missing: Vec<NodeId> = set
                .iter()
                .copied()
                .filter(|n| {
                    let lacks = behind == LagPolicy::IsMissing && !self.is_caught_up(*n);
                    lacks || self.cannot_write(*n) || !self.is_reachable(now, *n)
                })
                .collect();
            if (set.len() - missing.len()) * 2 <= set.len() {
                let names: Vec<String> = missing.iter().map(|n| self.facts.node_name(*n)).collect();
                return Err(format!(
                    "no quorum: only {} of {} voters are reachable and caught up. Bring back {} first",
                    set.len() - missing.len(),
                    set.len(),
                    names.join(", ")
                ));
            }
        }
        Ok(())
    }

    /// Whether this node is the only voter and can move its vote to `node`.
    pub(super) fn can_receive_vote(&self, now: Instant, node: NodeId) -> bool {
        self.is_only_voter()
            && self.raft.learners.contains(&node)
            && self.facts.members.contains_key(&node)
            && self.is_reachable(now, node)
            && self.is_caught_up(node)
    }

    pub fn is_only_voter(&self) -> bool {
        crate::control::history::is_sole_voter(&self.raft.voters, self.settings.me)
    }

    /// Whether `node` acknowledged a `Lease` sent within the failover timeout.
    fn is_reachable(&self, now: Instant, node: NodeId) -> bool {
        node == self.settings.me
            || self
                .hold
                .heard(node)
                .is_some_and(|at| now.saturating_since(at) < self.settings.promise)
    }

    fn is_caught_up(&self, node: NodeId) -> bool {
        node == self.settings.me
            || self
                .raft
                .matched
                .get(&node)
                .is_some_and(|m| *m > 0 && m + LAG_MAX >= self.raft.last_log)
    }

    /// Resets the state for a new term. Any current learner may be a demoted voter.
    pub(super) fn reset_voters(&mut self) {
        self.voters = Voters {
            returning: self.raft.learners.clone(),
            ..Voters::default()
        };
    }

    /// Changes the voters if that increases fault tolerance.
    pub(super) fn reconcile_voters(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.watch_voters(now);
        let [current] = self.raft.voters.as_slice() else {
            return;
        };
        if let Some(asked) = self.voters.asked.take_if(|asked| asked.to == *current) {
            let mut names: Vec<String> =
                asked.to.iter().map(|n| self.facts.node_name(*n)).collect();
            names.sort();
            let vote = if asked.to.len() == 1 {
                "is now the only voter"
            } else {
                "are now the voters"
            };
            actions.push(Action::Propose(Command::Note {
                kind: "member".to_owned(),
                text: format!("{} {vote}: {}", names.join(", "), asked.why),
            }));
        }
        if self.raft.applied_term != self.raft.term || self.holds_longer_lease(now) {
            return;
        }
        let is_in_step = |n| self.is_reachable(now, n) && self.is_caught_up(n);
        let with_owner = self.voters_with_an_owner(now, current, is_in_step);
        let Some((to, why)) = with_owner.or_else(|| self.better_voters(now, current)) else {
            return;
        };
        let asked_before = self.voters.asked.as_ref().is_some_and(|asked| {
            asked.to == to && now.saturating_since(asked.at) <= RETRY_INTERVAL
        });
        if asked_before {
            return;
        }
        let from = current.clone();
        let gone = from
            .difference(&to)
            .filter(|n| !self.is_reachable(now, **n));
        let gone: Vec<NodeId> = gone.copied().collect();
        self.voters.returning.extend(gone);
        self.voters.asked = Some(VoterChange {
            to: to.clone(),
            at: now,
            why,
        });
        actions.push(Action::ChangeVoters { from, to });
    }

    fn watch_voters(&mut self, now: Instant) {
        let (known, silent) = (&mut self.voters.silent_since, &self.silent);
        known.retain(|n, _| silent.contains(n));
        for n in silent {
            known.entry(*n).or_insert(now);
        }
        let steady: BTreeSet<NodeId> = self
            .raft
            .learners
            .iter()
            .copied()
            .filter(|n| self.is_reachable(now, *n) && self.is_caught_up(*n))
            .collect();
        let known = &mut self.voters;
        let unsteady = known.steady_since.keys().filter(|n| !steady.contains(n));
        known.returning.extend(unsteady.copied());
        known.steady_since.retain(|n, _| steady.contains(n));
        for n in &steady {
            known.steady_since.entry(*n).or_insert(now);
        }
    }

    /// Whether `node` has been unreachable from here for `timeout`, and no reachable voter hears
    /// it.
    fn is_gone(&self, now: Instant, node: NodeId, timeout: Duration) -> bool {
        let voters = self.raft.voters.iter().flatten();
        let mut others = voters.filter(|n| **n != node && **n != self.settings.me);
        self.voters
            .silent_since
            .get(&node)
            .is_some_and(|since| now.saturating_since(*since) >= timeout)
            && others.all(|n| {
                !self.is_reachable(now, *n)
                    || self
                        .reports
                        .get(n)
                        .is_some_and(|r| r.unheard.contains(&node))
            })
    }

    /// Learners that may be promoted: reachable, caught up and, if returning, stable for long
    /// enough.
    fn promotable(&self, now: Instant) -> impl Iterator<Item = NodeId> + '_ {
        let known = &self.voters;
        known.steady_since.iter().filter_map(move |(n, since)| {
            let steady = !known.returning.contains(n)
                || now.saturating_since(*since) >= self.settings.steady_for;
            (steady && self.facts.members.contains_key(n)).then_some(*n)
        })
    }

    /// A voter set with a higher fault tolerance than `current`, and the reason for the change.
    fn better_voters(
        &self,
        now: Instant,
        current: &BTreeSet<NodeId>,
    ) -> Option<(BTreeSet<NodeId>, String)> {
        let timeout = self.facts.voter_timeout();
        let mut joiners: Vec<NodeId> = self.promotable(now).collect();
        let came = |joined: &[NodeId]| {
            let names: Vec<String> = joined.iter().map(|n| self.facts.node_name(*n)).collect();
            format!("{} caught up", names.join(" and "))
        };
        if timeout.is_zero() {
            // Demotion is disabled, so every learner is promoted while there is room.
            joiners.truncate(self.settings.voters_max.saturating_sub(current.len()));
            let to = current | &joiners.iter().copied().collect();
            // Two voters are less available than one, so the second waits for a third member,
            // unless the configuration asks for every node to vote.
            let awaits_third = to.len() == 2
                && self.facts.members.len() > 2
                && self.facts.config.voter_timeout.is_none();
            return (!joiners.is_empty() && !awaits_third).then(|| (to, came(&joiners)));
        }
        joiners.sort_by_key(|n| !self.is_possible_owner(*n));
        let live: BTreeSet<NodeId> = current
            .iter()
            .copied()
            .filter(|n| self.is_reachable(now, *n) && self.is_caught_up(*n))
            .collect();
        let current_score = ToleranceScore::of(current.len(), live.len())?;
        // A voter that has just returned may still count as timed out.
        let gone: BTreeSet<NodeId> = current
            .difference(&live)
            .copied()
            .filter(|n| self.is_gone(now, *n, timeout))
            .collect();
        let undecided = current.len() - live.len() - gone.len();
        // While any voter is unreachable but not yet timed out, no voter is demoted.
        let may_shrink = undecided == 0 && self.may_be_sole_voter();
        let mut pool: Vec<NodeId> = if may_shrink {
            live.clone()
        } else {
            current.clone()
        }
        .into_iter()
        .collect();
        pool.sort_by_key(|n| (*n != self.settings.me, !self.is_possible_owner(*n)));
        let keep_at_least = if may_shrink { 1 } else { pool.len() };
        pool.extend(joiners.iter().filter(|n| !current.contains(n)));
        let sizes = keep_at_least..=pool.len().min(self.settings.voters_max.max(keep_at_least));
        let best = sizes.filter_map(|size| {
            let set: BTreeSet<NodeId> = pool[..size].iter().copied().collect();
            let dead = set
                .iter()
                .filter(|n| current.contains(n) && !live.contains(n))
                .count();
            Some((ToleranceScore::of(size, size - dead)?, Reverse(size), set))
        });
        let (score, _, best) = best.max_by(|a, b| (a.0, a.1).cmp(&(b.0, b.1)))?;
        if score <= current_score
            || self
                .may_change_to(now, &best, LagPolicy::IsMissing)
                .is_err()
        {
            return None;
        }
        let joined: Vec<NodeId> = best.difference(current).copied().collect();
        let why = if let Some(dead) = gone.first() {
            format!(
                "{} has been unreachable for {}",
                self.facts.node_name(*dead),
                crate::base::time::format_duration(timeout)
            )
        } else if joined.is_empty() {
            "more voters would lower the fault tolerance".to_owned()
        } else {
            came(&joined)
        };
        Some((best, why))
    }

    /// Whether this node may become the only voter: it owns the VIP and can keep it.
    fn may_be_sole_voter(&self) -> bool {
        self.settings.role == Role::Server
            && self.holding.is_some()
            && self.own.eligible
            && self.facts.may_lead(self.settings.me)
    }

    /// Members that neither the VIP owner nor a majority of each voter set can reach. Includes
    /// unreachable learners, because demoting a voter needed such a majority. Empty on all other
    /// nodes.
    pub fn failed_nodes(&self) -> BTreeSet<NodeId> {
        if self.holding().is_none() {
            return BTreeSet::new();
        }
        let silent = self.unreachable();
        let says_so = |node: &NodeId, silent_one: &NodeId| {
            *node == self.me()
                || !silent.contains(node)
                    && self
                        .report_of(*node)
                        .is_some_and(|r| r.unheard.contains(silent_one))
        };
        let is_gone = |one: &&NodeId| {
            self.raft.voters.iter().all(|set| {
                let many = set.iter().filter(|n| says_so(n, one)).count();
                !set.contains(*one) || many > set.len() / 2
            })
        };
        silent.iter().filter(is_gone).copied().collect()
    }

    /// This node's own changes leave the joint state within milliseconds. A change begun by an
    /// earlier leader would stay joint forever and block all further changes.
    pub(super) fn settle_membership(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if self.raft.voters.len() < 2 || self.raft.applied_term != self.raft.term {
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
        let forward = self
            .raft
            .voters
            .last()
            .is_some_and(|target| target.contains(&self.settings.me));
        actions.push(Action::SettleMembership { forward });
    }
}

/// A joint membership that lasts longer than this is settled.
const JOINT_MAX: Duration = Duration::from_secs(2);
