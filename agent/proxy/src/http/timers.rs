//! Tracks the phase of an HTTP session, which decides the running timers and the error page.
//!
//! ```text
//!   awaiting headers --------> sending ---------------------> waiting (server timeout)
//!   (http_request_timeout)     (client and server timeouts)      |
//!        ^                                                       |
//!        +-------------------- responding (both timeouts) <------+
//! ```

use super::pages::{class_of, page_of};
use crate::entry::{SessionEntry, Side};
use crate::records;
use crate::tcp::stream::Stream;
use crate::trace::SessionTrace;
use crate::worker::Worker;
use ha_core::routing::close::CloseReason;
use ha_core::routing::counters::SumCounter;
use std::cell::{Cell, Ref, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// The proxy waits for the headers of a request.
    AwaitingRequest,
    /// A server is being selected or is receiving the request. The client has received nothing.
    Requesting,
    /// The response is being forwarded.
    Responding,
}

/// The phase and timers of one HTTP session.
pub(crate) struct HttpTimers {
    worker: Rc<Worker>,
    entry: Arc<SessionEntry>,
    phase: Cell<Phase>,
    /// Part of the next request has arrived.
    request_started: Cell<bool>,
    /// A write to the client is blocked.
    blocked: Cell<bool>,
    /// The first failure, which is more precise than the session's own close reason.
    broken: Cell<Option<CloseReason>>,
    client_timeout: Cell<Duration>,
    server_timeout: Cell<Duration>,
    /// When the first byte of the current request arrived, in the worker's milliseconds.
    request_started_at: Cell<u32>,
    /// The session has had at least one request.
    any: Cell<bool>,
    /// The trace of a server connection that was closed or never established.
    lost: RefCell<SessionTrace>,
}

impl HttpTimers {
    pub(crate) fn new(
        worker: Rc<Worker>,
        entry: Arc<SessionEntry>,
        client_timeout: Duration,
    ) -> Rc<HttpTimers> {
        let since = worker.coarse();
        Rc::new(HttpTimers {
            worker,
            entry,
            phase: Cell::new(Phase::AwaitingRequest),
            request_started: Cell::new(false),
            blocked: Cell::new(false),
            broken: Cell::new(None),
            client_timeout: Cell::new(client_timeout),
            server_timeout: Cell::new(Duration::ZERO),
            request_started_at: Cell::new(since),
            any: Cell::new(false),
            lost: RefCell::default(),
        })
    }

    pub(super) fn worker(&self) -> &Worker {
        &self.worker
    }

    pub(super) fn entry(&self) -> &Arc<SessionEntry> {
        &self.entry
    }

    /// Keeps the trace of a closed or failed server connection for the request's log line.
    pub(super) fn keep_trace(&self, trace: SessionTrace) {
        self.lost.replace(trace);
    }

