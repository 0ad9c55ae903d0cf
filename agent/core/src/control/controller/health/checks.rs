//! The VIP owner's health checks. They combine its own probes with the reports of the agents on the
//! servers' nodes. A server is down if any observer that counts finds it down.
//!
//! ```text
//!   own probes ----+
//!                  +--> judge --> Command::Health      agent checks --> Command::AgentReported
//!   node reports --+
//! ```

mod report;
mod survivor;

pub use report::CheckReport;

use super::age::HealthTimes;
use super::batch::CHANGES_MAX;
use super::verdict::{HealthEvidence, HealthVerdict};
use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, scan_pause};
use crate::control::controller::proposal::Proposal;
use crate::control::controller::{Action, CheckPurpose, NodeReport};
use crate::control::warm_up::Warmth;
use crate::model::check::{
    CheckKind, CheckResult, CheckRun, CheckStatus, HealthReason, Probe, ProbeOrigin,
};
use crate::model::{AgentCheck, Check};
use crate::state::command::{Command, HealthChange};
use crate::state::placement::Placement;
use crate::state::{Facts, HealthRecord, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Offset between the first checks of successive servers, which spreads the load.
const START_SPREAD: Duration = Duration::from_millis(7);

/// The check state of all checked servers.
#[derive(Debug, Default)]
pub struct Checks {
    watched: BTreeMap<ServerId, CheckedServer>,
    /// The servers that have no check. One that gets a check may already have clients.
    unchecked: BTreeSet<ServerId>,
    /// The servers whose last two checks this node could not run.
    starved: BTreeSet<ServerId>,
    /// With many servers, no check starts before this time. See [`scan_pause`].
    next_scan: Option<Instant>,
    counts: Arc<BTreeMap<ServerId, CheckCounts>>,
    /// The node that runs the checks. The recorded VIP owner may still be its predecessor.
    me: Option<NodeId>,
    /// This agent has checked the servers before, or has followed a leader that did.
    follows_checks: bool,
}

impl Checks {
    /// Starts a new VIP owner's checks from the replicated health.
    pub fn taking_over(facts: &Facts, learned: &HealthTimes, now: Instant) -> Self {
        let mut checks = Checks::default();
        checks.follow(facts, learned, now);
        checks
    }

    /// Starts again from the replicated health, on the node `me`, and keeps the counters.
    ///
    /// A server that was never down has no replicated health. As in HAProxy, its first check decides
    /// after a start. After a failover or a re-election, it needs `fall` failures.
    pub fn restart(&mut self, me: NodeId, facts: &Facts, learned: &HealthTimes, now: Instant) {
        *self = Checks {
            counts: std::mem::take(&mut self.counts),
            me: Some(me),
            follows_checks: self.follows_checks,
            ..Checks::taking_over(facts, learned, now)
        };
        for (place, _) in checked(facts).filter(|(place, _)| !facts.in_maintenance(place.id)) {
            let Some(watched) = self.watched.get_mut(&place.id) else {
                continue;
            };
            if self.follows_checks && watched.verdict.is_up() {
                watched.here.settle(true);
            } else if !self.follows_checks {
                watched.here.doubt_failure(place.server.init_state);
            }
        }
    }

    pub const fn on_other_leader(&mut self) {
        self.follows_checks = true;
    }

    /// Adapts to added, changed and removed servers. An edited check keeps its server's state, so
    /// that a mistake in it needs `fall` failures.
    pub fn follow(&mut self, facts: &Facts, learned: &HealthTimes, now: Instant) {
        let mut wanted = BTreeSet::new();
        for (i, (place, check)) in checked(facts).enumerate() {
            wanted.insert(place.id);
            let same = |w: &CheckedServer| {
                w.here.check() == check
                    && w.warmup == place.server.warmup
                    && w.on == place.node_id()
            };
            if self.watched.get(&place.id).is_some_and(same) {
                continue;
            }
            let first = now + START_SPREAD * (i % 32) as u32;
            let before = self.watched.remove(&place.id);
            let before = before.filter(|before| before.on == place.node_id());
            // Part of a warm-up may have passed under the previous VIP owner.
            let warmup = place.server.warmup;
            let warm_at = now + warmup.saturating_sub(learned.age(now, place.id));
            let known = match (&before, facts.health.get(&place.id)) {
                (Some(old), _) if old.warmup == warmup || !old.verdict.warms() => Some(old.verdict),
                (Some(_), _) => Some(HealthVerdict::WarmsUntil(warm_at)),
                (None, Some(stored)) if stored.warms => Some(HealthVerdict::WarmsUntil(warm_at)),
                (None, Some(stored)) => Some(HealthVerdict::of(stored.up)),
                (None, None) => self.unchecked.get(&place.id).map(|_| HealthVerdict::Up),
            };
            let mut new = checked_server(&place, check, known, first);
            if let Some(before) = before {
                // The last verdict may not be committed yet.
                new.proposal = before.proposal;
                new.changed_at = before.changed_at;
                new.follows_maintenance = before.follows_maintenance;
            }
            self.watched.insert(place.id, new);
        }
        self.watched.retain(|id, _| wanted.contains(id));
        self.starved
            .retain(|id| wanted.contains(id) && !facts.in_maintenance(*id));
        let all = facts.server_ids.values().copied();
        self.unchecked = all.filter(|id| !wanted.contains(id)).collect();
    }

    /// Updates the warm-up of servers that have entered or left maintenance.
    pub fn follow_maintenance(&mut self, now: Instant, facts: &Facts) -> Vec<HealthChange> {
        let concerned = |w: &CheckedServer| !w.warmup.is_zero() && w.verdict != HealthVerdict::Down;
        let warming = self.watched.iter_mut().filter(|(_, w)| concerned(w));
        let changes = warming.filter_map(|(id, watched)| watched.evaluate(now, *id, facts));
        changes.collect()
    }

    /// Starts the checks that are due, and repeats lost verdicts. A server in maintenance is not
    /// checked.
    pub fn start_due(&mut self, now: Instant, facts: &Facts, actions: &mut Vec<Action>) {
        if self.next_scan.is_some_and(|at| now < at) {
            return;
        }
        let pause = scan_pause(self.watched.len());
        self.next_scan = (!pause.is_zero()).then(|| now + pause);
        self.repeat_lost_verdicts(now, facts, actions);
        for (id, watched) in &mut self.watched {
            if watched.wanted_at().is_none_or(|at| at > now) {
                continue;
            }
            if watched.verdict.warm_at().is_some_and(|at| at <= now) {
                propose_health(watched.evaluate(now, *id, facts), actions);
            }
            if facts.in_maintenance(*id) {
                watched.rest(now);
            } else {
                watched.start_probes(now, *id, placement::of(facts, *id), actions);
            }
        }
    }

    /// The next result would repeat a verdict too, but none comes if only the server's node checks it.
    fn repeat_lost_verdicts(&mut self, now: Instant, facts: &Facts, actions: &mut Vec<Action>) {
        let lost: Vec<HealthChange> = self
            .watched
            .iter_mut()
            .filter(|(id, watched)| watched.is_verdict_lost(now, **id, facts))
            .filter_map(|(id, watched)| watched.evaluate(now, *id, facts))
            .collect();
        // An entry for each server would further delay a log that is merely slow.
        for changes in lost.chunks(CHANGES_MAX) {
            propose_health(changes.iter().cloned(), actions);
        }
    }

    /// Records the result of a scheduled check.
    pub fn on_checked(
        &mut self,
        now: Instant,
        server: ServerId,
        result: CheckResult,
        facts: &Facts,
    ) -> Option<HealthChange> {
        let watched = self.watched.get_mut(&server)?;
        if !result.is_verdict() {
            watched.here.postpone(now);
            if watched.skipped.replace(result).is_some() {
                self.starved.insert(server);
            }
            return None;
        }
        watched.skipped = None;
        self.starved.remove(&server);
        if !result.passed() && !watched.here.health().is_fully_down() {
            note_failure(&mut self.counts, server);
        }
        watched.checked_at = now.saturating_sub(result.took);
        watched.here.on_checked(now, result);
        self.follows_checks = true;
        watched.checked_from = self.me;
        watched.evaluate(now, server, facts)
    }

    pub fn postpone(&mut self, now: Instant, server: ServerId) {
        if let Some(watched) = self.watched.get_mut(&server) {
            watched.here.postpone(now);
        }
    }

    /// Handles a failed quick probe of a server on an unreachable node.
    ///
    /// The machine may only be frozen, so the configured checks usually decide. The probes replace
    /// the checks that only the unreachable node ran, at the same interval. Where clients cannot move one
    /// by one, every probe counts.
    pub fn on_suspect_failed(
        &mut self,
        now: Instant,
        server: ServerId,
        result: CheckResult,
        facts: &Facts,
    ) -> Option<HealthChange> {
        let watched = self.watched.get_mut(&server)?;
        // The check must have made the same connection.
        watched.here.check().kind.connects()?;
        if facts.routes_each_client(placement::of(facts, server)?.backend) {
            if watched.scheduled || now < watched.here.next_deadline() {
                return None;
            }
            return self.on_checked(now, server, result, facts);
        }
        watched.checked_from = self.me;
        if !watched.here.health().is_fully_down() {
            note_failure(&mut self.counts, server);
        }
        watched.here.count(result);
        watched.evaluate(now, server, facts)
    }

    /// Records the reply to an agent check. Returns a command if the server's state changed.
    pub fn on_agent_check(
        &mut self,
        now: Instant,
        server: ServerId,
        result: &CheckResult,
        facts: &Facts,
    ) -> Option<Command> {
        let agent = self.watched.get_mut(&server)?.agent.as_mut()?;
        agent.deadline = None;
        agent.due = now + agent.check.inter;
        // As in HAProxy, a failed agent check changes nothing.
        let before = facts.adjusted.get(&server).map(|a| a.agent.clone());
        let before = before.unwrap_or_default();
        let says = before.and(&result.text).filter(|_| result.passed())?;
        (says != before).then_some(Command::AgentReported { server, says })
    }

    /// Checks these servers as soon as possible, because their node is reachable again.
    pub fn check_now(&mut self, now: Instant, servers: impl Iterator<Item = ServerId>) {
        for id in servers {
            if let Some(watched) = self.watched.get_mut(&id) {
                watched.here.hurry(now);
            }
        }
    }

    /// Records a node's report on its local servers. The report decides for servers that only their
    /// node checks. Other servers that it reports as failing are checked from here immediately.
    pub fn on_report(
        &mut self,
        now: Instant,
        node: NodeId,
        report: &NodeReport,
        facts: &Facts,
    ) -> Vec<HealthChange> {
        let mut changes = Vec::new();
        if report.config_version != facts.config_version {
            return changes;
        }
        for place in placement::on_node(facts, node) {
            let Some(watched) = self.watched.get_mut(&place.id) else {
                continue;
            };
            if report.failing.contains(&place.id) {
                watched.here.recheck(now);
            }
            let warmth = report.warmth.get(&place.id).copied();
            let has_news = std::mem::replace(&mut watched.warmth, warmth) != warmth;
            if !watched.here.check().seen_by.counts(ProbeOrigin::Node) {
                if has_news {
                    changes.extend(watched.evaluate(now, place.id, facts));
                }
                continue;
            }
            watched.node = match report.down.get(&place.id) {
                None => NodeVerdict::Up,
                Some(why) => NodeVerdict::Down(HealthReason {
                    seen_by: facts.node_name(node),
                    beside: true,
                    ..why.clone()
                }),
            };
            let passes = watched.node == NodeVerdict::Up && !report.failing.contains(&place.id);
            watched.passes_locally_since =
                passes.then(|| watched.passes_locally_since.unwrap_or(now));
            if !watched.scheduled {
                // The node is reporting again, so results from while it was unreachable no longer
                // apply.
                watched.here.settle(true);
            }
            changes.extend(watched.evaluate(now, place.id, facts));
        }
        changes
    }

    /// Discards the verdicts of unreachable nodes on servers that are also checked from here.
    pub fn on_unreachable(
        &mut self,
        now: Instant,
        nodes: &BTreeSet<NodeId>,
        facts: &Facts,
    ) -> Vec<HealthChange> {
        let there = |w: &CheckedServer| w.on.is_some_and(|n| nodes.contains(&n));
        let mut changes = Vec::new();
        for (id, watched) in self.watched.iter_mut().filter(|(_, w)| there(w)) {
            // A silent machine may be rebooting, and cannot report the end of a warm-up.
            watched.warmth = None;
            watched.passes_locally_since = None;
            if watched.scheduled {
                watched.node = NodeVerdict::Nothing;
                changes.extend(watched.evaluate(now, *id, facts));
            }
        }
        changes
    }

    /// Counts a failed connect of client traffic. The backend's `observe` limit equals one failed
    /// check.
    pub fn on_connect_failed(&mut self, facts: &Facts, server: ServerId) -> Option<CheckResult> {
        let limit = placement::of(facts, server)?.backend.observe?;
        // Client traffic does not affect a server that only its own node checks.
        let watched = self.watched.get_mut(&server).filter(|w| w.scheduled)?;
        watched.failed_connects += 1;
        (watched.failed_connects >= limit).then(|| {
            watched.failed_connects = 0;
            CheckResult::of(CheckStatus::Observed)
        })
    }

    /// Resets the count of failed connects after client traffic has connected.
    pub fn on_connect_worked(&mut self, server: ServerId) {
        if let Some(watched) = self.watched.get_mut(&server) {
            watched.failed_connects = 0;
        }
    }

    pub fn is_up(&self, server: ServerId) -> bool {
        self.watched.get(&server).is_some_and(|w| w.verdict.is_up())
    }

    /// Whether each checked server is up.
    pub fn up_by_server(&self) -> BTreeMap<ServerId, bool> {
        self.watched
            .iter()
            .map(|(id, w)| (*id, w.verdict.is_up()))
            .collect()
    }

    /// The servers that are down only because they are warming up.
    pub fn warming(&self) -> BTreeSet<ServerId> {
        self.watched
            .iter()
            .filter(|(_, w)| w.verdict.warms())
            .map(|(id, _)| *id)
            .collect()
    }

    /// A server that this node cannot check, for a lack of sockets.
    pub fn starved_server(&self) -> Option<ServerId> {
        let is_skipped = |id: &ServerId| self.watched.get(id).is_some_and(|w| w.skipped.is_some());
        self.starved.iter().copied().find(is_skipped)
    }

    /// When the next check is due, at most `limit`.
    pub fn next_due(&self, limit: Instant) -> Instant {
        if let Some(at) = self.next_scan {
            return at.min(limit);
        }
        self.watched
            .values()
            .filter_map(CheckedServer::wanted_at)
            .min()
            .map_or(limit, |d| d.min(limit))
    }

    /// The shared counters of all servers.
    pub fn counted(&self) -> Arc<BTreeMap<ServerId, CheckCounts>> {
        self.counts.clone()
    }

    /// Counts servers that went down or came up between two states.
    pub fn note_changes(&mut self, before: &Facts, after: &Facts) {
        if Arc::ptr_eq(&before.health, &after.health) {
            return;
        }
        let all = Arc::make_mut(&mut self.counts);
        for (id, new) in after.health.iter() {
            let old = before.health.get(id);
            if old.is_none_or(|old| old.up) == new.up {
                continue;
            }
            let counts = all.entry(*id).or_default();
            match old {
                Some(old) if new.up => counts.down_for += new.since.saturating_since(old.since),
                _ => counts.downs += 1,
            }
        }
        let known = |id: &ServerId| after.health.contains_key(id);
        all.retain(|id, _| known(id) || self.watched.contains_key(id));
    }
}

/// The checked servers with their effective checks.
fn checked(facts: &Facts) -> impl Iterator<Item = (Placement<'_>, &Check)> {
    placement::all(facts).filter_map(|p| Some((p, p.check()?)))
}

/// A server's check counters with HAProxy's meanings, summed over all terms in which this node led.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CheckCounts {
    /// Failed checks while the server was not yet down.
    pub failures: u64,
    /// Transitions to down.
    pub downs: u64,
    /// Total length of the downtimes that have ended.
    pub down_for: Duration,
}

