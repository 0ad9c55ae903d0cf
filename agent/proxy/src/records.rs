//! Builds a session's connection history entries and session log lines.

use crate::entry::{SessionEntry, Side};
use crate::trace::SessionTrace;
use crate::worker::Worker;
use ha_core::base::time::Instant;
use ha_core::model::SessionLog;
use ha_core::routing::close::{CloseReason, Phase};
use ha_core::routing::journal::SessionEnd;
use ha_core::routing::session_log::{HttpLogFields, LogLine};

/// The end of a session, or of one of its requests.
#[derive(Clone, Copy)]
pub(crate) struct SessionClose<'a> {
    worker: &'a Worker,
    entry: &'a SessionEntry,
    trace: &'a SessionTrace,
    /// Whether the session still occupies a server slot.
    holds: bool,
    reason: CloseReason,
    now: Instant,
}

impl<'a> SessionClose<'a> {
    /// Reads the clock once for all records of this end.
    pub(crate) fn new(
        worker: &'a Worker,
        entry: &'a SessionEntry,
        trace: &'a SessionTrace,
        holds: bool,
        reason: CloseReason,
    ) -> Self {
        let now = worker.now();
        SessionClose {
            worker,
            entry,
            trace,
            holds,
            reason,
            now,
        }
    }

    pub(crate) fn now(&self) -> Instant {
        self.now
    }

    pub(crate) fn reason(&self) -> CloseReason {
        self.reason
    }

    /// Writes the history entry for leaving the server.
    pub(crate) fn to_journal(self) {
        self.worker.write_history(|| {
            let (at, reason) = (self.entry.wall_time(self.now), self.reason);
            let server = self.trace.server().map(|s| s.path());
            self.entry.end_record(server, SessionEnd { at, reason })
        });
    }

    /// Writes the session log line, if enabled. `http` is the request that upgraded the session.
    pub(crate) fn to_log(self, http: Option<Box<HttpLogFields>>) {
        if self.entry.frontend().log_of(self.entry.id()) != SessionLog::Off {
            let bytes = self.entry.bytes(Side::Server);
            self.worker.write_log(LogLine {
                bytes,
                http,
                ..self.line()
            });
        }
    }

    /// The status to log for an invalid or incomplete request. `status_sent` is what the client
    /// got.
    pub(crate) fn without_request(self, status_sent: Option<u16>) -> Option<u16> {
        use CloseReason as C;
        // HAProxy logs 400 even if the client left before the page could be sent.
        let invalid = matches!(
            self.reason,
            C::BadRequest | C::ClientAbort | C::ClientGone | C::Finished
        );
        status_sent.or(invalid.then_some(400))
    }

    /// Writes the log line for an invalid or incomplete request.
    pub(crate) fn to_log_without_request(self, status: Option<u16>) {
        use CloseReason as C;
        let part = HttpLogFields {
            status,
            ..HttpLogFields::default()
        };
        let http = match self.entry.frontend().log_of(self.entry.id()) {
            SessionLog::Off => return,
            SessionLog::Tcp => None,
            SessionLog::Http => Some(Box::new(part)),
        };
        let reason = match self.reason {
            C::Finished => C::ClientAbort,
            reason => reason,
        };
        self.worker.write_log(LogLine {
            http,
            state: reason.state(Phase::Request),
            ..self.line()
        });
    }

    /// The fields common to all log formats.
    pub(crate) fn line(self) -> LogLine {
        let sessions = self.worker.shared().capacity().sessions();
        self.trace
            .log_line(self.entry, self.reason, self.holds, sessions, self.now)
    }
}
