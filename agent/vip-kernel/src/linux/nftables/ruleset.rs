//! Generates the text of the agent's nftables tables.
//!
//! - `arp ha_fence` drops ARP requests for, and ARP packets from, a VIP without a lease element.
//!   Linux answers ARP on any interface for any local address, so these hooks cover all interfaces,
//!   including those added later. They see only local traffic, so frames that a bridge forwards to
//!   a guest are unaffected.
//! - `inet ha_fence` does the same for neighbour discovery and IP packets on all interfaces,
//!   including loopback. Before a handover it also drops SYNs, which `fence::parking` buffers.
//! - `netdev ha_fence` repeats the rules on the interfaces that carry VIPs, where they also cover
//!   packet sockets. Kernels before 5.16 have no egress hook.
//! - `inet ha_intercept` sends the frontends' ports to the proxy, leaves the local ports alone and
//!   rejects the rest. Except for the local ports, it disables connection tracking so that NAT
//!   rules cannot rewrite the traffic. It ignores what the node forwards to another VIP owner,
//!   such as the packets of its containers.
//! - `ip ha_intercept` and `ip6 ha_intercept`: see [`reinjection`].
//!
//! The fence lets through the IP packets that [direct mode](crate::linux::direct) has marked for a
//! server on this node, and those of a [carry-over](crate::linux::carry_over).
//! It makes no exception for ARP or neighbour discovery.
//!
//! The kernel's time for a packet grows with the expressions that it evaluates. Chains therefore
//! accept common packets early, and rules test the mark or a header field before a set.
//!
//! All rulesets must parse with nft 0.9.8, in which `in` and `out` are reserved words.
//!
//! Each script is one transaction. The rules depend only on the interfaces and the proxy's ports.
//! Addresses and service ports are in sets (see [`super::sets`]), which change independently.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use ha_core::control::vip_probe::SOURCE_PORTS;

use super::clients::{self, ClientIs};
use super::deadline::DEADLINE;
use super::flush_guard::FlushGuardSpec;
use super::sets::{local_set, ports_set, refused_set};
use crate::linux::carry_over::rules::{self as carry_over, OWN_CLIENT_MARK};
use crate::linux::direct::marker::{FINAL, FIRST, SERVED};
use crate::types::Intercept;

/// Name of the three fence tables (families arp, inet and netdev).
pub(crate) const FENCE: &str = "ha_fence";
/// Begins the names of the chains and sets that direct mode keeps in the netdev fence table.
pub(crate) const STEERING: &str = "direct_";
/// Name of the interception table.
pub(crate) const INTERCEPT: &str = "ha_intercept";
/// Name of its counter of the SYNs that no server could take.
pub(crate) const REFUSALS: &str = "refusals";
/// Matches the first packet of a TCP connection.
pub(crate) const SYN: &str = "tcp flags & (fin | syn | rst | ack) == syn";
/// Input priority of the interception table. The host's firewall runs earlier, so it sees each
/// packet on its real interface before any reinjection.
const GUARD_PRIORITY: i32 = 1000;
pub(crate) const INTERCEPT_GUARD: FlushGuardSpec = FlushGuardSpec {
    name: "ha_guard_proxy",
    priority: GUARD_PRIORITY + 3,
    stamp: 0x4860,
};
/// A packet from loopback gets its socket after the firewall's prerouting chains. Recent kernels
/// apply a reverse-path rule, such as firewalld's for IPv6, to such a packet if it has one.
pub(crate) const LOOPED_PRIORITY: i32 = 1000;
/// Matches packets for an address that this node has at present.
const IS_LOCAL: &str = "fib daddr type local";
/// Matches packets from a bridge, or from a kind of interface that can be stacked on one.
const FROM_BRIDGE: &str = r#"meta iifkind { "bridge", "vlan", "macvlan", "ipvlan" }"#;
/// Marks a packet for [`reinjection`]. The next chain clears the mark.
const REINJECT_MARK: &str = "0x48600000";

