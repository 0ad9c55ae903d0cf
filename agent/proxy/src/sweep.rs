//! A worker's periodic session work: flushes byte counts and checks timers. It visits only sessions
//! that were active or are due.

use super::entry::{REPLY_INTERVAL, SessionEntry, Side};
use super::shared::Shared;
use super::table::{SessionCheck, Table};
use super::timer_wheel::{HORIZON, TICK, TimerEntry, TimerWheel};
use ha_core::base::time::Instant;
use std::cell::{Cell, RefCell};
use std::sync::{Arc, Weak};

/// Maximum sessions checked per sweep.
const CHECKS_MAX: usize = 1024;
/// Milliseconds until a session's first timer check, unless one of its timeouts is shorter.
const FIRST_CHECK: u32 = 1000;

/// The pending timer checks and byte counts of one worker.
#[derive(Debug, Default)]
pub(super) struct Sweep {
    wheel: RefCell<TimerWheel>,
    unflushed: RefCell<Vec<Weak<SessionEntry>>>,
    settled_at: Cell<u32>,
}

impl Sweep {
    /// Call every few milliseconds while there are sessions. `now` is the worker's coarse time, as
    /// in all methods here. `at` is the same moment on the boot-time clock.
    pub(super) fn turn(
        &self,
        shared: &Shared,
        table: &Table,
        now: u32,
        at: Instant,
        check: SessionCheck<'_>,
    ) {
        for index in table.take_requested_checks() {
            table.visit(index, |entry, _| self.check_no_later(entry, 0, now));
        }
        let due = self.wheel.borrow_mut().take_due(now, CHECKS_MAX);
        if !due.is_empty() {
            let next = table.check_timers(&due, now, check);
            let mut wheel = self.wheel.borrow_mut();
            next.into_iter().for_each(|timer| wheel.put(timer));
        }
        if now.wrapping_sub(self.settled_at.get()) >= TICK {
            self.settled_at.set(now);
            let active = self.unflushed.take();
            for entry in active.iter().filter_map(Weak::upgrade) {
                entry.flush_scheduled(at);
                if entry.list_if_bulk(shared, now, at) {
                    self.check_no_later(&entry, REPLY_INTERVAL, now);
                }
            }
        }
    }

    /// Starts the timer checks of a session that has got its server.
    pub(super) fn watch(&self, entry: &SessionEntry, now: u32) {
        self.check_within(
            entry,
            FIRST_CHECK.min(entry.timers().shortest_timeout()),
            now,
        );
    }

    /// Counts bytes received from a side.
    pub(super) fn count(&self, entry: &Arc<SessionEntry>, from: Side, bytes: usize, now: u32) {
        if entry.count(from, bytes, now) {
            self.unflushed.borrow_mut().push(Arc::downgrade(entry));
        }
    }

    /// Ensures a timer check within `left` milliseconds. Cheap to repeat: it reschedules only if
    /// the next check would be later.
    pub(super) fn check_no_later(&self, entry: &SessionEntry, left: u32, now: u32) {
        let due = now.wrapping_add(left.min(HORIZON));
        if entry.timers().next_check().wrapping_sub(due) as i32 > 0 {
            self.check_within(entry, left, now);
        }
    }

    fn check_within(&self, entry: &SessionEntry, left: u32, now: u32) {
        let due = now.wrapping_add(left.min(HORIZON));
        entry.timers().schedule_check(due);
        self.wheel.borrow_mut().put(TimerEntry {
            index: entry.index(),
            due,
            id: entry.id(),
        });
    }
}
