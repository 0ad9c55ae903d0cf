//! The tables `arp ha_routed` and `ip6 ha_routed`, which keep routed VIPs out of ARP and neighbour
//! discovery. [`ha_core::control::routed_arp`] decides which.
//!
//! Linux names the source of a waiting packet as the sender of its request, and the neighbour learns
//! from that as from a reply. Requests therefore get the node's own address, and replies are dropped.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;

use ha_core::base::network::Network;

use super::elements::{NFPROTO_ARP, NFPROTO_IPV6};
use super::ruleset::Chain;
use super::sets::{Element, SetContents, SetName, of_address};
use crate::linux::address::plan::{PlacedVip, VipPlan};
use crate::linux::netlink::addresses::KernelAddress;

pub(super) const TABLE: &str = "ha_routed";
/// After the fence, which must see the VIP in a request.
const BASE: &str = "type filter hook output priority -480";

/// Creates the tables, or replaces their rules and keeps the elements of their sets.
pub(super) fn rules() -> String {
    let mut text = String::new();
    for (family, address, sender, request, reply) in [
        (
            "arp",
            "ipv4_addr",
            "arp saddr ip",
            "arp operation request",
            "arp operation reply",
        ),
        (
            "ip6",
            "ipv6_addr",
            "ip6 saddr",
            "icmpv6 type nd-neighbor-solicit",
            "icmpv6 type nd-neighbor-advert",
        ),
    ] {
        // Writing to a String cannot fail.
        let _ = writeln!(
            text,
            "add table {family} {TABLE}\n\
             add set {family} {TABLE} hidden {{ type {address}; }}\n\
             add map {family} {TABLE} senders {{ type {address} : {address}; }}"
        );
        let mut chain = Chain::open(&mut text, family, TABLE, "output", BASE);
        chain.add(&format!("{request} {sender} set {sender} map @senders"));
        chain.add(&format!("{reply} {sender} @hidden drop"));
    }
    text
}

/// The sets that hide each routed VIP that is not `allowed`.
pub(super) fn contents(
    plan: &VipPlan,
    allowed: &BTreeSet<IpAddr>,
    addresses: &[KernelAddress],
) -> SetContents {
    let hidden = &plan.routed_vips - allowed;
    let mut contents = SetContents::new();
    for (family, ipv4) in [(NFPROTO_ARP, true), (NFPROTO_IPV6, false)] {
        let name = |set: &str| SetName {
            family,
            table: TABLE,
            set: set.to_owned(),
        };
        let vips = hidden.iter().copied().filter(|vip| vip.is_ipv4() == ipv4);
        let senders = vips.clone().filter_map(|vip| {
            let sender = sender(plan.find(vip)?, addresses)?;
            Some(Element {
                data: Some(of_address(sender).key),
                ..of_address(vip)
            })
        });
        contents.insert(name("senders"), senders.collect());
        contents.insert(name("hidden"), vips.map(of_address).collect());
    }
    contents
}

/// An address of the VIP's interface, if possible in the VIP's subnet.
fn sender(vip: &PlacedVip, addresses: &[KernelAddress]) -> Option<IpAddr> {
    addresses
        .iter()
        .filter(|own| own.index == vip.index && own.address.is_ipv4() == vip.address.is_ipv4())
        .filter(|own| own.is_preferred_source() && own.address != vip.address)
        .max_by_key(|own| Network::of(own.address, own.prefix).contains(vip.address))
        .map(|own| own.address)
}
