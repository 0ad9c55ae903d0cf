//! Generates the fixed text of the table `inet ha_clientip`, and the contents of its sets.
//!
//! ```text
//!  client C --> owner H --SYN from C--> server S   S marks the connection with H, by H's MAC
//!                       <--reply to C--            S routes the reply to H by that mark
//!                                                  H delivers it to the proxy's transparent socket
//! ```
//!
//! - Marks are per connection, so a direct connection from the same client gets a direct reply.
//! - If the server runs on the VIP owner, its replies stay on the machine.
//! - A reply whose socket is gone, as after a lost lease, gets a reset and is not forwarded.
//! - The sets affect only new connections. Marked connections continue when the sets change.
//! - Traffic to a VIP is left to the fence and the interception table.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;
use std::ops::RangeInclusive;

use ha_core::routing::clientip::ClientIpConfig;

use crate::linux::nftables::elements::NFPROTO_INET;
use crate::linux::nftables::ruleset::{Chain, SYN};
use crate::linux::nftables::sets::{Element, SetContents, SetName, merged, of_address, of_ports};
use crate::linux::packet::frames::Mac;

pub(crate) const TABLE: &str = "ha_clientip";
const PREROUTING: &str = "pre";
const OUTPUT: &str = "output";
pub(crate) const CHAINS: [&str; 2] = [PREROUTING, OUTPUT];

/// The common prefix of the marks, which are also the numbers of the routing tables.
pub(crate) const MARK_BASE: u32 = 0x4840_0000;
const MARK_MASK: u32 = 0xfff0_0000;
/// Marks a packet that is addressed to a client but delivered locally.
pub(crate) const DELIVER_LOCALLY: u32 = 0x4842_0000;
/// Marks a connection that this node opened from a client's address, and local replies to it.
pub(crate) const LOCAL_ORIGIN: u32 = 0x4843_0000;
/// Added to a node number, marks connections from that node and the replies to them.
pub(crate) const BY_NODE: u32 = 0x4844_0000;
pub(crate) const BY_NODE_MASK: u32 = 0xffff_0000;

const SETS: [(&str, &str); 5] = [
    ("set vip4", "type ipv4_addr;"),
    ("set vip6", "type ipv6_addr;"),
    (
        "set servers4",
        "type ipv4_addr . inet_service; flags interval;",
    ),
    (
        "set servers6",
        "type ipv6_addr . inet_service; flags interval;",
    ),
    ("map nodes", "type ether_addr : mark;"),
];

/// Returns the whole table as one transaction. The sets keep their contents.
pub(crate) fn text() -> String {
    let mut text = format!("add table inet {TABLE}\n");
    for (set, kind) in SETS {
        let (what, name) = set.split_once(' ').unwrap_or(("set", set));
        // Writing to a String cannot fail.
        let _ = writeln!(text, "add {what} inet {TABLE} {name} {{ {kind} }}");
    }
    let families = [("ip", "servers4"), ("ip6", "servers6")];
    let base = "type filter hook prerouting priority mangle";
    let mut rules = Chain::open(&mut text, "inet", TABLE, PREROUTING, base);
    rules.add("iif lo accept");
    rules.add("ip daddr @vip4 accept");
    rules.add("ip6 daddr @vip6 accept");
    for (ip, servers) in families {
        let to = format!("{ip} daddr . tcp dport @{servers} ct direction original");
        rules.add(&format!(
            "{to} ct state new ct mark set ether saddr map @nodes"
        ));
        // A SYN that reuses the port of another node's stale connection takes the connection over.
        rules.add(&format!(
            "{to} {SYN} ct mark & {MARK_MASK:#x} == {MARK_BASE:#x} ct mark set ether saddr map @nodes"
        ));
        // Connection tracking has lost the connection, for example after a restart.
        let from = format!("{ip} saddr . tcp sport @{servers} ct state new,invalid");
        rules.add(&format!(
            "{from} socket transparent 1 meta mark set {DELIVER_LOCALLY:#x} accept"
        ));
        rules.add(&format!(
            "{from} fib daddr type unicast tcp flags & (ack | rst) == ack reject with tcp reset"
        ));
    }
    let answer = format!("ct direction reply ct mark {LOCAL_ORIGIN:#x}");
    rules.add(&format!(
        "{answer} socket transparent 1 meta mark set {DELIVER_LOCALLY:#x} accept"
    ));
    rules.add(&format!(
        "{answer} fib daddr type unicast reject with tcp reset"
    ));
    let base = "type route hook output priority mangle";
    let mut rules = Chain::open(&mut text, "inet", TABLE, OUTPUT, base);
    for (ip, servers) in families {
        let to = format!(
            "{ip} daddr . tcp dport @{servers} ct direction original fib saddr type != local"
        );
        rules.add(&format!("{to} ct state new ct mark set {LOCAL_ORIGIN:#x}"));
        rules.add(&format!(
            "{to} {SYN} ct mark & {MARK_MASK:#x} == {MARK_BASE:#x} ct mark set {LOCAL_ORIGIN:#x}"
        ));
    }
    rules.add(&format!(
        "ct direction reply ct mark {LOCAL_ORIGIN:#x} meta mark set {LOCAL_ORIGIN:#x}"
    ));
    rules.add(&format!(
        "ct direction reply ct mark & {BY_NODE_MASK:#x} == {BY_NODE:#x} meta mark set ct mark"
    ));
    text
}

