//! Collects the evidence by which [`ha_core::routing::jobs`] judges a session.

use super::side::Side;
use super::timers::Sockets;
use crate::tcp::state::StreamHandle;
use ha_core::base::time::Instant;
use ha_core::routing::jobs::{BULK_BYTES, Evidence, JobWatch, SILENCE_MAX, UploadMeter};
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

    pub(super) fn is_due(&self) -> bool {
        self.is_server_down.load(Relaxed) || self.has_client_moved.load(Relaxed)
    }
}

/// The client's upload.
#[derive(Debug, Default)]
pub(super) struct Job {
    meter: UploadMeter,
    /// The client's bytes that `meter` has seen.
    metered: u64,
    /// The client has sent in bulk, and has sent last. This stands in for a hidden send queue.
    is_unanswered: bool,
    /// The server's socket has the shorter keepalive time of a server that is down.
    probes_often: bool,
    /// Boxed, because few sessions ever need it.
    watch: Option<Box<JobWatch>>,
}

impl Job {
    pub(super) fn for_next_server(self) -> Job {
        Job {
            watch: None,
            probes_often: false,
            ..self
        }
    }

    /// Records the total of the client's bytes, and the side that has sent last.
    pub(super) fn record(&mut self, now: Instant, uploaded: u64, last_sender: Side) {
        self.meter.record(now, uploaded - self.metered);
        self.metered = uploaded;
        self.is_unanswered =
            last_sender == Side::Client && (self.is_unanswered || self.meter.is_bulk(now));
    }

    pub(super) fn is_bulk(&self, now: Instant) -> bool {
        self.meter.is_bulk(now)
    }

    /// The client's bytes that the server has not acknowledged.
    pub(super) fn held_bytes(&self, server: &StreamHandle) -> u32 {
        let queued = server.send_queue().bytes;
        if server.hides_queued_bytes() && self.is_unanswered {
            queued.max(BULK_BYTES)
        } else {
            queued
        }
    }

    /// Whether the session continues until its next check.
    pub(super) fn continues(
        &mut self,
        now: Instant,
        departure: &Departure,
        sockets: &Sockets,
    ) -> bool {
        let Some(server) = sockets.socket(Side::Server) else {
            return true;
        };
        let is_server_down = departure.is_server_down.load(Relaxed);
        if std::mem::replace(&mut self.probes_often, is_server_down) != is_server_down {
            // While no bytes are outstanding, only keepalive probes can find a dead machine.
            let usual = sockets.keepalive(Side::Server);
            server.keep_alive(if is_server_down {
                usual.min(SILENCE_MAX)
            } else {
                usual
            });
        }
        if !departure.is_due() {
            self.watch = None;
            return true;
        }
        let held_bytes = self.held_bytes(server);
        let watch = self
            .watch
            .get_or_insert_with(|| Box::new(JobWatch::new(now)));
        let silence = server.silent_for();
        let seen = Evidence {
            is_server_down,
            is_bulk: self.meter.is_bulk(now),
            has_client_closed: sockets
                .socket(Side::Client)
                .is_some_and(StreamHandle::peer_is_done),
            held_bytes,
            is_window_closed: silence == Some(Duration::ZERO),
            silent_for: silence.unwrap_or_default(),
        };
        watch.continues(now, seen)
    }
}
