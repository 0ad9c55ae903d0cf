//! Collects the evidence by which [`ha_core::routing::jobs`] judges a session.

use super::{ServerLink, SessionEntry, Side};
use crate::tcp::state::StreamHandle;
use ha_core::base::time::Instant;
use ha_core::routing::jobs::{
    BULK_BYTES, BULK_WINDOW, BulkMeter, JOB_SHOWS_WITHIN, JobWatch, Occasion, RESPONSE_WAIT,
    Ruling, SILENCE_MAX, SessionEvidence,
};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// Why `on_down = "finish"` applies to a session. Any worker may set a reason.
#[derive(Debug, Default)]
pub(crate) struct Departure {
    is_server_down: AtomicBool,
    has_client_moved: AtomicBool,
}

impl Departure {
    /// Returns whether that is a change.
    pub(crate) fn set_server_down(&self, is_down: bool) -> bool {
        self.is_server_down.swap(is_down, Relaxed) != is_down
    }

    /// Returns whether that is a change.
    pub(crate) fn set_client_moved(&self) -> bool {
        !self.has_client_moved.swap(true, Relaxed)
    }

    pub(super) fn clear(&self) {
        self.is_server_down.store(false, Relaxed);
        self.has_client_moved.store(false, Relaxed);
    }

    pub(super) fn occasion(&self) -> Option<Occasion> {
        if self.is_server_down.load(Relaxed) {
            return Some(Occasion::ServerDown);
        }
        self.has_client_moved
            .load(Relaxed)
            .then_some(Occasion::ClientMoved)
    }
}

/// A session's recent traffic.
#[derive(Debug, Default)]
pub(super) struct Job {
    upload: BulkMeter,
    download: BulkMeter,
    /// The totals of the client and the server that the meters have seen.
    metered: [u64; 2],
    /// The client has sent in bulk, and has sent last. This stands in for a hidden send queue.
    is_unanswered: bool,
    /// The server's socket has the shorter keepalive time of a server that is down.
    probes_often: bool,
    /// Boxed, because few sessions ever need it.
    watch: Option<Box<JobWatch>>,
    /// It outlasts a server connection, or each HTTP request would begin a former owner's wait again.
    pub(super) after_move: Option<Box<JobWatch>>,
}

impl Job {
    pub(super) fn for_next_server(self) -> Job {
        Job {
            watch: None,
            probes_often: false,
            ..self
        }
    }

    /// Whether either side has recently sent in bulk.
    pub(super) fn is_bulk(&self, now: Instant) -> bool {
        self.upload.is_bulk(now, BULK_WINDOW) || self.download.is_bulk(now, RESPONSE_WAIT)
    }

    pub(super) const fn is_unanswered(&self) -> bool {
        self.is_unanswered
    }

    /// Records the totals of the client and the server, and the side that has sent last.
    pub(super) fn record(&mut self, now: Instant, totals: [u64; 2], last_sender: Side) {
        self.upload.record(now, totals[0] - self.metered[0]);
        self.download.record(now, totals[1] - self.metered[1]);
        self.metered = totals;
        self.is_unanswered = last_sender == Side::Client
            && (self.is_unanswered || self.upload.is_bulk(now, BULK_WINDOW));
    }
}

impl SessionEntry {
    /// `now` is `at` on the worker's clock.
    pub(super) fn evidence(&self, link: &ServerLink, now: u32, at: Instant) -> SessionEvidence {
        let client = link.sockets.socket(Side::Client);
        let server = link.sockets.socket(Side::Server);
        let mut held_bytes = server.map_or(0, |socket| socket.send_queue().bytes);
        if link.job.is_unanswered && server.is_some_and(StreamHandle::hides_queued_bytes) {
            held_bytes = held_bytes.max(BULK_BYTES);
        }
        let server_silence = server.and_then(StreamHandle::silent_for);
        SessionEvidence {
            has_client_closed: client.is_some_and(StreamHandle::peer_is_done),
            held_bytes,
            is_backed_up: server_silence == Some(Duration::ZERO),
            undelivered_bytes: client.map_or(0, StreamHandle::unacknowledged),
            server_silent_for: server_silence.unwrap_or_default(),
            client_silent_for: client
                .and_then(StreamHandle::silent_for)
                .unwrap_or_default(),
            ..self.traffic(link, now, at)
        }
    }

    /// The part of the evidence that costs no system call.
    fn traffic(&self, link: &ServerLink, now: u32, at: Instant) -> SessionEvidence {
        let sender = self.bytes.last_sender();
        let idle_for = self.timers.idle_for(sender, now);
        SessionEvidence {
            age: at - self.began,
            is_bulk_upload: link.job.upload.is_bulk(at, BULK_WINDOW),
            is_bulk_download: link.job.download.is_bulk(at, RESPONSE_WAIT),
            unanswered_for: (sender == Side::Client).then_some(idle_for),
            answered_for: (sender == Side::Server && self.bytes(sender) > 0).then_some(idle_for),
            has_client_closed: self.timers.is_half_closed(Side::Server),
            is_upload_unanswered: link.job.is_unanswered,
            ..SessionEvidence::default()
        }
    }

    /// Whether the session may carry a job. Any thread may ask. A backlog shows as a listed document.
    pub(crate) fn is_busy(&self, now: u32, at: Instant) -> bool {
        if self.document.is_listed() || self.is_dispatching.load(Relaxed) {
            return true;
        }
        match &*self.link() {
            Some(link) => !self.traffic(link, now, at).is_idle(),
            None => at < self.began + JOB_SHOWS_WITHIN,
        }
    }

    /// Applies `on_down = "finish"`. Returns whether the session continues until its next check.
    pub(super) fn continues(&self, link: &mut ServerLink, now: u32, at: Instant) -> bool {
        let Some(server) = link.sockets.socket(Side::Server) else {
            return true;
        };
        let occasion = self.departure.occasion();
        let is_server_down = occasion == Some(Occasion::ServerDown);
        if std::mem::replace(&mut link.job.probes_often, is_server_down) != is_server_down {
            // While no bytes are outstanding, only keepalive probes can find a dead machine.
            let mut keepalive = link.sockets.keepalive(Side::Server);
            if is_server_down {
                keepalive = keepalive.min(SILENCE_MAX);
            }
            server.keep_alive(keepalive);
        }
        let Some(occasion) = occasion else {
            link.job.watch = None;
            return true;
        };
        let seen = self.evidence(link, now, at);
        let watch = link.job.watch.get_or_insert_default();
        watch.review(at, occasion, &seen) == Ruling::Job
    }
}
