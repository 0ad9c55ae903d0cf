//! Answers which conditions the event log has announced and not ended.

use super::condition::{ConditionKind, ConditionNote};
use super::rating::rated;
use crate::base::time::Timestamp;
use crate::model::Severity;
use crate::state::Facts;
use crate::state::notify::ConditionKey;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

/// What the event log says about a condition that has not ended.
#[derive(Debug)]
pub struct OpenCondition {
    /// The highest that was announced.
    pub severity: Severity,
    /// The time of its first event.
    pub announced_at: Timestamp,
    /// The node whose restart has kept its latest event from people.
    pub restart_of: Option<String>,
}

/// Scanning the log for each question would keep an idle node busy.
#[derive(Default)]
pub(super) struct OpenCache(OnceLock<BTreeMap<ConditionKey, OpenCondition>>);

/// The log is copied only to be changed.
impl Clone for OpenCache {
    fn clone(&self) -> Self {
        OpenCache::default()
    }
}

/// Equal states must print alike, whether or not a node has filled the cache.
impl fmt::Debug for OpenCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("..")
    }
}

impl Facts {
    pub fn open_conditions(&self) -> &BTreeMap<ConditionKey, OpenCondition> {
        let cache = &self.events.open.0;
        cache.get().unwrap_or_else(|| {
            // The lease thread must not wait for the scan of another thread.
            let open = scan(self);
            cache.get_or_init(|| open)
        })
    }

    /// The severity at which a condition is open.
    pub fn announced(&self, key: &ConditionKey) -> Option<Severity> {
        Some(self.open_conditions().get(key)?.severity)
    }

    /// The latest note of each open condition of one kind, by subject. This rates no event, so the
    /// lease thread may call it.
    pub fn open_notes(&self, kind: ConditionKind) -> BTreeMap<&str, ConditionNote<&str>> {
        let notes = self.known_events().filter_map(|e| e.what.condition(kind));
        let mut latest: BTreeMap<_, _> = notes.map(|note| (note.subject, note)).collect();
        latest.retain(|_, note| !note.has_ended);
        latest
    }
}

fn scan(facts: &Facts) -> BTreeMap<ConditionKey, OpenCondition> {
    let mut all = BTreeMap::new();
    for rated in rated(facts) {
        let Some(change) = rated.change else { continue };
        let key = (change.kind, change.subject.to_owned());
        if change.has_ended {
            all.remove(&key);
            continue;
        }
        let open = all.entry(key).or_insert(OpenCondition {
            severity: change.severity,
            announced_at: rated.event.at,
            restart_of: None,
        });
        open.severity = open.severity.max(change.severity);
        open.restart_of = rated.restart_of.map(str::to_owned);
    }
    all
}
