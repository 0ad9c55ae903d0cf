//! The text of the `ha_direct` table of one address family. It does not depend on the plan.
//!
//! ```text
//!  prerouting   a marker from a member, for a port with a local server --> mark SERVED
//!  input        SERVED or OWN: no SYN and no connection --> back to the VIP owner
//!               REFUSED --> reset
//!               not steered: from another interface --> the proxy;  otherwise --> drop
//!  output       from a port with a local server --> mark SERVED
//! ```
//!
//! The socket test runs in the input hook: there the kernel has usually found the socket already,
//! and a filtering bridge runs prerouting before the VIP owner has steered the packet. The test
//! precedes the machine's firewall, so a returned packet leaves no connection tracking entry.
//!
//! Some packets are passed through loopback, which turns connection tracking off for them and skips
//! the kernel's check of the source address:
//! - the last step of a search, which a stateful firewall would drop instead of resetting;
//! - a packet from this node's own address that the VIP owner sends back to this node's server;
//! - on the VIP owner, another node's answer to a local client, because its source is local;
//! - a packet for the proxy, which a filtering bridge would otherwise not deliver.
//!
//! A client on the VIP owner has the virtual IP as its source, to which a server could not answer.
//! The rules replace it with the node's own address, and restore it in the answers.

use std::fmt::Write as _;

use ha_core::control::vip_probe::SOURCE_PORTS;

use super::TABLE;
use crate::linux::direct::GUARD;
use crate::linux::direct::marker::{
    ASKED, ASKED_RETURNED, FINAL, FIRST, FIRST_RETURNED, OWN, PROXIED, REFUSED, SEARCHING, SERVED,
};
use crate::linux::nftables::clients::{self, ClientIs};
use crate::linux::nftables::family::{CONTINUES, Family, OPENS};
use crate::linux::nftables::ruleset::LOOPED_PRIORITY;

/// Before the fence, which looks at the mark.
const BEFORE_FENCE: i32 = GUARD.priority - 1;
const AFTER_FIREWALL: i32 = 1001;
/// After the rules of other programs that restore marks (`mangle`), and before NAT.
const AFTER_MANGLE: i32 = -110;
/// Fits any link. A search may send the packets of a local connection to other nodes.
const LOOPBACK_MSS: u16 = 1220;
/// No socket belongs to this user id.
const NO_USER: u32 = u32::MAX;

/// Creates the table, or replaces its rules and keeps the elements of its sets.
pub(in crate::linux::direct) fn script(family: &Family, proxy_port: u16) -> String {
    let table = format!("{} {TABLE}", family.ip);
    let chains = [
        arriving(family),
        sorting(family),
        unsteered(family, proxy_port),
        leaving(family),
    ]
    .concat();
    let mut text = format!("add table {table}\n");
    // Writing to a String cannot fail.
    for set in sets(family) {
        // nft 0.9.8 crashes on a `table { … }` block for a table that the script has just added.
        let (kind, rest) = set.split_once(' ').unwrap_or_default();
        let _ = writeln!(text, "add {kind} {table} {rest}");
    }
    for (name, _) in &chains {
        let base = match *name {
            "prerouting" => Some((*name, AFTER_MANGLE)),
            "input" | "output" => Some((*name, BEFORE_FENCE)),
            "at_proxy" => Some(("prerouting", LOOPED_PRIORITY)),
            "to_proxy" => Some(("input", AFTER_FIREWALL)),
            _ => None,
        };
        let base = base.map_or_else(String::new, |(hook, priority)| {
            format!("{{ type filter hook {hook} priority {priority}; policy accept; }}")
        });
        let _ = writeln!(text, "add chain {table} {name} {base}");
        let _ = writeln!(text, "flush chain {table} {name}");
    }
    for (name, rules) in &chains {
        for rule in rules.lines() {
            let _ = writeln!(text, "add rule {table} {name} {}", rule.trim());
        }
    }
    text
}

