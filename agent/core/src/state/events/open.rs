//! Answers which conditions the event log has announced, and which of them are still open.

use super::condition::{ConditionKind, ConditionNote};
use super::rating::{Rated, rated};
use super::{EventKind, EventRecord};
use crate::base::time::Timestamp;
use crate::model::Severity;
use crate::state::Facts;
use crate::state::notify::ConditionKey;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::OnceLock;

/// The latest occurrence of a condition.
#[derive(Clone, Debug)]
pub struct Episode {
    /// The highest that was announced.
    pub severity: Severity,
    /// The time of its first event.
    pub announced_at: Timestamp,
    /// When it reached its severity.
    pub raised_at: Timestamp,
    /// The event with which it reached its severity, or failed again.
    pub raised_by: u64,
    pub last_event: u64,
    pub ended: Option<Timestamp>,
    /// The text of its latest note.
    pub text: String,
    /// The node whose restart has kept its latest event from people.
    pub restart_of: Option<String>,
}

/// What a series of events says about each condition.
#[derive(Clone, Debug, Default)]
pub struct Episodes(BTreeMap<ConditionKey, Episode>);

impl Episodes {
    /// Takes each event in turn.
    pub fn add(&mut self, rated: &Rated<'_>) {
        let Some(change) = rated.change else { return };
        let key = (change.kind, change.subject.to_owned());
        if change.has_ended {
            self.end(&key, rated.event);
        } else {
            let episode = self.begin(key, change.severity, rated.event);
            episode.restart_of = rated.restart_of.map(str::to_owned);
        }
    }

    pub fn begin(
        &mut self,
        key: ConditionKey,
        severity: Severity,
        event: &EventRecord,
    ) -> &mut Episode {
        if self.open(&key).is_none() {
            self.0.remove(&key);
        }
        let episode = self.0.entry(key).or_insert(Episode {
            severity,
            announced_at: event.at,
            raised_at: event.at,
            raised_by: event.seq,
            last_event: event.seq,
            ended: None,
            text: String::new(),
            restart_of: None,
        });
        if episode.severity < severity {
            episode.severity = severity;
            episode.raised_at = event.at;
            episode.raised_by = event.seq;
        }
        // A server that fails during its warm-up goes down again without having been up.
        if matches!(event.what, EventKind::ServerWentDown { .. }) {
            episode.raised_by = event.seq;
        }
        episode.last_event = event.seq;
        if let Some(note) = ConditionNote::of(&event.what) {
            note.text.clone_into(&mut episode.text);
        }
        episode
    }

    pub fn end(&mut self, key: &ConditionKey, event: &EventRecord) {
        if let Some(episode) = self.0.get_mut(key) {
            episode.ended.get_or_insert(event.at);
            episode.last_event = event.seq;
        }
    }

    pub fn forget_ended(&mut self) {
        self.0.retain(|_, episode| episode.ended.is_none());
    }

    pub fn iter(&self) -> impl Iterator<Item = (&ConditionKey, &Episode)> {
        self.0.iter()
    }

    pub fn latest(&self, key: &ConditionKey) -> Option<&Episode> {
        self.0.get(key)
    }

    pub fn open(&self, key: &ConditionKey) -> Option<&Episode> {
        self.latest(key).filter(|episode| episode.ended.is_none())
    }
}

/// Scanning the log for each question would keep an idle node busy.
#[derive(Default)]
pub(super) struct OpenCache(OnceLock<BTreeMap<ConditionKey, Episode>>);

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
    pub fn open_conditions(&self) -> &BTreeMap<ConditionKey, Episode> {
        let cache = &self.events.open.0;
        cache.get().unwrap_or_else(|| {
            // The lease thread must not wait for the scan of another thread.
            let mut episodes = Episodes::default();
            rated(self).for_each(|rated| episodes.add(&rated));
            episodes.forget_ended();
            cache.get_or_init(|| episodes.0)
        })
    }

    /// The severity at which a condition is open.
    pub fn announced(&self, key: &ConditionKey) -> Option<Severity> {
        Some(self.open_conditions().get(key)?.severity)
    }

    /// The open conditions of one kind, by subject.
    pub fn open_of(&self, kind: ConditionKind) -> BTreeMap<&str, &Episode> {
        let all = self.open_conditions().iter();
        let of_kind = all.filter(|(key, _)| key.0 == kind);
        of_kind.map(|(key, open)| (key.1.as_str(), open)).collect()
    }
}
