//! The bytes that a session has received from each side.

use super::side::Side;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

/// Only the session's worker writes, so plain loads and stores are enough.
#[derive(Debug, Default)]
pub(super) struct ByteCounts {
    total: [AtomicU64; 2],
    /// The part of `total` that the shared counters include.
    flushed: [AtomicU64; 2],
    is_client_last: AtomicBool,
}

impl ByteCounts {
    pub(super) fn add(&self, from: Side, bytes: usize) {
        self.total[from as usize].store(self.total(from) + bytes as u64, Relaxed);
        self.is_client_last.store(from == Side::Client, Relaxed);
    }

    pub(super) fn last_sender(&self) -> Side {
        if self.is_client_last.load(Relaxed) {
            Side::Client
        } else {
            Side::Server
        }
    }

    pub(super) fn total(&self, from: Side) -> u64 {
        self.total[from as usize].load(Relaxed)
    }

    pub(super) fn totals(&self) -> [u64; 2] {
        [self.total(Side::Client), self.total(Side::Server)]
    }

    /// Returns the bytes since the last call.
    pub(super) fn take_unflushed(&self, from: Side) -> u64 {
        let (total, flushed) = (self.total(from), &self.flushed[from as usize]);
        let new = total - flushed.load(Relaxed);
        flushed.store(total, Relaxed);
        new
    }
}
