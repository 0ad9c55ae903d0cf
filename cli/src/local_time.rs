//! Formats and parses times in the local time zone. Output always includes the UTC offset.

use std::time::Duration;

use ha_config::time_text::{self, TimeError};
use ha_core::base::units::utc;
use jiff::Timestamp;
use jiff::tz::TimeZone;

/// `2026-12-18 22:00:05 +01:00`, or `2026-12-18 21:00:05Z` in UTC.
pub fn seconds(at_ms: u64) -> String {
    Local::system().format_at(at_ms, "%Y-%m-%d %H:%M:%S", "%:z")
}

/// Like [`seconds`], with milliseconds.
pub fn exact(at_ms: u64) -> String {
    Local::system().format_at(at_ms, "%Y-%m-%d %H:%M:%S%.3f", "%:z")
}

/// To the minute, with the zone name: `2026-12-18 22:00 CET (+01:00)`.
pub fn minute(at_ms: u64) -> String {
    Local::system().minute(at_ms)
}

/// Parses `22:00` (the next occurrence), `2026-12-18 22:00` or `now` into Unix milliseconds.
///
/// # Errors
/// A message for the user if the time is invalid, in the past or skipped by daylight saving.
pub fn parse(text: &str, now_ms: u64) -> Result<u64, String> {
    Local::system().parse(text, now_ms)
}

/// Parses the lower bound of a search into Unix milliseconds.
pub fn since(text: &str) -> Result<u64, TimeError> {
    time_text::past(text, &TimeZone::system(), crate::clock::unix_ms())
        .map(|period| *period.start())
}

/// Parses the upper bound of a search into Unix milliseconds.
pub fn until(text: &str) -> Result<u64, TimeError> {
    time_text::past(text, &TimeZone::system(), crate::clock::unix_ms()).map(|period| *period.end())
}

/// Parses a duration, or a future time as the duration until then.
pub fn remaining(text: &str) -> Result<Duration, TimeError> {
    if let Some(duration) = time_text::duration(text)? {
        return Ok(duration);
    }
    let now_ms = crate::clock::unix_ms();
    let end =
        time_text::future(text, &TimeZone::system(), now_ms).map_err(TimeError::or_duration)?;
    // In a request, 0 means no end.
    Ok(Duration::from_millis(end.saturating_sub(now_ms).max(1)))
}

struct Local(TimeZone);

impl Local {
    /// The zone from `TZ` or the system settings, else UTC.
    fn system() -> Local {
        Local(TimeZone::system())
    }

    /// Formats the time followed by the zone, or by `Z` in UTC.
    fn format_at(&self, at_ms: u64, digits: &str, zone: &str) -> String {
        let at = i64::try_from(at_ms).ok();
        let Some(at) = at.and_then(|at| Timestamp::from_millisecond(at).ok()) else {
            return utc(at_ms);
        };
        let there = at.to_zoned_datetime(self.0.clone());
        let time = there.strftime(digits);
        if self.0.to_offset(at).is_zero() {
            return format!("{time}Z");
        }
        format!("{time} {}", there.strftime(zone))
    }

    fn minute(&self, at_ms: u64) -> String {
        self.format_at(at_ms, "%Y-%m-%d %H:%M", "%Z (%:z)")
    }

    fn parse(&self, text: &str, now_ms: u64) -> Result<u64, String> {
        time_text::future(text, &self.0, now_ms).map_err(|error| match error {
            TimeError::Past => format!(
                "{text} is in the past: the current time is {}",
                self.minute(now_ms)
            ),
            _ => format!("invalid time `{text}`: {error}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn europe() -> Local {
        Local(TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap())
    }

    /// Parses a UTC timestamp.
    fn ms(text: &str) -> u64 {
        let at: Timestamp = text.parse().unwrap();
        at.as_millisecond().cast_unsigned()
    }

    #[test]
    fn time_of_day_means_its_next_local_occurrence() {
        let rows = [
            ("2026-12-18T20:00:00Z", "22:00", "2026-12-18T21:00:00Z"),
            ("2026-12-18T21:00:00Z", "22:00", "2026-12-19T21:00:00Z"),
            // Before and after the start of daylight saving.
            ("2027-03-27T20:00:00Z", "22:00", "2027-03-27T21:00:00Z"),
            ("2027-03-27T22:00:00Z", "22:00", "2027-03-28T20:00:00Z"),
            // The clocks skipped today's 02:30, but tomorrow's exists.
            ("2027-03-28T01:10:00Z", "2:30", "2027-03-29T00:30:00Z"),
            // 02:30 occurs twice when daylight saving ends.
            ("2026-10-25T01:10:00Z", "02:30", "2026-10-26T01:30:00Z"),
            ("2026-10-24T12:00:00Z", "02:30", "2026-10-25T00:30:00Z"),
            (
                "2026-12-18T20:00:00Z",
                "2027-07-01 06:15",
                "2027-07-01T04:15:00Z",
            ),
            ("2026-12-18T20:00:00Z", "now", "2026-12-18T20:00:00Z"),
        ];
        for (now, text, at) in rows {
            assert_eq!(europe().parse(text, ms(now)), Ok(ms(at)), "{text} at {now}");
        }
    }

    #[test]
    fn invalid_times_are_refused_with_a_reason() {
        let parse = |text: &str| {
            europe()
                .parse(text, ms("2027-03-27T20:00:00Z"))
                .unwrap_err()
        };
        assert!(parse("02:30").contains("does not exist on 2027-03-28"));
        assert!(
            parse("2027-03-27 20:00").contains("the current time is 2027-03-27 21:00 CET (+01:00)")
        );
        for invalid in ["", "22", "25:00", "tonight", "2027-04-01", "22h", "-1:00"] {
            assert!(parse(invalid).contains("use a time such as"), "{invalid}");
        }
    }

    #[test]
    fn printed_times_can_be_typed() {
        let at = ms("2020-07-01T10:15:00Z");
        for text in [seconds(at), exact(at), europe().minute(at), utc(at)] {
            assert_eq!(since(&text), Ok(at), "{text}");
            assert_eq!(europe().parse(&text, at - 1), Ok(at), "{text}");
        }
    }

    #[test]
    fn an_end_time_never_means_no_end() {
        assert_eq!(remaining("now"), Ok(Duration::from_millis(1)));
        assert_eq!(remaining("2020-07-01 9:30"), Err(TimeError::Past));
        assert!(remaining("7:11 PM").unwrap().as_secs() <= 25 * 3600);
    }

    #[test]
    fn times_include_their_zone() {
        let at = ms("2027-03-28T01:30:00Z");
        assert_eq!(europe().minute(at), "2027-03-28 03:30 CEST (+02:00)");
        assert_eq!(Local(TimeZone::UTC).minute(at), "2027-03-28 01:30Z");
        let two_hours_before = at - 2 * 3_600_000;
        assert_eq!(
            europe().minute(two_hours_before),
            "2027-03-28 00:30 CET (+01:00)"
        );
    }
}
