//! Decides which TCP ports of the VIPs refuse the handshake, because no server could take a client.
//!
//! A client that is refused keeps its job, while one that is accepted and reset may count the job as
//! printed. Only evidence that renews without clients counts, or a refused port could never reopen:
//! the servers' states, what their agents find on their ports, the jobs that already wait, and this
//! node's test of its sockets.

use crate::base::id::ServerId;
use crate::base::network_map::NetworkMap;
use crate::model::{Mode, Protocol};
use crate::routing::view::{ClientKind, FrontendView, Routes, ServerView};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

/// Some ports of each server.
pub type ServerPorts = BTreeMap<ServerId, BTreeSet<u16>>;

/// What the nodes' reports add to the routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusalEvidence {
    /// The ports that have lost their listener.
    pub closed: ServerPorts,
    /// The ports that have no listener and refuse their own agent, and may never have worked.
    pub absent: ServerPorts,
    /// The addresses at which this node's waiting jobs have used up their share.
    pub full: BTreeSet<SocketAddr>,
    /// This node cannot connect to any server.
    pub lacks_sockets: bool,
}

impl RefusalEvidence {
    fn is_closed(&self, server: ServerId, port: u16) -> bool {
        let mut lists = [&self.closed, &self.absent].into_iter();
        lists.any(|list| list.get(&server).is_some_and(|ports| ports.contains(&port)))
    }
}

/// The refused TCP ports of each VIP that has any.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusedPorts(pub BTreeMap<IpAddr, Vec<RangeInclusive<u16>>>);

impl RefusedPorts {
    pub fn of(routes: &Routes, evidence: &RefusalEvidence) -> RefusedPorts {
        let mut refused = RefusedPorts::default();
        // HTTP mode answers with 503, and in direct mode the servers answer for themselves.
        let frontends = routes
            .frontends
            .iter()
            .filter(|f| f.spec.mode == Mode::Tcp && !f.spec.is_direct());
        for frontend in frontends {
            let parts = parts(frontend).into_iter();
            for range in parts.filter(|range| !is_served(routes, frontend, range, evidence)) {
                for address in &frontend.addresses {
                    refused.0.entry(*address).or_default().push(range.clone());
                }
            }
        }
        for &full in &evidence.full {
            // The kernel accepts no overlapping ranges.
            if !refused.contains(full) {
                let ranges = refused.0.entry(full.ip()).or_default();
                ranges.push(full.port()..=full.port());
            }
        }
        refused
    }

    pub fn contains(&self, local: SocketAddr) -> bool {
        let mut ranges = self.0.get(&local.ip()).into_iter().flatten();
        ranges.any(|range| range.contains(&local.port()))
    }
}

/// Divides a frontend's TCP ports into the parts that can differ.
fn parts(frontend: &FrontendView) -> Vec<RangeInclusive<u16>> {
    let standing = BTreeSet::from_iter(frontend.spec.standing_ports());
    let mut parts = Vec::new();
    for range in &frontend.spec.listeners {
        let ports = range.first..=range.last;
        match range.protocol {
            Protocol::Tcp if standing.contains(&range.first) => {
                parts.extend(ports.map(|port| port..=port))
            }
            Protocol::Tcp => parts.push(ports),
            Protocol::Udp => {}
        }
    }
    parts
}

/// Whether any server could take any client. A full server counts, because it has a queue.
fn is_served(
    routes: &Routes,
    frontend: &FrontendView,
    range: &RangeInclusive<u16>,
    evidence: &RefusalEvidence,
) -> bool {
    let is_closed = |server: &ServerView| {
        let mut ports = server.port.map_or(range.clone(), |own| own..=own);
        ports.all(|port| evidence.is_closed(server.id, port))
    };
    let has_server = routes.behind(frontend).any(|backend| {
        let has_bound_clients =
            backend.persistence.is_some() || *backend.pins != NetworkMap::default();
        backend.servers.iter().any(|server| {
            let accepts = (has_bound_clients && server.accepts(ClientKind::Bound))
                || server.accepts(ClientKind::New);
            accepts && !backend.is_standby(server.id) && !is_closed(server)
        })
    });
    has_server && !evidence.lacks_sockets
}
