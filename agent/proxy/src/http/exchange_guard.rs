//! Finishes an HTTP exchange on every exit path: counters, log line and the server connection.

use super::pages::{ErrorPage, class_of, page_of};
use super::request::Request;
use super::session::HttpSession;
use crate::entry::Side;
use crate::records;
use crate::trace::SessionTrace;
use ha_core::base::time::Instant;
use ha_core::model::SessionLog;
use ha_core::routing::close::{CloseReason, Phase};
use ha_core::routing::session_log::{HttpLogFields, LogLine};
use http::{Method, StatusCode, Version};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

/// When dropped, counts and logs the exchange, and keeps or closes the server connection.
pub(super) struct ExchangeGuard {
    session: Rc<HttpSession>,
    /// The whole response was forwarded.
    complete: Cell<bool>,
    /// The server has acknowledged the whole request.
    delivered: Cell<bool>,
    status: Cell<StatusCode>,
    asked: Instant,
    /// When the server's response began.
    answered: Cell<Option<Instant>>,
    /// The size of the response so far, as HAProxy counts it.
    size: Cell<u64>,
    /// The proxy's own error page, and the reason for it.
    refused: Cell<Option<(CloseReason, ErrorPage)>>,
    /// Set only if the request is logged.
    line: Option<Box<RequestLog>>,
}

struct RequestLog {
    method: Method,
    uri: String,
    version: Version,
    begun: u32,
    bytes_before: u64,
    /// The session log format, which may be `Off`.
    log: SessionLog,
    /// The time taken to receive the request headers.
    head: Duration,
}

impl ExchangeGuard {
    /// `head` is the time taken to receive the request headers.
    pub(super) fn of(
        session: &Rc<HttpSession>,
        request: &Request,
        head: Duration,
    ) -> ExchangeGuard {
        let timers = session.timers();
        let asked = timers.worker().now();
        timers.entry().frontend().counts().request(asked);
        let read = tracing::enabled!(target: "ha_proxy::requests", tracing::Level::DEBUG);
        let log = timers.entry().frontend().log_of(timers.entry().id());
        let line = (read || log != SessionLog::Off).then(|| {
            Box::new(RequestLog {
                method: request.method.clone(),
                uri: request.target.clone(),
                version: request.version,
                log,
                head,
                begun: timers.worker().coarse(),
                bytes_before: timers.entry().bytes(Side::Server),
            })
        });
        ExchangeGuard {
            session: session.clone(),
            complete: Cell::new(false),
            delivered: Cell::new(false),
            status: Cell::new(StatusCode::OK),
            asked,
            answered: Cell::new(None),
            size: Cell::new(0),
            refused: Cell::new(None),
            line,
        }
    }

    fn note(&self, status: StatusCode) {
        self.status.set(status);
    }

    /// Records that the client gets an error page.
    pub(super) fn refuse(&self, reason: CloseReason, page: ErrorPage) {
        self.note(page.status);
        self.refused.set(Some((reason, page)));
    }

    /// Records that the server has acknowledged the whole request.
    pub(super) fn request_delivered(&self) {
        self.delivered.set(true);
    }

    /// Records the start of the response.
    pub(super) fn note_answer(&self, status: StatusCode, head_size: u64) {
        self.note(status);
        self.size.set(head_size);
        self.answered
            .set(Some(self.session.timers().worker().now()));
    }

    /// Counts forwarded response bytes.
    pub(super) fn passed(&self, length: usize) {
        self.size.set(self.size.get() + length as u64);
    }

    /// Without a response, the session ends with an error page, even if the client has gone.
    fn note_last_page(&self) {
        if self.answered.get().is_none() && self.refused.get().is_none() {
            let reason = self.reason();
            if let Some(page) = page_of(reason) {
                self.refuse(reason, page);
            }
        }
    }

