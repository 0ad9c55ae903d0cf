//! Traces a session's queueing, retries and outcome, and updates the backend and server counters.

use super::atomic_counters::AtomicCounters;
use super::entry::SessionEntry;
use super::stats::{BackendGuard, BackendStats, ServerStats};
use super::worker::Worker;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::routing::close::CloseReason;
use ha_core::routing::counters::{SumCounter, TimingPhase};
use std::sync::Arc;
use std::time::Duration;

/// The trace of one session, or of one server connection in HTTP mode.
#[derive(Debug, Default)]
pub(crate) struct SessionTrace {
    /// When the current request arrived, in HTTP mode.
    pub(crate) asked: Option<Instant>,
    within: Option<BackendGuard>,
    /// The server that was tried last.
    tried: Option<Arc<ServerStats>>,
    balanced: bool,
    /// Connect attempts after the first.
    pub(crate) retries: u32,
    /// A retry went to a different server.
    pub(crate) redispatched: bool,
    /// The last attempt timed out.
    pub(crate) timed_out: bool,
    /// The session's position, counting from 1, in the server's queue and in the backend's queue.
    pub(crate) ahead: [u32; 2],
    /// The session is queued.
    waits: bool,
    /// The last backend, if the session got no server there.
    left: Option<Arc<BackendStats>>,
    /// When the current server was assigned.
    had: Option<Instant>,
    connected: Option<Instant>,
}

/// The durations of a session's phases. `None` if it did not get that far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SessionTimings {
    pub(crate) queue: Option<Duration>,
    pub(crate) connect: Option<Duration>,
    pub(crate) total: Duration,
}

impl SessionTrace {
    /// Counts the session in `backend`, whether it is queued or served.
    pub(super) fn enter(&mut self, worker: &Worker, entry: &SessionEntry, backend: Option<&str>) {
        let Some(name) = backend.filter(|name| self.backend() != Some(*name)) else {
            return;
        };
        if let Some(backend) = worker.counted_view().stats.backends.get(name) {
            let (now, _) = moment(worker, entry);
            self.within = Some(BackendGuard::enter(backend.clone(), now));
        }
    }

    /// The name of the current backend.
    pub(crate) fn backend(&self) -> Option<&str> {
        self.within.as_ref().map(|w| &*w.0.name)
    }

    /// The current backend, or the last one.
    pub(crate) fn in_backend(&self) -> Option<&BackendStats> {
        let tried = self.tried.as_ref().map(|s| &s.backend);
        let within = self.within.as_ref().map(|w| &w.0);
        within.or(tried).or(self.left.as_ref()).map(Arc::as_ref)
    }

    /// The number of other sessions in the backend.
    pub(crate) fn others_in_backend(&self) -> u32 {
        let itself = u32::from(self.within.is_some());
        let now = self.in_backend().map_or(0, BackendStats::now);
        now.saturating_sub(itself)
    }

    /// Records that the session is queued at these positions.
    pub(super) fn waits(&mut self, ahead: [u32; 2]) {
        (self.waits, self.ahead) = (true, ahead);
    }

    pub(crate) fn is_queued(&self) -> bool {
        self.waits
    }

    /// The server that was tried last.
    pub(crate) fn server(&self) -> Option<&Arc<ServerStats>> {
        self.tried.as_ref()
    }

    /// Records a connect attempt. `balanced` says that load balancing chose the server.
    pub(super) fn connects(
        &mut self,
        worker: &Worker,
        entry: &SessionEntry,
        to: &Arc<ServerStats>,
        balanced: bool,
    ) {
        let (now, at) = moment(worker, entry);
        (self.waits, self.timed_out) = (false, false);
        let before = self.tried.replace(to.clone());
        let again = before.as_ref().is_some_and(|b| Arc::ptr_eq(b, to));
        if let Some(before) = before {
            self.retries += 1;
            self.redispatched |= !again;
            let what = if again {
                SumCounter::Retries
            } else {
                SumCounter::Redispatches
            };
            count(&before, what);
        }
        if !again {
            self.had = Some(now);
            self.balanced = balanced;
        }
        // A session from the backend queue got the first free server, which is not a balancing
        // choice.
        if balanced && !again && self.ahead[1] == 0 {
            count(to, SumCounter::Balanced);
        }
        to.counts.session(now, at);
        count(to, SumCounter::Connects);
        to.backend.counts.note_last(at);
    }