/// Optional nftables features that this machine supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Features {
    /// The netdev egress hook (Linux 5.16, nft 1.0.1).
    pub(crate) egress: bool,
    /// Sets keyed by raw payload, which match a neighbour solicitation by its target.
    pub(crate) targets: bool,
    /// An element's timeout can be reset without deleting it (Linux 6.12).
    pub(crate) in_place: bool,
    /// A rule can read the clock (Linux 5.4). Otherwise the chain [`DEADLINE`] stays empty.
    pub(crate) deadline: bool,
    /// The rules of a carry-over, which need the modules `nft_fwd_netdev` and `nft_socket`.
    pub(crate) carry_over: bool,
}

/// A set of lease elements.
pub(crate) struct LeaseSet {
    pub(crate) family: u8,
    pub(crate) name: &'static str,
    pub(crate) ipv4: bool,
}

impl Features {
    /// Feature combinations in order of preference.
    pub(crate) const TRIES: [Features; 4] = [
        Features::of(true, true),
        Features::of(true, false),
        Features::of(false, true),
        Features::of(false, false),
    ];

    const fn of(egress: bool, targets: bool) -> Features {
        Features {
            egress,
            targets,
            in_place: false,
            deadline: false,
            carry_over: false,
        }
    }

    /// The sets that a lease has elements in.
    pub(crate) fn lease_sets(self) -> Vec<LeaseSet> {
        use super::elements::{NFPROTO_ARP, NFPROTO_INET, NFPROTO_NETDEV};
        let set = |family, name, ipv4| LeaseSet { family, name, ipv4 };
        let mut sets = vec![set(NFPROTO_ARP, "lease4", true)];
        for family in [NFPROTO_NETDEV, NFPROTO_INET] {
            sets.push(set(family, "lease4", true));
            sets.push(set(family, "lease6", false));
            if self.targets {
                sets.push(set(family, "target6", false));
            }
        }
        sets
    }
}

/// Creates the fence tables with what a renewal changes: their sets, and the chain [`DEADLINE`].
/// Existing ones are unchanged.
pub(crate) fn fence_sets(features: Features) -> String {
    // The default timeout of the sets applies to elements that someone adds manually.
    let sets4 = "vip4 { type ipv4_addr; }\n\
                 lease4 { type ipv4_addr; flags timeout; timeout 1s; }\n";
    let sets6 = "vip6 { type ipv6_addr; }\n\
                 lease6 { type ipv6_addr; flags timeout; timeout 1s; }\n";
    let targets = if features.targets {
        "vip_target6 { typeof @th,64,128; }\n\
         target6 { typeof @th,64,128; flags timeout; timeout 1s; }\n"
    } else {
        ""
    };
    let guard = "guard { type ipv4_addr; flags timeout; timeout 1s; }\n";
    let parked = "parked4 { type ipv4_addr; flags timeout; timeout 200ms; }\n\
                  parked6 { type ipv6_addr; flags timeout; timeout 200ms; }\n";
    let mut text = String::new();
    for (family, sets) in [
        ("netdev", format!("{sets4}{sets6}{targets}{guard}")),
        ("inet", format!("{sets4}{sets6}{targets}{parked}")),
        ("arp", sets4.to_owned()),
    ] {
        // nft 0.9.8 can crash on a script that mixes `table { … }` blocks with `add` commands.
        // Writing to a String cannot fail.
        let _ = writeln!(text, "add table {family} {FENCE}");
        let _ = writeln!(text, "add chain {family} {FENCE} {DEADLINE}");
        for set in sets.lines() {
            let _ = writeln!(text, "add set {family} {FENCE} {set}");
        }
    }
    if features.carry_over {
        text.push_str(&carry_over::sets());
    }
    text
}

/// Creates the fence's chains and rules for these interfaces. The sets must exist.
pub(crate) fn fence_rules(interfaces: &BTreeMap<u32, String>, features: Features) -> String {
    let mut text = String::new();
    if features.carry_over {
        carry_over::chains(&mut text);
    }
    for (index, name) in interfaces {
        for (chain, hook) in fence_chains(*index, features) {
            let base = format!("type filter hook {hook} device \"{name}\" priority -500");
            let mut rules = Chain::open(&mut text, "netdev", FENCE, &chain, &base);
            let side = if hook == "ingress" { "daddr" } else { "saddr" };
            drop_packets(&mut rules, side, hook, features);
            drop_arp(&mut rules, side);
            drop_discovery(&mut rules, side, features);
        }
    }
    // The input hook is used because prerouting also sees what a filtering bridge forwards.
    for (hook, side) in [("input", "daddr"), ("output", "saddr")] {
        let base = format!("type filter hook {hook} priority -500");
        let mut rules = Chain::open(&mut text, "arp", FENCE, hook, &base);
        drop_arp(&mut rules, side);
        // Direct mode drops an ARP packet that keeps this mark.
        rules.add(&format!(
            "meta mark {SERVED:#x} arp {side} ip @lease4 meta mark set 0"
        ));
        let mut rules = Chain::open(&mut text, "inet", FENCE, hook, &base);
        drop_packets(&mut rules, side, hook, features);
        drop_discovery(&mut rules, side, features);
    }
    text
}

