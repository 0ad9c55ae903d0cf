//! Sends tickle ACKs. The TCP stack answers each client's reply with a reset.

use super::{Feed, Plane};
use crate::engine::{self, Mode};
use crate::link::Link;
use crate::platform;
use crate::tickle::{Route, Step, next_hop};
use ha_core::base::network::Network;
use ha_core::base::time::Instant;
use ha_core::control::tickle::ClientConnection;
use ha_segment::Vip;
use ha_segment::frames::{self, Mac};
use ha_segment::tickle::{PACKETS, packets};
use ha_tcp::{Hop, Wire as _};
use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};

impl Plane {
    /// See [`VirtualIps::tickle`](ha_segment::VirtualIps::tickle).
    pub(crate) fn tickle(
        &self,
        vips: &[Vip],
        connections: &[ClientConnection],
    ) -> io::Result<usize> {
        let mut count = 0;
        for link in self.egress.links().iter() {
            let routes = self.routes(&link.name, vips, &link.vips)?;
            let (mut feed, now) = self.feed();
            if !matches!(self.egress.fence.mode(now), Mode::Serving { .. }) {
                break;
            }
            for connection in connections {
                let ends = (connection.vip.ip(), connection.client.ip());
                let (IpAddr::V4(vip), IpAddr::V4(client)) = ends else {
                    continue;
                };
                if !link.vips.contains(&vip) {
                    continue;
                }
                let (own, hop) = (link.own, next_hop(&routes, client));
                let step = match feed.engine.setup.own_addresses.contains(&client.into()) {
                    true => Step::Tickle(own.mac),
                    false => feed
                        .neighbours
                        .route(own.adapter, hop, *connection, now.since_boot()),
                };
                match step {
                    Step::Tickle(mac) => self.queue_tickle(own, mac, connection, now),
                    Step::Ask => {
                        let request = frames::arp_request(own.mac, vip, hop);
                        link.queue(&[&request], &self.egress.totals);
                    }
                    Step::Wait => {}
                }
                count += PACKETS;
            }
        }
        self.egress.flush();
        Ok(count)
    }

    /// Queues the tickles that waited for the sender of `frame`, if that is an ARP frame.
    pub(super) fn resume_tickles(&self, feed: &mut Feed, own: Hop, frame: &[u8], now: Instant) {
        if let Some(claim) = frames::read_arp(&engine::without_priority_tag(frame)) {
            for connection in feed.neighbours.learn(own.adapter, claim) {
                self.queue_tickle(own, claim.mac, &connection, now);
            }
        }
    }

    fn queue_tickle(&self, own: Hop, mac: Mac, connection: &ClientConnection, now: Instant) {
        for packet in packets(connection, now) {
            self.egress.send(Hop { mac, ..own }, &packet);
        }
    }

    /// Queues a request from each VIP to each default gateway. See [`frames::gateway_request`].
    pub(super) fn ask_gateways(&self, link: &Link) {
        let routes = self.routes(&link.name, &[], &[]).unwrap_or_default();
        let defaults = routes.iter().filter(|route| route.to.prefix == 0);
        let gateways: BTreeSet<Ipv4Addr> = defaults.map(|route| route.gateway).collect();
        for gateway in gateways.into_iter().filter(|g| !g.is_unspecified()) {
            for vip in &link.vips {
                let request = frames::arp_request(link.own.mac, *vip, gateway);
                link.queue(&[&request], &self.egress.totals);
            }
        }
    }

    /// The adapter's routes, the subnets of the VIPs that are `placed` on it, and as a last resort
    /// the `gateway` of agent.toml.
    fn routes(&self, adapter: &str, vips: &[Vip], placed: &[Ipv4Addr]) -> io::Result<Vec<Route>> {
        let mut routes = platform::routes(adapter)?;
        let vips = vips
            .iter()
            .filter(|v| placed.iter().any(|p| *p == v.address));
        routes.extend(vips.map(|vip| Route {
            to: Network::of(vip.address, vip.prefix.unwrap_or(32)),
            gateway: Ipv4Addr::UNSPECIFIED,
            metric: 0,
        }));
        for gateway in &self.settings.gateways {
            if let IpAddr::V4(gateway) = *gateway {
                routes.push(Route {
                    to: Network::of(Ipv4Addr::UNSPECIFIED.into(), 0),
                    gateway,
                    metric: u32::MAX,
                });
            }
        }
        Ok(routes)
    }
}
