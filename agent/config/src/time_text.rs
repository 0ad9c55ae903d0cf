//! Parses the times in commands, forms and files, including every format that the programs print.

use ha_core::base::units::{ParseDurationError, millis, parse_duration};
use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::fmt::temporal::Pieces;
use jiff::tz::AmbiguousOffset;
pub use jiff::tz::TimeZone;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

const MINUTE_MS: u64 = 60_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeError {
    Invalid,
    /// Like `Invalid`, where a duration is allowed too.
    InvalidTimeOrDuration,
    /// A duration such as `1.5h`, with its value.
    Fraction(Duration),
    UnknownZone,
    Future,
    Past,
    /// The clocks skip the time on this date.
    Skipped(Date),
}

impl fmt::Display for TimeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const EXAMPLES: &str = "use a time such as 9:30, 7:11 PM or YYYY-MM-DD 22:00";
        match self {
            Self::Invalid => f.write_str(EXAMPLES),
            Self::InvalidTimeOrDuration => write!(f, "{EXAMPLES}, or a duration such as 2h"),
            Self::UnknownZone => f.write_str("the text after the time is not a known time zone: use UTC, an offset such as +01:00, or a name such as Europe/Berlin"),
            Self::Fraction(value) => write!(f, "{}", ParseDurationError::Fraction(*value)),
            Self::Future => f.write_str("this time is in the future"),
            Self::Past => f.write_str("this time is in the past"),
            Self::Skipped(date) => write!(f, "this time does not exist on {date} because daylight saving time starts: choose an earlier or later time"),
        }
    }
}

impl std::error::Error for TimeError {}

impl TimeError {
    /// Adapts the error to a field that also takes a duration.
    pub fn or_duration(self) -> TimeError {
        match self {
            Self::Invalid => Self::InvalidTimeOrDuration,
            other => other,
        }
    }
}

/// Parses a duration in a field that also takes a time. `None` means that it may be a time.
pub fn duration(text: &str) -> Result<Option<Duration>, TimeError> {
    match parse_duration(text) {
        Err(ParseDurationError::Fraction(value)) => Err(TimeError::Fraction(value)),
        other => Ok(other.ok()),
    }
}

/// Parses a time or an age (`2h`) for a search. A time without a date means its latest day.
/// Returns the day, minute or second that the text names, in Unix milliseconds.
///
/// A time that daylight saving repeats means its first occurrence. A skipped time is read as on a
/// clock that was not set forward, because a printer's log can contain such a time.
pub fn past(text: &str, zone: &TimeZone, now_ms: u64) -> Result<RangeInclusive<u64>, TimeError> {
    const INVALID: TimeError = TimeError::InvalidTimeOrDuration;
    if is_now(text) {
        return Ok(now_ms..=now_ms);
    }
    if let Some(age) = duration(text.trim().trim_end_matches(" ago"))? {
        // In a request, 0 means no limit.
        let at = now_ms.saturating_sub(millis(age)).max(1);
        return Ok(at..=at);
    }
    let found = read(text, zone, timestamp(now_ms)?).map_err(TimeError::or_duration)?;
    let instant = |date: Date| {
        let local = date.to_datetime(found.time.unwrap_or(Time::MIN));
        unix_ms(found.zone.to_timestamp(local).ok()?)
    };
    for &date in found.dates.iter().rev() {
        let start = instant(date).ok_or(INVALID)?;
        if start <= now_ms {
            let end = match found.time {
                Some(_) => start + found.unit_ms,
                None => date.tomorrow().ok().and_then(instant).ok_or(INVALID)?,
            };
            return Ok(start..=end.saturating_sub(1));
        }
    }
    Err(TimeError::Future)
}

