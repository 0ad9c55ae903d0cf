//! Tests that the largest state that a configuration allows fits in a record.

use crate::{ENTRY_MAX, RECORD_MAX, RecordError, decode, encode};
use ha_core::base::id::ServerId;
use ha_core::base::time::Timestamp;
use ha_core::base::version::CURRENT;
use ha_core::model::BINDINGS_LIMIT;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_core::state::{ClusterState, ConfigVersion, Facts, HISTORY_MAX};
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

/// Sticky sessions with the longest numbers and the longest allowed name.
fn longest(bindings: u32) -> impl Iterator<Item = (StickKey, StickEntry)> {
    let table: Arc<str> = "g".repeat(63).into();
    (0..bindings).map(move |n| {
        let key = StickKey {
            table: table.clone(),
            client: IpAddr::V6(Ipv6Addr::from(u128::MAX - u128::from(n))),
        };
        let entry = StickEntry {
            server: ServerId(u32::MAX),
            host: IpAddr::V6(Ipv6Addr::from(u128::MAX)),
            bound_at: Timestamp(u64::MAX >> 1),
            used_at: Timestamp(u64::MAX >> 1),
            expire: Duration::new(1 << 33, 999_999_999),
        };
        (key, entry)
    })
}

/// A state with a full configuration history, each version as large as a log entry may be.
fn largest(bindings: u32) -> ClusterState {
    let version = ConfigVersion {
        retiming: None,
        version: 1,
        at: Timestamp(1),
        by: String::new(),
        text: "t".repeat(ENTRY_MAX),
        config: Arc::default(),
    };
    ClusterState {
        facts: Arc::new(Facts {
            history: Arc::new(vec![version; HISTORY_MAX].into()),
            ..Facts::default()
        }),
        stick: longest(bindings).collect(),
        ..ClusterState::default()
    }
}

/// All sticky sessions here have the same size, so a few are enough to extrapolate.
#[test]
fn the_largest_allowed_state_round_trips() {
    const FEW: u32 = 1 << 16;
    let size = |bindings| encode(CURRENT.max, &largest(bindings)).unwrap();
    let (few, twice) = (size(FEW), size(2 * FEW));
    let each = (twice.len() - few.len()).div_ceil(FEW as usize);
    let all = few.len() + each * (BINDINGS_LIMIT - FEW) as usize;
    assert!(all <= RECORD_MAX, "{all}: {each} bytes for each binding");
    let read: ClusterState = decode(CURRENT, &few).unwrap();
    assert_eq!(read, largest(FEW));
}

#[test]
fn an_oversized_record_is_not_encoded() {
    let entry = |bytes: usize| {
        let mut facts = Facts::default();
        let version = ConfigVersion {
            retiming: None,
            version: 1,
            at: Timestamp(1),
            by: String::new(),
            text: "t".repeat(bytes),
            config: Arc::default(),
        };
        facts.history = Arc::new(vec![version].into());
        facts
    };
    let size = |facts: &Facts| encode(CURRENT.max, facts).map(|bytes| bytes.len());
    let room = RECORD_MAX - size(&entry(1 << 20)).unwrap() + (1 << 20);
    assert_eq!(size(&entry(room)), Ok(RECORD_MAX));
    let over = RecordError::TooLarge(RECORD_MAX + 1);
    assert_eq!(size(&entry(room + 1)), Err(over.clone()));
    let read = decode::<Facts>(CURRENT, &vec![1; RECORD_MAX + 1]);
    assert_eq!(read.unwrap_err(), over);
}