/// Matches the TCP packets of a direct server on this node. Their ports are local ports.
fn served_tcp() -> String {
    format!("meta mark {SERVED:#x} meta l4proto tcp")
}

/// Drops packets to (`daddr`) or from (`saddr`) a VIP without a lease, and parked SYNs. No IPv4
/// packet reaches the rules that follow.
fn drop_packets(rules: &mut Chain<'_>, side: &str, hook: &str, features: Features) {
    if hook != "ingress" {
        rules.add(&format!("{} accept", served_tcp()));
    }
    let mut verdict = "drop".to_owned();
    if features.carry_over {
        verdict = carry_over::without_lease(side);
        match hook {
            "ingress" => rules.add(carry_over::PASS_ON),
            "output" => {
                rules.add(carry_over::WITHHOLD);
                rules.add(&carry_over::note_tickles());
            }
            _ => {}
        }
    }
    let not_served = format!("meta mark != {SERVED:#x}");
    for (ip, version, ttl) in [("ip", 4, "ttl"), ("ip6", 6, "hoplimit")] {
        if hook == "input" {
            rules.add(&format!("{SYN} {ip} daddr @parked{version} drop"));
        }
        let is_vip = format!("{ip} {side} @vip{version}");
        let no_lease = format!("{ip} {side} != @lease{version}");
        let has_lease = format!("{ip} {side} @lease{version}");
        // Only IPv6 returns, for the rules of neighbour discovery.
        let enter = if version == 4 { "goto" } else { "jump" };
        if hook == "ingress" {
            // A forwarded packet gets its mark after ingress, and without one the input hook drops it.
            let not_forwarded = format!("{ip} {ttl} != {FIRST}-{FINAL}");
            rules.add(&format!("{not_forwarded} {has_lease} {enter} {DEADLINE}"));
            rules.add(&format!("{not_forwarded} {is_vip} {no_lease} {verdict}"));
        } else {
            rules.add(&format!("{has_lease} {not_served} {enter} {DEADLINE}"));
            rules.add(&format!("{is_vip} {no_lease} {not_served} {verdict}"));
        }
        if version == 4 {
            rules.add(match hook {
                "ingress" | "egress" => "meta protocol ip accept",
                _ => "meta nfproto ipv4 accept",
            });
        }
    }
}

/// Drops ARP requests for such a VIP (`daddr`), or any ARP packet from it (`saddr`).
fn drop_arp(rules: &mut Chain<'_>, side: &str) {
    let request = if side == "daddr" {
        "arp operation request "
    } else {
        ""
    };
    // In the other order, an element that expires between the two rules would bypass both.
    rules.add(&format!("{request}arp {side} ip @lease4 jump {DEADLINE}"));
    rules.add(&format!(
        "{request}arp {side} ip @vip4 arp {side} ip != @lease4 drop"
    ));
}

/// Does the same for neighbour discovery, whose target address follows the ICMPv6 header.
fn drop_discovery(rules: &mut Chain<'_>, side: &str, features: Features) {
    let kind = if side == "daddr" {
        "nd-neighbor-solicit"
    } else {
        "nd-neighbor-advert"
    };
    if features.targets {
        rules.add(&format!(
            "icmpv6 type {kind} @th,64,128 @target6 jump {DEADLINE}"
        ));
        rules.add(&format!(
            "icmpv6 type {kind} @th,64,128 @vip_target6 @th,64,128 != @target6 drop"
        ));
    }
}

/// Names and hooks of the chains on one interface.
pub(crate) fn fence_chains(index: u32, features: Features) -> Vec<(String, &'static str)> {
    let mut chains = vec![(format!("in_{index}"), "ingress")];
    if features.egress {
        chains.push((format!("out_{index}"), "egress"));
    }
    chains
}

