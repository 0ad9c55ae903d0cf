//! Limits how long a leader lets a survivor serve in the hope of giving it the leadership.

use crate::base::time::Instant;
use std::time::Duration;

/// Enough for the nodes to reconnect, and for the survivor to receive the log.
const LENGTH: Duration = Duration::from_secs(8);
/// Longer than any election that a handover begins, and the wait for the segment after it.
const MOVE_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LeadershipOffer {
    /// The first and the last beacon of one wait for the segment. The wait outlasts a failed handover or
    /// election, so a survivor that cannot be elected has to yield in the end.
    wait: Option<(Instant, Instant)>,
    closed_until: Instant,
}

impl LeadershipOffer {
    pub fn on_ready_beacon(&mut self, now: Instant) {
        self.wait = Some((self.began(now), now));
    }

    /// A survivor that claims during a slow handover only bridges it. As the leader it would undo the
    /// move, and any reason that lasts, such as a patch or a failback, would begin the next one.
    pub fn on_handover(&mut self, now: Instant) {
        self.closed_until = now + MOVE_MAX;
    }

    pub fn is_open(self, now: Instant) -> bool {
        now >= self.closed_until && now < self.began(now) + LENGTH
    }

    fn began(self, now: Instant) -> Instant {
        match self.wait {
            Some((first, last)) if now < last + LENGTH => first,
            _ => now,
        }
    }
}
