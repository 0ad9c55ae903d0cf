//! Finds the sessions that former VIP owners are finishing, and gives them IDs.

use ha_core::base::hash::mix;
use ha_core::base::id::NodeId;
use ha_core::base::time::Timestamp;
use ha_core::control::carry_over::{CarriedSession, PassedConnections};
use ha_core::control::tickle::ClientConnection;
use ha_core::model::Protocol;
use ha_core::routing::proxy_stats::{SessionFilter, SessionInfo};
use ha_core::routing::view::Routes;
use std::net::{IpAddr, SocketAddr};

const HASH_BITS: u32 = 50;
/// Marks the ID of a carried session. The proxy's IDs end below `65 << 45`, and those of direct
/// connections begin at `1 << 52`. Every ID stays exact in JSON parsers that use doubles.
const CARRIED_ID: u64 = 0b11 << HASH_BITS;

pub(super) struct Found {
    pub(super) id: u64,
    pub(super) node: NodeId,
    pub(super) connection: ClientConnection,
    session: CarriedSession,
}

impl Found {
    pub(super) fn info(&self, routes: &Routes) -> SessionInfo {
        let frontend = routes.frontend_at(Protocol::Tcp, self.connection.vip);
        SessionInfo {
            id: self.id,
            protocol: Protocol::Tcp,
            client: self.session.client,
            local: self.connection.vip,
            frontend: frontend.map_or_else(String::new, |f| f.spec.name.clone()),
            server: self.session.server,
            started: self.session.started,
            bytes_in: self.session.bytes_in,
            bytes_out: self.session.bytes_out,
        }
    }
}

pub(super) fn select(passed: &PassedConnections, filter: SessionFilter) -> Vec<Found> {
    let is_wanted = |session: &CarriedSession| {
        filter
            .client
            .is_none_or(|client| client.to_canonical() == session.client.ip())
            && (filter.server.is_none() || filter.server == session.server)
    };
    let found = passed.iter().filter_map(|(&connection, passed)| {
        let session = passed.session.filter(is_wanted)?;
        Some(Found {
            id: session_id(connection, session.started),
            node: passed.node,
            connection,
            session,
        })
    });
    found.collect()
}

/// Every node derives the same ID. A later session on the same ports gets another.
fn session_id(connection: ClientConnection, started: Timestamp) -> u64 {
    let words = |at: SocketAddr| {
        let bits = match at.ip() {
            IpAddr::V4(ip) => u128::from(ip.to_ipv6_mapped()),
            IpAddr::V6(ip) => u128::from(ip),
        };
        [(bits >> 64) as u64, bits as u64, u64::from(at.port())]
    };
    let words = [connection.vip, connection.client]
        .into_iter()
        .flat_map(words);
    let hash = words.fold(mix(started.0), |hash, word| mix(hash ^ word));
    CARRIED_ID | (hash >> (u64::BITS - HASH_BITS))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn ids_differ_and_lie_between_those_of_the_proxy_and_of_direct_mode() {
        let vip = SocketAddr::from(([10, 0, 0, 100], 9100));
        let mut ids = BTreeSet::new();
        for port in 1..=10_000 {
            let connection = ClientConnection::new(vip, SocketAddr::from(([10, 0, 0, 7], port)));
            ids.extend([1, 2].map(|started| session_id(connection, Timestamp(started))));
        }
        assert_eq!(ids.range((65_u64 << 45)..(1 << 52)).count(), 20_000);
    }
}