    pub(super) fn connected(&mut self, now: Instant) {
        self.connected = Some(now);
    }

    /// Forgets a connection that the session did not use.
    pub(super) fn disconnected(&mut self) {
        self.connected = None;
    }

    /// Counts a session that got no server.
    pub(super) fn gave_up(&self, reason: CloseReason) {
        let what = match reason {
            CloseReason::ClientGone => SumCounter::ClientAborts,
            CloseReason::Internal => return,
            _ => SumCounter::Unconnected,
        };
        match (&self.tried, &self.within) {
            (Some(server), _) => count(server, what),
            (None, Some(within)) => within.0.counts.one(what),
            (None, None) => {}
        }
    }

    /// Starts the next request on the same server connection.
    pub(crate) fn again(&mut self, worker: &Worker, entry: &SessionEntry) {
        let Some(server) = &self.tried else { return };
        let (now, at) = moment(worker, entry);
        self.within = Some(BackendGuard::enter(server.backend.clone(), now));
        server.counts.session(now, at);
        server.backend.counts.note_last(at);
        count(server, SumCounter::Reuses);
        if self.balanced {
            count(server, SumCounter::Balanced);
        }
        (self.asked, self.had, self.connected) = (Some(now), Some(now), Some(now));
        (self.retries, self.redispatched, self.ahead) = (0, false, [0, 0]);
    }

    /// Leaves the backend between two requests.
    pub(crate) fn rest(&mut self) {
        let within = self.within.take();
        if self.tried.is_none() {
            self.left = within.map(|w| w.0.clone());
        }
    }

    /// Counts a request that the server responded to.
    pub(crate) fn answered(&self, class: SumCounter, response: Duration, now: Instant) {
        let Some(server) = &self.tried else { return };
        for counts in both(server) {
            counts.request(now);
            counts.one(class);
            counts.took(TimingPhase::Response, response);
        }
    }

    /// Counts a request that ended with an error page of this class, even if the client had gone.
    pub(crate) fn refused(&self, class: SumCounter, reason: CloseReason, now: Instant) {
        if let Some(backend) = self.in_backend() {
            backend.counts.request(now);
            backend.counts.one(class);
        }
        if let Some(server) = self
            .tried
            .as_ref()
            .filter(|_| reason == CloseReason::ServerTimeout)
        {
            count_response_error(server);
        }
    }

    /// The timings up to `now`.
    pub(crate) fn took(&self, entry: &SessionEntry, now: Instant) -> SessionTimings {
        let began = self.asked.unwrap_or(entry.began);
        let since = |from: Option<Instant>, to: Option<Instant>| Some(to? - from?);
        SessionTimings {
            queue: since(Some(began), self.had.or(self.waits.then_some(now))),
            connect: since(self.had, self.connected),
            total: now - began,
        }
    }

    /// Counts the end of the session or request.
    pub(crate) fn ended(&self, reason: CloseReason, entry: &SessionEntry, now: Instant) {
        let took = self.took(entry, now);
        let (Some(server), Some(queue), Some(connect)) = (&self.tried, took.queue, took.connect)
        else {
            return;
        };
        for counts in both(server) {
            counts.took(TimingPhase::Queue, queue);
            counts.took(TimingPhase::Connect, connect);
            counts.took(TimingPhase::Total, took.total);
        }
        match reason {
            CloseReason::ClientAbort | CloseReason::ClientTimeout => {
                count(server, SumCounter::ClientAborts);
            }
            CloseReason::ServerTimeout => count(server, SumCounter::ServerAborts),
            CloseReason::ServerAbort => {
                count(server, SumCounter::ServerAborts);
                count(server, SumCounter::ResponseErrors);
            }
            _ => {}
        }
    }
}

/// Counts a missing or invalid response.
pub(crate) fn count_response_error(server: &ServerStats) {
    count(server, SumCounter::ResponseErrors);
}

/// Every server counter is also added to the backend.
fn both(server: &ServerStats) -> [&AtomicCounters; 2] {
    [&server.counts, &server.backend.counts]
}

fn count(server: &ServerStats, what: SumCounter) {
    both(server).into_iter().for_each(|counts| counts.one(what));
}

/// The current boot time and wall time. The latter is derived, which saves a clock read.
fn moment(worker: &Worker, entry: &SessionEntry) -> (Instant, Timestamp) {
    let now = (worker.shared.clock.now)();
    (now, entry.started + (now - entry.began))
}
