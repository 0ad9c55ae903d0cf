//! Ends the sessions that a change of the routes no longer allows.

use crate::stats::CountedView;
use crate::table::Table;
use ha_core::model::{OnDown, Protocol};
use ha_core::routing::close::CloseReason;
use ha_core::routing::view::{CutReason, Routes};
use std::collections::{BTreeMap, BTreeSet};

/// A session that several rules end gets the reason of the first.
pub(super) fn apply(table: &Table, counted: &CountedView, before: &Routes) {
    let routes = &counted.view().routes;
    cut_servers(table, counted);
    watch_jobs(table, routes, before);
    cut_inactive_servers(table, routes, before);
    cut_orphaned_flows(table, routes, before);
    cut_direct_ports(table, routes, before);
}

fn cut_servers(table: &Table, counted: &CountedView) {
    let routes = &counted.view().routes;
    let in_use = |id| counted.server(id).is_some_and(|s| s.pool().used() > 0);
    let servers = routes
        .backends
        .iter()
        .flat_map(|b| b.servers.iter().map(move |s| (b, s)));
    let cut: BTreeMap<_, _> = servers
        .filter_map(|(b, s)| {
            let dead = b.on_down != OnDown::Keep && !s.up;
            let all = s.cut.map(|cut| (cut, !b.finishes_jobs_on(s)));
            Some((s.id, all.or(dead.then_some((CutReason::Down, false)))?))
        })
        .filter(|(id, _)| in_use(*id))
        .collect();
    if cut.is_empty() {
        return;
    }
    table.cut(|entry| {
        // A session that has not connected yet is dispatched again instead.
        let (cut, all) = cut.get(&entry.held_server()?)?;
        // TCP sessions survive, but a UDP flow ends so that its next datagram gets another
        // server.
        if !all && entry.protocol() == Protocol::Tcp {
            return None;
        }
        Some(match cut {
            CutReason::Down => CloseReason::ServerDown,
            CutReason::Maintenance => CloseReason::Maintenance,
            CutReason::Drained => CloseReason::Drained,
            CutReason::ActiveUp => CloseReason::ActiveServerUp,
        })
    });
}

/// Has each session judged by its own evidence, for as long as its server is down or seems dead.
fn watch_jobs(table: &Table, routes: &Routes, before: &Routes) {
    let finishing = |routes: &Routes| {
        let backends = routes.backends.iter();
        let servers = backends.flat_map(|b| b.servers.iter().filter(|s| b.finishes_jobs_on(s)));
        BTreeSet::from_iter(servers.map(|s| s.id))
    };
    let down = finishing(routes);
    if down == finishing(before) {
        return;
    }
    table.for_each(|entry| {
        let is_down = entry.held_server().is_some_and(|id| down.contains(&id));
        if entry.protocol() == Protocol::Tcp && entry.departure().set_server_down(is_down) {
            table.request_check(entry);
        }
    });
}

/// Ends the sessions that would keep a second server of an active/passive backend in use.
fn cut_inactive_servers(table: &Table, routes: &Routes, before: &Routes) {
    let inactive: BTreeSet<_> = routes.inactive_servers(before).collect();
    if !inactive.is_empty() {
        table.cut(|entry| {
            let is_inactive = inactive.contains(&entry.held_server()?);
            is_inactive.then_some(CloseReason::ServerInactive)
        });
    }
}

/// A TCP session to a removed server ends by itself, but a client's datagrams keep its flow alive.
fn cut_orphaned_flows(table: &Table, routes: &Routes, before: &Routes) {
    let replaced = routes.replaced_servers(before);
    if !replaced.is_empty() {
        table.cut(|entry| {
            let is_orphaned =
                entry.protocol() == Protocol::Udp && replaced.contains(&entry.held_server()?);
            is_orphaned.then_some(CloseReason::ServerDown)
        });
    }
}

/// Ends the sessions on ports that have switched to direct mode, whose packets no longer reach
/// the proxy.
fn cut_direct_ports(table: &Table, routes: &Routes, before: &Routes) {
    let mut frontends = routes.frontends.iter();
    if frontends.any(|f| f.spec.is_direct() && !before.frontends.contains(f)) {
        table.cut(|entry| {
            let is_direct = |routes: &Routes| {
                let frontend = entry.frontend_in(routes);
                frontend.is_some_and(|f| f.spec.is_direct())
            };
            (is_direct(routes) && !is_direct(before)).then_some(CloseReason::NoFrontend)
        });
    }
}
