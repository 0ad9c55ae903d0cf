//! Decides which TCP ports of the VIPs refuse the handshake, because no server could take a client.
//!
//! A client that is refused keeps its job, while one that is accepted and reset may count the job as
//! printed. Only evidence that renews without clients counts, or a refused port could never reopen:
//! the servers' states, their machines' lists of listeners, and this node's test of its sockets.

use crate::base::id::ServerId;
use crate::base::network_map::NetworkMap;
use crate::model::{Mode, PortRange, Protocol};
use crate::routing::view::{ClientKind, FrontendView, Routes, ServerView};
use crate::state::placement::WATCHED_RANGE_MAX;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;

/// For each server, the ports of its own that have lost their listener.
pub type ClosedPorts = BTreeMap<ServerId, BTreeSet<u16>>;

/// What the nodes' reports add to the routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusalEvidence {
    pub closed: ClosedPorts,
    /// This node cannot connect to any server.
    pub lacks_sockets: bool,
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
            let ranges = frontend
                .spec
                .listeners
                .iter()
                .filter(|range| range.protocol == Protocol::Tcp);
            for range in ranges
                .flat_map(parts)
                .filter(|range| !is_served(routes, frontend, range, evidence))
            {
                for address in &frontend.addresses {
                    refused.0.entry(*address).or_default().push(range.clone());
                }
            }
        }
        refused
    }

    pub fn contains(&self, local: SocketAddr) -> bool {
        let mut ranges = self.0.get(&local.ip()).into_iter().flatten();
        ranges.any(|range| range.contains(&local.port()))
    }
}

/// Divides a range into the parts that can differ.
fn parts(range: &PortRange) -> Vec<RangeInclusive<u16>> {
    let ports = range.first..=range.last;
    if ports.len() <= WATCHED_RANGE_MAX {
        ports.map(|port| port..=port).collect()
    } else {
        vec![ports]
    }
}

/// Whether any server could take any client. A full server counts, because it has a queue.
fn is_served(
    routes: &Routes,
    frontend: &FrontendView,
    range: &RangeInclusive<u16>,
    evidence: &RefusalEvidence,
) -> bool {
    let is_closed = |server: &ServerView| {
        evidence
            .closed
            .get(&server.id)
            .is_some_and(|closed| match server.port {
                Some(port) => closed.contains(&port),
                None => range.clone().all(|port| closed.contains(&port)),
            })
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
