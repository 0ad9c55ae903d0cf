//! The alerts that differ with `on_quorum_loss = "serve"`.

use super::{CLEAR_AFTER, Seen, Tracker};
use crate::base::time::{Instant, outlasting};
use crate::control::conditions::{ConditionKind, VipOwner};
use crate::control::survivor::{IDLE_INTERVAL, SegmentTiming};
use crate::state::Facts;
use std::time::Duration;

/// A node that does not own the VIP needs three idle rounds to find that no host answers it.
const CUT_OFF_KNOWN_WITHIN: Duration = outlasting(20, &[IDLE_INTERVAL; 3]);
/// A leader that stays cut off for this long tries to page, in case nobody serves.
pub(super) const CUT_OFF_PAGES_AFTER: Duration = outlasting(120, &[CUT_OFF_KNOWN_WITHIN]);

impl Tracker {
    /// Whether this leader lost another server together with the VIP. The fault is then probably
    /// its own connection. If that server runs and does not take over, it sends its own alert.
    pub(super) fn may_have_unheard_survivor(&self, facts: &Facts) -> bool {
        let Some(vip_down) = self.seen.get(&(ConditionKind::VipDown, String::new())) else {
            return false;
        };
        // An owner keeps the VIP for one segment lease after it is cut off.
        let together = SegmentTiming::of(self.failover_timeout).lease + CLEAR_AFTER;
        self.seen.iter().any(|((kind, name), seen)| {
            *kind == ConditionKind::NodeDown
                && facts
                    .member_named(name)
                    .is_some_and(|m| facts.is_server(m.id))
                && Duration::from_millis(vip_down.first.0.abs_diff(seen.first.0)) <= together
        })
    }

    /// Whether a `vip-down` waits for a survivor to take over or to be heard. The leader's own wait
    /// is a part of an ordinary start.
    pub(super) fn awaits_survivor(&self, vip_down: &Seen, now: Instant, facts: &Facts) -> bool {
        if !facts.survivors_possible() || vip_down.condition.owner == VipOwner::Failing {
            return false;
        }
        let mut delay = self.fails_over_in() + SegmentTiming::of(self.failover_timeout).leader_wait;
        if self.may_have_unheard_survivor(facts) {
            delay = delay.max(CUT_OFF_KNOWN_WITHIN);
        }
        now < vip_down.since + delay
    }
}
