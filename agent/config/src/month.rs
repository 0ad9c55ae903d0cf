//! The calendar months, days and local times of reports.

use jiff::Timestamp;
use jiff::civil::{Date, Time};
use jiff::tz::TimeZone;
use std::fmt;
use std::iter::successors;
use std::ops::Range;
use std::str::FromStr;

/// A calendar month, written as `2026-11`. The value is its first day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Month(Date);

impl Month {
    pub fn containing(at_ms: u64, zone: &TimeZone) -> Month {
        Month(zone.to_datetime(timestamp(at_ms)).date().first_of_month())
    }

    pub fn previous(self) -> Option<Month> {
        Some(Month(self.0.yesterday().ok()?.first_of_month()))
    }

    /// The month in Unix milliseconds. Neither bound is 0, which means no limit in a request.
    pub fn bounds(self, zone: &TimeZone) -> Range<u64> {
        Day::new(self.0, zone).bounds.start..Day::new(self.0.last_of_month(), zone).bounds.end
    }

    pub fn days(self, zone: &TimeZone) -> Vec<Day> {
        successors(Some(self.0), |date| date.tomorrow().ok())
            .take_while(|date| date.first_of_month() == self.0)
            .map(|date| Day::new(date, zone))
            .collect()
    }

    /// `November 2026`.
    pub fn name(self) -> String {
        self.0.strftime("%B %Y").to_string()
    }
}

impl fmt::Display for Month {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:04}-{:02}", self.0.year(), self.0.month())
    }
}

impl FromStr for Month {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Month, Self::Err> {
        match format!("{text}-01").parse() {
            Ok(first) if text.len() == "2026-11".len() => Ok(Month(first)),
            _ => Err("use a year and a month, such as 2026-11"),
        }
    }
}

/// A calendar day in some time zone.
#[derive(Clone, Debug)]
pub struct Day {
    /// `3 Nov`.
    pub name: String,
    /// In Unix milliseconds. Daylight saving makes some days longer or shorter than 24 hours.
    pub bounds: Range<u64>,
}

impl Day {
    fn new(date: Date, zone: &TimeZone) -> Day {
        let midnight = |day: Date| {
            let at = zone.to_ambiguous_timestamp(day.to_datetime(Time::MIN));
            let ms = at.compatible().map_or(i64::MAX, |at| at.as_millisecond());
            ms.max(1).cast_unsigned()
        };
        Day {
            name: format!("{} {}", date.day(), date.strftime("%b")),
            bounds: midnight(date)..midnight(date.tomorrow().unwrap_or(Date::MAX)),
        }
    }

    /// The last `count` days including today, oldest first.
    pub fn latest(count: usize, now_ms: u64, zone: &TimeZone) -> Vec<Day> {
        let today = zone.to_datetime(timestamp(now_ms)).date();
        let dates = successors(Some(today), |date| date.yesterday().ok());
        let mut days = Vec::from_iter(dates.take(count).map(|date| Day::new(date, zone)));
        days.reverse();
        days
    }
}

/// `2026-11-03T02:14:07+01:00`.
pub fn rfc3339(at_ms: u64, zone: &TimeZone) -> String {
    let local = timestamp(at_ms).to_zoned_datetime(zone.clone());
    local.strftime("%Y-%m-%dT%H:%M:%S%:z").to_string()
}

/// `Europe/Berlin`, or the offset at `at_ms` if the zone has no name.
pub fn zone_name(zone: &TimeZone, at_ms: u64) -> String {
    match zone.iana_name() {
        Some(name) => name.to_owned(),
        None => format!("UTC{}", zone.to_offset(timestamp(at_ms))),
    }
}

fn timestamp(at_ms: u64) -> Timestamp {
    Timestamp::from_millisecond(at_ms.try_into().unwrap_or(i64::MAX)).unwrap_or(Timestamp::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_month_runs_between_local_midnights() {
        let zone = TimeZone::get("Europe/Berlin").unwrap();
        let october: Month = "2026-10".parse().unwrap();
        let Range { start, end } = october.bounds(&zone);
        assert_eq!(rfc3339(start, &zone), "2026-10-01T00:00:00+02:00");
        assert_eq!(rfc3339(end, &zone), "2026-11-01T00:00:00+01:00");
        assert_eq!(Month::containing(end - 1, &zone), october);
        assert_eq!(Month::containing(end, &zone).previous(), Some(october));
        assert_eq!(october.name(), "October 2026");
        let days = october.days(&zone);
        assert_eq!(days.len(), 31);
        assert_eq!(days[24].bounds.end - days[24].bounds.start, 25 * 3_600_000);
        let latest = Day::latest(2, end, &zone);
        assert_eq!([&latest[0].name, &latest[1].name], ["31 Oct", "1 Nov"]);
        for invalid in ["", "2026", "2026-13", "2026-10-01", "10/2026"] {
            assert!(invalid.parse::<Month>().is_err(), "{invalid}");
        }
    }
}