    pub(super) fn kept_trace(&self) -> Ref<'_, SessionTrace> {
        self.lost.borrow()
    }

    pub(super) fn phase(&self) -> Phase {
        self.phase.get()
    }

    pub(super) fn client_timeout(&self) -> Duration {
        self.client_timeout.get()
    }

    /// Sets the timeouts of the session's current frontend and backend.
    pub(super) fn set_timeouts(&self, client: Duration, server: Duration) {
        self.client_timeout.set(client);
        self.server_timeout.set(server);
    }

    /// Records the arrival of request bytes.
    pub(super) fn note_request_bytes(&self) {
        if !self.request_started.replace(true) {
            self.request_started_at.set(self.worker.coarse());
        }
    }

    /// Starts a request. Returns the time taken to receive its headers.
    pub(super) fn asked(&self) -> Duration {
        self.phase.set(Phase::Requesting);
        self.any.set(true);
        self.lost.take();
        // A pipelined request that was read with the previous one took no time.
        let now = self.worker.coarse();
        let since = if self.request_started.get() {
            self.request_started_at.get()
        } else {
            now
        };
        Duration::from_millis(now.wrapping_sub(since).into())
    }

    /// Records the end of the session. `status_sent` is the status of the final error page.
    pub(crate) fn end(&self, end: records::SessionClose<'_>, status_sent: Option<u16>) {
        // Each server connection has already written its own history entry.
        if !self.entry.history().has_end() {
            end.to_journal();
        }
        // Complete requests are already logged. Only an incomplete one can remain.
        let awaited = matches!(self.phase.get(), Phase::AwaitingRequest);
        if awaited && (self.request_started.get() || !self.any.get()) {
            let status = end.without_request(status_sent);
            if let Some(status) = status.filter(|_| self.request_started.get()) {
                let counts = self.entry.frontend().counts();
                counts.request(end.now());
                counts.one(class_of(status));
                // Otherwise the session's end counts the error.
                if !end.reason().is_request_error() {
                    counts.one(SumCounter::RequestErrors);
                }
            }
            end.to_log_without_request(status);
        }
    }

    /// Starts both idle timers.
    pub(super) fn start_exchange(&self) {
        self.runs(Side::Client, self.client_timeout.get());
        self.runs(Side::Server, self.server_timeout.get());
    }

    /// Stops the client's timer until the response starts.
    pub(super) fn end_upload(&self) {
        if self.phase.get() == Phase::Requesting {
            self.entry.timers().stop(Side::Client);
        }
    }

    /// Records whether a write waits. Between exchanges, only that makes the client's timer run.
    pub(super) fn set_blocked(&self, side: Side, blocked: bool) {
        if side == Side::Client {
            self.blocked.set(blocked);
            match self.phase.get() {
                Phase::AwaitingRequest if !blocked => self.entry.timers().stop(side),
                Phase::AwaitingRequest | Phase::Requesting if blocked => {
                    self.runs(side, self.client_timeout.get())
                }
                _ => {}
            }
        }
    }

    /// Whether the client has received no part of a response to the current request.
    pub(super) fn may_send_page(&self) -> bool {
        self.phase.get() == Phase::Requesting && !self.blocked.get()
    }

    /// Starts the response phase.
    pub(super) fn answering(&self) {
        self.phase.set(Phase::Responding);
        self.runs(Side::Client, self.client_timeout.get());
    }

    /// Ends the response phase and waits for the next request.
    pub(super) fn answered(&self) {
        self.phase.set(Phase::AwaitingRequest);
        self.request_started.set(false);
        self.stop_timers();
    }

    pub(super) fn stop_timers(&self) {
        self.entry.timers().stop(Side::Client);
        self.entry.timers().stop(Side::Server);
    }

    fn runs(&self, side: Side, timeout: Duration) {
        self.worker.start_timer(&self.entry, side, timeout);
    }

    /// Records why the session must end. The first reason is kept.
    pub(super) fn note_failure(&self, reason: CloseReason) {
        self.broken.set(self.broken.get().or(Some(reason)));
    }

    /// Why the session was aborted, or else its first failure.
    pub(super) fn failure(&self) -> Option<CloseReason> {
        self.entry.cut().or(self.broken.get())
    }

    /// Sends an error page if the client has received no part of a response. Returns its status if
    /// it was sent.
    pub(crate) fn send_error_page(&self, client: &Stream, reason: CloseReason) -> Option<u16> {
        let waits = match self.phase.get() {
            Phase::AwaitingRequest => {
                reason == CloseReason::RequestTimeout && self.request_started.get()
            }
            Phase::Requesting => true,
            Phase::Responding => false,
        };
        let page = page_of(reason).filter(|_| waits && !self.blocked.get())?;
        // The page fits: the send queue has accepted all earlier writes.
        let written = client.try_write(page.whole().as_bytes());
        client.finish_writing();
        written.ok().map(|_| page.status.as_u16())
    }
}
