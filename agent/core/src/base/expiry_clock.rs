//! The wall-clock time by which data expires. Expiry cannot be undone, so this clock follows a step
//! only after the step has lasted. A step back is as harmful as one forward: the entries written
//! meanwhile look old when the clock is corrected.

use super::time::{Instant, Timestamp};
use super::units::millis;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

/// A time service usually corrects a wrong clock within this time.
pub const STEP_CONFIRMED_AFTER: Duration = Duration::from_secs(600);
/// A smaller step is an ordinary correction.
const STEP_MIN_MS: u64 = 60_000;

/// Every new session reads this clock, so it has no lock. A race delays a change by one reading.
#[derive(Debug, Default)]
pub struct ExpiryClock {
    /// The confirmed wall-clock time of the machine's boot, or 0 before the first reading.
    booted_at: AtomicI64,
    /// The first of the readings that contradict it, or 0.
    stepped_at: AtomicU64,
    /// The first reading, or the last one that followed a step.
    set_at: AtomicU64,
}

impl ExpiryClock {
    /// Returns `wall`, or the time without its recent step.
    pub fn read(&self, now: Instant, wall: Timestamp) -> Timestamp {
        let booted_at = (wall.0 as i64).saturating_sub_unsigned(millis(now.since_boot()));
        let (confirmed, stepped_at) = (self.booted_at.load(Relaxed), self.stepped_at.load(Relaxed));
        let step = booted_at.saturating_sub(confirmed);
        let has_lasted = stepped_at != 0 && now >= Instant(stepped_at) + STEP_CONFIRMED_AFTER;
        // A machine may boot with a wrong date, so a step soon afterwards is the correction.
        let is_unconfirmed = confirmed == 0 || now.since_boot() < STEP_CONFIRMED_AFTER;
        let is_step = step.unsigned_abs() >= STEP_MIN_MS;
        // A return to an earlier time waits like any step, because that time may have been the error.
        if is_unconfirmed || !is_step || has_lasted {
            if is_step {
                self.set_at.store(now.0, Relaxed);
            }
            // A write at each reading would make the workers compete for one cache line.
            if stepped_at != 0 || step.unsigned_abs() > 1000 {
                self.booted_at.store(booted_at, Relaxed);
                self.stepped_at.store(0, Relaxed);
            }
            return wall;
        }
        if stepped_at == 0 {
            self.stepped_at.store(now.0, Relaxed);
        }
        Timestamp(wall.0.saturating_add_signed(step.saturating_neg()))
    }

    /// Whether the wall clock has confirmed this clock, whose first reading may have been wrong.
    pub fn is_confirmed(&self, now: Instant) -> bool {
        self.stepped_at.load(Relaxed) == 0
            && now >= Instant(self.set_at.load(Relaxed)) + STEP_CONFIRMED_AFTER
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_step_is_followed() {
        let clock = ExpiryClock::default();
        // The uptime less ten minutes, and the errors of the wall clock and of the result, in seconds.
        for (uptime, error, expected) in [
            (-590, -9000, -9000),
            (-580, 0, 0),
            (1, 0, 0),
            (2, 9000, 0),
            (500, 9000, 0),
            (501, 0, 0),
            (502, -9000, 0),
            (503, 30, 30),
            (600, 9000, 30),
            (1199, 9000, 30),
            (1200, 9000, 9000),
            (1201, 0, 9000),
            (1205, 9000, 9000),
        ] {
            let wall = |error: i64| Timestamp((1_000_000 + uptime + error) as u64 * 1000);
            let now = Instant::from(Duration::from_secs((600 + uptime) as u64));
            assert_eq!(clock.read(now, wall(error)), wall(expected), "{uptime}");
        }
    }

    #[test]
    fn a_wrong_first_reading_is_never_confirmed() {
        let clock = ExpiryClock::default();
        let mut is_confirmed = false;
        for uptime in 5000..7000 {
            let now = Instant::from(Duration::from_secs(uptime));
            let truth = Timestamp((1_000_000 + uptime) * 1000);
            let error = if uptime < 5300 { 9_000_000 } else { 0 };
            let read = clock.read(now, Timestamp(truth.0 + error));
            is_confirmed = clock.is_confirmed(now);
            assert!(!is_confirmed || read == truth, "{uptime}");
        }
        assert!(is_confirmed);
    }
}
