//! Finds the next hop of each tickle ACK. Does no I/O.
//!
//! All other frames of packet mode go to the MAC address that the client's frames came from. A
//! tickle precedes any frame of its client, so it needs a route and an ARP request.

use ha_core::base::network::Network;
use ha_core::control::tickle::ClientConnection;
use ha_segment::frames::{AddressClaim, Mac};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

/// The shortest interval between ARP requests for one address.
const ASK_INTERVAL: Duration = Duration::from_millis(100);
/// Longer than any pause between the tickles of one connection.
const FORGET_AFTER: Duration = Duration::from_secs(5);

/// An IPv4 route through one adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) to: Network,
    /// Unspecified if the network is on the segment.
    pub(crate) gateway: Ipv4Addr,
    pub(crate) metric: u32,
}

/// The gateway of the best route, or else the client itself.
pub(crate) fn next_hop(routes: &[Route], client: Ipv4Addr) -> Ipv4Addr {
    let matching = routes.iter().filter(|r| r.to.contains(client.into()));
    let best = matching.min_by_key(|r| (Reverse(r.to.prefix), r.metric));
    let gateway = best.map(|route| route.gateway);
    gateway.filter(|g| !g.is_unspecified()).unwrap_or(client)
}

/// What to send for a tickle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Tickle(Mac),
    /// An ARP request. [`Neighbours::learn`] returns the tickle.
    Ask,
    /// Nothing, because a request is under way.
    Wait,
}

/// The next hops of recent tickles, by adapter and address.
#[derive(Debug, Default)]
pub(crate) struct Neighbours {
    hops: BTreeMap<(u16, IpAddr), Neighbour>,
    used_at: Duration,
}

#[derive(Debug, Default)]
struct Neighbour {
    mac: Option<Mac>,
    next_request: Duration,
    waiting: BTreeSet<ClientConnection>,
}

impl Neighbours {
    pub(crate) fn is_empty(&self) -> bool {
        self.hops.is_empty()
    }

    pub(crate) fn route(
        &mut self,
        adapter: u16,
        hop: Ipv4Addr,
        connection: ClientConnection,
        now: Duration,
    ) -> Step {
        self.used_at = now;
        let neighbour = self.hops.entry((adapter, hop.into())).or_default();
        if let Some(mac) = neighbour.mac {
            return Step::Tickle(mac);
        }
        neighbour.waiting.insert(connection);
        if now < neighbour.next_request {
            return Step::Wait;
        }
        neighbour.next_request = now + ASK_INTERVAL;
        Step::Ask
    }

    /// Takes the sender of an ARP frame, and returns the tickles that waited for it.
    pub(crate) fn learn(
        &mut self,
        adapter: u16,
        claim: AddressClaim,
    ) -> BTreeSet<ClientConnection> {
        let is_unicast = claim.mac[0] & 1 == 0;
        let known = self.hops.get_mut(&(adapter, claim.address));
        let Some(neighbour) = known.filter(|_| is_unicast) else {
            return BTreeSet::new();
        };
        neighbour.mac = Some(claim.mac);
        std::mem::take(&mut neighbour.waiting)
    }

    /// Forgets everything once the tickles have ended.
    pub(crate) fn expire(&mut self, now: Duration) {
        if now >= self.used_at + FORGET_AFTER {
            self.hops.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_prefix_and_then_the_lowest_metric_wins() {
        let route = |to: [u8; 4], prefix, gateway: [u8; 4], metric| Route {
            to: Network::of(to.into(), prefix),
            gateway: gateway.into(),
            metric,
        };
        let routes = [
            route([0; 4], 0, [10, 0, 0, 2], 20),
            route([0; 4], 0, [10, 0, 0, 1], 10),
            route([10, 0, 0, 0], 24, [0; 4], 99),
            route([10, 0, 0, 0], 8, [10, 0, 0, 3], 0),
        ];
        for (client, hop) in [
            ([10, 0, 0, 9], [10, 0, 0, 9]),
            ([10, 7, 0, 9], [10, 0, 0, 3]),
            ([192, 0, 2, 9], [10, 0, 0, 1]),
        ] {
            assert_eq!(next_hop(&routes, client.into()).octets(), hop);
            assert_eq!(next_hop(&[], client.into()).octets(), client);
        }
    }

    #[test]
    fn tickles_wait_for_one_arp_reply() {
        let (hop, mac) = (Ipv4Addr::new(10, 0, 0, 1), [2; 6]);
        let [a, b] = [1, 2].map(|port| {
            ClientConnection::new(([10, 0, 0, 100], 515).into(), ([10, 7, 0, 9], port).into())
        });
        let (mut neighbours, now) = (Neighbours::default(), Duration::from_secs(100));
        assert_eq!(neighbours.route(0, hop, a, now), Step::Ask);
        assert_eq!(neighbours.route(0, hop, b, now), Step::Wait);
        assert_eq!(neighbours.route(0, hop, a, now + ASK_INTERVAL), Step::Ask);
        let address = hop.into();
        let from = |mac| AddressClaim { address, mac };
        assert!(neighbours.learn(1, from(mac)).is_empty());
        assert!(neighbours.learn(0, from([0xff; 6])).is_empty());
        assert_eq!(neighbours.learn(0, from(mac)), [a, b].into());
        assert_eq!(neighbours.route(0, hop, b, now), Step::Tickle(mac));
        neighbours.expire(now + FORGET_AFTER);
        assert!(neighbours.is_empty());
    }
}
