//! The sets and chains that the fence tables have for a carry-over.
//!
//! They are always installed, because running `nft` takes longer than a move. Between moves, an
//! owner's packet costs a lookup in an empty set, or two comparisons.

use std::fmt::Write as _;

use ha_core::control::tickle::CONNECTIONS_MAX;
use ha_core::routing::jobs::SILENCE_MAX;
use ha_vip::handover::PASSED_TTL;
use ha_vip::tickle::WINDOW;

use crate::linux::nftables::family::{FAMILIES, Family};
use crate::linux::nftables::ruleset::{Chain, FENCE};

/// Begins the names of the chains.
pub(crate) const CHAIN_PREFIX: &str = "carry_";
/// Marks a packet that a former owner delivers to its proxy.
pub(crate) const FINISHING_MARK: u32 = 0x4880_0000;
/// Marks a former owner's reply to a client on the VIP owner. The kernel would refuse it for its local
/// source address, so it goes through loopback.
pub(crate) const OWN_CLIENT_MARK: u32 = FINISHING_MARK | 1;
/// The first rule of an ingress chain.
pub(crate) const PASS_ON: &str = "iif @passing jump carry_pass";
/// A reset without ACK answers a segment that has no connection.
pub(crate) const WITHHOLD: &str = "tcp flags & (rst | ack) == rst jump carry_reset";

/// The output rule that notes the tickles, whose connections get their reset regardless.
pub(crate) fn note_tickles() -> String {
    format!("tcp window {WINDOW} jump carry_tickle")
}

/// The verdict for a packet to (`daddr`) or from (`saddr`) a VIP without a lease.
pub(crate) fn without_lease(side: &str) -> String {
    format!("goto carry_{side}")
}

/// The suffix of the set names of one IP version.
pub(crate) const fn version(family: &Family) -> u8 {
    if family.ipv4 { 4 } else { 6 }
}

pub(crate) fn sets() -> String {
    // A mark stands for a pair of MAC addresses. Direct mode's maps have the same type.
    let mut text = format!(
        "add set netdev {FENCE} passing {{ type iface_index; }}\n\
         add map netdev {FENCE} to_mac {{ typeof meta mark : @ll,0,48; }}\n\
         add map netdev {FENCE} from_mac {{ typeof meta mark : @ll,0,48; }}\n"
    );
    for family in &FAMILIES {
        let address = family.address_type;
        let connection = format!("{address} . inet_service . {address} . inet_service");
        let expiring = format!("{address}; flags timeout; timeout 1s");
        for (kind, name, declaration) in [
            ("set netdev", "finishing", expiring.clone()),
            ("set inet", "finishing", expiring.clone()),
            ("set inet", "withheld", expiring),
            (
                "set inet",
                "tickled",
                format!(
                    "{connection}; size {CONNECTIONS_MAX}; flags dynamic,timeout; timeout {}s",
                    SILENCE_MAX.as_secs()
                ),
            ),
            // `nft -j` cannot list a rule that deletes from a map, so a set has the map's keys.
            (
                "set netdev",
                "passed",
                format!("{connection}; flags dynamic"),
            ),
            ("map netdev", "former", format!("{connection} : mark")),
            ("map netdev", "device", format!("{address} : iface_index")),
        ] {
            // Writing to a String cannot fail.
            let _ = writeln!(
                text,
                "add {kind} {FENCE} {name}{} {{ type {declaration}; }}",
                version(family)
            );
        }
    }
    text
}

/// The chains to which the fence's own rules lead.
pub(crate) fn chains(text: &mut String) {
    finishing(text);
    passing(text);
    withholding(text);
}

/// The key of an outgoing segment's connection.
fn outgoing(family: &Family) -> String {
    let ip = family.ip;
    format!("{ip} saddr . tcp sport . {ip} daddr . tcp dport")
}

fn withholding(text: &mut String) {
    let mut rules = Chain::regular(text, "inet", FENCE, "carry_tickle");
    for family in &FAMILIES {
        let version = version(family);
        rules.add(&format!(
            "{} saddr @withheld{version} update @tickled{version} {{ {} }}",
            family.ip,
            outgoing(family)
        ));
    }
    let mut rules = Chain::regular(text, "inet", FENCE, "carry_reset");
    for family in &FAMILIES {
        let version = version(family);
        rules.add(&format!(
            "{} saddr @withheld{version} {} != @tickled{version} drop",
            family.ip,
            outgoing(family)
        ));
    }
}

/// A former owner sends no SYN-ACK, and no reset for an unknown segment.
fn finishing(text: &mut String) {
    let arriving = "tcp flags & syn == 0";
    let leaving = "tcp flags & (syn | ack) == ack";
    for (table, side, statements) in [
        (
            "netdev",
            "daddr",
            format!("{arriving} meta mark set {FINISHING_MARK:#x}"),
        ),
        ("inet", "daddr", format!("{arriving} socket transparent 1")),
        ("inet", "saddr", format!("{leaving} socket transparent 1")),
        ("netdev", "saddr", leaving.to_owned()),
    ] {
        let mut rules = Chain::regular(text, table, FENCE, &format!("carry_{side}"));
        for family in &FAMILIES {
            rules.add(&format!(
                "{} {side} @finishing{} {statements} accept",
                family.ip,
                version(family)
            ));
        }
        rules.add("drop");
    }
}

/// MAC addresses are raw payload (`@ll`), because `ether` would not match on loopback.
fn passing(text: &mut String) {
    let key = |ip| format!("{ip} daddr . tcp dport . {ip} saddr . tcp sport");
    for family in &FAMILIES {
        let Family { ip, ttl, .. } = family;
        let version = version(family);
        let key = key(ip);
        let mut rules = Chain::regular(text, "netdev", FENCE, &format!("carry_send{version}"));
        // The client uses its port again, and the new connection belongs to this node.
        rules.add(&format!(
            "tcp flags & syn == syn delete @passed{version} {{ {key} }} accept"
        ));
        rules.add(&format!(
            "{ttl} > {PASSED_TTL} {ttl} set {PASSED_TTL} meta mark set {key} map @former{version} \
             @ll,0,48 set meta mark map @to_mac @ll,48,48 set meta mark map @from_mac \
             meta mark set 0 fwd to {ip} daddr map @device{version}"
        ));
        rules.add("drop");
    }
    let mut rules = Chain::regular(text, "netdev", FENCE, "carry_pass");
    for family in &FAMILIES {
        let Family { ip, lease, .. } = family;
        let version = version(family);
        rules.add(&format!(
            "{ip} daddr @{lease} meta pkttype host {} @passed{version} goto carry_send{version}",
            key(ip)
        ));
        rules.add(&format!(
            "iif != lo {ip} saddr @{lease} {} @passed{version} meta mark set {OWN_CLIENT_MARK:#x}",
            outgoing(family)
        ));
    }
    let base = "type filter hook ingress device \"lo\" priority -500";
    Chain::open(text, "netdev", FENCE, "carry_loopback", base).add(PASS_ON);
}
