//! Finds the next hop towards a client. Does no I/O.

use ha_core::base::network::Network;
use std::cmp::Reverse;
use std::net::Ipv4Addr;

/// An IPv4 route through one adapter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) to: Network,
    /// Unspecified if the network is on the segment.
    pub(crate) gateway: Ipv4Addr,
    pub(crate) metric: u32,
}

/// The gateway of the best route, or the client itself if that route is on the segment.
pub(crate) fn next_hop(routes: &[Route], client: Ipv4Addr) -> Option<Ipv4Addr> {
    let matching = routes.iter().filter(|r| r.to.contains(client.into()));
    let best = matching.min_by_key(|r| (Reverse(r.to.prefix), r.metric))?;
    Some(if best.gateway.is_unspecified() {
        client
    } else {
        best.gateway
    })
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
            assert_eq!(next_hop(&routes, client.into()), Some(hop.into()));
            assert_eq!(next_hop(&[], client.into()), None);
        }
    }
}
