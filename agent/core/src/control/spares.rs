//! Counts the nodes on which each service could run. The fault tolerance is the lesser of these
//! spares and of what the VIP survives.

use crate::base::id::{NodeId, ServerId};
use crate::model::AdminState;
use crate::routing::usability::Usability;
use crate::routing::view::{Routes, ServerView};
use crate::state::overlay::Overlay;
use crate::state::{Facts, placement, server_status};
use std::collections::{BTreeMap, BTreeSet};

/// The nodes of one backend or group.
#[derive(Debug, Default)]
pub struct ServiceNodes {
    /// They have a usable server, or a passive one that would take over.
    pub usable: BTreeSet<NodeId>,
    /// They have a server that has failed.
    pub failed: BTreeSet<NodeId>,
    /// They have a server that is out on purpose, or is warming up.
    pub absent: BTreeSet<NodeId>,
}

impl ServiceNodes {
    pub fn spares(&self) -> usize {
        self.usable.len().saturating_sub(1)
    }
}

/// By the backend or group of each service. It omits one that has no server yet, or a usable server
/// on a machine that is no node. `is_unanswered` says whether a server's check gets no answer.
pub fn by_service<'a>(
    facts: &Facts,
    routes: &'a Routes,
    overlay: &Overlay,
    unreachable: &BTreeSet<NodeId>,
    is_unanswered: impl Fn(ServerId) -> bool,
) -> BTreeMap<&'a str, ServiceNodes> {
    let count = |servers: Vec<&ServerView>| {
        let mut nodes = ServiceNodes::default();
        for server in &servers {
            let place = placement::of(facts, server.id)?;
            let mut members = facts.members.keys().copied();
            let node = members.find(|node| facts.hosts(*node, &place));
            let is_spare = server.admin == AdminState::Ready
                && server.weight > 0
                && server_status::is_passive(facts, overlay, &place)
                && !is_unanswered(server.id)
                && node.is_none_or(|node| !unreachable.contains(&node));
            let usability = server.usability();
            if usability.works() || is_spare {
                nodes.usable.insert(node?);
            } else if usability.fails() || usability == Usability::Down {
                nodes.failed.extend(node);
            } else {
                nodes.absent.extend(node);
            }
        }
        (!servers.is_empty()).then_some(nodes)
    };
    let frontends = routes.frontends.iter();
    let frontends = BTreeMap::from_iter(frontends.map(|f| (f.spec.backend.as_str(), f)));
    let services = frontends.into_iter().filter_map(|(backend, frontend)| {
        let servers = routes.behind(frontend).flat_map(|b| &b.servers);
        Some((backend, count(servers.collect())?))
    });
    services.collect()
}