/// Parses a time for a schedule, and returns its next occurrence in Unix milliseconds.
///
/// A date alone and a time that daylight saving skips are refused, because a guess could take a
/// server out of service at the wrong hour. A repeated time means its first occurrence.
pub fn future(text: &str, zone: &TimeZone, now_ms: u64) -> Result<u64, TimeError> {
    if is_now(text) {
        return Ok(now_ms);
    }
    let now = timestamp(now_ms)?;
    let found = read(text, zone, now)?;
    let time = found.time.ok_or(TimeError::Invalid)?;
    for &date in &found.dates {
        let local = date.to_datetime(time);
        let resolved = found.zone.to_ambiguous_timestamp(local);
        if let AmbiguousOffset::Gap { .. } = resolved.offset() {
            if local > found.zone.to_datetime(now) {
                return Err(TimeError::Skipped(date));
            }
            continue;
        }
        let at = resolved.earlier().map_err(|_| TimeError::Invalid)?;
        if at > now {
            return unix_ms(at).ok_or(TimeError::Invalid);
        }
    }
    Err(TimeError::Past)
}

/// Parses `07:00-24:00` or `7 AM - 6:30 PM` into minutes since midnight.
pub(crate) fn daily_range(text: &str) -> Option<(u16, u16)> {
    // Stored configurations can have a plus sign before a number.
    let text = normalise(text).replace('+', "");
    let (from, to) = text.split_once(['-', '–'])?;
    let minutes = |text: &str| {
        let (clock, rest) = split_clock(text.trim())?;
        let total = u16::try_from(i32::from(clock.hour) * 60 + i32::from(clock.minute)).ok()?;
        (rest.is_empty() && clock.seconds.is_none() && total <= 24 * 60).then_some(total)
    };
    // The start of `1:00-5:00 PM` could be 01:00 or 13:00.
    (from.contains('M') == to.contains('M')).then_some((minutes(from)?, minutes(to)?))
}

struct Parsed {
    /// The dates that the text can mean, in ascending order.
    dates: Vec<Date>,
    time: Option<Time>,
    /// The precision of `time`.
    unit_ms: u64,
    zone: TimeZone,
}

fn read(text: &str, local: &TimeZone, now: Timestamp) -> Result<Parsed, TimeError> {
    read_typed(&normalise(text), local, now)
        .or_else(|error| read_iso(text.trim(), local).ok_or(error))
}

/// Reads `[DATE] TIME [ZONE]`.
fn read_typed(text: &str, local: &TimeZone, now: Timestamp) -> Result<Parsed, TimeError> {
    let dated = split_date(text, local.to_datetime(now).date().year());
    let (mut dates, rest) = dated.unwrap_or((Vec::new(), text));
    let (clock, rest) = split_clock(rest).ok_or(TimeError::Invalid)?;
    let seconds = clock.seconds.unwrap_or("00");
    let time = format!("{:02}:{:02}:{seconds}", clock.hour, clock.minute);
    let time: Time = time.parse().map_err(|_| TimeError::Invalid)?;
    let zone = match rest {
        "" => local.clone(),
        // `9:00-10:00` is more likely a range than a time with an offset.
        _ if dates.is_empty() && rest.starts_with('-') => return Err(TimeError::Invalid),
        _ => read_zone(rest.trim()).ok_or(TimeError::UnknownZone)?,
    };
    if dates.is_empty() {
        let today = zone.to_datetime(now).date();
        dates.extend(
            [today.yesterday(), Ok(today), today.tomorrow()]
                .into_iter()
                .flatten(),
        );
    }
    // An ISO timestamp such as `2026-12-18T10:15Z` names one second.
    let is_exact = clock.seconds.is_some() || rest.starts_with(['Z', '+', '-']);
    Ok(Parsed {
        dates,
        time: Some(time),
        unit_ms: if is_exact { 1000 } else { MINUTE_MS },
        zone,
    })
}

/// Reads a date alone, and the rarer forms of ISO 8601, such as `20261218T101500Z`.
fn read_iso(text: &str, local: &TimeZone) -> Option<Parsed> {
    let pieces = Pieces::parse(text).ok()?;
    let zone = match pieces.to_numeric_offset() {
        // No zone is that far west, so `22:00-23:00` is a range.
        Some(offset) if offset.seconds() < -12 * 3600 => return None,
        Some(offset) => TimeZone::fixed(offset),
        None => pieces.to_time_zone().ok()?.unwrap_or_else(|| local.clone()),
    };
    Some(Parsed {
        dates: vec![pieces.date()],
        time: pieces.time(),
        unit_ms: 1000,
        zone,
    })
}

