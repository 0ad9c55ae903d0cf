//! Limits how long a leader lets a survivor serve in the hope of giving it the leadership.

use crate::base::time::Instant;
use std::time::Duration;

/// Enough for the nodes to reconnect, and for the survivor to receive the log.
const LENGTH: Duration = Duration::from_secs(8);

/// The first and the last beacon of one wait for the segment. The wait outlasts a failed handover or
/// election, so a survivor that cannot be elected has to yield in the end.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeadershipOffer(Option<(Instant, Instant)>);

impl LeadershipOffer {
    pub fn on_ready_beacon(&mut self, now: Instant) {
        self.0 = Some((self.began(now), now));
    }

    pub fn is_open(self, now: Instant) -> bool {
        now < self.began(now) + LENGTH
    }

    fn began(self, now: Instant) -> Instant {
        match self.0 {
            Some((first, last)) if now < last + LENGTH => first,
            _ => now,
        }
    }
}
