//! Marks the servers of an unreachable node as suspect and probes them before any check fails.
//!
//! A follower starts probing before the leader's silence triggers an election, so the next leader
//! already knows which of the old leader's servers answer. New clients avoid a suspect server. Once
//! its probe has failed, it is *silent*, and a sticky client that connects may leave it. The
//! server stays up until its checks fail, because a frozen machine is silent too.

use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, scan_pause};
use crate::control::controller::{Action, CheckPurpose, ControllerSettings};
use crate::model::check::{CheckResult, CheckStatus};
use crate::state::Facts;
use crate::state::placement;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A long failover timeout stands for distant nodes, so the timeout grows to a quarter of it.
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);
/// Interval between probes. Three failures take half a second.
const PROBE_INTERVAL: Duration = Duration::from_millis(150);
/// Polling interval while all nodes are reachable.
const POLL_INTERVAL: Duration = Duration::from_millis(300);
/// How long a successful probe clears a server.
const CLEARED_FOR: Duration = Duration::from_secs(2);

/// The failed probes that silence a server which has just answered, so that one lost packet during
/// a restart of its agent moves nobody.
const SILENT_AFTER: u8 = 3;

/// The probes of suspect servers and their results.
#[derive(Debug, Default)]
pub struct Suspicion {
    heard_leader: Option<(NodeId, Instant)>,
    watched: BTreeSet<NodeId>,
    probed: BTreeMap<ServerId, Instant>,
    answered: BTreeMap<ServerId, Instant>,
    /// The time of the last result, and how many more failures make the server silent.
    failures_left: BTreeMap<ServerId, (Instant, u8)>,
    /// The probed servers whose check names no TCP port. Their application may not use the probe's.
    unsure_of_port: BTreeSet<ServerId>,
    now: Instant,
    next_scan: Instant,
    /// Earlier failures make no server silent.
    counts_from: Instant,
}

impl Suspicion {
    /// Records a `Lease` from `leader`.
    pub fn on_granted(&mut self, now: Instant, leader: NodeId) {
        self.heard_leader = Some((leader, now));
    }

    /// The sender and time of the last `Lease`.
    pub const fn heard_leader(&self) -> Option<(NodeId, Instant)> {
        self.heard_leader
    }

    /// Records a probe result and returns whether the server's status changed.
    pub fn on_checked(&mut self, now: Instant, server: ServerId, result: &CheckResult) -> bool {
        self.now = now;
        let before = self.failures_left(server);
        let left = if result.passed() {
            SILENT_AFTER
        } else if now < self.counts_from
            || (result.status == CheckStatus::L4Con && self.unsure_of_port.contains(&server))
        {
            before
        } else {
            before.saturating_sub(1)
        };
        self.failures_left.insert(server, (now, left));
        if result.passed() {
            return self
                .answered
                .insert(server, now)
                .is_none_or(|at| now.saturating_since(at) > CLEARED_FOR);
        }
        self.answered.remove(&server).is_some() || (before, left) == (1, 0)
    }

    /// Discards the failures so far, and those of the probes that are still running.
    pub fn forget_failures(&mut self, now: Instant, failover_timeout: Duration) {
        self.failures_left.retain(|_, (_, left)| *left > 0);
        self.counts_from = now + probe_timeout(failover_timeout);
    }

    fn failures_left(&self, server: ServerId) -> u8 {
        let last = self.failures_left.get(&server);
        last.filter(|(at, _)| self.now.saturating_since(*at) <= CLEARED_FOR)
            .map_or(1, |(_, left)| *left)
    }

    /// The nodes whose servers are being probed.
    pub const fn watched(&self) -> &BTreeSet<NodeId> {
        &self.watched
    }

    /// See [`Suspicion::forget_failures`].
    pub const fn counts_from(&self) -> Instant {
        self.counts_from
    }

    pub fn is_silent(&self, server: ServerId) -> bool {
        self.failures_left(server) == 0
    }

    /// The `suspects` that have failed their probes.
    pub fn silent(&self, suspects: &BTreeSet<ServerId>) -> BTreeSet<ServerId> {
        suspects
            .iter()
            .copied()
            .filter(|id| self.is_silent(*id))
            .collect()
    }

    /// Probes the servers of unreachable nodes.
    pub fn watch(
        &mut self,
        now: Instant,
        settings: &ControllerSettings,
        facts: &Facts,
        leader: Option<NodeId>,
        unreachable: &BTreeSet<NodeId>,
        actions: &mut Vec<Action>,
    ) {
        self.now = now;
        let falls_silent = |(heard, at): &(NodeId, Instant)| {
            leader.is_none_or(|l| l == *heard)
                && now.saturating_since(*at) >= silence(settings.failover_timeout)
        };
        let old_leader = self
            .heard_leader
            .filter(falls_silent)
            .map(|(heard, _)| heard);
        self.watched = unreachable.iter().chain(&old_leader).copied().collect();
        if self.watched.is_empty() {
            self.probed.clear();
            self.unsure_of_port.clear();
            return;
        }
        if now < self.next_scan {
            return;
        }
        self.next_scan = now + scan_pause(facts.server_ids.len()) * 2;
        for place in placement::on_nodes(facts, self.watched.iter().copied()) {
            let id = place.id;
            if self
                .probed
                .get(&id)
                .is_some_and(|at| now.saturating_since(*at) < PROBE_INTERVAL)
            {
                continue;
            }
            self.probed.insert(id, now);
            if place
                .check()
                .and_then(|check| check.kind.connects())
                .is_none()
            {
                self.unsure_of_port.insert(id);
            }
            if let Some(probe) = place.quick_probe(probe_timeout(settings.failover_timeout)) {
                actions.push(Action::Probe {
                    server: id,
                    probe,
                    purpose: CheckPurpose::Suspicion,
                });
            }
        }
    }

    /// Servers on unreachable nodes that have not answered a recent probe.
    pub fn suspects(&self, facts: &Facts, unreachable: &BTreeSet<NodeId>) -> BTreeSet<ServerId> {
        if unreachable.is_empty() {
            return BTreeSet::new();
        }
        let cleared = |id: &ServerId| {
            self.answered
                .get(id)
                .is_some_and(|at| self.now.saturating_since(*at) <= CLEARED_FOR)
        };
        placement::on_nodes(facts, unreachable.iter().copied())
            .map(|p| p.id)
            .filter(|id| !cleared(id))
            .collect()
    }

    /// The time of the next poll or probe.
    pub fn next_deadline(&self, now: Instant, failover_timeout: Duration) -> Instant {
        match self.heard_leader {
            Some((_, at)) if at + silence(failover_timeout) > now => at + silence(failover_timeout),
            _ if self.probed.is_empty() => now + POLL_INTERVAL,
            _ => now + PROBE_INTERVAL,
        }
    }
}

pub(super) fn probe_timeout(failover_timeout: Duration) -> Duration {
    PROBE_TIMEOUT.max(failover_timeout / 4)
}

/// How long the leader must be silent before its servers are probed: half the failover timeout.
fn silence(failover_timeout: Duration) -> Duration {
    failover_timeout / 2
}
