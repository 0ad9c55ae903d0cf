//! Connects the planner of direct mode to the controller.

use super::{Action, Controller};
use crate::base::id::{NodeId, ServerId};
use crate::base::time::Instant;
use crate::control::direct::DirectReport;
use crate::state::direct::{DirectHost, DirectServer, Phase};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

impl Controller {
    /// Whether this node's kernel has an outdated table. As the VIP owner, it would not search the
    /// servers that have joined since, and would reset their connections. A node that cannot
    /// install the table soon is ineligible, and does not wait if it is the last resort.
    pub(super) fn awaits_direct_table(&self) -> bool {
        let (table, own) = (&self.facts.direct, &self.own.direct);
        !table.is_empty()
            && own.installed < table.number
            && own.problem.is_empty()
            && !own.is_installing
            && own.unsupported.is_empty()
    }

    pub(super) fn reconcile_direct(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let mut planner = std::mem::take(&mut self.direct);
        let report = |node| self.direct_report(node);
        let (me, probe_vip) = (self.settings.me, self.settings.probe_vip);
        let steps = planner.reconcile(now, &self.facts, (me, &report), probe_vip);
        let probes = steps.probes.into_iter();
        actions.extend(probes.map(|(server, probe)| Action::ProbeDirect { server, probe }));
        actions.extend(steps.proposal.map(Action::Propose));
        self.direct = planner;
    }

    fn direct_report(&self, node: NodeId) -> Option<&DirectReport> {
        let report = self
            .report_of(node)
            .filter(|_| !self.silent.contains(&node));
        report.map(|report| &report.direct)
    }

    /// On the leader, the TCP connections of each server behind a direct frontend. `None` if the
    /// server is receive-only or its agent does not report.
    pub fn direct_connections(&self) -> BTreeMap<ServerId, Option<u32>> {
        let servers = self.facts.direct.servers.iter();
        servers
            .map(|(id, s)| (*id, self.count(*id, s, 0)))
            .collect()
    }

    /// Like [`Controller::direct_connections`], but only counts that were taken under the current
    /// routes. An earlier one may miss a connection that was opened before a drain took effect.
    pub fn settled_direct_connections(&self) -> BTreeMap<ServerId, Option<u32>> {
        let table = &self.facts.direct;
        let is_settled = self.direct.is_settled() && self.own.direct.installed >= table.number;
        // After a rename, a joining server has the connections of its former entry.
        let joined = LazyCell::new(|| {
            let joined = table.servers.values().filter(|e| e.phase != Phase::Joining);
            BTreeSet::from_iter(joined.map(|e| (e.host, &e.backend)))
        });
        let is_renamed = |server: &DirectServer| joined.contains(&(server.host, &server.backend));
        let count = |id, server: &DirectServer| match server.phase {
            Phase::Stopped => Some(0),
            Phase::Joining if !is_renamed(server) => Some(0),
            _ => self.count(id, server, table.number),
        };
        // A server that was just configured has no entry yet.
        let backends: BTreeSet<&str> = table.servers.values().map(|e| &*e.backend).collect();
        let configured = self.facts.server_ids.iter();
        let configured = configured.filter(|((backend, _), _)| backends.contains(&**backend));
        let mut counts: BTreeMap<_, _> = configured.map(|(_, id)| (*id, None)).collect();
        let servers = table.servers.iter();
        counts.extend(servers.map(|(id, s)| (*id, count(*id, s).filter(|_| is_settled))));
        counts
    }

    fn count(&self, id: ServerId, server: &DirectServer, installed: u64) -> Option<u32> {
        let DirectHost::Node(node) = server.host else {
            return None;
        };
        let report = self.direct_report(node);
        let report = report.filter(|r| r.installed >= installed)?;
        report.connections.get(&id).copied()
    }
}
