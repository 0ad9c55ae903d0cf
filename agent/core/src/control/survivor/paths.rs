//! When a standby tests its paths to the VIP owner, and which faults the results show.
//!
//! The faults never permit a claim. A candidate must take even a cached reply for an owner's, because
//! the cache also answers for the hosts that renew the lease of an owner that is cut off.

use super::{Round, SegmentRole};
use crate::base::time::Instant;
use serde::Serialize;
use std::time::Duration;

/// The remedy for ARP suppression. With `"serve"`, a cached reply can also hold up a leader.
pub const ARP_SUPPRESSION_REMEDY: &str = "turn off ARP suppression on this network, or set on_quorum_loss = \"stop\" and use a witness or a third server";

/// The pause after a test that brought no news.
const TEST_INTERVAL: Duration = Duration::from_secs(30);

/// The result of a test that the VIP owner has answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PathTest {
    /// A reply for the VIP had the owner's MAC address, but the owner did not send it.
    pub is_cached: bool,
    /// A beacon reached the owner through the gateway. `None` if none could be sent that way.
    pub is_relayed: Option<bool>,
}

impl PathTest {
    /// The equal results in a row that count. One alone may come from a lost or unrelated frame.
    pub const CONFIRMATIONS: u32 = 3;
}

/// Faults of the network that do no harm until something else fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct PathFaults {
    /// A switch answers for the VIP from its cache, and would go on after the owner's death.
    pub has_arp_cache: bool,
    /// The gateway has stopped relaying beacons. Many never relay, and `join` warns of those.
    pub has_lost_relay: bool,
}

#[derive(Debug, Default)]
struct Debounced {
    value: bool,
    contradictions: u32,
}

impl Debounced {
    const fn observe(&mut self, value: bool) {
        self.contradictions += 1;
        if value == self.value || self.contradictions == PathTest::CONFIRMATIONS {
            self.value = value;
            self.contradictions = 0;
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct PathMonitor {
    next_test: Instant,
    has_relayed: bool,
    arp_cache: Debounced,
    lost_relay: Debounced,
}

impl PathMonitor {
    pub(super) fn is_due(&self, now: Instant) -> bool {
        now >= self.next_test
    }

    pub(super) fn on_answer(&mut self, round: Round, test: Option<PathTest>) {
        if let Some(SegmentRole::Owner | SegmentRole::Survivor) = round.announced
            && round.sent >= self.next_test + TEST_INTERVAL
        {
            // An owner runs no tests, so it would never notice a repair. It keeps its faults only
            // until the new standby has had time to find them.
            *self = PathMonitor {
                has_relayed: self.has_relayed,
                ..PathMonitor::default()
            };
        }
        let Some(test) = test else {
            return;
        };
        self.has_relayed |= test.is_relayed == Some(true);
        self.arp_cache.observe(test.is_cached);
        self.lost_relay
            .observe(self.has_relayed && test.is_relayed == Some(false));
        if self.arp_cache.contradictions == 0 && self.lost_relay.contradictions == 0 {
            self.next_test = round.sent + TEST_INTERVAL;
        }
    }

    pub(crate) const fn faults(&self) -> PathFaults {
        PathFaults {
            has_arp_cache: self.arp_cache.value,
            has_lost_relay: self.lost_relay.value,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a round: relayed, not relayed, cached, unanswered, as the owner, or with the
    /// owner in another subnet. The rounds are 30 s apart.
    fn after(rounds: &str) -> PathMonitor {
        let mut monitor = PathMonitor::default();
        for (number, letter) in (0u32..).zip(rounds.chars()) {
            let round = Round {
                sent: Instant::ZERO + TEST_INTERVAL * number,
                announced: (letter == 'o').then_some(SegmentRole::Owner),
                is_relayed: false,
                members_count: false,
                asks_gateway: false,
                topic: None,
            };
            let test = PathTest {
                is_cached: letter == 'c',
                is_relayed: (letter != 's').then_some(letter != 'n'),
            };
            monitor.on_answer(round, "rncs".contains(letter).then_some(test));
        }
        monitor
    }

    #[test]
    fn a_fault_begins_and_ends_after_three_equal_results() {
        for (rounds, has_arp_cache, has_lost_relay) in [
            ("ccrcc", false, false),
            ("cuccuuu", true, false),
            ("cccrr", true, false),
            ("cccrrr", false, false),
            ("ccco", true, false),
            ("cccoo", false, false),
            ("nnnn", false, false),
            ("rnnuuu", false, false),
            ("rsss", false, false),
            ("roonnn", false, true),
            ("rnnnrrr", false, false),
        ] {
            let expected = PathFaults {
                has_arp_cache,
                has_lost_relay,
            };
            assert_eq!(after(rounds).faults(), expected, "{rounds}");
        }
    }

    #[test]
    fn only_a_settled_result_postpones_the_next_test() {
        for (rounds, is_due) in [("u", true), ("cc", true), ("ccc", false), ("r", false)] {
            assert_eq!(after(rounds).is_due(Instant::ZERO), is_due, "{rounds}");
            assert!(after(rounds).is_due(Instant::ZERO + TEST_INTERVAL * 3));
        }
    }
}
