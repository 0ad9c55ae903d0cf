//! Probes the servers of an unreachable node before any check fails, and measures their silence.
//!
//! The probes begin after half a failover timeout, so the owner or the next leader already knows
//! which servers answer when their node becomes unreachable. Silence belongs to the machine, so a
//! sign from its agent or from any of its servers ends it. It grows only with failed probes, and
//! therefore not while this node is paused or lacks sockets.

use super::{Evidence, ServerHealth};
use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, PAUSED_AFTER, outlasting, scan_pause};
use crate::control::controller::context::Context;
use crate::control::controller::{Action, CheckPurpose};
use crate::model::check::{CheckKind, CheckResult, CheckStatus};
use crate::state::placement::{self, Placement};
use std::time::Duration;

/// The interval between two quick probes of a server, and their shortest timeout.
const PROBE_INTERVAL: Duration = Duration::from_millis(150);
/// How long the result of a probe counts.
const RESULT_LASTS: Duration = outlasting(2, &[PROBE_INTERVAL, PAUSED_AFTER]);
/// The failed probes that silence a server which has just answered, so that one lost packet during
/// a restart of its agent moves nobody.
const SILENT_AFTER: u8 = 3;

#[derive(Clone, Copy, Debug)]
pub(super) struct ProbeResult {
    at: Instant,
    pub has_passed: bool,
    /// How many more failures make the server silent.
    failures_left: u8,
}

/// From a machine's last sign of life to its last failed probe.
pub(super) type Silence = std::ops::Range<Instant>;

impl Evidence {
    /// Starts the quick probes that are due.
    pub fn probe_machines(&mut self, cx: &Context<'_>, actions: &mut Vec<Action>) {
        let now = self.now;
        // A node that may become a survivor finds out beforehand which servers answer.
        let mut watched = cx.unreachable.clone();
        if cx.survival.is_candidate() {
            watched = cx.other_members().collect();
        }
        if let Some((leader, suspect_at)) = leader_suspect_at(cx)
            && cx.raft.leader.is_none_or(|current| current == leader)
            && now >= suspect_at
        {
            watched.insert(leader);
        }
        watched.extend(late_members(cx));
        // An elected survivor must find the unreachable nodes again, but their silence goes on.
        if cx.answers_for_vip() {
            let silent = self.silences.keys().copied();
            let is_member = |node: &NodeId| cx.facts.members.contains_key(node);
            watched.extend(silent.filter(|node| is_member(node) && cx.report_of(*node).is_none()));
        }
        self.silences.retain(|node, _| watched.contains(node));
        for &node in &watched {
            let since = missed_since(cx, now, node).max(self.runs_since).min(now);
            self.silences.entry(node).or_insert(since..now);
        }
        if watched.is_empty() {
            return self.probed_at.clear();
        }
        if now < self.next_scan {
            return;
        }
        self.next_scan = now + scan_pause(cx.facts.server_ids.len()) * 2;
        for place in placement::on_nodes(&cx.facts, watched) {
            let last = self.probed_at.get(&place.id);
            if last.is_some_and(|at| now < *at + PROBE_INTERVAL) {
                continue;
            }
            self.probed_at.insert(place.id, now);
            if let Some(probe) = place.quick_probe(probe_timeout(cx)) {
                actions.push(Action::Probe {
                    server: place.id,
                    probe,
                    purpose: CheckPurpose::Suspicion,
                });
            }
        }
    }

    /// The time of the next quick probe.
    pub fn next_deadline(&self, cx: &Context<'_>, now: Instant) -> Option<Instant> {
        match leader_suspect_at(cx) {
            Some((_, at)) if at > now => Some(at),
            _ => (!self.probed_at.is_empty()).then(|| now + PROBE_INTERVAL),
        }
    }

    /// Discards the failed probes so far, and the failures of those that are still running.
    pub fn forget_failed_probes(&mut self, cx: &Context<'_>) {
        for server in self.servers.values_mut() {
            server.last_probe.take_if(|last| last.failures_left == 0);
        }
        self.counts_from = self.now + probe_timeout(cx);
    }

    pub(super) fn recent_probe(&self, server: ServerId) -> Option<ProbeResult> {
        let last = self.servers.get(&server)?.last_probe?;
        (self.now <= last.at + RESULT_LASTS).then_some(last)
    }

    pub(super) fn is_silent(&self, server: ServerId) -> bool {
        let last = self.recent_probe(server);
        last.is_some_and(|last| last.failures_left == 0)
    }

