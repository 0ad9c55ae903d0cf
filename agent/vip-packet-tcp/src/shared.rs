//! A connection behind its lock: runs operations on it, contains panics and wakes tasks.

mod registry;

pub(crate) use registry::{Registry, Table};

use crate::Hop;
use crate::environment::lock;
use crate::flow::Flow;
use crate::segment::Key;
use smoltcp::wire::TcpRepr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

/// Tasks that have stopped waiting leave their wakers behind. At this number, all are woken.
const MAX_WAITERS: usize = 32;

/// What a task can wait for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    Readable,
    Writable,
    Aborted,
}

impl Event {
    /// A writer that is `asleep` waits for a quarter of the buffer, so that it wakes less often.
    fn has_happened(self, flow: &Flow, asleep: bool) -> bool {
        match self {
            Self::Readable => flow.is_readable(),
            Self::Writable => flow.is_writable(if asleep { 4 } else { usize::MAX }),
            Self::Aborted => flow.error().is_some(),
        }
    }
}

pub(crate) struct State {
    pub(crate) flow: Flow,
    waiters: Vec<(Event, Waker)>,
    /// The connection's entry in the schedule. It may be earlier than necessary.
    scheduled: Option<Duration>,
    /// The next poll will visit the connection.
    touched: bool,
    in_table: bool,
}

pub(crate) struct Shared {
    registry: Arc<Registry>,
    pub(crate) key: Key,
    pub(crate) number: u64,
    pub(crate) state: Mutex<State>,
}

impl Shared {
    pub(crate) fn new(registry: Arc<Registry>, key: Key, number: u64, flow: Flow) -> Arc<Self> {
        let state = Mutex::new(State {
            flow,
            waiters: Vec::new(),
            scheduled: None,
            touched: false,
            in_table: true,
        });
        Arc::new(Self {
            registry,
            key,
            number,
            state,
        })
    }

    pub(crate) fn inspect<T>(&self, question: impl FnOnce(&Flow) -> T) -> T {
        question(&lock(&self.state).flow)
    }

    /// Like [`Self::inspect`], for an answer that depends on the time.
    pub(crate) fn inspect_now<T>(&self, question: impl FnOnce(&Flow) -> T) -> T {
        let flow = &mut lock(&self.state).flow;
        flow.advance((self.registry.environment.clock)());
        question(flow)
    }

    pub(crate) fn poll(&self, event: Event, cx: &Context<'_>) -> Poll<()> {
        let mut state = lock(&self.state);
        if event.has_happened(&state.flow, false) {
            return Poll::Ready(());
        }
        let mut evicted = Vec::new();
        let waiters = &mut state.waiters;
        if !(waiters.iter()).any(|(e, waker)| *e == event && waker.will_wake(cx.waker())) {
            if waiters.len() >= MAX_WAITERS {
                evicted = std::mem::take(waiters);
            }
            waiters.push((event, cx.waker().clone()));
        }
        drop(state);
        evicted.into_iter().for_each(|(_, waker)| waker.wake());
        Poll::Pending
    }

    /// Takes a segment, and leaves the rest to the poll that follows the batch.
    pub(crate) fn receive(self: &Arc<Self>, hop: Hop, segment: &TcpRepr<'_>) {
        let mut state = lock(&self.state);
        self.guarded(&mut state.flow, |flow| flow.receive(hop, segment));
        if state.flow.has_ended() {
            // The next packet of the batch may be a SYN from the same port.
            self.leave_table(&mut state);
        }
        if !std::mem::replace(&mut state.touched, true) {
            self.registry.touch(self);
        }
    }

    /// Runs an operation and sends what it causes. Returns `None` after a panic.
    pub(crate) fn run<T>(self: &Arc<Self>, operation: impl FnOnce(&mut Flow) -> T) -> Option<T> {
        let (result, needs_flush, needs_poll) = self.run_and_settle(operation);
        if needs_flush {
            self.registry.environment.wire.flush();
        }
        if needs_poll {
            self.registry.environment.wire.wake();
        }
        result
    }

    /// Like [`Self::run`], for a caller that flushes the wire and reads the schedule afterwards.
    pub(crate) fn run_in_batch(self: &Arc<Self>, operation: impl FnOnce(&mut Flow)) {
        self.run_and_settle(operation);
    }

    fn run_and_settle<T>(
        self: &Arc<Self>,
        operation: impl FnOnce(&mut Flow) -> T,
    ) -> (Option<T>, bool, bool) {
        let mut guard = lock(&self.state);
        let state = &mut *guard;
        state.touched = false;
        let outcome = self.guarded(&mut state.flow, |flow| (operation(flow), flow.settle()));
        let (result, due) = outcome.unzip();
        let due = due.flatten();

        // A later deadline leaves the entry where it is, so most packets do not move it.
        let stays = state.scheduled.is_some_and(|at| {
            !state.flow.has_ended() && at > state.flow.now() && due.is_none_or(|due| at <= due)
        });
        let mut needs_poll = false;
        if !stays && state.scheduled != due {
            needs_poll = self.registry.reschedule(self, state.scheduled, due);
            state.scheduled = due;
        }
        if state.flow.has_ended() {
            self.leave_table(state);
        }
        let needs_flush = std::mem::take(&mut state.flow.needs_flush);
        let ready = |(event, _): &mut (Event, Waker)| event.has_happened(&state.flow, true);
        let woken: Vec<_> = state.waiters.extract_if(.., ready).collect();
        drop(guard);
        woken.into_iter().for_each(|(_, waker)| waker.wake());
        (result, needs_flush, needs_poll)
    }

    fn guarded<T>(&self, flow: &mut Flow, operation: impl FnOnce(&mut Flow) -> T) -> Option<T> {
        flow.advance((self.registry.environment.clock)());
        let result = catch_unwind(AssertUnwindSafe(|| operation(flow)));
        if result.is_err() {
            self.registry.environment.panics.fetch_add(1, Relaxed);
            flow.abandon();
        }
        result.ok()
    }

    fn leave_table(&self, state: &mut State) {
        if std::mem::take(&mut state.in_table) {
            self.registry.remove(self.key);
        }
    }
}