fn note_failure(counts: &mut Arc<BTreeMap<ServerId, CheckCounts>>, server: ServerId) {
    Arc::make_mut(counts).entry(server).or_default().failures += 1;
}

#[derive(Debug)]
struct CheckedServer {
    /// The probes from this node, which run only if `scheduled` is set.
    here: CheckRun,
    scheduled: bool,
    /// Why this node could not run the latest check.
    skipped: Option<CheckResult>,
    node: NodeVerdict,
    /// Since when the server's own agent has reported no failed check.
    passes_locally_since: Option<Instant>,
    /// When this node began its latest check.
    checked_at: Instant,
    /// The server's node. If the server moves, all earlier results are discarded.
    on: Option<NodeId>,
    verdict: HealthVerdict,
    changed_at: Option<Instant>,
    proposal: Proposal,
    warmup: Duration,
    warmth: Option<Warmth>,
    /// The warm-up follows maintenance, which the server's agent may have been too slow to see.
    follows_maintenance: bool,
    checked_from: Option<NodeId>,
    failed_connects: u32,
    agent: Option<AgentCheckRun>,
}

/// The verdict of the agent on the server's node.
#[derive(Clone, Debug, PartialEq, Eq)]
enum NodeVerdict {
    /// The node has not reported yet, or its verdict does not count.
    Nothing,
    Up,
    Down(HealthReason),
}