/// Returns the contents of the sets. `nodes` maps each node's MAC address to its mark.
pub(crate) fn contents(wanted: &ClientIpConfig, nodes: &BTreeMap<Mac, u32>) -> SetContents {
    let mut contents = SetContents::new();
    for (set, _) in SETS {
        let name = set.split_once(' ').map_or(set, |(_, name)| name);
        contents.insert(at(name), BTreeSet::new());
    }
    let mut add = |four: &str, six: &str, address: IpAddr, element: Element| {
        let set = at(if address.is_ipv4() { four } else { six });
        contents.entry(set).or_default().insert(element);
    };
    for address in &wanted.virtual_ips {
        add("vip4", "vip6", *address, of_address(*address));
    }
    // One server may be in several backends, and ranges in a set must not overlap.
    let mut ports: BTreeMap<IpAddr, Vec<RangeInclusive<u16>>> = BTreeMap::new();
    for (address, ranges) in &wanted.servers {
        let ranges = ranges.iter().map(|r| r.first..=r.last);
        ports.entry(*address).or_default().extend(ranges);
    }
    for (address, ranges) in ports {
        for range in merged(&ranges) {
            add("servers4", "servers6", address, of_ports(address, range));
        }
    }
    let marked = nodes.iter().map(|(mac, mark)| Element {
        key: mac.to_vec(),
        last: None,
        data: Some(mark.to_ne_bytes().to_vec()),
    });
    contents.insert(at("nodes"), marked.collect());
    contents
}

fn at(set: &str) -> SetName {
    SetName {
        family: NFPROTO_INET,
        table: TABLE,
        set: set.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::model::PortRange;

    #[test]
    fn ports_of_a_server_in_two_backends_are_merged() {
        let ip = |last| IpAddr::from([10, 0, 0, last]);
        let range = |first, last| PortRange {
            first,
            last,
            ..PortRange::tcp(1)
        };
        let wanted = ClientIpConfig {
            servers: vec![
                (ip(1), vec![range(5014, 5019)]),
                (ip(1), vec![range(5019, 5022), range(80, 80)]),
            ],
            nodes: vec![ip(1), ip(2)],
            virtual_ips: vec![ip(100)],
        };
        let nodes = BTreeMap::from([([2, 0, 0, 0, 0, 2], BY_NODE + 1)]);
        let found = contents(&wanted, &nodes);
        let expected = [of_ports(ip(1), 80..=80), of_ports(ip(1), 5014..=5022)];
        assert_eq!(found[&at("servers4")], expected.into());
        assert_eq!(found[&at("vip4")], [of_address(ip(100))].into());
        assert_eq!(found[&at("nodes")].len(), 1);
        assert_eq!(
            found.len(),
            SETS.len(),
            "empty sets are listed so that they are flushed"
        );
    }
}