fn sets(family: &Family) -> Vec<String> {
    let address = family.address_type;
    let addresses = |name| format!("set {name} {{ type {address}; }}");
    let ports = |name| format!("set {name} {{ type {address} . inet_service; flags interval; }}");
    let mut sets = ["vips", "served", "own"].map(addresses).to_vec();
    sets.extend(["direct_tcp", "direct_udp", "served_tcp", "served_udp"].map(ports));
    sets.extend([
        format!("map peers {{ type {address} . ether_addr : {address}; }}"),
        // The keys of `peers`. Linux 6.1 cannot test whether a map has a key.
        format!("set members {{ type {address} . ether_addr; }}"),
        format!("set interfaces {{ type {address} . iface_index; }}"),
        format!("map sources {{ type {address} : {address}; }}"),
        // The ports of the UDP clients on the VIP owner. Answers to others must not use loopback,
        // which firewalls trust.
        "set callers { type inet_service; size 65535; flags dynamic,timeout; timeout 2m; }".into(),
    ]);
    let recorded = clients::declarations(family.ipv4);
    sets.extend(recorded.map(|(name, declaration)| format!("set {name} {{ {declaration} }}")));
    sets
}

/// A chain's name, and its rules on separate lines.
type Chain = (&'static str, String);

fn arriving(family: &Family) -> Vec<Chain> {
    let Family {
        ip,
        ttl,
        loopback,
        icmp,
        icmp_errors,
        later_fragment,
        ..
    } = family;
    let (first, last) = (SOURCE_PORTS.start, SOURCE_PORTS.end - 1);
    let record = clients::statements(family.ipv4, ClientIs::Source);
    let record = format!("{OPENS} tcp sport != {first}-{last} {record}");
    // Nothing is dropped here, because this hook also sees what a filtering bridge forwards.
    let prerouting = format!(
        "meta mark {OWN:#x} {record}
         {ttl} {FIRST}-{FINAL} {ip} daddr . ether saddr @members goto forwarded
         {ttl} {FIRST_RETURNED} {ip} saddr @own {ip} daddr . ether saddr @members goto own_returned
         {ip} saddr @vips fib saddr type local fib daddr type local goto answered"
    );
    let forwarded = format!(
        "{ip} daddr . tcp dport @served_tcp goto admit
         {ip} daddr . udp dport @served_udp goto admit
         {ip} daddr @served {later_fragment} goto admit
         {ip} daddr @served {icmp} type {{ echo-request, {icmp_errors} }} goto admit"
    );
    let admit = format!(
        "{record}
         meta mark set {SERVED:#x} {ip} saddr != @own accept
         jump sort
         dup to {loopback} device lo drop"
    );
    // The VIP owner's search for the connection of one of its own clients.
    let own_returned = format!(
        "{CONTINUES} {ip} daddr . tcp dport @direct_tcp meta mark set {OWN:#x} jump sort
         meta mark {OWN:#x} meta mark set {SERVED:#x} dup to {loopback} device lo drop"
    );
    let answered = format!(
        "{OPENS} accept
         {ip} saddr . tcp sport @direct_tcp goto own_answer
         {ip} saddr . udp sport @direct_udp udp dport @callers goto own_answer"
    );
    let own_answer = format!(
        "jump restore_client
         iif lo tcp flags & syn == syn tcp option maxseg size set {LOOPBACK_MSS}
         iif != lo dup to {loopback} device lo drop"
    );
    let restore_client = format!(
        "socket transparent <= 1 return
         {ip} daddr set {ip} saddr"
    );
    vec![
        ("prerouting", prerouting),
        ("forwarded", forwarded),
        ("admit", admit),
        ("own_returned", own_returned),
        ("answered", answered),
        ("own_answer", own_answer),
        ("restore_client", restore_client),
    ]
}

fn sorting(family: &Family) -> Vec<Chain> {
    let Family {
        ip, ttl, loopback, ..
    } = family;
    let stamp = GUARD.statement();
    let is_offered = format!("meta mark & 0xfffffffe == {SERVED:#x}");
    // `skuid` matches only a connection that the kernel has already found. Most packets have one.
    let is_connected = format!("meta skuid != {NO_USER}");
    let input = format!(
        "{is_offered} {is_connected} {stamp} accept
         {ip} daddr @vips {stamp}
         meta mark {SERVED:#x} iif lo accept
         {is_offered} goto sort
         meta mark {REFUSED:#x} goto refuse
         {ip} daddr . tcp dport @direct_tcp goto unsteered
         {ip} daddr . udp dport @direct_udp goto unsteered"
    );
    let refuse = "meta l4proto tcp reject with tcp reset\nreject".to_owned();
    // `socket wildcard` matches nothing during a handshake and in TIME_WAIT, whereas
    // `socket transparent` matches any socket. IPv6 reassembles only after this hook.
    let fragments = if family.ipv4 {
        ""
    } else {
        "exthdr frag exists return\n"
    };
    let sort = format!(
        "meta l4proto != tcp return
         {is_connected} return
         {OPENS} return
         {fragments}socket wildcard 1 goto stray
         socket wildcard 0 goto bound
         socket transparent <= 1 return
         goto stray"
    );
    // nftables cannot tell a connection from a listener that is bound to the virtual IP, so the
    // ports are inverted for a moment. The listener matches any source port. A connection that the
    // kernel has already found matches any destination port too.
    let [source, destination] = ["sport", "dport"].map(|p| format!("tcp {p} set tcp {p} ^ 0xffff"));
    let bound = format!(
        "{source} socket wildcard 0 goto bound_anyhow
         {source}"
    );
    let bound_anyhow = format!(
        "{source} {destination} socket wildcard 0 {destination} return
         {destination} goto stray"
    );
    // `dup` lowers the TTL by one.
    let (first_returned, asked_returned) = (FIRST_RETURNED + 1, ASKED_RETURNED + 1);
    let stray = format!(
        "{ttl} {FINAL} iif lo return
         {ttl} {FINAL} meta mark set {SERVED:#x} dup to {loopback} device lo drop
         meta mark {OWN:#x} meta mark set {SEARCHING:#x} dup to {loopback} device lo drop
         {ttl} {FIRST} {ttl} set {first_returned}
         {ttl} {ASKED} {ttl} set {asked_returned}
         dup to {ip} daddr . ether saddr map @peers device iif
         drop"
    );
    vec![
        ("input", input),
        ("refuse", refuse),
        ("sort", sort),
        ("bound", bound),
        ("bound_anyhow", bound_anyhow),
        ("stray", stray),
    ]
}

/// No other server could answer a container on the VIP owner, so the proxy serves such a client.
fn unsteered(family: &Family, proxy_port: u16) -> Vec<Chain> {
    let Family { ip, loopback, .. } = family;
    // The drops keep the VIP owner from resetting other servers' connections while its steering
    // rules are being replaced. A transparent socket that is no listener continues a proxied session.
    let unsteered = format!(
        "meta mark {PROXIED:#x} iif lo accept
         iif lo drop
         {ip} daddr . iif @interfaces drop
         {CONTINUES} socket wildcard 1 drop
         {CONTINUES} socket transparent 1 accept
         {CONTINUES} drop
         meta mark set {PROXIED:#x}"
    );
    let to_proxy = format!("meta mark {PROXIED:#x} iif != lo dup to {loopback} device lo drop");
    let proxy = match family.ipv4 {
        true => format!("{loopback}:{proxy_port}"),
        false => format!("[{loopback}]:{proxy_port}"),
    };
    let at_proxy = format!(
        "iif != lo accept
         meta mark != {PROXIED:#x} accept
         meta l4proto tcp tproxy to {proxy} accept
         meta l4proto udp tproxy to {proxy} accept
         drop"
    );
    vec![
        ("unsteered", unsteered),
        ("to_proxy", to_proxy),
        ("at_proxy", at_proxy),
    ]
}

fn leaving(family: &Family) -> Vec<Chain> {
    let Family {
        ip,
        icmp,
        icmp_errors,
        ..
    } = family;
    let output = format!(
        "oif lo jump looped
         {ip} saddr @vips goto from_vip"
    );
    // A reset without ACK answers a packet that has no connection. Tracking would call it invalid.
    let from_vip = format!(
        "tcp flags & (rst | ack) == rst {ip} saddr . tcp sport @direct_tcp notrack
         {ip} saddr . tcp sport @served_tcp meta mark set {SERVED:#x} accept
         {ip} saddr . udp sport @served_udp meta mark set {SERVED:#x} accept
         {ip} saddr @served {icmp} type {{ echo-reply, {icmp_errors} }} meta mark set {SERVED:#x}"
    );
    let looped = format!(
        "{ip} daddr . tcp dport @direct_tcp goto own_client
         {ip} daddr . udp dport @direct_udp goto own_client
         {ip} saddr . tcp sport @direct_tcp fib saddr type local notrack
         {ip} saddr . udp sport @direct_udp fib saddr type local notrack"
    );
    let own_client = format!(
        "notrack
         meta l4proto udp update @callers {{ udp sport }}
         {ip} saddr @vips {ip} saddr set {ip} daddr map @sources"
    );
    vec![
        ("output", output),
        ("from_vip", from_vip),
        ("looped", looped),
        ("own_client", own_client),
    ]
}
