//! The chain that ends the lease by the kernel's clock.
//!
//! A lease element expires by the kernel's tick, which lags on a virtual machine. Each packet that this
//! node answers or sends therefore also passes the rule `meta time >= DEADLINE drop`. That rule reads the
//! wall clock. If the clock steps back, the element still expires. If it steps ahead, the fence is
//! closed until the next renewal.

use std::time::Duration;

use super::elements::{NFPROTO_ARP, NFPROTO_INET, NFPROTO_NETDEV};
use super::rule::{self, Expression, Meta, Verdict};
use super::ruleset::FENCE;
use crate::linux::clock::wall_time_at;
use crate::linux::netlink::message::Messages;

/// The name of the chain in each fence table.
pub(crate) const DEADLINE: &str = "deadline";

/// Writes the messages that move the deadline to the boot time `until`.
pub(super) fn write(out: &mut Messages, next: &mut dyn FnMut() -> u32, until: Duration) {
    let nanoseconds = u64::try_from(wall_time_at(until).as_nanos()).unwrap_or(u64::MAX);
    let deadline = nanoseconds.to_be_bytes();
    let expressions = [
        Expression::Load(Meta::Time),
        Expression::ToBigEndian64,
        Expression::AtLeast(&deadline),
        Expression::Then(Verdict::Drop),
    ];
    for family in [NFPROTO_ARP, NFPROTO_INET, NFPROTO_NETDEV] {
        let chain = (family, FENCE, DEADLINE);
        // A flush needs no rule handle. A stale handle would give `ENOENT`, like an expired element.
        rule::flush(out, next(), chain);
        rule::insert(out, next(), chain, &expressions, "end of the lease");
    }
}