    pub(super) fn on_sign(&mut self, node: Option<NodeId>, at: Instant) {
        if let Some(silence) = node.and_then(|node| self.silences.get_mut(&node)) {
            *silence = silence.start.max(at)..silence.end.max(at);
        }
    }

    pub(super) fn measure_silence(
        &mut self,
        cx: &Context<'_>,
        place: &Placement<'_>,
        purpose: CheckPurpose,
        result: &CheckResult,
    ) {
        let is_sign = match purpose {
            // Other kinds of check can pass without a packet from the machine.
            CheckPurpose::Scheduled | CheckPurpose::Repeat => place.check().is_some_and(|check| {
                let is_ping = check.kind == CheckKind::Icmp && check.addr.is_none();
                result.passed() && (is_ping || place.is_checked())
            }),
            _ => result.passed() || result.is_refusal,
        };
        let node = place.node_id();
        if is_sign {
            self.on_sign(node, self.now);
        } else if purpose == CheckPurpose::Suspicion
            && let Some(silence) = node.and_then(|node| self.silences.get_mut(&node))
        {
            // The time in which this node could not probe does not count.
            let gap = self.now.saturating_since(silence.end);
            if gap > probe_timeout(cx) + PAUSED_AFTER {
                silence.start = silence.start + gap;
            }
            silence.end = self.now;
        }
    }

    pub(super) fn count_probe(
        &mut self,
        cx: &Context<'_>,
        health: &ServerHealth,
        place: &Placement<'_>,
        result: &CheckResult,
    ) {
        let last = self.recent_probe(place.id);
        let mut failures_left = last.map_or(1, |last| last.failures_left);
        // If the check names no TCP port, the application may not use that of the probe.
        let is_guess = place.check().is_none_or(|c| c.kind.connects().is_none());
        let is_excused = is_guess && result.status == CheckStatus::L4Con;
        if result.passed() {
            failures_left = SILENT_AFTER;
        } else if self.now >= self.counts_from && !is_excused {
            failures_left = failures_left.saturating_sub(1);
        }
        self.server(place.id).last_probe = Some(ProbeResult {
            at: self.now,
            has_passed: result.passed(),
            failures_left,
        });
        if failures_left == 0 {
            // A machine may have acknowledged a request just before it froze.
            self.server(place.id).unanswered.counts_from = self.now;
        }

        // A quick reboot fails too few checks to begin a warm-up. A server that is down gets a whole
        // one anyway.
        let is_up = if cx.runs_checks() {
            health.checks().is_up(place.id)
        } else {
            cx.facts.is_up(place.id)
        };
        if let Some(node) = place.node_id().filter(|_| is_up && failures_left == 0) {
            let until = self.cold_until.entry(node).or_default();
            *until = (self.now + place.server.warmup).max(*until);
        }
    }
}

/// The last leader that was heard, and when the probes of its servers begin.
fn leader_suspect_at(cx: &Context<'_>) -> Option<(NodeId, Instant)> {
    let (leader, at) = cx.leaders.heard()?;
    Some((leader, at + cx.settings.failover_timeout / 2))
}

/// The members that have not answered this leader for half the failover timeout. Their servers'
/// probes then have a result by the time that they count as unreachable.
fn late_members(cx: &Context<'_>) -> impl Iterator<Item = NodeId> {
    let limit = cx.settings.failover_timeout / 2;
    let is_late = move |heard| cx.newest_lease().saturating_since(heard) >= limit;
    let members = cx.other_members().filter(|_| cx.answers_for_vip());
    members.filter(move |node| cx.term.grants.heard(*node).is_some_and(is_late))
}

/// When the next message of `node` was due.
fn missed_since(cx: &Context<'_>, now: Instant, node: NodeId) -> Instant {
    let as_leader = cx.leaders.heard().filter(|(leader, _)| *leader == node);
    let heard = cx.term.grants.heard(node).max(as_leader.map(|(_, at)| at));
    let due = heard.map(|at| at + cx.settings.lease_answered_every);
    // A new leader has been asking since its election.
    let due = due.or(cx.leads().then_some(cx.led_since));
    // An older message only shows that this node had stopped asking.
    let due = due.filter(|at| now < *at + cx.settings.failover_timeout * 2);
    due.unwrap_or(now)
}

/// A long failover timeout stands for distant nodes, so the timeout grows to a quarter of it.
fn probe_timeout(cx: &Context<'_>) -> Duration {
    PROBE_INTERVAL.max(cx.settings.failover_timeout / 4)
}
