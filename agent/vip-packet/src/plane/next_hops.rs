//! Keeps each adapter's routes and ARP cache current, and sends the frames that answer no client.

use super::Plane;
use crate::engine::{Engine, Mode, is_group};
use crate::link::Link;
use crate::neighbours::Fallback;
use crate::platform;
use crate::routes::Route;
use ha_core::base::network::Network;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::tickle::ClientConnection;
use ha_vip::Vip;
use ha_vip::frames::{self, AddressClaim};
use ha_vip::tickle::{PACKETS, packets};
use ha_vip_packet_tcp::{Hop, Wire as _};
use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

impl Plane {
    /// Gives each open adapter the system's routes and the subnets of its VIPs.
    pub(crate) fn read_routes(&self, vips: &[Vip]) {
        for link in self.egress.links().iter() {
            let mut routes = match platform::routes(&link.name) {
                Ok(routes) => routes,
                Err(error) => {
                    tracing::debug!(interface = link.name, %error, "cannot read the routes");
                    continue;
                }
            };
            let placed = vips
                .iter()
                .filter(|v| link.vips.iter().any(|p| *p == v.address));
            routes.extend(placed.map(|vip| Route {
                to: Network::of(vip.address, vip.prefix.unwrap_or(32)),
                gateway: Ipv4Addr::UNSPECIFIED,
                metric: 0,
            }));
            lock(&link.neighbours).routes = routes;
        }
    }

    /// Learns the sender of an ARP frame, and queues the packets that waited for it.
    pub(super) fn learn_neighbour(&self, engine: &Engine, own: Hop, frame: &[u8], now: Duration) {
        if let Some(AddressClaim {
            address: IpAddr::V4(address),
            mac,
        }) = frames::read_arp(frame)
            && !is_group(mac)
            && mac != own.mac
        {
            self.egress.with_link(own.adapter, |link| {
                let out =
                    &mut |to, packet: &[u8]| link.queue_packet(to, packet, &self.egress.totals);
                lock(&link.neighbours).learn(
                    (address, mac),
                    engine.is_for_vip(own, frame),
                    now,
                    out,
                );
            });
        }
    }

    /// Queues the ARP requests that the rate limit now allows.
    pub(super) fn send_deferred_requests(&self, now: Instant) {
        if !matches!(self.egress.fence.mode(now), Mode::Serving { .. }) {
            return;
        }
        for link in self.egress.links().iter() {
            let mut neighbours = lock(&link.neighbours);
            while let Some((vip, host)) =
                neighbours.next_deferred(now.since_boot(), &link.arp_budget)
            {
                let request = link.arp_request(vip, host);
                link.queue(&[&request], &self.egress.totals);
            }
        }
    }

    /// Queues the packets that got no ARP reply. Returns the time until the next are due.
    pub(super) fn expire_neighbours(&self, now: Duration) -> Option<Duration> {
        let links = self.egress.links();
        let waits = links.iter().filter_map(|link| {
            let out = &mut |to, packet: &[u8]| link.queue_packet(to, packet, &self.egress.totals);
            lock(&link.neighbours).expire(now, out)
        });
        waits.min()
    }

    /// See [`VirtualIps::tickle`](ha_vip::VirtualIps::tickle). The TCP stack answers each
    /// client's reply with a reset.
    pub(crate) fn tickle(&self, vips: &[Vip], connections: &[ClientConnection]) -> usize {
        self.read_routes(vips);
        let mut count = 0;
        for link in self.egress.links().iter() {
            let (mut feed, now) = self.feed();
            if !matches!(self.egress.fence.mode(now), Mode::Serving { .. }) {
                break;
            }
            if self.withholds_resets(now) {
                feed.passed.tickled.extend(connections);
            }
            for connection in connections {
                if let (IpAddr::V4(vip), IpAddr::V4(client)) =
                    (connection.vip.ip(), connection.client.ip())
                    && link.vips.contains(&vip)
                {
                    let fallback = match feed.engine.setup.own_addresses.contains(&client.into()) {
                        true => Fallback::Source(link.own.mac),
                        false => {
                            Fallback::Host(self.configured_gateways().next().unwrap_or(client))
                        }
                    };
                    for packet in packets(connection, now) {
                        self.egress.route(link, fallback, &packet);
                    }
                    count += PACKETS;
                }
            }
        }
        self.egress.flush();
        count
    }

    /// Queues a request from each VIP to each default gateway. See [`frames::gateway_request`].
    pub(super) fn ask_gateways(&self, link: &Link) {
        let routes = platform::routes(&link.name).unwrap_or_default();
        let defaults = routes
            .iter()
            .filter(|route| route.to.prefix == 0)
            .map(|route| route.gateway);
        let gateways: BTreeSet<Ipv4Addr> = defaults.chain(self.configured_gateways()).collect();
        for gateway in gateways.into_iter().filter(|g| !g.is_unspecified()) {
            for vip in link.vips_on_segment() {
                let request = frames::arp_request(link.own.mac, vip, gateway);
                link.queue(&[&request], &self.egress.totals);
            }
        }
    }

    /// The `gateway` of agent.toml. It need not be a router, so replies do not use it.
    fn configured_gateways(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.settings
            .gateways
            .iter()
            .filter_map(|gateway| match gateway {
                IpAddr::V4(gateway) => Some(*gateway),
                IpAddr::V6(_) => None,
            })
    }
}
