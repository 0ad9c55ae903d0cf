//! The two kinds of time: a local monotonic [`Instant`], and a wall-clock [`Timestamp`].

use jiff::Span;
use jiff::civil::Date;
use serde::Serialize;
use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// Nanoseconds since boot, including time spent suspended (`CLOCK_BOOTTIME`). Comparable only on
/// the same machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Instant(pub u64);

impl Instant {
    /// Earlier than any real instant; stands for "never".
    pub const ZERO: Instant = Instant(0);

    pub const fn since_boot(self) -> Duration {
        Duration::from_nanos(self.0)
    }

    /// Returns [`Instant::ZERO`] for a time before the boot.
    pub fn saturating_sub(self, duration: Duration) -> Instant {
        self.since_boot().saturating_sub(duration).into()
    }

    /// Returns zero if `earlier` is later.
    pub const fn saturating_since(self, earlier: Instant) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl From<Duration> for Instant {
    fn from(since_boot: Duration) -> Self {
        Instant(u64::try_from(since_boot.as_nanos()).unwrap_or(u64::MAX))
    }
}

impl Add<Duration> for Instant {
    type Output = Instant;
    fn add(self, d: Duration) -> Instant {
        Instant(
            self.0
                .saturating_add(u64::try_from(d.as_nanos()).unwrap_or(u64::MAX)),
        )
    }
}

impl Sub<Instant> for Instant {
    type Output = Duration;
    fn sub(self, earlier: Instant) -> Duration {
        self.saturating_since(earlier)
    }
}

/// Unix milliseconds. The proposer of a command sets it; the state machine never reads a clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Returns zero if `earlier` is later.
    pub const fn saturating_since(self, earlier: Timestamp) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Timestamp {
    type Output = Timestamp;
    fn add(self, d: Duration) -> Timestamp {
        Timestamp(
            self.0
                .saturating_add(u64::try_from(d.as_millis()).unwrap_or(u64::MAX)),
        )
    }
}

impl fmt::Display for Timestamp {
    /// UTC, to the millisecond: `2026-11-22T08:15:30.120Z`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (days, ms) = (self.0 / 86_400_000, self.0 % 86_400_000);
        let (year, month, day) = civil(days);
        let (h, m, s, milli) = (ms / 3_600_000, ms / 60_000 % 60, ms / 1000 % 60, ms % 1000);
        write!(
            f,
            "{year:04}-{month:02}-{day:02}T{h:02}:{m:02}:{s:02}.{milli:03}Z"
        )
    }
}

/// Converts days since 1970 to a Gregorian year, month and day.
pub(crate) fn civil(days: u64) -> (u64, u64, u64) {
    // `Date` ends in the year 9999, but a timestamp does not. The calendar repeats every 400 years.
    const CYCLE_DAYS: u64 = 146_097;
    let date = Date::constant(1970, 1, 1) + Span::new().days((days % CYCLE_DAYS) as i64);
    let year = days / CYCLE_DAYS * 400 + date.year() as u64;
    (year, date.month() as u64, date.day() as u64)
}

/// Formats a duration exactly, in its largest whole unit: `5s`, `1500ms`, `90d`.
pub fn format_duration(duration: Duration) -> String {
    let ns = duration.as_nanos();
    let units: [(u128, &str); 6] = [
        (86_400_000_000_000, "d"),
        (3_600_000_000_000, "h"),
        (60_000_000_000, "m"),
        (1_000_000_000, "s"),
        (1_000_000, "ms"),
        (1000, "us"),
    ];
    match units
        .iter()
        .find(|(unit, _)| ns > 0 && ns.is_multiple_of(*unit))
    {
        Some((unit, word)) => format!("{}{word}", ns / unit),
        None if ns == 0 => "0s".to_owned(),
        None => format!("{ns}ns"),
    }
}

/// The longest time between two steps of the controller.
pub(crate) const TICK_MAX: Duration = Duration::from_millis(250);
/// A node that has made no step for this long was paused. It heard nobody meanwhile.
pub(crate) const PAUSED_AFTER: Duration = TICK_MAX.saturating_mul(3);

/// Defines a wait of `seconds` for mechanisms that run one after the other. A constant that is too
/// short for them fails the build.
pub(crate) const fn outlasting(seconds: u64, mut awaited: &[Duration]) -> Duration {
    let mut total = 0;
    while let [first, rest @ ..] = awaited {
        total += first.as_millis() as u64;
        awaited = rest;
    }
    assert!(seconds * 1000 > total, "the wait is too short");
    Duration::from_secs(seconds)
}

/// The pause between two scans of `items` servers. Scanning after each of their events would cost
/// quadratic time. Few servers need no pause, and 4096 get 16 ms.
pub(crate) const fn scan_pause(items: usize) -> Duration {
    Duration::from_millis(items as u64 / 256)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_uses_its_largest_whole_unit() {
        for (ms, text) in [
            (0, "0s"),
            (1500, "1500ms"),
            (90_000, "90s"),
            (120_000, "2m"),
            (90 * 86_400_000, "90d"),
        ] {
            assert_eq!(format_duration(Duration::from_millis(ms)), text);
        }
    }

    #[test]
    fn a_timestamp_reads_as_a_date() {
        for (ms, text) in [
            (0, "1970-01-01T00:00:00.000Z"),
            (951_782_399_999, "2000-02-28T23:59:59.999Z"),
            (951_782_400_000, "2000-02-29T00:00:00.000Z"),
            (1_795_334_400_123, "2026-11-22T08:00:00.123Z"),
            (253_402_300_800_000, "10000-01-01T00:00:00.000Z"),
            (u64::MAX, "584556019-04-03T14:25:51.615Z"),
        ] {
            assert_eq!(Timestamp(ms).to_string(), text);
        }
    }
}
