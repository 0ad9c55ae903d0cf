//! Lets a server use a virtual IP for which its node never answers ARP or neighbour discovery.
//!
//! ```text
//!   in:   ip rule  fwmark SERVED iif eth0 lookup TABLE      TABLE: local default dev lo
//!   out:  ip addr  VIP/32 dev lo                            without its route in table local
//! ```
//!
//! The kernel answers ARP for addresses that have a local route, and sends from addresses that an
//! interface has. Only packets that [`super::delivery`] has marked are delivered, so the node stays
//! silent if the nftables rules are lost.
//!
//! IPv6 needs the address only for UDP. The kernel would then choose it as the source of the node's
//! own connections to the virtual IP, so a route names another source.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ha_core::model::Protocol;

use super::marker::SERVED;
use super::ports::DirectPorts;
use super::site::{LOOPBACK, Site};
use crate::linux::netlink::Netlink;
use crate::linux::netlink::addresses::{self, full_prefix};
use crate::linux::netlink::routing::{self, NextHop, OWNER_MASK, Route, Rule, Selector};

/// The first routing table, which delivers locally. Each interface has one for return routes.
const TABLES: u32 = SERVED;
/// The table of the routes to IPv6 virtual IPs.
const TO_VIPS: u32 = TABLES | !OWNER_MASK;
/// The kernel adds the local route of an IPv6 address in the background, usually within 1 ms.
const ROUTE_POLL: Duration = Duration::from_millis(1);
const ROUTE_POLLS: usize = 50;

/// Installs what the `served` ports need and removes the rest. Returns whether an earlier
/// installation existed.
pub(super) fn apply(netlink: &mut Netlink, site: &Site, served: &DirectPorts) -> io::Result<bool> {
    let needs_address = |vip: &IpAddr| vip.is_ipv4() || !served.on(*vip, Protocol::Udp).is_empty();
    let wanted: BTreeSet<IpAddr> = served.vips().filter(needs_address).collect();
    let have = addresses::list_silent(netlink)?;
    for &address in have.difference(&wanted) {
        addresses::delete(netlink, LOOPBACK, address, full_prefix(address))?;
    }
    let (rules, routes) = entries(site, served, &wanted);
    let routed = routing::apply(netlink, TABLES, &rules, &routes);
    for &address in &wanted {
        let is_new = !have.contains(&address);
        if is_new {
            addresses::add_silent(netlink, LOOPBACK, address)?;
        }
        // The route also returns whenever loopback comes up. See `delivery::arp`.
        for _ in 0..ROUTE_POLLS {
            if routing::delete_local(netlink, LOOPBACK, address)? || !is_new {
                break;
            }
            std::thread::sleep(ROUTE_POLL);
        }
    }
    routed.map(|()| !have.is_empty())
}

/// Whether the kernel has any of these addresses or routing rules.
pub(super) fn exist(netlink: &mut Netlink) -> bool {
    addresses::list_silent(netlink).is_ok_and(|found| !found.is_empty())
        || routing::list_rules(netlink, TABLES).is_ok_and(|found| !found.is_empty())
}

fn entries(
    site: &Site,
    served: &DirectPorts,
    on_loopback: &BTreeSet<IpAddr>,
) -> (BTreeSet<Rule>, BTreeSet<Route>) {
    let (mut rules, mut routes) = (BTreeSet::new(), BTreeSet::new());
    for (vip, segment) in served
        .vips()
        .filter_map(|v| Some((v, site.segments.get(&v)?)))
    {
        let ipv4 = vip.is_ipv4();
        let mut add = |selector, table, index, next_hop| {
            rules.insert(Rule {
                ipv4,
                selector,
                table,
            });
            // The kernel refuses a route through an interface that is down.
            if index == LOOPBACK || segment.carrier {
                routes.insert(Route {
                    ipv4,
                    table,
                    index,
                    next_hop,
                });
            }
        };
        let (mark, iif) = (SERVED, segment.name.clone());
        add(
            Selector::Mark { mark, iif },
            TABLES,
            LOOPBACK,
            NextHop::Local,
        );
        // The agent removes its own return routes when it stops, and the server still needs them.
        if let Some(subnet) = segment.unrouted {
            let table = TABLES | (segment.index & !OWNER_MASK);
            let next_hop = NextHop::OnLink(subnet);
            add(Selector::Source(vip), table, segment.index, next_hop);
        }
        if let Some(source) = segment.address
            && !ipv4
            && on_loopback.contains(&vip)
        {
            let next_hop = NextHop::Host { host: vip, source };
            add(Selector::Destination(vip), TO_VIPS, segment.index, next_hop);
        }
    }
    (rules, routes)
}
