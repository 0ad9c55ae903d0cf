//! Tracks what the connection history already has of a session.

use ha_core::base::time::Timestamp;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

/// Milliseconds between progress entries of a long session. `ha-connection-history` relies on this, so that a
/// query for the last day need not read the last month.
const PROGRESS_INTERVAL: u32 = 6 * 3_600_000;

/// Only the session's worker writes.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// When the session got its current server, in Unix milliseconds.
    since: AtomicU64,
    /// The bytes of each side that were already recorded.
    recorded: [AtomicU64; 2],
    has_end: AtomicBool,
    /// When the last progress entry was written, in the worker's milliseconds.
    progress_at: AtomicU32,
}

impl History {
    pub(super) fn new(started: Timestamp) -> History {
        History {
            since: AtomicU64::new(started.0),
            ..History::default()
        }
    }

    /// Records when the session moved to another server. The first server counts from the start.
    pub(crate) fn note_server_change(&self, at: Timestamp) {
        if self.has_end() {
            self.since.store(at.0, Relaxed);
        }
    }

    pub(super) fn server_since(&self) -> Timestamp {
        Timestamp(self.since.load(Relaxed))
    }

    /// Whether an end entry was written: the session left a server, or got none.
    pub(crate) fn has_end(&self) -> bool {
        self.has_end.load(Relaxed)
    }

    /// Whether a progress entry is due: at the `first` timer check, and then periodically.
    pub(super) fn is_progress_due(&self, first: bool, now: u32) -> bool {
        let recorded = &self.progress_at;
        let due = first || now.wrapping_sub(recorded.load(Relaxed)) >= PROGRESS_INTERVAL;
        if due {
            recorded.store(now, Relaxed);
        }
        due
    }

    /// The part of the session's byte `totals` that no end entry has.
    pub(super) fn unrecorded(&self, totals: [u64; 2]) -> [u64; 2] {
        [0, 1].map(|side| totals[side] - self.recorded[side].load(Relaxed))
    }

    /// Returns the bytes for an end entry, and marks them as recorded.
    pub(super) fn take_unrecorded(&self, totals: [u64; 2]) -> [u64; 2] {
        let new = self.unrecorded(totals);
        self.has_end.store(true, Relaxed);
        for (recorded, total) in self.recorded.iter().zip(totals) {
            recorded.store(total, Relaxed);
        }
        new
    }
}
