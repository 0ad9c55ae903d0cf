//! Connects the planner of direct mode to the controller.

use super::Action;
use super::context::Context;
use crate::base::id::{NodeId, ServerId};
use crate::base::time::Instant;
use crate::control::direct::{DirectReport, Planner};
use crate::state::direct::{DirectHost, DirectServer, Phase};
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

pub(super) fn reconcile(
    cx: &Context<'_>,
    planner: &mut Planner,
    now: Instant,
    actions: &mut Vec<Action>,
) {
    let report = |node| direct_report(cx, node);
    let (me, probe_vip) = (cx.settings.me, cx.settings.probe_vip);
    let steps = planner.reconcile(now, &cx.facts, (me, &report), probe_vip);
    let probes = steps.probes.into_iter();
    actions.extend(probes.map(|(server, probe)| Action::ProbeDirect { server, probe }));
    actions.extend(steps.proposal.map(Action::Propose));
}

fn direct_report<'a>(cx: &Context<'a>, node: NodeId) -> Option<&'a DirectReport> {
    let report = cx
        .report_of(node)
        .filter(|_| !cx.unreachable.contains(&node));
    report.map(|report| &report.direct)
}

/// On the leader, the TCP connections of each server behind a direct frontend. `None` if the
/// server is receive-only or its agent does not report.
pub(super) fn connections(cx: &Context<'_>) -> BTreeMap<ServerId, Option<u32>> {
    let servers = cx.facts.direct.servers.iter();
    servers.map(|(id, s)| (*id, count(cx, *id, s, 0))).collect()
}

/// Like [`connections`], but only counts that were taken under the current
/// routes. An earlier one may miss a connection that was opened before a drain took effect.
pub(super) fn settled_connections(
    cx: &Context<'_>,
    planner: &Planner,
) -> BTreeMap<ServerId, Option<u32>> {
    let table = &cx.facts.direct;
    let is_settled = planner.is_settled() && cx.own.direct.installed >= table.number;
    // After a rename, a joining server has the connections of its former entry.
    let joined = LazyCell::new(|| {
        let joined = table.servers.values().filter(|e| e.phase != Phase::Joining);
        BTreeSet::from_iter(joined.map(|e| (e.host, &e.backend)))
    });
    let is_renamed = |server: &DirectServer| joined.contains(&(server.host, &server.backend));
    let count = |id, server: &DirectServer| match server.phase {
        Phase::Stopped => Some(0),
        Phase::Joining if !is_renamed(server) => Some(0),
        _ => count(cx, id, server, table.number),
    };
    // A server that was just configured has no entry yet.
    let backends: BTreeSet<&str> = table.servers.values().map(|e| &*e.backend).collect();
    let configured = cx.facts.server_ids.iter();
    let configured = configured.filter(|((backend, _), _)| backends.contains(&**backend));
    let mut counts: BTreeMap<_, _> = configured.map(|(_, id)| (*id, None)).collect();
    let servers = table.servers.iter();
    counts.extend(servers.map(|(id, s)| (*id, count(*id, s).filter(|_| is_settled))));
    counts
}

fn count(cx: &Context<'_>, id: ServerId, server: &DirectServer, installed: u64) -> Option<u32> {
    let DirectHost::Node(node) = server.host else {
        return None;
    };
    let report = direct_report(cx, node);
    let report = report.filter(|r| r.installed >= installed)?;
    report.connections.get(&id).copied()
}
