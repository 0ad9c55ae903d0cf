//! The `arp ha_direct` table, which keeps a server's node silent while no agent runs.
//!
//! Whenever loopback comes up, the kernel adds the local route of the virtual IP again. It would
//! then answer ARP for the address, and name it as the sender of its own requests.
//!
//! ```text
//!  this table: mark SERVED --> the fence, with a lease: clear the mark --> this table: drop SERVED
//! ```
//!
//! IPv6 needs no such table, because an interface answers only for its own addresses.

use super::TABLE;
use crate::linux::direct::marker::SERVED;
use crate::linux::nftables::elements::NFPROTO_ARP;
use crate::linux::nftables::ruleset::Chain;
use crate::linux::nftables::sets::SetContents;

const BEFORE_FENCE: i32 = -510;
const AFTER_FENCE: i32 = -490;

/// Creates the table, or replaces its rules and keeps the elements of its sets.
pub(in crate::linux::direct) fn script() -> String {
    let mut text = format!(
        "add table arp {TABLE}\n\
         add set arp {TABLE} served {{ type ipv4_addr; }}\n\
         add map arp {TABLE} sources {{ type ipv4_addr : ipv4_addr; }}\n"
    );
    let base = |hook, priority| format!("type filter hook {hook} priority {priority}");
    for (hook, address) in [
        ("input", "arp operation request arp daddr ip"),
        ("output", "arp saddr ip"),
    ] {
        let (first, last) = (base(hook, BEFORE_FENCE), base(hook, AFTER_FENCE));
        Chain::open(&mut text, "arp", TABLE, &format!("mark_{hook}"), &first)
            .add(&format!("{address} @served meta mark set {SERVED:#x}"));
        let mut rules = Chain::open(&mut text, "arp", TABLE, hook, &last);
        if hook == "output" {
            // The server must still find its clients.
            rules.add(&format!(
                "meta mark {SERVED:#x} arp operation request \
                 arp saddr ip set arp saddr ip map @sources meta mark set 0"
            ));
        }
        rules.add(&format!("meta mark {SERVED:#x} drop"));
    }
    text
}

/// The table's sets, which are copies of those in the IPv4 table.
pub(super) fn contents(mut ipv4: SetContents) -> SetContents {
    ipv4.retain(|name, _| matches!(name.set.as_str(), "served" | "sources"));
    let copies = ipv4.into_iter().map(|(mut name, elements)| {
        name.family = NFPROTO_ARP;
        (name, elements)
    });
    copies.collect()
}
