//! Parses and formats durations, sizes and dates.
//!
//! The units are HAProxy's, and each mistake has its own message, so no library's grammar fits.

use super::time::{civil, format_duration};
use std::time::Duration;

/// The reason why a text is not a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseDurationError {
    /// The text is not a sequence of numbers with units.
    #[error("`{0}` is not a duration; write for example 500ms, 10s, 30m, 1h30m or 2d")]
    Syntax(String),
    /// The text is a number without a unit, where a unit is required.
    #[error("`{0}` is not a duration: add a unit, for example 500ms, 10s, 30m, 1h30m or 2d")]
    MissingUnit(String),
    /// The text has a fraction, and this is its value. It is refused because 0.7.0 nodes cannot
    /// read it in a stored configuration.
    #[error("write {}, because a duration needs whole numbers", format_duration(*.0))]
    Fraction(Duration),
    /// The duration does not fit in 64 bits of milliseconds.
    #[error("`{0}` is too long for a duration; write for example 500ms, 10s, 30m, 1h30m or 2d")]
    Overflow(String),
}

/// Parses a duration from the command line or a form: one or more terms of a whole number and a
/// unit (`us`, `ms`, `s`, `m`, `min`, `h`, `d`), such as `500ms`, `1h30m` or `2 d`.
///
/// # Errors
/// Any other text is rejected, including a number without a unit other than `0`.
pub fn parse_duration(text: &str) -> Result<Duration, ParseDurationError> {
    match text.trim() {
        "0" => Ok(Duration::ZERO),
        number if is_number(number) => Err(ParseDurationError::MissingUnit(text.to_owned())),
        _ => parse_duration_with_unit(text, Duration::ZERO),
    }
}

/// Parses a duration from a file. This accepts the forms of [`parse_duration`], and also a number
/// on its own, which counts in `bare_unit` (milliseconds in our files and in HAProxy's).
///
/// # Errors
/// Any other text is rejected.
pub fn parse_duration_with_unit(
    text: &str,
    bare_unit: Duration,
) -> Result<Duration, ParseDurationError> {
    let syntax = || match with_fraction(text) {
        Some(value) => ParseDurationError::Fraction(value),
        None => ParseDurationError::Syntax(text.to_owned()),
    };
    let overflow = || ParseDurationError::Overflow(text.to_owned());
    let mut rest = text.trim();
    let bare = is_number(rest);
    let mut total_micros: u128 = 0;
    loop {
        let (number, tail) = split_while(rest, char::is_ascii_digit);
        let (unit, tail) = split_while(tail, char::is_ascii_alphabetic);
        let unit_micros = match unit {
            _ if number.is_empty() => return Err(syntax()),
            "" if bare => bare_unit.as_micros(),
            "us" => 1,
            "ms" => 1_000,
            "s" => 1_000_000,
            "m" | "min" => 60_000_000,
            "h" => 3_600_000_000,
            "d" => 86_400_000_000,
            _ => return Err(syntax()),
        };
        let number: u64 = number.parse().map_err(|_| overflow())?;
        total_micros = total_micros.saturating_add(unit_micros.saturating_mul(number.into()));
        rest = tail;
        if rest.is_empty() {
            break;
        }
    }
    let whole_millis = u64::try_from(total_micros / 1_000).map_err(|_| overflow())?;
    Ok(Duration::from_millis(whole_millis) + Duration::from_micros((total_micros % 1_000) as u64))
}

/// The value of one term such as `2.5s` or `1,5 h`.
fn with_fraction(text: &str) -> Option<Duration> {
    let (whole, rest) = split_while(text.trim(), char::is_ascii_digit);
    let (decimals, unit) = split_while(rest.strip_prefix(['.', ','])?, char::is_ascii_digit);
    // Three digits could follow a thousands separator.
    let divisor = match decimals.len() {
        1 => 10,
        2 => 100,
        _ => return None,
    };
    if unit == "us" || !unit.bytes().all(|b| b.is_ascii_alphabetic()) {
        return None;
    }
    let scaled = parse_duration(&format!("{whole}{decimals}{unit}")).ok()?;
    Some(scaled / divisor)
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit())
}

/// Splits off the leading characters that match, and skips the spaces after them.
fn split_while(text: &str, matches: fn(&char) -> bool) -> (&str, &str) {
    let (head, tail) = text.split_at(text.find(|c| !matches(&c)).unwrap_or(text.len()));
    (head, tail.trim_start())
}

/// Converts to whole milliseconds, saturating.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A duration in its two largest units: `12 ms`, `8s`, `3m 12s`, `5h 2m`, `4d 3h`.
pub fn span(ms: u64) -> String {
    let s = ms / 1_000;
    match s {
        0 => format!("{ms} ms"),
        1..60 => format!("{s}s"),
        60..3_600 => two(s / 60, "m", s % 60, "s"),
        3_600..86_400 => two(s / 3_600, "h", s % 3_600 / 60, "m"),
        _ => two(s / 86_400, "d", s % 86_400 / 3_600, "h"),
    }
}

/// A measured time, such as a downtime: `310 ms`, `2.1 s`, `3m 12s`.
pub fn measured(ms: u64) -> String {
    let tenths = ms.saturating_add(50) / 100;
    match ms {
        1_000..60_000 => format!("{}.{} s", tenths / 10, tenths % 10),
        _ => span(ms),
    }
}

fn two(large: u64, unit: &str, small: u64, smaller: &str) -> String {
    match small {
        0 => format!("{large}{unit}"),
        _ => format!("{large}{unit} {small}{smaller}"),
    }
}

