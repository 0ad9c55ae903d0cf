//! The replicated, bounded event log.

pub mod condition;
mod expected;
mod expired;
pub mod filter;
mod kind;
pub mod label;
mod older_notes;
pub mod open;
pub mod rating;
mod text;
mod truncate;
pub mod typed;

pub use kind::{EventKind, EventTarget, TrustChange};
pub use text::Wording;

use crate::base::time::Timestamp;
use serde::Serialize;
use std::collections::VecDeque;
use std::sync::Arc;

/// Limit on retained events. The oldest are dropped first.
pub const EVENTS_MAX: usize = 2000;

/// Limit on the bytes of variable text in an event. Longer text is truncated and ends in ` ...`.
pub const TEXT_MAX: usize = 2000;

/// An entry of the event log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct EventRecord {
    /// Cluster-wide sequence number.
    pub seq: u64,
    /// The proposer's wall-clock time.
    pub at: Timestamp,
    /// The user who caused it, or empty for the cluster itself.
    pub by: String,
    pub what: EventKind,
}

/// The latest [`EVENTS_MAX`] events, in chunks shared with readers. Adding an event copies at most
/// one chunk of pointers.
#[derive(Clone, Debug, Default, Serialize)]
pub struct EventLog {
    next: u64,
    /// Oldest first. All but the last are full.
    chunks: VecDeque<Arc<Vec<Arc<EventRecord>>>>,
    /// The number of dropped events at the start of the first chunk.
    forgotten: usize,
    len: usize,
    #[serde(skip)]
    open: open::OpenCache,
}

/// Events per chunk, which is about the number of chunks.
const CHUNK: usize = 50;

/// Compares the events, because a log read from a snapshot may have other chunk boundaries.
impl PartialEq for EventLog {
    fn eq(&self, other: &Self) -> bool {
        self.next == other.next && self.kept().eq(other.kept())
    }
}

impl Eq for EventLog {}

impl EventLog {
    /// Adds an event, and drops the oldest if the log is full.
    pub fn add(&mut self, at: Timestamp, what: EventKind, by: &str) {
        self.next += 1;
        self.push(EventRecord {
            seq: self.next,
            at,
            by: by.to_owned(),
            what: what.bounded(TEXT_MAX),
        });
        self.forget(self.len.saturating_sub(EVENTS_MAX));
    }

    /// Rebuilds a log from its retained events. `last` is the number of the newest.
    pub fn of(last: u64, kept: impl IntoIterator<Item = EventRecord>) -> Self {
        let mut log = EventLog {
            next: last,
            ..EventLog::default()
        };
        kept.into_iter().for_each(|event| log.push(event));
        log
    }

    fn push(&mut self, event: EventRecord) {
        if self.chunks.back().is_none_or(|chunk| chunk.len() >= CHUNK) {
            self.chunks.push_back(Arc::new(Vec::with_capacity(CHUNK)));
        }
        if let Some(last) = self.chunks.back_mut() {
            Arc::make_mut(last).push(Arc::new(event));
            self.len += 1;
        }
    }

    fn forget(&mut self, oldest: usize) {
        // Every change of the log ends here.
        self.open = open::OpenCache::default();
        self.len -= oldest;
        self.forgotten += oldest;
        while let Some(first) = self.chunks.front()
            && first.len() <= self.forgotten
        {
            self.forgotten -= first.len();
            self.chunks.pop_front();
        }
    }

    /// The retained events, oldest first.
    pub fn kept(&self) -> impl Iterator<Item = &EventRecord> {
        let all = self.chunks.iter().flat_map(|chunk| chunk.iter());
        all.skip(self.forgotten).map(Arc::as_ref)
    }

    pub const fn len(&self) -> usize {
        self.len
    }

    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Events after `seq`, oldest first.
    pub fn after(&self, seq: u64) -> impl Iterator<Item = &EventRecord> {
        self.kept().filter(move |e| e.seq > seq)
    }

    /// Drops the older half to save space. Returns false if the log was empty.
    pub fn forget_half(&mut self) -> bool {
        let half = self.len.div_ceil(2);
        self.forget(half);
        half > 0
    }

    /// The number of the newest event, or 0.
    pub const fn last_seq(&self) -> u64 {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn note(n: u64) -> EventKind {
        EventKind::Note {
            kind: "test".into(),
            text: n.to_string(),
        }
    }

    #[test]
    fn newest_events_are_retained_and_snapshots_are_stable() {
        let mut log = EventLog::default();
        let mut seen = log.clone();
        for n in 1..=3 * EVENTS_MAX as u64 + 7 {
            if n == 2100 {
                seen = log.clone();
            }
            log.add(Timestamp(n), note(n), "");
            assert_eq!(log.len(), log.kept().count());
        }
        let kept: Vec<u64> = log.kept().map(|e| e.seq).collect();
        assert_eq!(
            (kept.len(), kept[0]),
            (EVENTS_MAX, 2 * EVENTS_MAX as u64 + 8)
        );
        assert!(kept.is_sorted());
        let seen: Vec<u64> = seen.kept().map(|e| e.seq).collect();
        assert_eq!((seen.len(), seen[0], seen[1999]), (EVENTS_MAX, 100, 2099));
        let again = EventLog::of(log.last_seq(), log.kept().cloned());
        assert_eq!(again, log);
    }

    #[test]
    fn adding_an_event_shares_the_rest() {
        let mut log = EventLog::default();
        (0..EVENTS_MAX as u64).for_each(|n| log.add(Timestamp(n), note(n), ""));
        let seen = log.clone();
        log.add(Timestamp(9999), note(9999), "");
        let shared = seen
            .chunks
            .iter()
            .filter(|c| log.chunks.iter().any(|d| Arc::ptr_eq(c, d)));
        assert!(shared.count() + 1 >= EVENTS_MAX / CHUNK);
        assert!(
            seen.kept()
                .skip(1)
                .zip(log.kept())
                .all(|(a, b)| std::ptr::eq(a, b))
        );
    }

    #[test]
    fn older_half_can_be_dropped() {
        let mut log = EventLog::default();
        (1..=101).for_each(|n| log.add(Timestamp(n), note(n), ""));
        assert!(log.forget_half());
        assert_eq!(log.kept().next().map(|e| e.seq), Some(52));
        while log.forget_half() {}
        assert!(log.is_empty() && log.kept().next().is_none());
        log.add(Timestamp(1), note(1), "");
        assert_eq!(log.kept().map(|e| e.seq).collect::<Vec<_>>(), [102]);
    }
}
