//! Proposes a table whenever the planned one differs from the replicated one.

use super::DirectProbe;
use super::DirectProbeResult;
use super::probes::Probes;
use super::table::{DirectBackend, Evidence, Reports};
use crate::base::id::{NodeId, ServerId};
use crate::base::time::Instant;
use crate::routing::view::Routes;
use crate::state::Facts;
use crate::state::command::Command;
use crate::state::direct::{DirectTable, Phase, Search};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Interval before a proposal that was not applied is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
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
    /// Discards the knowledge of an earlier term.
    pub(crate) fn reset(&mut self) {
        *self = Planner::default();
    }

    /// Stops planning until the next routes, because the replicated state has changed.
    pub(crate) fn invalidate(&mut self) {
        (self.backends, self.is_due, self.is_settled) = (None, false, false);
    }

    pub(crate) fn note_routes(&mut self, routes: &Routes) {
        let backends = DirectBackend::all(routes);
        if self.backends.as_ref() != Some(&backends) {
            self.is_due = self.is_in_use || !backends.is_empty();
            (self.backends, self.is_settled) = (Some(backends), false);
        }
    }

    pub(crate) fn on_probed(&mut self, now: Instant, server: ServerId, result: DirectProbeResult) {
        self.probes.on_probed(now, server, result);
    }

    /// Whether [`Planner::reconcile`] should run without waiting for another event.
    pub(crate) const fn is_due(&self) -> bool {
        self.is_due
    }

    /// Whether the replicated table reflects the current routes.
    pub(crate) const fn is_settled(&self) -> bool {
        self.is_settled
    }

    pub(crate) fn reconcile(
        &mut self,
        now: Instant,
        facts: &Facts,
        (me, reports): (NodeId, Reports<'_, '_>),
        probe_vip: bool,
    ) -> Steps {
        self.is_due = false;
        let (Some(backends), table) = (&self.backends, &facts.direct) else {
            return Steps::default();
        };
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
        };
        let probes = self.probes.start_due(now, evidence.probes(backends));
        let next = evidence.next_table(backends, &self.probes);
        self.is_settled = (&next.nodes, &next.servers) == (&table.nodes, &table.servers);
        let is_pending = |(number, at): (u64, Instant)| {
            number == next.number && now.saturating_since(at) < RETRY_INTERVAL
        };
        let proposes = !self.is_settled && !self.proposed.is_some_and(is_pending);
        if proposes {
            self.proposed = Some((next.number, now));
        }
        let proposal = proposes.then(|| Command::Direct(Arc::new(next)));
        Steps { probes, proposal }
    }
}
