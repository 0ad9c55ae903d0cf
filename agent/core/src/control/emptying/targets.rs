//! Finds the servers and nodes that are being emptied, and whether their clients can go elsewhere.

use super::{Emptying, Path};
use crate::base::id::{NodeId, ServerId};
use crate::base::time::Instant;
use crate::model::StickyPolicy;
use crate::routing::spill_over::spills_over;
use crate::routing::view::{ClientKind, Routes, ServerView};
use crate::state::placement::{self, Placement};
use crate::state::{AdminRecord, Facts};
use std::collections::{BTreeMap, BTreeSet};

/// The targets of a drain that have no session left to wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Emptied {
    pub servers: BTreeSet<ServerId>,
    /// As former owners.
    pub nodes: BTreeSet<NodeId>,
}

/// What is being emptied.
#[derive(Clone, Debug, Default)]
pub struct Targets {
    /// The servers of a drain that moves their clients, and since when this node knows that.
    drained_servers: BTreeMap<ServerId, Instant>,
    /// The nodes of a patch, a window or a rolling restart, which the VIP leaves too.
    drained_nodes: BTreeMap<NodeId, Instant>,
    /// The servers of the machines that shut down.
    restarting: BTreeSet<ServerId>,
}

impl Targets {
    pub fn update(&mut self, now: Instant, facts: &Facts) {
        let before = std::mem::take(self);
        if facts.node_admin.is_empty() && facts.server_admin.is_empty() && facts.restarts.is_empty()
        {
            return;
        }
        // A drain that honours sticky sessions keeps its clients, and ends only without any session.
        let empties =
            |record: &AdminRecord| record.is_running_drain() && record.sticky == StickyPolicy::Move;
        for (node, record) in &facts.node_admin {
            if empties(record) && facts.is_emptying(record) {
                let since = before.drained_nodes.get(node).unwrap_or(&now);
                self.drained_nodes.insert(*node, *since);
            }
        }
        for place in placement::all(facts) {
            let of_node = place.node_id().and_then(|n| facts.node_admin.get(&n));
            let is_on_target = of_node.is_some_and(empties);
            if is_on_target || facts.server_admin.get(&place.id).is_some_and(empties) {
                let since = before.drained_servers.get(&place.id).unwrap_or(&now);
                self.drained_servers.insert(place.id, *since);
            }
            if is_shutting_down(facts, &place) {
                self.restarting.insert(place.id);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.drained_servers.is_empty()
            && self.drained_nodes.is_empty()
            && self.restarting.is_empty()
    }

    pub fn has_node(&self, node: NodeId) -> bool {
        self.drained_nodes.contains_key(&node)
    }

    fn has_server(&self, server: ServerId) -> bool {
        self.drained_servers.contains_key(&server) || self.restarting.contains(&server)
    }

    /// The servers whose clients get another server when they connect again. Only the routes of the
    /// VIP owner show which restarting servers must keep their clients.
    pub fn replaceable(
        &self,
        facts: &Facts,
        routes: &Routes,
        owns_vip: bool,
    ) -> BTreeSet<ServerId> {
        let is_substitute = |s: &ServerView| s.usability().works() && !self.has_server(s.id);
        let mut replaceable = BTreeSet::new();
        for backend in &routes.backends {
            for server in backend.servers.iter().filter(|s| self.has_server(s.id)) {
                let place = placement::of(facts, server.id);
                let can_move = place.is_some_and(|place| facts.routes_each_client(place.backend))
                    && !(owns_vip && server.accepts(ClientKind::Bound));
                let has_substitute = backend.servers.iter().any(is_substitute)
                    || (backend.places(|_| false).is_empty()
                        && spills_over(facts, routes, &backend.name));
                if can_move && has_substitute {
                    replaceable.insert(server.id);
                }
            }
        }
        replaceable
    }

    /// The drained targets without a remaining session. A drain admits no new one.
    pub fn emptied(&self, emptying: &Emptying) -> Emptied {
        let mut emptied = Emptied {
            servers: self.drained_servers.keys().copied().collect(),
            nodes: self.drained_nodes.keys().copied().collect(),
        };
        let starts = self
            .drained_servers
            .values()
            .chain(self.drained_nodes.values());
        for since in BTreeSet::from_iter(starts) {
            for session in emptying.remaining(*since).map(|reviewed| reviewed.session) {
                if let Some(id) = session.server
                    && self.drained_servers.get(&id) == Some(since)
                {
                    emptied.servers.remove(&id);
                }
                if let Path::Passed(node) = session.path
                    && self.drained_nodes.get(&node) == Some(since)
                {
                    emptied.nodes.remove(&node);
                }
            }
        }
        emptied
    }
}

fn is_shutting_down(facts: &Facts, place: &Placement<'_>) -> bool {
    let mut restarts = facts.restarts.iter();
    restarts.any(|(node, restart)| restart.is_shutting_down && facts.hosts(*node, place))
}

/// Whether any client could be served without the machine of `me`.
pub fn has_other_server(facts: &Facts, routes: &Routes, me: NodeId) -> bool {
    if facts.config.is_failover_only() {
        let stays = |node| {
            facts
                .restarts
                .get(&node)
                .is_none_or(|r| !r.is_shutting_down)
        };
        let mut others = facts.members.keys().copied().filter(|node| *node != me);
        return others
            .any(|node| facts.is_server(node) && stays(node) && !facts.is_under_maintenance(node));
    }
    let servers = routes.backends.iter().flat_map(|backend| &backend.servers);
    let usable = servers.filter(|server| server.usability().works());
    let mut places = usable.filter_map(|server| placement::of(facts, server.id));
    places.any(|place| !facts.hosts(me, &place) && !is_shutting_down(facts, &place))
}