/// Each protocol has its own ports and its own transparent socket.
const PROTOCOLS: [&str; 2] = ["tcp", "udp"];

/// The proxy's listeners, as pairs of (is IPv4, port).
pub(crate) type Targets = BTreeSet<(bool, u16)>;

/// What the interception table's rules depend on.
pub(crate) fn targets(intercepts: &[Intercept]) -> Targets {
    intercepts
        .iter()
        .map(|i| (i.address.is_ipv4(), i.to_port))
        .collect()
}

/// Creates the interception table for `now`, and deletes the sets that only `before` needed.
pub(crate) fn intercept(before: &Targets, now: &Targets) -> String {
    let mut text = format!("add table inet {INTERCEPT}\nadd counter inet {INTERCEPT} {REFUSALS}\n");
    let mut set = |name: &str, kind: &str| {
        // Writing to a String cannot fail.
        let _ = writeln!(text, "add set inet {INTERCEPT} {name} {{ {kind} }}");
    };
    set("guarded4", "type ipv4_addr;");
    set("guarded6", "type ipv6_addr;");
    for (ipv4, address) in [(true, "ipv4_addr"), (false, "ipv6_addr")] {
        set(&local_set("other", ipv4), &format!("type {address};"));
        for (name, declaration) in clients::declarations(ipv4) {
            set(&name, &declaration);
        }
        let kind = format!("type {address} . inet_service; flags interval;");
        set(&refused_set(ipv4), &kind);
        for protocol in PROTOCOLS {
            set(&local_set(protocol, ipv4), &kind);
        }
    }
    for (ipv4, to_port) in now {
        let address = if *ipv4 { "ipv4_addr" } else { "ipv6_addr" };
        for protocol in PROTOCOLS {
            set(
                &ports_set(protocol, *ipv4, *to_port),
                &format!("type {address} . inet_service; flags interval;"),
            );
        }
    }
    untracked(&mut text);
    let redirect = |rules: &mut Chain<'_>, from: &str| {
        for (ipv4, to_port) in now {
            let (ip, loopback) = if *ipv4 {
                ("ip", "127.0.0.1")
            } else {
                ("ip6", "[::1]")
            };
            for protocol in PROTOCOLS {
                rules.add(&format!(
                    "{ip} daddr . {protocol} dport @{} {from} tproxy {ip} to {loopback}:{to_port} accept",
                    ports_set(protocol, *ipv4, *to_port)
                ));
            }
        }
    };
    let base = format!("type filter hook prerouting priority {LOOPED_PRIORITY}");
    let mut rules = Chain::open(&mut text, "inet", INTERCEPT, "looped", &base);
    rules.add("iif != lo accept");
    redirect(&mut rules, "");
    let base = "type filter hook prerouting priority mangle";
    let mut rules = Chain::open(&mut text, "inet", INTERCEPT, "pre", base);
    redirect(&mut rules, &format!("iif != lo {IS_LOCAL}"));
    // Tracking has run by now. These rules leave a related ICMP error as it is, and keep one for a
    // proxied connection from being invalid.
    rules.add("meta l4proto icmp ip daddr @guarded4 notrack");
    rules.add("meta l4proto icmpv6 ip6 daddr @guarded6 notrack");
    let base = format!("type filter hook input priority {GUARD_PRIORITY}");
    let mut rules = Chain::open(&mut text, "inet", INTERCEPT, "input", &base);
    let stamp = INTERCEPT_GUARD.statement();
    // A SYN is still checked against the ports, which change in another transaction.
    let is_connected = format!("{} tcp flags & syn == 0", served_tcp());
    rules.add(&format!("{is_connected} {stamp} accept"));
    for guarded in ["ip daddr @guarded4", "ip6 daddr @guarded6"] {
        rules.add(&format!("{guarded} {stamp}"));
    }
    for (ipv4, to_port) in now {
        // A local client uses the VIP as its source, so the proxy's replies go to a non-transparent
        // socket on the VIP. Only the proxy sends from these ports.
        let (ip, ports) = (
            if *ipv4 { "ip" } else { "ip6" },
            ports_set("udp", *ipv4, *to_port),
        );
        rules.add(&format!("iif lo {ip} saddr . udp sport @{ports} accept"));
    }
    accept_local(&mut rules, "", "daddr");
    // The replies to a local client, whose own port is not listed.
    accept_local(&mut rules, "iif lo ", "saddr");
    for (ipv4, ip, guarded) in [(true, "ip", "guarded4"), (false, "ip6", "guarded6")] {
        let to = format!("{ip} daddr @{guarded}");
        // The VIP probe tests the path to the proxy, which works without a server.
        rules.add(&format!(
            "{SYN} {ip} daddr . tcp dport @{} tcp sport != {}-{} counter name {REFUSALS} reject with tcp reset",
            refused_set(ipv4),
            SOURCE_PORTS.start,
            SOURCE_PORTS.end - 1
        ));
        // Only the proxy's sockets are transparent. A packet that matched another application's
        // wildcard socket (0.0.0.0:5022) is therefore rejected, even if the proxy is gone.
        for protocol in PROTOCOLS {
            rules.add(&format!(
                "{to} meta l4proto {protocol} socket transparent 1 accept"
            ));
        }
        // A packet for an intercepted port gets here if it lost the socket that tproxy assigned.
        for (_, to_port) in now.iter().filter(|target| target.0 == ipv4) {
            for protocol in PROTOCOLS {
                let ports = ports_set(protocol, ipv4, *to_port);
                rules.add(&format!(
                    "{to} {FROM_BRIDGE} {ip} daddr . {protocol} dport @{ports} \
                     meta mark set {REINJECT_MARK} accept"
                ));
            }
            // A reinjected SYN gets here if the proxy is gone. The kernel would send the reset to
            // the bridge port with loopback's all-zero MAC addresses, so the SYN is dropped.
            let ports = ports_set("tcp", ipv4, *to_port);
            rules.add(&format!(
                "{to} iif lo {ip} saddr != @{guarded} {ip} daddr . tcp dport @{ports} drop"
            ));
        }
        rules.add(&format!("{to} {SYN} reject with tcp reset"));
        for fine in ["tcp", "icmp", "icmpv6"] {
            rules.add(&format!("{to} meta l4proto {fine} accept"));
        }
        rules.add(&format!("{to} reject with icmpx type port-unreachable"));
    }
    // If the reinjection tables are missing, a marked packet must not reach a local application.
    let base = format!("type filter hook input priority {}", GUARD_PRIORITY + 2);
    let mut rules = Chain::open(&mut text, "inet", INTERCEPT, "not_reinjected", &base);
    for reject in ["meta l4proto tcp reject with tcp reset", "reject"] {
        rules.add(&format!("meta mark {REINJECT_MARK} {reject}"));
    }
    for (ipv4, to_port) in before.difference(now) {
        for protocol in PROTOCOLS {
            let set = ports_set(protocol, *ipv4, *to_port);
            let _ = writeln!(text, "delete set inet {INTERCEPT} {set}");
        }
    }
    text
}