/// Splits off `2026-12-18`, the session log's `18/Dec/2026`, or syslog's `Dec 18`.
fn split_date(text: &str, year: i16) -> Option<(Vec<Date>, &str)> {
    // The first separator can be inside the date, as the T and the space of `OCT 18` are.
    text.match_indices([' ', 'T', ':'])
        .take(3)
        .find_map(|(at, _)| {
            let date = &text[..at];
            let full = date
                .parse::<Date>()
                .or_else(|_| Date::strptime("%d/%b/%Y", date));
            let dates: Vec<Date> = match full {
                Ok(date) => vec![date],
                Err(_) => (year - 1..=year + 1)
                    .filter_map(|year| Date::strptime("%Y %b %d", format!("{year} {date}")).ok())
                    .collect(),
            };
            (!dates.is_empty()).then_some((dates, &text[at + 1..]))
        })
}

/// A time on the 24-hour clock. The caller limits the hour, because a range can end at 24:00.
struct Clock<'a> {
    hour: u8,
    minute: u8,
    seconds: Option<&'a str>,
}

/// Splits off `9:30`, `19:11:05.120`, `7:11 PM` or `7PM`.
fn split_clock(text: &str) -> Option<(Clock<'_>, &str)> {
    let text = text.strip_prefix('T').unwrap_or(text);
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || ":.".contains(c));
    let mut parts = text.strip_suffix(rest)?.splitn(3, ':');
    let hour: u8 = parts.next()?.parse().ok()?;
    let (minute, seconds) = (parts.next(), parts.next());
    let word = rest.split_whitespace().next().unwrap_or_default();
    let after_word = rest.trim_start().strip_prefix(word)?;
    let (hour, rest) = match (word.replace('.', "").as_str(), hour) {
        ("AM", 1..=12) => (hour % 12, after_word),
        ("PM", 1..=12) => (hour % 12 + 12, after_word),
        ("AM" | "PM", _) => return None,
        _ if minute.is_none() => return None,
        _ => (hour, rest),
    };
    let minute: u8 = minute.unwrap_or("0").parse().ok()?;
    (minute < 60).then_some((
        Clock {
            hour,
            minute,
            seconds,
        },
        rest,
    ))
}

/// Reads `Z`, `UTC`, `+01:00`, `UTC+01:00`, `CET (+01:00)` or `Europe/Berlin`.
fn read_zone(text: &str) -> Option<TimeZone> {
    let bracketed = text.strip_suffix(')').and_then(|text| text.split_once('('));
    let text = bracketed.map_or(text, |(_, offset)| offset);
    match text.strip_prefix("UTC").unwrap_or(text) {
        "" | "Z" => Some(TimeZone::UTC),
        offset if offset.starts_with(['+', '-']) => {
            read_iso(&format!("2000-01-01T00:00{offset}"), &TimeZone::UTC).map(|found| found.zone)
        }
        _ => crate::zone::named(text),
    }
}

/// Converts to upper case and single spaces. Browsers put a narrow no-break space before `PM`.
fn normalise(text: &str) -> String {
    let words: Vec<&str> = text.split_whitespace().collect();
    words.join(" ").to_ascii_uppercase()
}

fn is_now(text: &str) -> bool {
    matches!(normalise(text).as_str(), "NOW" | "JUST NOW")
}

fn timestamp(at_ms: u64) -> Result<Timestamp, TimeError> {
    Timestamp::from_millisecond(at_ms.cast_signed()).map_err(|_| TimeError::Invalid)
}

