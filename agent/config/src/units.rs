//! Durations and sizes in the configuration files. A duration without a unit is in milliseconds.

use ha_core::base::time::format_duration;
use ha_core::base::units::{ParseDurationError, parse_duration_with_unit};
use serde::{Deserialize, Deserializer, de};
use std::fmt;
use std::time::Duration;

/// A timeout or interval of at most 24 days.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConfigDuration(pub Duration);

// Serde passes errors on as text, so `problems::remedy_for` recognises them by these phrases.
pub(crate) const NOT_A_DURATION: &str = "is not a duration";
pub(crate) const TOO_LONG: &str = "is longer than";
pub(crate) const NOT_A_SIZE: &str = "is not a size";

/// HAProxy's limit for timeouts.
const TIMEOUT_MAX_DAYS: u64 = 24;
/// The limit for lifetimes and retention periods.
pub const RETENTION_MAX_DAYS: u64 = 825;

/// Parses a timeout or interval, such as `200ms` or `1h30m`.
///
/// # Errors
/// The text is not a duration, or exceeds 24 days.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    parse_within(text, TIMEOUT_MAX_DAYS)
}

fn parse_within(text: &str, max_days: u64) -> Result<Duration, String> {
    match parse_duration_with_unit(text, Duration::from_millis(1)) {
        Ok(duration) if duration <= Duration::from_secs(max_days * 86_400) => Ok(duration),
        Ok(_) | Err(ParseDurationError::Overflow(_)) => {
            Err(format!("{text:?}, which {TOO_LONG} {max_days} days"))
        }
        Err(ParseDurationError::Fraction(value)) => Err(format!(
            "{text:?}, which {NOT_A_DURATION} in whole numbers (that would be {:?})",
            format_duration(value)
        )),
        Err(_) => Err(format!("{text:?}, which {NOT_A_DURATION}")),
    }
}

/// A lifetime or retention period of at most [`RETENTION_MAX_DAYS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LongDuration(pub Duration);

/// A size such as `64k`, `256M` or `1G`, in powers of 1024 as in HAProxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ByteSize(pub u64);

fn parse_bytes(text: &str) -> Result<u64, String> {
    let digits = text.chars().take_while(char::is_ascii_digit).count();
    let (number, unit) = text.split_at(digits);
    let shift = match unit {
        "" => Some(0),
        "k" => Some(10),
        "M" => Some(20),
        "G" => Some(30),
        _ => None,
    };
    let number = number.parse::<u64>().ok();
    let bytes = number
        .zip(shift)
        .and_then(|(n, shift)| n.checked_mul(1 << shift));
    bytes.ok_or_else(|| format!("{text:?}, which {NOT_A_SIZE}"))
}

struct BytesVisitor;

impl de::Visitor<'_> for BytesVisitor {
    type Value = ByteSize;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a size such as \"256M\"")
    }
    fn visit_str<E: de::Error>(self, text: &str) -> Result<ByteSize, E> {
        parse_bytes(text).map(ByteSize).map_err(E::custom)
    }
    fn visit_i64<E: de::Error>(self, n: i64) -> Result<ByteSize, E> {
        self.visit_str(&n.to_string())
    }
}

impl<'de> Deserialize<'de> for ByteSize {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        d.deserialize_any(BytesVisitor)
    }
}

struct DurationVisitor {
    max_days: u64,
}

impl de::Visitor<'_> for DurationVisitor {
    type Value = Duration;
    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a duration such as \"5s\"")
    }
    fn visit_str<E: de::Error>(self, text: &str) -> Result<Duration, E> {
        parse_within(text, self.max_days).map_err(E::custom)
    }
    fn visit_i64<E: de::Error>(self, n: i64) -> Result<Duration, E> {
        self.visit_str(&n.to_string())
    }
}

impl<'de> Deserialize<'de> for ConfigDuration {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let max_days = TIMEOUT_MAX_DAYS;
        d.deserialize_any(DurationVisitor { max_days })
            .map(ConfigDuration)
    }
}

impl<'de> Deserialize<'de> for LongDuration {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let max_days = RETENTION_MAX_DAYS;
        d.deserialize_any(DurationVisitor { max_days })
            .map(LongDuration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_powers_of_1024() {
        for (text, bytes) in [
            ("0", 0),
            ("64k", 65_536),
            ("256M", 1 << 28),
            ("1G", 1 << 30),
        ] {
            assert_eq!(parse_bytes(text), Ok(bytes), "{text}");
        }
        for text in ["", "k", "1 M", "1MB", "-1", "99999999999G", "1.5G"] {
            assert!(parse_bytes(text).is_err(), "{text}");
        }
    }

    #[test]
    fn durations_read_as_haproxy_reads_them() {
        for (text, ms) in [
            ("5s", 5000),
            ("200ms", 200),
            ("30m", 1_800_000),
            ("1h", 3_600_000),
            ("1d", 86_400_000),
            ("1500", 1500),
            ("5 s", 5000),
            ("1h30m", 5_400_000),
            ("23d 24h", 24 * 86_400_000),
            ("0", 0),
        ] {
            assert_eq!(
                parse_duration(text),
                Ok(Duration::from_millis(ms)),
                "{text}"
            );
        }
        for text in [
            "",
            "s",
            "-5s",
            "5x",
            "99999999999999999999s",
            "25d",
            "24d 1us",
            "1h30",
            "1.5s",
        ] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
