//! Tracks IP address conflicts: limits their reports and applies the conflict policy.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use super::frames::{AddressClaim, Mac};
use crate::types::{ConflictPolicy, format_mac};

/// Minimum interval between reports (and defences) of a conflict on one address.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// A node that yields stays ineligible for this long after the last conflict.
const YIELD_TIME: Duration = Duration::from_secs(10);

/// Recent conflicts per address. Does no I/O.
#[derive(Debug, Default)]
pub struct ConflictTracker {
    /// Another member may claim a VIP. Only the agent can tell members from other machines, so the
    /// node then yields only through [`ConflictTracker::apply_policy`].
    pub expects_survivors: bool,
    /// This node is a survivor whose gateway relays no beacons, so it would not hear an owner on an
    /// isolated port.
    pub may_have_unheard_rival: bool,
    /// See [`crate::query::Querier::has_steady_gateway`].
    pub has_steady_gateway: bool,
    reported: BTreeMap<IpAddr, Duration>,
    yielded: BTreeMap<IpAddr, YieldedAddress>,
}

/// The machine to which an address was yielded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct YieldedAddress {
    pub mac: Mac,
    last: Duration,
}

impl ConflictTracker {
    /// Records a conflict on an owned VIP. Returns whether to report it.
    pub fn record(&mut self, claim: AddressClaim, on_claim: ConflictPolicy, now: Duration) -> bool {
        let address = claim.address;
        if !self.expects_survivors {
            self.apply_policy(claim, on_claim, now);
        }
        self.reported.retain(|_, at| now < *at + REPORT_INTERVAL);
        let is_new = !self.reported.contains_key(&address);
        if is_new {
            self.reported.insert(address, now);
        }
        is_new
    }

    /// Yields the address to a machine that is not a member, if the policy says so.
    pub fn apply_policy(&mut self, claim: AddressClaim, on_claim: ConflictPolicy, now: Duration) {
        let AddressClaim { address, mac } = claim;
        if on_claim == ConflictPolicy::Yield {
            self.yielded
                .insert(address, YieldedAddress { mac, last: now });
        }
    }

    /// Returns the yielded addresses that are due for another probe.
    pub fn due(&self, now: Duration) -> Vec<(IpAddr, Mac)> {
        let over = self
            .yielded
            .iter()
            .filter(|(_, y)| y.last + YIELD_TIME <= now);
        over.map(|(address, y)| (*address, y.mac)).collect()
    }

    /// Records the result of a probe for the other machine.
    pub fn record_probe(&mut self, address: IpAddr, persists: bool, now: Duration) {
        if persists {
            if let Some(yielded) = self.yielded.get_mut(&address) {
                yielded.last = now;
            }
        } else {
            self.yielded.remove(&address);
        }
    }

    /// Returns the reason why this node is ineligible, if it has yielded.
    pub fn obstacle(&self) -> Option<String> {
        let (address, yielded) = self.yielded.iter().next()?;
        Some(format!(
            "IP address conflict: another machine ({}) uses {address}, and this node yields (`on_conflict` in agent.toml); remove the address from that machine",
            format_mac(yielded.mac)
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicts_are_reported_once_a_second_and_yielded_to_for_10_s() {
        let ms = Duration::from_millis;
        let claim = |last| AddressClaim {
            address: IpAddr::from([10, 0, 0, 100]),
            mac: [2, 0, 0, 0, 0, last],
        };
        let mut tracker = ConflictTracker::default();
        assert!(tracker.record(claim(1), ConflictPolicy::Defend, ms(0)));
        assert!(
            !tracker.record(claim(2), ConflictPolicy::Defend, ms(900)),
            "the same address"
        );
        assert_eq!(tracker.obstacle(), None);
        assert!(tracker.record(claim(3), ConflictPolicy::Yield, ms(1000)));
        assert!(!tracker.record(claim(3), ConflictPolicy::Yield, ms(1500)));
        assert!(
            tracker
                .obstacle()
                .is_some_and(|o| o.contains("02:00:00:00:00:03"))
        );
        let (address, mac) = (claim(3).address, claim(3).mac);
        assert_eq!(tracker.due(ms(11_499)), []);
        assert_eq!(tracker.due(ms(11_500)), [(address, mac)]);
        tracker.record_probe(address, true, ms(11_600));
        assert_eq!(tracker.due(ms(21_599)), [], "it is still there");
        tracker.record_probe(address, false, ms(21_700));
        assert_eq!(
            (tracker.obstacle(), tracker.due(ms(40_000))),
            (None, vec![])
        );
    }
}
