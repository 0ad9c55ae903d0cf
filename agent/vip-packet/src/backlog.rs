//! Estimates how long a frame has waited for its reader. Does no I/O.
//!
//! The timestamps of Npcap drift from the system clock, so the age of a frame has an unknown offset.
//! A backlog is read within moments, and an age that lasts longer is taken as the new offset.

use std::time::Duration;

/// Covers the resolution of the timestamps.
const TOLERANCE: Duration = Duration::from_millis(50);
const READ_WITHIN: Duration = Duration::from_millis(200);

#[derive(Debug, Default)]
pub(crate) struct Backlog {
    offset: Duration,
    since: Option<Duration>,
    last_age: Duration,
}

impl Backlog {
    /// Returns the waiting time of a frame whose timestamp is `age` old.
    pub(crate) fn delay(&mut self, age: Duration, now: Duration) -> Duration {
        // Frames get younger within one backlog, so an older frame begins another.
        if age > std::mem::replace(&mut self.last_age, age) + TOLERANCE {
            self.since = None;
        }
        if age < self.offset || self.since.is_some_and(|since| since + READ_WITHIN <= now) {
            self.offset = age;
        }
        let delay = (age - self.offset).saturating_sub(TOLERANCE);
        self.since = self.since.or(Some(now)).filter(|_| !delay.is_zero());
        delay
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_frame_does_not_hide_the_next_suspension() {
        let (ms, mut backlog) = (Duration::from_millis, Backlog::default());
        assert_eq!(backlog.delay(ms(80), ms(100)), ms(30));
        assert_eq!(backlog.delay(ms(4050), ms(5000)), ms(4000));
    }

    #[test]
    fn a_suspension_delays_frames_and_a_wrong_clock_does_not() {
        let (ms, mut backlog) = (Duration::from_millis, Backlog::default());
        let suspended = [
            (0, 10, 0),
            (5000, 4050, 4000),
            (5001, 1050, 1000),
            (5300, 0, 0),
        ];
        let wrong_clock = [(6000, 9050, 9000), (6300, 9050, 0), (9000, 11_100, 2000)];
        for (now, age, delay) in suspended.into_iter().chain(wrong_clock) {
            assert_eq!(backlog.delay(ms(age), ms(now)), ms(delay), "at {now} ms");
        }
    }
}
