//! Follows whether each service serves its devices, for the rules in `truth` and `history`.

use super::machines::{Machine, Trouble};
use super::{Site, now, proxy};
use crate::cluster::trace;
use crate::cluster::universe::VIP;
use ha_core::base::sync::lock;
use ha_core::model::{Frontend, Protocol};
use ha_core::routing::view::ClientKind;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// A new device can reach a server whose application is whole.
    Serves,
    /// A device would fail, but none has tried. Or the servers only fail their checks.
    WouldFail,
    /// A device waits for a port that works on no server that it could get.
    Fails,
}

/// The changes of each frontend's state, oldest first.
#[derive(Default)]
pub(super) struct Services {
    pub changes: BTreeMap<String, Vec<(u64, State)>>,
    /// The ticks at which the last running node kept the VIP behind a dead port, with `"stop"`.
    pub isolated_at: BTreeSet<u64>,
    /// Whether two agents were in contact before the present isolation.
    had_peer: bool,
    /// When a service last did not serve.
    pub impaired_at: Option<u64>,
}

impl Services {
    pub fn is_failing(&self) -> bool {
        let mut present = self.changes.values().filter_map(|changes| changes.last());
        present.any(|(_, state)| *state == State::Fails)
    }
}

/// Runs at every tick.
pub(super) fn observe(site: &Site) {
    let is_heard =
        |node: &usize| site.universe.is_started(*node) && site.machine(*node, |m| m.is_heard());
    let has_peer = site.nodes().filter(is_heard).count() > 1;
    site.with(|m| {
        let is_isolated = m
            .machines
            .iter()
            .any(|machine| machine.cut_off_owner_at == Some(now()));
        if !is_isolated {
            m.services.had_peer = has_peer;
        } else if !m.services.had_peer && !site.setup.has_survivors() {
            m.services.isolated_at.insert(now());
        }
    });
    for frontend in &site.setup.config.frontends {
        let state = state_of(site, frontend);
        site.with(|m| {
            if state != State::Serves {
                m.services.impaired_at = Some(now());
            }
            let changes = m.services.changes.entry(frontend.name.clone()).or_default();
            if changes.last().is_none_or(|(_, last)| *last != state) {
                trace::note(&format!("service {}: {state:?}", frontend.name));
                changes.push((now(), state));
            }
        });
    }
}

fn state_of(site: &Site, frontend: &Frontend) -> State {
    let ranges = frontend
        .listeners
        .iter()
        .filter(|range| range.protocol == Protocol::Tcp);
    let mut ports = ranges.flat_map(|range| range.first..=range.last);
    let owner =
        proxy::owner(site).filter(|node| !site.machine(*node, |m| m.has(Trouble::NoSourcePorts)));
    let Some(running) = owner.and_then(|node| site.universe.running(node)) else {
        return if site.with(|m| ports.any(|port| m.waits.is_awaited(port))) {
            State::Fails
        } else {
            State::WouldFail
        };
    };
    let routes = running.view.borrow().routes.clone();
    let backends = routes
        .backends
        .iter()
        .filter(|b| b.name == frontend.backend);
    let servers = backends.flat_map(|b| {
        b.servers
            .iter()
            .filter(|s| s.accepts(ClientKind::New) && !b.is_standby(s.id))
    });
    let nodes = Vec::from_iter(servers.filter_map(|s| site.universe.node_with(s.address?)));
    let refused = lock(&running.vip_control.refused).clone();
    site.with(|m| {
        let machines = || nodes.iter().map(|node| &m.machines[*node]);
        let is_refused = |port: u16| refused.contains((VIP, port).into());
        let fails = |port: u16| {
            let has_failed =
                |machine: &Machine| !machine.accepts(port) && machine.has_failed_device;
            m.waits.is_awaited(port) && (is_refused(port) || machines().all(has_failed))
        };
        let is_whole = |machine: &Machine| {
            !machine.is_hung() && site.setup.checked_ports().all(|port| machine.accepts(port))
        };
        let works = |port| !is_refused(port) && machines().any(|machine| machine.accepts(port));
        if ports.clone().any(fails) {
            State::Fails
        } else if machines().any(is_whole) && ports.all(works) {
            State::Serves
        } else {
            State::WouldFail
        }
    })
}
