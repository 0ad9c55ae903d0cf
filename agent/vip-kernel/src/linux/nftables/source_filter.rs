//! The table `inet ha_fence` of a node whose only kernel fence is the address lifetime.
//!
//! Transparent sockets and all IPv6 sockets keep sending after their address has expired. The
//! kernel retransmits, and a resumed process finishes the write or close before which it was
//! paused. The filter drops these packets. It needs no renewal, and no feature that the
//! interception table does not need. Direct mode needs the full fence, so it has no exception here.

use super::elements::NFPROTO_INET;
use super::ruleset::{Chain, FENCE};
use super::sets::{self, SetContents};
use crate::linux::address::plan::VipPlan;

/// Creates the table. Loopback is exempt, so that resets still reach local clients.
pub(super) fn rules() -> String {
    let mut text = format!(
        "table inet {FENCE} {{\nset vip4 {{ type ipv4_addr; }}\nset vip6 {{ type ipv6_addr; }}\n}}\n"
    );
    let base = "type filter hook output priority -500";
    let mut chain = Chain::open(&mut text, "inet", FENCE, "output", base);
    for from_vip in ["ip saddr @vip4", "ip6 saddr @vip6"] {
        chain.add(&format!(
            "{from_vip} oif != lo fib saddr type != local drop"
        ));
    }
    text
}

/// The table's sets for a plan.
pub(super) fn contents(plan: &VipPlan) -> SetContents {
    [("vip4", true), ("vip6", false)]
        .map(|(name, ipv4)| sets::of_vips(plan, NFPROTO_INET, name, ipv4))
        .into()
}