fn unix_ms(at: Timestamp) -> Option<u64> {
    u64::try_from(at.as_millisecond()).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(text: &str) -> u64 {
        unix_ms(text.parse().unwrap()).unwrap()
    }

    #[test]
    fn times_are_local_and_cover_their_last_unit() {
        let zone = TimeZone::get("Europe/Berlin").unwrap();
        let read = |text| past(text, &zone, ms("2026-12-18T12:00:00Z"));
        for (text, start, length) in [
            ("2h", "2026-12-18T10:00:00Z", 1),
            ("3m 12s ago", "2026-12-18T11:56:48Z", 1),
            ("2026-03-29 2:30", "2026-03-29T01:30:00Z", 60_000),
            ("2026-10-25 2:30", "2026-10-25T00:30:00Z", 60_000),
            ("Dec 31 9:30:00", "2025-12-31T08:30:00Z", 1000),
            ("0:30 +13:00", "2026-12-18T11:30:00Z", 60_000),
            ("9:15", "2026-12-18T08:15:00Z", 60_000),
            ("7:11 PM", "2026-12-17T18:11:00Z", 60_000),
            ("12am", "2026-12-17T23:00:00Z", 60_000),
            ("12:30 pm", "2026-12-18T11:30:00Z", 60_000),
            ("2026-07-01 9:30", "2026-07-01T07:30:00Z", 60_000),
            ("13:00:01", "2026-12-17T12:00:01Z", 1000),
            ("2026-07-01 10:15", "2026-07-01T08:15:00Z", 60_000),
            ("2026-07-01T10:15:00Z", "2026-07-01T10:15:00Z", 1000),
            ("2026-07-01T10:15Z", "2026-07-01T10:15:00Z", 1000),
            ("2026-10-25", "2026-10-24T22:00:00Z", 25 * 3_600_000),
        ] {
            assert_eq!(read(text), Ok(ms(start)..=ms(start) + length - 1), "{text}");
        }
        assert_eq!(read("2026-12-18 13:01"), Err(TimeError::Future));
        for invalid in [
            "",
            "25:00",
            "13:00 PM",
            "PM",
            "yesterday",
            "9:00-10:00",
            "9:60",
            "1/2/2026 9:30",
            "2026-02-30 9:30",
            "é 9:30",
            "1969-01-01",
            "18.12.2026",
        ] {
            assert_eq!(
                read(invalid),
                Err(TimeError::InvalidTimeOrDuration),
                "{invalid}"
            );
        }
    }

    #[test]
    fn searches_and_schedules_read_the_same_formats() {
        let zone = TimeZone::get("Europe/Berlin").unwrap();
        let at = ms("2026-10-08T17:11:00Z");
        for text in [
            "19:11",
            "7:11 PM",
            "7:11\u{202f}p.m.",
            "17:11 UTC",
            "13:11 America/New_York",
            "2026-10-08 7:11:00 pm",
            "2026-10-08T22:11:00+05:00",
            "2026-10-08 12:11:00-05:00",
            "2026-10-08 22:41:00.000 +05:30",
            "2026-10-08 20:11 EEST (+03:00)",
            "2026-10-08 14:11 -03 (-03:00)",
            "2026-10-08 17:11Z",
            "2026-10-08 17:11:00 UTC",
            "2026-10-08T17:11:00.000Z",
            "2026-10-08T18:11+01:00[Europe/London]",
            "20261008T171100Z",
            "08/Oct/2026:19:11:00.000",
            "Oct  8 19:11:00",
        ] {
            assert_eq!(future(text, &zone, at - 5000), Ok(at), "{text}");
            let start = past(text, &zone, at + 5000).map(|period| *period.start());
            assert_eq!(start, Ok(at), "{text}");
        }
        for text in ["9:30 IST", "2026-12-18 22:00-23:00"] {
            assert_eq!(future(text, &zone, at), Err(TimeError::UnknownZone));
        }
    }

    #[test]
    fn daily_ranges_use_one_kind_of_clock() {
        assert_eq!(daily_range("7:5-24:00"), Some((425, 1440)));
        assert_eq!(daily_range("7am - 6:30 PM"), Some((420, 1110)));
        for invalid in ["7-18", "1:00-5:00 PM", "7:00-24:01", "7:00:30-8:00"] {
            assert_eq!(daily_range(invalid), None, "{invalid}");
        }
    }
}
