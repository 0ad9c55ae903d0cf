//! Ages measured with the monotonic clock.

use crate::base::id::ServerId;
use crate::base::time::{Instant, Timestamp};
use crate::state::Facts;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// An age that advances with the local monotonic clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Age {
    seen: Instant,
    /// The age at `seen`.
    was: Duration,
}

impl Age {
    pub const fn new(seen: Instant, was: Duration) -> Age {
        Age { seen, was }
    }

    /// The age of something that began at the replicated time `since` and matters for `whole`. If
    /// the local wall clock is behind `since`, the age is zero. If it is behind by more than
    /// `whole`, the timestamp is meaningless here and the period counts as over.
    pub fn by_log((now, wall): (Instant, Timestamp), since: Timestamp, whole: Duration) -> Age {
        if since.saturating_since(wall) > whole {
            return Age::new(now, Duration::MAX);
        }
        Age::new(now, wall.saturating_since(since))
    }

    pub fn at(&self, now: Instant) -> Duration {
        self.was.saturating_add(now.saturating_since(self.seen))
    }
}

/// When this node learned of each server's health, under any VIP owner. The next owner continues
/// from these times without relying on a wall clock.
#[derive(Debug, Default)]
pub struct HealthTimes(BTreeMap<ServerId, Instant>);

impl HealthTimes {
    /// Records the health changes between two states.
    pub fn note(&mut self, now: Instant, before: &Facts, after: &Facts) {
        // A warm-up begins only when the maintenance ends.
        for (id, _) in after.health.iter().filter(|(_, record)| record.warms) {
            if before.in_maintenance(*id) {
                self.0.insert(*id, now);
            }
        }
        if Arc::ptr_eq(&before.health, &after.health) {
            return;
        }
        for (id, record) in after.health.iter() {
            if before.health.get(id) != Some(record) {
                self.0.insert(*id, now);
            }
        }
        self.0.retain(|id, _| after.health.contains_key(id));
    }

    /// A lower bound on how long the server has had its current health.
    pub fn age(&self, now: Instant, server: ServerId) -> Duration {
        let since = self.0.get(&server);
        since.map_or(Duration::ZERO, |since| now.saturating_since(*since))
    }
}