/// Tables that pass marked packets through loopback, where `tproxy` sees them a second time.
///
/// Packets from a filtering bridge need this (see [`super::bridge`]). Established TCP connections
/// find their socket by address, so only SYNs and UDP datagrams take the detour. A packet from
/// loopback is never marked, so it cannot loop. The `inet` family has no `dup` statement.
pub(crate) fn reinjection(targets: &Targets) -> String {
    let mut text = String::new();
    let base = format!("type filter hook input priority {}", GUARD_PRIORITY + 1);
    for (ipv4, family, loopback) in [(true, "ip", "127.0.0.1"), (false, "ip6", "::1")] {
        if targets.iter().any(|target| target.0 == ipv4) {
            let reinject = format!("meta mark set 0 dup to {loopback} device lo drop");
            Chain::open(&mut text, family, INTERCEPT, "reinject", &base)
                .add(&format!("meta mark {REINJECT_MARK} {reinject}"));
            let base = "type filter hook prerouting priority raw";
            Chain::open(&mut text, family, INTERCEPT, "own_client", base)
                .add(&format!("meta mark {OWN_CLIENT_MARK:#x} {reinject}"));
        }
    }
    text
}

/// Accepts packets to (`daddr`) or from (`saddr`) the local ports that also match `only`.
fn accept_local(rules: &mut Chain<'_>, only: &str, side: &str) {
    let port = if side == "daddr" { "dport" } else { "sport" };
    for (ipv4, ip) in [(true, "ip"), (false, "ip6")] {
        for protocol in PROTOCOLS {
            let ports = local_set(protocol, ipv4);
            rules.add(&format!(
                "{only}{ip} {side} . {protocol} {port} @{ports} accept"
            ));
        }
        let others = local_set("other", ipv4);
        rules.add(&format!(
            "{only}{ip} {side} @{others} meta l4proto != tcp meta l4proto != udp \
             meta l4proto != icmp meta l4proto != icmpv6 accept"
        ));
    }
}

