//! Follows the delivery of a session's document, so that a stalled one is counted and a cut one is
//! named. [`SessionEvidence::is_unfinished`] decides.

use super::{ServerLink, SessionEntry, Side};
use crate::shared::Shared;
use crate::tcp::relay::TRAILER;
use crate::tcp::state::{StreamHandle, is_draining};
use ha_core::base::id::ServerId;
use ha_core::base::time::Instant;
use ha_core::control::cut_jobs::{Job, cause_of};
use ha_core::model::Protocol;
use ha_core::routing::close::CloseReason;
use ha_core::routing::jobs::{RESPONSE_WAIT, SessionEvidence};
use ha_core::routing::waiting::WaitingJob;
use ha_core::state::cut_jobs::JobId;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

/// The most that a send queue holds by default. Windows does not report the length.
const SEND_QUEUE_MAX: u32 = 4 << 20;

/// Only the session's worker writes.
#[derive(Debug, Default)]
pub(crate) struct Document {
    /// The session is in [`OpenJobs`](crate::open_jobs::OpenJobs).
    is_listed: AtomicBool,
    has_ended: AtomicBool,
    /// One more than the ID of the last server, or 0. An HTTP session leaves its server before it ends.
    server: AtomicU32,
    /// What the proxy read while the job had no server, and has not written yet.
    unsent: AtomicU32,
    /// The bytes that the server had taken at the last review, modulo 2³².
    taken: AtomicU32,
    /// When that last changed, on the worker's clock.
    taken_at: AtomicU32,
}

impl Document {
    pub(crate) fn is_listed(&self) -> bool {
        self.is_listed.load(Relaxed)
    }

    pub(super) fn set_server(&self, server: ServerId) {
        self.server.store(server.0.wrapping_add(1), Relaxed);
    }

    pub(crate) fn set_unsent(&self, bytes: usize) {
        self.unsent
            .store(bytes.try_into().unwrap_or(u32::MAX), Relaxed);
    }
}

impl SessionEntry {
    pub(crate) const fn document(&self) -> &Document {
        &self.document
    }

    /// A number that changes while the session moves data, even from the kernel's send queue.
    pub(crate) fn progress(&self) -> u64 {
        let moved = self
            .bytes(Side::Client)
            .wrapping_add(self.bytes(Side::Server));
        moved.wrapping_add(self.document.taken.load(Relaxed).into())
    }

    fn job(&self, unread: u32) -> Job {
        let sent = self.bytes(Side::Client) + u64::from(unread);
        Job {
            id: JobId {
                started: self.started,
                session: self.id,
            },
            client: self.client().ip(),
            local: self.local,
            server: self
                .document
                .server
                .load(Relaxed)
                .checked_sub(1)
                .map(ServerId),
            bytes: sent.max(self.bytes(Side::Server)),
        }
    }

    /// Lists a session that has begun to move data in bulk. Returns whether it needs reviews from now.
    pub(crate) fn list_if_bulk(&self, shared: &Shared, now: u32, at: Instant) -> bool {
        let document = &self.document;
        let is_new = self.protocol == Protocol::Tcp
            && !document.is_listed()
            && !document.has_ended.load(Relaxed)
            && self
                .link()
                .as_ref()
                .is_some_and(|link| link.job.is_bulk(at));
        if is_new {
            document.is_listed.store(true, Relaxed);
            document.taken_at.store(now, Relaxed);
            shared.open_jobs().put(self.job(0), None);
        }
        is_new
    }

    /// Lists or updates a job that has no server.
    pub(crate) fn list_waiting(&self, shared: &Shared, unread: u32, now: u32, at: Instant) {
        let job = self.job(unread);
        let waiting = WaitingJob {
            local: self.local,
            bytes: job.bytes,
            waited: at - self.began,
        };
        self.document.is_listed.store(true, Relaxed);
        self.document.taken_at.store(now, Relaxed);
        shared.open_jobs().put(job, Some(waiting));
    }

    /// Ends the wait of a job that has found a server. It may end before its next review.
    pub(crate) fn end_wait(&self, shared: &Shared) {
        if self.document.is_listed() {
            shared.open_jobs().put(self.job(0), None);
        }
    }

    /// Updates a listed session. Returns whether it needs another review.
    pub(crate) fn review_document(&self, shared: &Shared, now: u32, at: Instant) -> bool {
        let document = &self.document;
        // A paused session moves nothing, which says nothing about its document.
        let is_paused = !shared.gate().carries_sessions(at) || self.may_be_forgotten(shared, now);
        if !document.is_listed() || is_paused {
            return document.is_listed();
        }
        let link = self.link();
        let Some(link) = &*link else {
            return true;
        };
        let seen = self.delivery(link, now, at);
        if !seen.is_unfinished(true) {
            document.is_listed.store(false, Relaxed);
            shared.open_jobs().remove(self.id);
            return false;
        }
        let unread = link
            .sockets
            .socket(Side::Client)
            .map_or(0, StreamHandle::unread);
        let held = seen.held_bytes.saturating_sub(unread);
        let taken = (self.bytes(Side::Client) as u32).wrapping_sub(held);
        if document.taken.swap(taken, Relaxed) != taken || held == 0 {
            document.taken_at.store(now, Relaxed);
        }
        let waited =
            Duration::from_millis(now.wrapping_sub(document.taken_at.load(Relaxed)).into());
        let waiting = WaitingJob {
            local: self.local,
            bytes: u64::from(seen.held_bytes).min(self.job(unread).bytes),
            waited,
        };
        shared
            .open_jobs()
            .put(self.job(0), (waited >= RESPONSE_WAIT).then_some(waiting));
        true
    }

