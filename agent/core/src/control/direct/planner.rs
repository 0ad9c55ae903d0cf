//! Proposes a table whenever the planned one differs from the replicated one.

use super::DirectProbe;
use super::DirectProbeResult;
use super::probes::Probes;
use super::table::{DirectBackend, Evidence, Reports, entries_by_backend};
use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, scan_pause};
use crate::routing::view::Routes;
use crate::state::Facts;
use crate::state::command::Command;
use crate::state::direct::{DirectTable, Phase, Search};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Interval before a proposal that was not applied is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// A plan costs about as much as this many scans.
const PLAN_PAUSES: u32 = 32;
/// How long a server that cannot be asked keeps the search from resetting connections.
pub(super) const UNREACHABLE_MAX: Duration = Duration::from_secs(60);

/// How long a joining server may make its clients, and the servers that join with it, wait.
pub(super) const JOINING_MAX: Duration = Duration::from_secs(3);

/// What the VIP owner must do next.
#[derive(Debug, Default)]
pub(crate) struct Steps {
    pub(crate) probes: Vec<(ServerId, DirectProbe)>,
    pub(crate) proposal: Option<Command>,
}

/// The planning state of the VIP owner.
#[derive(Debug, Default)]
pub(crate) struct Planner {
    /// The backends behind direct frontends. `None` until the routes reflect the applied state.
    backends: Option<Vec<DirectBackend>>,
    /// The backends from before the replicated state changed.
    outdated: Option<Vec<DirectBackend>>,
    /// The backends have changed since the last plan.
    is_due: bool,
    /// The last plan equalled the replicated table.
    is_settled: bool,
    /// The number of the last proposed table, and when it was proposed.
    proposed: Option<(u64, Instant)>,
    probes: Probes,
    /// When each server's present wait ends, by the table number in which its phase began.
    deadlines: BTreeMap<(ServerId, u64), Instant>,
    /// The last plan or the replicated table had an entry.
    is_in_use: bool,
    /// When to plan again although the backends are the same, if at all.
    plan_at: Option<Instant>,
    /// The earliest time for a plan that only a report or a probe calls for.
    rests_until: Instant,
    next_probes: Instant,
}

/// Continues the `known` waits that last, and starts the new ones.
fn deadlines(
    now: Instant,
    table: &DirectTable,
    known: &BTreeMap<(ServerId, u64), Instant>,
) -> BTreeMap<(ServerId, u64), Instant> {
    let waits = table.servers.iter().filter_map(|(id, server)| {
        let limit = match (server.phase, server.search) {
            (Phase::Joining, _) => JOINING_MAX,
            (_, Search::Unreachable) => UNREACHABLE_MAX,
            _ => return None,
        };
        let key = (*id, server.since);
        Some((key, known.get(&key).copied().unwrap_or(now + limit)))
    });
    waits.collect()
}

impl Planner {
    /// Stops planning until the next routes, because the replicated state has changed.
    pub(crate) fn invalidate(&mut self) {
        self.outdated = self.backends.take().or(self.outdated.take());
        (self.is_due, self.is_settled) = (false, false);
    }

    pub(crate) fn note_routes(&mut self, routes: &Routes) {
        let backends = DirectBackend::all(routes);
        if self.backends.as_ref() != Some(&backends) {
            // Otherwise each applied table would cause the next while probe results arrive.
            match self.outdated.take().as_ref() == Some(&backends) {
                true => self.note_evidence(),
                false => self.plan_at = Some(Instant::ZERO),
            }
            self.is_due = self.is_in_use || !backends.is_empty();
            (self.backends, self.is_settled) = (Some(backends), false);
        }
    }

    pub(crate) fn on_probed(&mut self, now: Instant, server: ServerId, result: DirectProbeResult) {
        if self.probes.on_probed(now, server, result) {
            self.note_evidence();
        }
    }

    /// Call when a node's report or its reachability has changed.
    pub(crate) fn note_evidence(&mut self) {
        self.plan_at = Some(
            self.plan_at
                .map_or(self.rests_until, |at| at.min(self.rests_until)),
        );
    }

    /// Whether [`Planner::reconcile`] should run without waiting for another event.
    pub(crate) const fn is_due(&self) -> bool {
        self.is_due
    }

    /// Whether the replicated table reflects the current routes.
    pub(crate) const fn is_settled(&self) -> bool {
        self.is_settled
    }

    /// Plans only if an input has changed or a wait has ended.
    pub(crate) fn reconcile(
        &mut self,
        now: Instant,
        facts: &Facts,
        nodes: (NodeId, Reports<'_, '_>),
        probe_vip: bool,
    ) -> Steps {
        self.is_due = false;
        let (mut steps, pause) = (Steps::default(), scan_pause(facts.direct.servers.len()));
        if self.backends.is_none() {
            return steps;
        }
        if self.plan_at.is_some_and(|at| now >= at) {
            self.rests_until = now + pause * PLAN_PAUSES;
            steps.proposal = self.plan(now, facts, nodes, probe_vip);
        }
        if now >= self.next_probes {
            (steps.probes, self.next_probes) = (self.probes.start_due(now), now + pause);
        }
        steps
    }

    fn plan(
        &mut self,
        now: Instant,
        facts: &Facts,
        (me, reports): (NodeId, Reports<'_, '_>),
        probe_vip: bool,
    ) -> Option<Command> {
        let (backends, table) = (self.backends.as_ref()?, &facts.direct);
        self.is_in_use = !backends.is_empty() || !table.is_empty();
        self.deadlines = deadlines(now, table, &self.deadlines);
        let overdue = self.deadlines.iter().filter(|(_, at)| now >= **at);
        let overdue: BTreeSet<ServerId> = overdue.map(|((id, _), _)| *id).collect();
        let evidence = Evidence {
            facts,
            me,
            reports,
            overdue: &overdue,
            probe_vip,
            entries: &entries_by_backend(table),
            on_up: &facts
                .config
                .backends
                .iter()
                .map(|b| (&*b.name, b.on_up))
                .collect(),
        };
        self.probes.keep(now, evidence.probes(backends));
        let next = evidence.next_table(backends, &self.probes);
        self.is_settled = (&next.nodes, &next.servers) == (&table.nodes, &table.servers);
        let is_pending = |(number, at): (u64, Instant)| {
            number == next.number && now.saturating_since(at) < RETRY_INTERVAL
        };
        let proposes = !self.is_settled && !self.proposed.is_some_and(is_pending);
        if proposes {
            self.proposed = Some((next.number, now));
        }
        let retry = self
            .proposed
            .filter(|_| !self.is_settled)
            .map(|(_, at)| at + RETRY_INTERVAL);
        let waits = self.deadlines.values().copied().filter(|at| now < *at);
        self.plan_at = waits.chain(retry).min();
        proposes.then(|| Command::Direct(Arc::new(next)))
    }
}