/// Disables connection tracking for guarded addresses. This keeps NAT rules, such as a port
/// redirect on all addresses, from applying, and keeps the conntrack table from filling up.
/// Outgoing packets to a VIP are exempt only on loopback, because another node may serve a local
/// client.
fn untracked(text: &mut String) {
    for (chain, hook, matches) in [
        ("raw_in", "prerouting", ["daddr"].as_slice()),
        ("raw_out", "output", &["saddr", "daddr"]),
    ] {
        let base = format!("type filter hook {hook} priority raw");
        let mut rules = Chain::open(text, "inet", INTERCEPT, chain, &base);
        let only = |side: &str| match (hook, side) {
            ("output", "daddr") => "oif lo ",
            _ => "",
        };
        if hook == "output" {
            // Direct mode keeps its own record of clients.
            rules.add(&format!("{} accept", served_tcp()));
            record_clients(&mut rules);
        }
        // The host's firewall and NAT rules for its own services depend on tracking.
        for side in matches {
            accept_local(&mut rules, only(side), side);
        }
        // A stateful firewall admits an ICMP error only if it is related to a tracked connection.
        if hook == "prerouting" {
            rules.add("icmp type { destination-unreachable, time-exceeded } accept");
            rules.add(
                "icmpv6 type { destination-unreachable, packet-too-big, time-exceeded } accept",
            );
        }
        for side in matches {
            let local = only(side);
            let owned = if hook == "prerouting" { IS_LOCAL } else { "" };
            rules.add(&format!(
                "{local}ip {side} @guarded4 {owned} notrack accept"
            ));
            rules.add(&format!(
                "{local}ip6 {side} @guarded6 {owned} notrack accept"
            ));
        }
        if hook == "prerouting" {
            // A former owner has the sockets, but not the address.
            for guarded in ["ip daddr @guarded4", "ip6 daddr @guarded6"] {
                rules.add(&format!(
                    "{guarded} meta l4proto tcp socket transparent 1 notrack"
                ));
            }
        }
    }
}

/// Records the clients of the local ports by the answer to their SYN, which proves that a route to
/// them existed.
fn record_clients(rules: &mut Chain<'_>) {
    for (ipv4, ip) in [(true, "ip"), (false, "ip6")] {
        rules.add(&format!(
            "tcp flags & (syn | ack) == syn | ack oif != lo {ip} saddr . tcp sport @{} {}",
            local_set("tcp", ipv4),
            clients::statements(ipv4, ClientIs::Destination)
        ));
    }
}

/// A chain that is created if missing, flushed and refilled in one transaction.
pub(crate) struct Chain<'a> {
    text: &'a mut String,
    name: String,
}

impl<'a> Chain<'a> {
    pub(crate) fn open(
        text: &'a mut String,
        family: &str,
        table: &str,
        chain: &str,
        base: &str,
    ) -> Self {
        Self::declare(
            text,
            family,
            table,
            chain,
            &format!("{{ {base}; policy accept; }}"),
        )
    }

    /// Opens a chain without a hook.
    pub(crate) fn regular(text: &'a mut String, family: &str, table: &str, chain: &str) -> Self {
        Self::declare(text, family, table, chain, "")
    }

    fn declare(text: &'a mut String, family: &str, table: &str, chain: &str, hook: &str) -> Self {
        let name = format!("{family} {table} {chain}");
        // Writing to a String cannot fail.
        let _ = writeln!(text, "add table {family} {table}");
        let _ = writeln!(text, "add chain {name} {hook}");
        let _ = writeln!(text, "flush chain {name}");
        Self { text, name }
    }

    pub(crate) fn add(&mut self, rule: &str) {
        let _ = writeln!(self.text, "add rule {} {rule}", self.name);
    }
}