    /// Whether the client has been silent since this former owner's thaw.
    fn may_be_forgotten(&self, shared: &Shared, now: u32) -> bool {
        let gate = shared.gate();
        if !gate.is_finishing() {
            return false;
        }
        let at = shared.now();
        let sent_at = at.saturating_sub(self.timers.idle_for(Side::Client, now));
        gate.may_have_lost_client(at, sent_at)
    }

    /// The evidence of what has reached the server, and not of what the client has done.
    fn delivery(&self, link: &ServerLink, now: u32, at: Instant) -> SessionEvidence {
        let (client, server) = (
            link.sockets.socket(Side::Client),
            link.sockets.socket(Side::Server),
        );
        let queue = server.map(|socket| (socket.send_queue(), socket.hides_queued_bytes()));
        let is_complete = self.timers.is_half_closed(Side::Server);
        let queued = match queue {
            // After a reset, Windows does not tell what had arrived.
            Some((queue, true)) if queue.closed => 0,
            // A server that has replied may close without waiting for a last message.
            Some((queue, _))
                if is_complete && queue.bytes <= TRAILER && self.bytes(Side::Server) > 0 =>
            {
                0
            }
            Some((queue, _)) => queue.bytes.min(SEND_QUEUE_MAX),
            None => 0,
        };
        let unread = client.map_or(0, StreamHandle::unread);
        let unsent = self.document.unsent.load(Relaxed);
        SessionEvidence {
            held_bytes: queued.saturating_add(unread).saturating_add(unsent),
            has_client_closed: is_complete && self.bytes(Side::Client) > 0,
            ..self.evidence(link, now, at)
        }
    }

    /// Notes a document that the session's end has cut. Call it while the sockets are open. `raw_client`
    /// is set unless the client gets an HTTP error instead of a server.
    pub(crate) fn end_document(
        &self,
        shared: &Shared,
        reason: CloseReason,
        raw_client: impl FnOnce() -> Option<StreamHandle>,
        now: u32,
    ) {
        self.document.has_ended.store(true, Relaxed);
        let was_listed = self.document.is_listed();
        let is_forgotten = reason == CloseReason::ClientAbort && self.may_be_forgotten(shared, now);
        let reason = if is_forgotten {
            CloseReason::LeaseEnded
        } else {
            reason
        };
        if !was_listed && cause_of(reason).is_none() {
            return;
        }
        let at = shared.now();
        let was_waiting = shared.open_jobs().remove(self.id);
        let mut unread = 0;
        let cut_by = match &mut *self.link() {
            Some(link) => {
                self.record_traffic(link, at);
                let is_paused = is_forgotten || !shared.gate().carries_sessions(at);
                self.cut_by(
                    link,
                    reason,
                    Past {
                        was_listed,
                        was_waiting,
                        is_paused,
                    },
                    now,
                    at,
                )
            }
            None => raw_client().and_then(|client| {
                unread = client.unread();
                let seen = SessionEvidence::without_server(unread, client.peer_is_done());
                (was_listed || seen.is_job_without_server()).then_some(reason)
            }),
        };
        if let Some(reason) = cut_by.filter(|reason| cause_of(*reason).is_some()) {
            shared.open_jobs().note_ended(self.job(unread), reason);
        }
    }

    /// The reason to record, if the session ends with its document unfinished.
    fn cut_by(
        &self,
        link: &ServerLink,
        reason: CloseReason,
        past: Past,
        now: u32,
        at: Instant,
    ) -> Option<CloseReason> {
        let seen = self.delivery(link, now, at);
        let queue = link
            .sockets
            .socket(Side::Server)
            .map(StreamHandle::send_queue);
        let is_cut = match reason {
            // A client that has sent everything may leave. Its server can still fail after that.
            CloseReason::ClientAbort => {
                let has_failed = queue.is_some_and(|queue| queue.closed);
                let is_lost = seen.has_client_closed
                    && has_failed
                    && (seen.held_bytes > 0 || past.was_waiting);
                return is_lost.then_some(CloseReason::ServerAbort);
            }
            // A server that resets after its reply has had the whole document.
            CloseReason::ServerAbort => past.was_waiting || seen.is_upload_pending(past.was_listed),
            // The kernel delivers a complete upload by itself, unless its server takes nothing.
            CloseReason::LeaseEnded | CloseReason::Shutdown
                if seen.has_client_closed && queue.is_some_and(is_draining) =>
            {
                past.was_waiting || seen.server_silent_for >= RESPONSE_WAIT
            }
            _ => {
                seen.is_unfinished(past.was_listed)
                    || (past.was_listed && past.is_paused && !seen.has_client_closed)
            }
        };
        is_cut.then_some(reason)
    }
}

/// What was known of a session before its end.
#[derive(Clone, Copy)]
struct Past {
    was_listed: bool,
    was_waiting: bool,
    /// The lease has ended, so that the session may look idle.
    is_paused: bool,
}
