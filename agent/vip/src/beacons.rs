//! Limits the received beacons, which anybody on the segment can send.

use crate::frames::Mac;
use std::collections::BTreeMap;
use std::time::Duration;

/// An older beacon has waited for a suspended agent, and must not use up the limits.
pub const BEACON_AGE_MAX: Duration = Duration::from_secs(1);
/// The limits per second. One machine cannot crowd out the others, and all cannot crowd out other
/// events.
const PER_SOURCE: u32 = 25;
const TOTAL: u32 = 200;

/// The beacons of the current second.
#[derive(Debug, Default)]
pub struct BeaconLimit {
    second: u64,
    total: u32,
    by_source: BTreeMap<Mac, u32>,
}

impl BeaconLimit {
    /// Returns whether to pass a beacon on.
    pub fn admit(&mut self, source: Mac, now: Duration) -> bool {
        let second = now.as_secs();
        if self.second != second {
            *self = BeaconLimit {
                second,
                ..BeaconLimit::default()
            };
        }
        let is_admitted = self.total < TOTAL && self.by_source.get(&source) != Some(&PER_SOURCE);
        if is_admitted {
            self.total += 1;
            *self.by_source.entry(source).or_default() += 1;
        }
        is_admitted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_from_one_machine_leaves_room_for_the_others() {
        let mut limit = BeaconLimit::default();
        let mut admitted = |source, second| {
            let now = Duration::from_secs(second);
            (0..1000).filter(|_| limit.admit([source; 6], now)).count()
        };
        assert_eq!([admitted(2, 0), admitted(4, 0)], [25, 25]);
        assert_eq!(
            (0..100).map(|source| admitted(source, 1)).sum::<usize>(),
            200
        );
    }
}