    /// Updates the frontend, backend and server counters.
    fn count(&self) {
        let (timers, class) = (self.session.timers(), class_of(self.status.get().as_u16()));
        let (entry, now) = (timers.entry(), timers.worker().now());
        entry.frontend().counts().one(class);
        let trace = self.session.trace();
        match (self.answered.get(), self.refused.get()) {
            (Some(answered), _) => {
                trace.answered(class, answered - self.asked, now);
                trace.ended(self.reason(), entry, now);
            }
            // The request reached no backend.
            (None, Some((CloseReason::BadRequest, _))) => {}
            (None, Some((reason, _))) => trace.refused(class, reason, now),
            (None, None) => trace.ended(self.reason(), entry, now),
        }
    }

    /// Why the response ended.
    fn reason(&self) -> CloseReason {
        let timers = self.session.timers();
        if self.complete.get() {
            return CloseReason::Finished;
        }
        timers.failure().unwrap_or(CloseReason::ClientAbort)
    }

    /// The fields that only `httplog` has.
    fn http_part(&self, line: &RequestLog) -> HttpLogFields {
        let has_status = self.answered.get().is_some() || self.refused.get().is_some();
        HttpLogFields {
            request: format!("{} {} {:?}", line.method, line.uri, line.version),
            head: Some(line.head),
            response: self.answered.get().map(|at| at - self.asked),
            status: has_status.then(|| self.status.get().as_u16()),
        }
    }

    /// Writes the session log line, if enabled.
    fn log(&self) {
        let Some(line) = self.line.as_ref().filter(|l| l.log != SessionLog::Off) else {
            return;
        };
        let timers = self.session.timers();
        let mut http = self.http_part(line);
        if self.session.is_upgraded() {
            // The line is written when the session ends.
            self.session.keep_upgrade_request(http);
            return;
        }
        let trace = self.session.trace();
        let (refused, nowhere) = (self.refused.get(), SessionTrace::default());
        // An invalid request reached no server, even if the previous request did.
        let invalid = refused.is_some_and(|(reason, _)| reason == CloseReason::BadRequest);
        let end = records::SessionClose::new(
            timers.worker(),
            timers.entry(),
            if invalid { &nowhere } else { &trace },
            !invalid && self.session.is_server_busy(),
            refused.map_or_else(|| self.reason(), |(reason, _)| reason),
        );
        let common = end.line();
        // The response time starts once the server is connected.
        let before = common.queue.unwrap_or_default() + common.connect.unwrap_or_default();
        http.response = http.response.map(|took| took.saturating_sub(before));
        let waits = common.connect.is_some() && self.answered.get().is_none();
        let began = timers.entry().began();
        let first_byte = began + (self.asked - began).saturating_sub(line.head);
        timers.worker().write_log(LogLine {
            began: timers.entry().wall_time(first_byte),
            total: (end.now() - self.asked) + line.head,
            bytes: refused.map_or(self.size.get(), |(_, page)| page.size()),
            state: if waits {
                end.reason().state(Phase::Answer)
            } else {
                common.state
            },
            http: (line.log == SessionLog::Http).then(|| Box::new(http)),
            ..common
        });
    }

    /// Records that the whole response was forwarded.
    pub(super) fn complete(&self) {
        self.complete.set(true);
    }
}

impl Drop for ExchangeGuard {
    fn drop(&mut self) {
        let session = &self.session;
        let (timers, complete) = (session.timers(), self.complete.get());
        self.note_last_page();
        if let Some(line) = &self.line {
            tracing::debug!(
                target: "ha_proxy::requests",
                client = %timers.entry().client(),
                frontend = %timers.entry().frontend().name(),
                server = timers.entry().server().map(|s| s.0),
                method = %line.method,
                uri = %line.uri,
                status = self.status.get().as_u16(),
                complete,
                bytes = timers.entry().bytes(Side::Server) - line.bytes_before,
                ms = timers.worker().coarse().wrapping_sub(line.begun),
                "request"
            );
        }
        self.log();
        if session.is_upgraded() {
            return;
        }
        self.count();
        session.end_exchange(complete && self.delivered.get());
        // An aborted exchange ends the session, which still needs to know the phase.
        if complete {
            timers.answered();
        }
    }
}
