//! Keeps the beginnings and ends of conditions after they have left the event log.
//!
//! They stay until the condition has ended and every notification channel has passed that end, so no
//! flood of events can leave an alert open. These rules are part of the record format.

use super::condition::{ConditionKind, ConditionNote};
use super::rating::{Rated, backend_severity, oldest_config_version};
use super::typed::TypedEvent;
use super::{EVENTS_MAX, EventKind, EventRecord, Wording};
use crate::base::version::RecordVersion;
use crate::state::Facts;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Beyond this, the conditions that have ended are dropped first, and then the oldest.
const EXPIRED_MAX: usize = 8192;
/// Pruning reads all expired changes, so it runs once in this many events.
const PRUNE_EVERY: u64 = 128;

impl Facts {
    /// The expired changes and then the event log, oldest first.
    pub fn known_events(&self) -> impl Iterator<Item = &EventRecord> {
        self.expired_changes
            .iter()
            .map(Arc::as_ref)
            .chain(self.events.kept())
    }

    /// A backend's failure gets its severity, which depends on events that will expire too.
    fn self_contained(&self, oldest: &EventRecord) -> EventRecord {
        let mut event = oldest.clone();
        if let EventKind::BackendWentDown { backend } = &oldest.what {
            event.what = EventKind::Typed(TypedEvent::Condition(ConditionNote {
                kind: ConditionKind::BackendDown,
                subject: backend.clone(),
                severity: backend_severity(self, oldest_config_version(self), backend),
                has_ended: false,
                text: oldest.what.text(Wording::Audit),
            }));
        }
        event
    }

    /// Call before an event is added.
    pub(in crate::state) fn keep_expiring_change(&mut self) {
        let expires = self.active_version >= RecordVersion(3) && self.events.len() >= EVENTS_MAX;
        let Some(oldest) = self.events.kept().next().filter(|_| expires) else {
            return;
        };
        if Rated::alone(oldest).change.is_some() {
            let kept = Arc::new(self.self_contained(oldest));
            Arc::make_mut(&mut self.expired_changes).push(kept);
        }
        if oldest.seq.is_multiple_of(PRUNE_EVERY) {
            let passed = self
                .delivery_cursors
                .values()
                .map(|cursor| cursor.up_to)
                .min();
            let passed = passed.filter(|_| self.expired_changes.len() <= EXPIRED_MAX);
            self.expired_changes =
                Arc::new(pruned(&self.expired_changes, passed.unwrap_or(u64::MAX)));
        }
    }
}

/// Drops each end up to the event `passed`, with the earlier changes of its condition.
fn pruned(changes: &[Arc<EventRecord>], passed: u64) -> Vec<Arc<EventRecord>> {
    let (mut ended, mut kept) = (BTreeSet::new(), Vec::new());
    for event in changes.iter().rev() {
        let Some(change) = Rated::alone(event).change else {
            continue;
        };
        if change.has_ended && event.seq <= passed {
            ended.insert(change.key());
        }
        if !ended.contains(&change.key()) && kept.len() < EXPIRED_MAX {
            kept.push(event.clone());
        }
    }
    kept.reverse();
    kept
}