/// Formats an age: `3m 12s ago`, or `-` if `at_ms` is 0 (never).
pub fn ago(at_ms: u64, now_ms: u64) -> String {
    match at_ms {
        0 => "-".into(),
        at if now_ms.saturating_sub(at) < 1_000 => "just now".into(),
        at => format!("{} ago", span(now_ms.saturating_sub(at))),
    }
}

/// A size: `512 B`, `1.5 kB`, `20 MB`.
pub fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "kB", "MB", "GB", "TB"];
    let mut value = count as f64;
    let mut unit = 0;
    while value >= 1_000.0 && unit + 1 < UNITS.len() {
        value /= 1_000.0;
        unit += 1;
    }
    if unit == 0 || value >= 10.0 {
        format!("{value:.0} {}", UNITS[unit])
    } else {
        format!("{value:.1} {}", UNITS[unit])
    }
}

/// Formats a time in UTC: `2026-03-21 14:05:09Z`.
pub fn utc(at_ms: u64) -> String {
    let s = at_ms / 1_000;
    let (year, month, day) = civil(s / 86_400);
    let (h, m, sec) = (s / 3_600 % 24, s / 60 % 60, s % 60);
    format!("{year:04}-{month:02}-{day:02} {h:02}:{m:02}:{sec:02}Z")
}

/// `1 session`, `2 sessions`.
pub fn count(number: u64, word: &str) -> String {
    if number == 1 {
        format!("1 {word}")
    } else {
        format!("{number} {word}s")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed() {
        for (text, ms) in [
            ("0", 0),
            ("500ms", 500),
            ("10s", 10_000),
            ("30m", 1_800_000),
            ("1h30m", 5_400_000),
            ("1h 5m", 3_900_000),
            ("2d", 172_800_000),
            (" 3 s ", 3_000),
        ] {
            assert_eq!(
                parse_duration(text),
                Ok(Duration::from_millis(ms)),
                "{text}"
            );
        }
        for text in [
            "",
            "5",
            "m",
            "5 parsecs",
            "-5s",
            "1.5",
            "1,500ms",
            "1.5h30m",
            "1.5.5s",
            "99999999999999999999s",
            "9999999999999999d",
        ] {
            let error = parse_duration(text).expect_err(text);
            assert!(error.to_string().contains("30m"), "no example: {error}");
        }
    }

    #[test]
    fn files_and_the_command_line_accept_the_same_terms() {
        for (text, micros) in [
            ("250us", 250),
            ("1ms 500us", 1_500),
            ("5 min", 300_000_000),
            ("1d2h3m4s", 93_784_000_000),
        ] {
            let expected = Ok(Duration::from_micros(micros));
            assert_eq!(parse_duration(text), expected, "{text}");
            let in_file = parse_duration_with_unit(text, Duration::from_millis(1));
            assert_eq!(in_file, expected, "{text}");
        }
    }

    #[test]
    fn a_bare_number_is_accepted_only_in_files() {
        use ParseDurationError::{MissingUnit, Overflow, Syntax};
        let (ms, s) = (Duration::from_millis(1), Duration::from_secs(1));
        assert_eq!(parse_duration("1500"), Err(MissingUnit("1500".into())));
        assert_eq!(parse_duration_with_unit("1500", ms), Ok(ms * 1500));
        assert_eq!(parse_duration_with_unit("3", s), Ok(s * 3));
        for text in ["", " ", "1h30", "1 2", "s", "+1", "1S", "5\u{b5}s"] {
            assert_eq!(parse_duration_with_unit(text, ms), Err(Syntax(text.into())));
        }
        let huge = "18446744073709551615ms 1ms";
        assert_eq!(parse_duration(huge), Err(Overflow(huge.into())));
    }

    #[test]
    fn spans_show_two_units() {
        for (ms, text) in [
            (12, "12 ms"),
            (8_000, "8s"),
            (60_000, "1m"),
            (192_000, "3m 12s"),
            (18_120_000, "5h 2m"),
            (356_400_000, "4d 3h"),
        ] {
            assert_eq!(span(ms), text);
        }
    }

    #[test]
    fn a_measured_time_has_tenths_of_a_second() {
        let shown = [310, 2_100, 34_078, 192_000].map(measured);
        assert_eq!(shown, ["310 ms", "2.1 s", "34.1 s", "3m 12s"]);
    }

    #[test]
    fn ages_handle_never_and_clock_skew() {
        assert_eq!(ago(0, 5_000), "-");
        assert_eq!(ago(5_000, 4_000), "just now");
        assert_eq!(ago(1_000, 193_000), "3m 12s ago");
    }

    #[test]
    fn sizes_and_dates() {
        assert_eq!(bytes(0), "0 B");
        assert_eq!(bytes(1_500), "1.5 kB");
        assert_eq!(bytes(20_000_000), "20 MB");
        assert_eq!(utc(0), "1970-01-01 00:00:00Z");
        assert_eq!(utc(1_709_210_096_000), "2024-02-29 12:34:56Z");
        assert_eq!(count(1, "session"), "1 session");
        assert_eq!(count(0, "session"), "0 sessions");
    }

    #[test]
    fn a_fraction_is_refused_with_the_value_to_write() {
        for (text, whole) in [
            ("2.5s", "2500ms"),
            ("1,5 h", "90m"),
            (".25d", "6h"),
            ("2.0 s", "2s"),
        ] {
            let error = parse_duration(text).unwrap_err().to_string();
            assert!(error.starts_with(&format!("write {whole},")), "{error}");
        }
    }
}