/// The schedule of a server's agent check.
#[derive(Debug)]
struct AgentCheckRun {
    check: AgentCheck,
    due: Instant,
    deadline: Option<Instant>,
}

impl CheckedServer {
    fn wanted_at(&self) -> Option<Instant> {
        let look = self.scheduled.then(|| self.here.next_deadline());
        let agent = self.agent.as_ref().map(|a| a.deadline.unwrap_or(a.due));
        [look, agent, self.verdict.warm_at()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Re-evaluates the server and returns the change to propose, if any.
    fn evaluate(&mut self, now: Instant, server: ServerId, facts: &Facts) -> Option<HealthChange> {
        let verdict = self.evidence(server, facts).verdict(now);
        self.adopt(now, server, verdict, facts)
    }

    fn evidence(&self, server: ServerId, facts: &Facts) -> HealthEvidence {
        HealthEvidence {
            passes: self.here.health().is_up() && !matches!(self.node, NodeVerdict::Down(_)),
            last: self.verdict,
            warmup: self.warmup,
            may_restart_unseen: !self.warmup.is_zero() && facts.in_maintenance(server),
            is_forced_up: facts.forced_health(server) == Some(true),
            warmth: self
                .warmth
                .filter(|warmth| *warmth != Warmth::Warm || !self.follows_maintenance),
        }
    }

    /// Whether the replicated state lacks the last verdict, although it was proposed some time ago.
    fn is_verdict_lost(&self, now: Instant, server: ServerId, facts: &Facts) -> bool {
        let is_stored = |stored: &HealthRecord| {
            stored.up == self.verdict.is_up() && stored.warms == self.verdict.warms()
        };
        self.proposal.is_overdue(now) && !facts.health.get(&server).is_some_and(is_stored)
    }

    /// Records the verdict. Returns it as a change if it is new, or if its proposal was lost.
    fn adopt(
        &mut self,
        now: Instant,
        server: ServerId,
        verdict: HealthVerdict,
        facts: &Facts,
    ) -> Option<HealthChange> {
        let last = std::mem::replace(&mut self.verdict, verdict);
        let up = verdict.is_up();
        let warms = verdict.warms();
        self.follows_maintenance &= !up;
        self.follows_maintenance |= verdict == HealthVerdict::WarmsAfterMaintenance;
        if up != last.is_up() {
            self.changed_at = Some(now);
        } else if warms == last.warms() && !self.is_verdict_lost(now, server, facts) {
            return None;
        }
        self.proposal.record(now, ());
        let why = if verdict == HealthVerdict::WarmsAfterMaintenance {
            HealthReason {
                code: HealthReason::MAINTENANCE.to_owned(),
                ..HealthReason::from_text("warm-up after maintenance")
            }
        } else if warms && self.warmth == Some(Warmth::Restarted) {
            HealthReason {
                code: HealthReason::RESTART.to_owned(),
                ..HealthReason::from_text("the application has restarted, and warms up")
            }
        } else {
            self.why(facts)
        };
        Some(HealthChange {
            server,
            up,
            warms,
            why,
        })
    }

    /// The deciding result and the node that observed it.
    fn why(&self, facts: &Facts) -> HealthReason {
        let itself = self.on.map_or(String::new(), |node| facts.node_name(node));
        let checker = self.checked_from.map(|node| facts.node_name(node));
        match (&self.node, self.here.last()) {
            (NodeVerdict::Down(why), _) => why.clone(),
            (NodeVerdict::Up, None) => HealthReason {
                seen_by: itself,
                beside: true,
                ..HealthReason::from_text("reported by its node")
            },
            (NodeVerdict::Nothing, None) => HealthReason::from_text("not checked yet"),
            (_, Some(last)) => HealthReason {
                seen_by: checker.unwrap_or_default(),
                ..HealthReason::of(last, &self.here.check().kind)
            },
        }
    }

    /// Suspends all checks during maintenance.
    fn rest(&mut self, now: Instant) {
        self.here.rest(now);
        if let Some(agent) = &mut self.agent {
            (agent.deadline, agent.due) = (None, now + agent.check.inter);
        }
    }

    /// Starts the probes that are due, and postpones those that have no target.
    fn start_probes(
        &mut self,
        now: Instant,
        server: ServerId,
        place: Option<Placement<'_>>,
        actions: &mut Vec<Action>,
    ) {
        let probe = |probe, purpose| Action::Probe {
            server,
            probe,
            purpose,
        };
        if self.scheduled && self.here.next_deadline() <= now {
            match place.and_then(|p| p.probe(ProbeOrigin::Owner)) {
                None => self.here.postpone(now),
                Some(look) => {
                    self.here.begin(now);
                    actions.push(probe(look, CheckPurpose::Scheduled));
                }
            }
        }
        let Some(agent) = &mut self.agent else {
            return;
        };
        if agent.deadline.unwrap_or(agent.due) <= now {
            agent.deadline = None;
            agent.due = now + agent.check.inter;
            if let Some(agent_probe) = place.and_then(|p| agent_probe(&p, agent.check)) {
                agent.deadline = Some(now + agent_probe.within + crate::model::check::LOST_AFTER);
                actions.push(probe(agent_probe, CheckPurpose::AgentCheck));
            }
        }
    }
}

fn checked_server(
    place: &Placement<'_>,
    check: &Check,
    known: Option<HealthVerdict>,
    first: Instant,
) -> CheckedServer {
    // A server that is warming up passes its checks.
    let passes = known.map(|verdict| verdict != HealthVerdict::Down);
    let seed = u64::from(place.id.0);
    let init = place.server.init_state;
    let scheduled = check.seen_by.counts(ProbeOrigin::Owner)
        && check.kind.seen_from(ProbeOrigin::Owner).is_some();
    let passes_here = if scheduled { passes } else { Some(true) };
    CheckedServer {
        here: CheckRun::new(check, passes_here, init, first, seed),
        scheduled,
        skipped: None,
        passes_locally_since: None,
        checked_at: Instant::ZERO,
        on: place.node_id(),
        node: match passes {
            // A server that only its node checks keeps its state until that node reports.
            Some(false) if !scheduled => NodeVerdict::Down(HealthReason {
                seen_by: place.node.map_or(String::new(), |n| n.name.clone()),
                beside: true,
                ..HealthReason::from_text("unchanged since the last report")
            }),
            _ => NodeVerdict::Nothing,
        },
        verdict: known.unwrap_or(HealthVerdict::of(init.is_up())),
        changed_at: None,
        proposal: Proposal::default(),
        warmup: place.server.warmup,
        warmth: None,
        follows_maintenance: false,
        checked_from: None,
        failed_connects: 0,
        agent: check.agent.map(|check| AgentCheckRun {
            check,
            due: first,
            deadline: None,
        }),
    }
}

fn agent_probe(place: &Placement<'_>, agent: AgentCheck) -> Option<Probe> {
    CheckKind::Agent { port: agent.port }.probe(place.address()?, None, agent.inter)
}

pub fn propose_health(changes: impl IntoIterator<Item = HealthChange>, actions: &mut Vec<Action>) {
    let changes: Vec<HealthChange> = changes.into_iter().collect();
    if !changes.is_empty() {
        actions.extend([Action::Refresh, Action::Propose(Command::Health(changes))]);
    }
}

#[cfg(test)]
mod tests;
