//! Looks up time zones by name.

use ha_core::base::time::Timestamp;
use jiff::tz::{TimeZone, TimeZoneDatabase};

/// Returns the zone with a name such as `Europe/Berlin`.
pub fn named(name: &str) -> Option<TimeZone> {
    look_up(jiff::tz::db(), name)
}

/// The system's database comes first, because it gets updates. It may lack the older names that
/// browsers report, such as `Asia/Calcutta`.
fn look_up(system: &TimeZoneDatabase, name: &str) -> Option<TimeZone> {
    system
        .get(name)
        .or_else(|_| TimeZoneDatabase::bundled().get(name))
        .ok()
}

/// Returns the local minute of the day, or `None` for an unknown zone.
pub fn minute_of_day(zone: &str, at: Timestamp) -> Option<u16> {
    let zone = named(zone)?;
    let at = jiff::Timestamp::from_millisecond(i64::try_from(at.0).ok()?).ok()?;
    let local = zone.to_datetime(at);
    u16::try_from(i32::from(local.hour()) * 60 + i32::from(local.minute())).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_go_forward_in_spring_and_back_in_autumn() {
        // 01:00 UTC on the last Sundays of March and October 2027, when Europe changes its clocks.
        let spring = 1_806_195_600_000;
        let autumn = 1_824_944_400_000;
        let in_berlin = |at| minute_of_day("Europe/Berlin", Timestamp(at));
        assert_eq!(in_berlin(spring - 60_000), Some(60 + 59));
        assert_eq!(in_berlin(spring), Some(3 * 60));
        assert_eq!(in_berlin(autumn - 60_000), Some(2 * 60 + 59));
        assert_eq!(in_berlin(autumn), Some(2 * 60));
        assert_eq!(minute_of_day("UTC", Timestamp(spring)), Some(60));
    }

    #[test]
    fn a_name_that_the_system_lacks_comes_from_the_bundle() {
        let system = TimeZoneDatabase::none();
        let offset = look_up(&system, "Asia/Calcutta")
            .unwrap()
            .to_offset(jiff::Timestamp::UNIX_EPOCH);
        assert_eq!(offset.seconds(), 330 * 60);
        assert!(look_up(&system, "Europe/Entenhausen").is_none());
    }
}
