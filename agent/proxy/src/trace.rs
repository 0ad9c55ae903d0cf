//! Traces a session's queueing, retries and outcome, and updates the backend and server counters.

use super::entry::SessionEntry;
use super::stats::{BackendGuard, BackendStats, ServerStats};
use super::worker::Worker;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::routing::close::{CloseReason, Phase};
use ha_core::routing::counters::{SumCounter, TimingPhase};
use ha_core::routing::session_log::LogLine;
use std::sync::Arc;
use std::time::Duration;

/// The trace of one session, or of one server connection in HTTP mode.
#[derive(Debug, Default)]
pub(crate) struct SessionTrace {
    /// When the current request arrived, in HTTP mode.
    asked: Option<Instant>,
    within: Option<BackendGuard>,
    /// The server that was tried last.
    tried: Option<Arc<ServerStats>>,
    balanced: bool,
    /// Connect attempts after the first.
    retries: u32,
    /// A retry went to a different server.
    redispatched: bool,
    /// The last attempt timed out.
    timed_out: bool,
    /// The session's position, counting from 1, in the server's queue and in the backend's queue.
    ahead: [u32; 2],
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
struct SessionTimings {
    queue: Option<Duration>,
    connect: Option<Duration>,
    total: Duration,
}

impl SessionTrace {
    /// Starts the trace of a server connection for an HTTP request that arrived at `asked`.
    pub(super) fn for_request(asked: Instant) -> SessionTrace {
        SessionTrace {
            asked: Some(asked),
            ..SessionTrace::default()
        }
    }

    /// Counts the session in `backend`, whether it is queued or served.
    pub(super) fn enter(&mut self, worker: &Worker, entry: &SessionEntry, backend: Option<&str>) {
        let Some(name) = backend.filter(|name| self.backend() != Some(*name)) else {
            return;
        };
        if let Some(backend) = worker.counted_view().backend(name) {
            let (now, _) = moment(worker, entry);
            self.within = Some(BackendGuard::enter(backend.clone(), now));
        }
    }

    /// The name of the current backend.
    fn backend(&self) -> Option<&str> {
        self.within.as_ref().map(|w| &**w.backend().name())
    }

    /// The current backend, or the last one.
    fn in_backend(&self) -> Option<&BackendStats> {
        let tried = self.tried.as_ref().map(|s| s.backend());
        let within = self.within.as_ref().map(BackendGuard::backend);
        within.or(tried).or(self.left.as_ref()).map(Arc::as_ref)
    }

    /// The number of other sessions in the backend.
    fn others_in_backend(&self) -> u32 {
        let itself = u32::from(self.within.is_some());
        let now = self.in_backend().map_or(0, BackendStats::now);
        now.saturating_sub(itself)
    }

    /// Records that the session is queued at these positions.
    pub(super) fn waits(&mut self, ahead: [u32; 2]) {
        (self.waits, self.ahead) = (true, ahead);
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
            before.add(what, 1);
        }
        if !again {
            self.had = Some(now);
            self.balanced = balanced;
        }
        // A session from the backend queue got the first free server, which is not a balancing
        // choice.
        if balanced && !again && self.ahead[1] == 0 {
            to.add(SumCounter::Balanced, 1);
        }
        to.count_session(now, at);
        to.add(SumCounter::Connects, 1);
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
            (Some(server), _) => server.add(what, 1),
            (None, Some(within)) => within.backend().counts().one(what),
            (None, None) => {}
        }
    }

    /// Starts the next request on the same server connection.
    pub(crate) fn again(&mut self, worker: &Worker, entry: &SessionEntry) {
        let Some(server) = &self.tried else { return };
        let (now, at) = moment(worker, entry);
        self.within = Some(BackendGuard::enter(server.backend().clone(), now));
        server.count_session(now, at);
        server.add(SumCounter::Reuses, 1);
        if self.balanced {
            server.add(SumCounter::Balanced, 1);
        }
        (self.asked, self.had, self.connected) = (Some(now), Some(now), Some(now));
        (self.retries, self.redispatched, self.ahead) = (0, false, [0, 0]);
    }

    /// Leaves the backend between two requests.
    pub(crate) fn rest(&mut self) {
        let within = self.within.take();
        if self.tried.is_none() {
            self.left = within.map(|w| w.backend().clone());
        }
    }

    /// Counts a request that the server responded to.
    pub(crate) fn answered(&self, class: SumCounter, response: Duration, now: Instant) {
        let Some(server) = &self.tried else { return };
        server.count_response(class, response, now);
    }

    /// Counts a request that ended with an error page of this class, even if the client had gone.
    pub(crate) fn refused(&self, class: SumCounter, reason: CloseReason, now: Instant) {
        if let Some(backend) = self.in_backend() {
            backend.counts().request(now);
            backend.counts().one(class);
        }
        if reason == CloseReason::ServerTimeout {
            self.count_response_error();
        }
    }

    /// The timings up to `now`.
    fn took(&self, entry: &SessionEntry, now: Instant) -> SessionTimings {
        let began = self.asked.unwrap_or(entry.began());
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
        server.note_timing(TimingPhase::Queue, queue);
        server.note_timing(TimingPhase::Connect, connect);
        server.note_timing(TimingPhase::Total, took.total);
        match reason {
            CloseReason::ClientAbort | CloseReason::ClientTimeout => {
                server.add(SumCounter::ClientAborts, 1);
            }
            CloseReason::ServerTimeout => server.add(SumCounter::ServerAborts, 1),
            CloseReason::ServerAbort => {
                server.add(SumCounter::ServerAborts, 1);
                server.add(SumCounter::ResponseErrors, 1);
            }
            _ => {}
        }
    }

    pub(super) const fn note_connect_timeout(&mut self) {
        self.timed_out = true;
    }

    /// Counts a missing or invalid response.
    pub(crate) fn count_response_error(&self) {
        if let Some(server) = &self.tried {
            server.add(SumCounter::ResponseErrors, 1);
        }
    }

    /// The fields common to all log formats. `sessions` is the node's total.
    pub(super) fn log_line(
        &self,
        entry: &SessionEntry,
        reason: CloseReason,
        holds_slot: bool,
        sessions: u64,
        now: Instant,
    ) -> LogLine {
        let SessionTimings {
            queue,
            connect,
            total,
        } = self.took(entry, now);
        let phase = match connect {
            Some(_) => Phase::Data,
            None if self.waits => Phase::Queue,
            None => Phase::Connect,
        };
        let mut state = reason.state(phase);
        if reason == CloseReason::ConnectFailed && self.timed_out {
            state[0] = b's';
        }
        let (server, frontend) = (self.server(), entry.frontend());
        let of_server = server.map_or(0, |s| s.pool().used());
        LogLine {
            client: entry.client(),
            began: entry.wall_time(self.asked.unwrap_or(entry.began())),
            frontend: frontend.name().clone(),
            backend: self
                .in_backend()
                .map_or(frontend.name(), |b| b.name())
                .clone(),
            server: server.map(|s| s.path()),
            queue,
            connect,
            total,
            bytes: 0,
            state,
            sessions: [
                sessions as u32,
                frontend.pool().used(),
                self.others_in_backend(),
                of_server.saturating_sub(u32::from(holds_slot)),
            ],
            retries: self.retries,
            redispatched: self.redispatched,
            ahead: self.ahead,
            http: None,
        }
    }
}

/// The current boot time and wall time. The latter is derived, which saves a clock read.
fn moment(worker: &Worker, entry: &SessionEntry) -> (Instant, Timestamp) {
    let now = worker.now();
    (now, entry.wall_time(now))
}
