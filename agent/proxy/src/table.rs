//! The session table of one worker, with an abort handle for each session.
//!
//! The worker writes and the API reads. The lock is taken when a session starts or ends, for timer
//! checks, and for listings (in chunks), but never per byte.

use super::entry::SessionEntry;
use super::timer_wheel::TimerEntry;
use ha_core::base::sync::lock;
use ha_core::model::Protocol;
use ha_core::routing::close::CloseReason;
use ha_core::routing::proxy_stats::{SessionFilter, SessionInfo};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::task::AbortHandle;

/// Entries that a listing scans before it releases the lock.
const LIST_CHUNK: usize = 1024;

/// Returns the milliseconds until a session's next check, or the reason to end it.
pub(super) type SessionCheck<'a> = &'a dyn Fn(&SessionEntry) -> Result<u32, CloseReason>;

/// The sessions of one worker.
#[derive(Debug, Default)]
pub(super) struct Table {
    slots: Mutex<Slots>,
    len: AtomicUsize,
    tcp_len: AtomicUsize,
    /// The positions of the sessions whose next timer check must not wait.
    urgent: Mutex<Vec<u32>>,
}

#[derive(Debug, Default)]
struct Slots {
    live: Vec<Option<(Arc<SessionEntry>, AbortHandle)>>,
    free: Vec<usize>,
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.len.load(Relaxed)
    }

    pub(super) fn tcp_len(&self) -> usize {
        self.tcp_len.load(Relaxed)
    }

    /// Adds a session. `spawn` starts its task, which must not run before this returns.
    pub(super) fn insert(&self, entry: Arc<SessionEntry>, spawn: impl FnOnce() -> AbortHandle) {
        let mut slots = self.slots();
        let index = slots.free.pop().unwrap_or_else(|| {
            slots.live.push(None);
            slots.live.len() - 1
        });
        if entry.protocol() == Protocol::Tcp {
            self.tcp_len.fetch_add(1, Relaxed);
        }
        entry.set_index(index);
        slots.live[index] = Some((entry, spawn()));
        self.len.fetch_add(1, Relaxed);
    }

    pub(super) fn remove(&self, entry: &SessionEntry) {
        let index = entry.index() as usize;
        let mut slots = self.slots();
        if let Some((entry, _)) = slots.live.get_mut(index).and_then(Option::take) {
            if entry.protocol() == Protocol::Tcp {
                self.tcp_len.fetch_sub(1, Relaxed);
            }
            slots.free.push(index);
            self.len.fetch_sub(1, Relaxed);
        }
    }

    /// Aborts every session for which `reason` returns one. The worker drops their tasks soon
    /// after.
    pub(super) fn cut(&self, reason: impl Fn(&SessionEntry) -> Option<CloseReason>) {
        for (entry, task) in self.slots().live.iter().flatten() {
            if let Some(reason) = reason(entry) {
                entry.end(reason, task);
            }
        }
    }

    /// Visits the session at a position, if there is one.
    pub(super) fn visit(&self, index: u32, visit: impl FnOnce(&SessionEntry, &AbortHandle)) {
        if let Some(Some((entry, task))) = self.slots().live.get(index as usize) {
            visit(entry, task);
        }
    }

    pub(super) fn count(&self, matches: impl Fn(&SessionEntry) -> bool) -> usize {
        let slots = self.slots();
        slots
            .live
            .iter()
            .flatten()
            .filter(|(e, _)| matches(e))
            .count()
    }

    /// Has the session's worker check it at its next tick. Any thread may call this.
    pub(super) fn request_check(&self, entry: &SessionEntry) {
        lock(&self.urgent).push(entry.index());
    }

    pub(super) fn take_requested_checks(&self) -> Vec<u32> {
        std::mem::take(&mut lock(&self.urgent))
    }

    /// Checks the due sessions, aborts those that must end, and returns the next checks of the
    /// others.
    pub(super) fn check_timers(
        &self,
        due: &[TimerEntry],
        now: u32,
        check: SessionCheck<'_>,
    ) -> Vec<TimerEntry> {
        let slots = self.slots();
        let find = |timer: &TimerEntry| {
            let (entry, task) = slots.live.get(timer.index as usize)?.as_ref()?;
            let is_current = entry.id() == timer.id && entry.timers().next_check() == timer.due;
            let (index, id) = is_current.then_some((timer.index, timer.id))?;
            match check(entry) {
                Ok(after) => {
                    let due = now.wrapping_add(after);
                    entry.timers().schedule_check(due);
                    Some(TimerEntry { index, due, id })
                }
                Err(reason) => {
                    entry.end(reason, task);
                    None
                }
            }
        };
        due.iter().filter_map(find).collect()
    }

    /// Appends matching sessions to `found` until it has `limit`. Returns the number of matches.
    pub(super) fn find(
        &self,
        filter: &SessionFilter,
        limit: usize,
        found: &mut Vec<SessionInfo>,
    ) -> usize {
        let mut matching = 0;
        self.for_each(|entry| {
            if entry.matches(filter) {
                matching += 1;
                if found.len() < limit {
                    found.push(entry.info());
                }
            }
        });
        matching
    }

    /// Visits every session, and releases the lock between chunks.
    pub(super) fn for_each(&self, mut visit: impl FnMut(&SessionEntry)) {
        let mut from = 0;
        loop {
            let slots = self.slots();
            let Some(entries) = slots.live.get(from..).filter(|entries| !entries.is_empty()) else {
                break;
            };
            for (entry, _) in entries.iter().take(LIST_CHUNK).flatten() {
                visit(entry);
            }
            from += LIST_CHUNK;
        }
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        lock(&self.slots)
    }
}
