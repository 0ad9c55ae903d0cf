//! Estimates the offset of a peer's boot clock from the timestamps in its messages.
//!
//! ```text
//!   here     asked ------------------- answered     theirs - answered <= ahead <= theirs - asked
//!   there            \-- theirs --/
//! ```
//!
//! A one-way message gives only the lower bound. Its error is the transit time, which is below a
//! millisecond on a LAN.

use crate::base::time::Instant;
use std::time::Duration;

/// Bounds expire after this time, because clocks drift by up to 0.1 ms per second.
const BOUNDS_TTL: Duration = Duration::from_secs(20);

/// Bounds on the offset of one peer's clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClockBounds {
    /// In nanoseconds. The offset is unknown if both bounds are `None`.
    least: Option<i64>,
    most: Option<i64>,
    since: Instant,
}

fn ahead(theirs: Instant, ours: Instant) -> i64 {
    let nanos = |at: Instant| i64::try_from(at.0).unwrap_or(i64::MAX);
    nanos(theirs).saturating_sub(nanos(ours))
}

impl ClockBounds {
    /// Records a message that was sent at the peer's time `theirs` and received at `now`.
    pub fn heard(&mut self, now: Instant, theirs: Instant) {
        self.narrow(now, ahead(theirs, now), None);
    }

    /// Records a round trip from `asked` to `now`, which the peer answered at its time `theirs`.
    pub fn answered(&mut self, asked: Instant, now: Instant, theirs: Instant) {
        self.narrow(now, ahead(theirs, now), Some(ahead(theirs, asked)));
    }

    fn narrow(&mut self, now: Instant, least: i64, most: Option<i64>) {
        let sample = ClockBounds {
            least: Some(least),
            most,
            since: now,
        };
        let both = ClockBounds {
            least: self.least.max(sample.least),
            most: self.most.into_iter().chain(most).min(),
            since: self.since,
        };
        let is_known = self.least.is_some() && now.saturating_since(self.since) <= BOUNDS_TTL;
        let agree = both.least.zip(both.most).is_none_or(|(l, m)| l <= m);
        // Contradictory bounds mean that the peer has rebooted.
        *self = if is_known && agree { both } else { sample };
    }

    /// Converts the peer's time to local time.
    pub fn to_local(&self, theirs: Instant) -> Option<Instant> {
        let least = self.least?;
        let ahead = self.most.map_or(least, |most| least + (most - least) / 2);
        let here = i64::try_from(theirs.0).ok()?.checked_sub(ahead)?;
        u64::try_from(here).ok().map(Instant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Instant {
        Instant(ms * 1_000_000)
    }

    /// The peer's clock is 1000 s ahead. Messages take 1 ms there and 3 ms back.
    #[test]
    fn offset_is_known_to_half_a_round_trip() {
        let mut clock = ClockBounds::default();
        assert_eq!(clock.to_local(ms(5)), None);
        clock.heard(ms(11), ms(1_000_010));
        assert_eq!(clock.to_local(ms(1_000_500)), Some(ms(501)));
        clock.answered(ms(20), ms(24), ms(1_000_021));
        assert_eq!(clock.to_local(ms(1_000_500)), Some(ms(500)));
        // A slow message does not narrow the bounds.
        clock.heard(ms(400), ms(1_000_100));
        clock.answered(ms(500), ms(900), ms(1_000_501));
        assert_eq!(clock.to_local(ms(1_000_500)), Some(ms(500)));
    }

    #[test]
    fn reboot_resets_the_bounds() {
        let mut clock = ClockBounds::default();
        clock.answered(ms(1000), ms(1002), ms(900_001));
        clock.answered(ms(5000), ms(5002), ms(101));
        assert_eq!(clock.to_local(ms(200)), Some(ms(5100)));
        clock.answered(ms(60_000), ms(60_002), ms(55_111));
        assert_eq!(
            clock.to_local(ms(55_111)),
            Some(ms(60_001)),
            "it has drifted by 10 ms since"
        );
        // Absurd values do not panic.
        clock.heard(ms(1), Instant(u64::MAX));
        assert_eq!(clock.to_local(Instant(u64::MAX)), None);
        assert_eq!(clock.to_local(ms(0)), None);
    }
}
