//! The clock, wire, budget and counters that all connections share.

use crate::budget::Budget;
use crate::{Clock, Wire};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Locks a mutex even after a panic, which must cost one connection at most.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// What every connection uses without a lock.
pub(crate) struct Environment {
    pub(crate) clock: Clock,
    pub(crate) wire: Arc<dyn Wire>,
    pub(crate) budget: Arc<Budget>,
    pub(crate) retransmissions: AtomicU64,
    pub(crate) invalid: AtomicU64,
    pub(crate) panics: AtomicU64,
    pub(crate) connections: AtomicUsize,
    pub(crate) max_connections: usize,
}

impl Environment {
    /// Whether connections skip TIME-WAIT, to leave room for new ones.
    pub(crate) fn is_crowded(&self) -> bool {
        self.connections.load(Relaxed) > self.max_connections / 4
    }
}
