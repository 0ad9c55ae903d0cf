//! Collects the evidence by which a former owner judges the progress of a session.

use super::{ServerLink, SessionEntry, Side};
use ha_core::base::time::Instant;
use ha_core::control::carry_over::{CarriedSession, Observation, Progress, ProgressWatch};
use ha_core::routing::close::CloseReason;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// A session that has asked for no server by then is an idle HTTP connection.
const FIRST_REQUEST: Duration = Duration::from_secs(1);

impl SessionEntry {
    pub(crate) fn carried(&self) -> CarriedSession {
        let is_job = !self.is_idle.load(Relaxed);
        CarriedSession {
            client: self.client(),
            server: self.server(),
            uses_slot: self.held_server().is_some() || self.is_dispatching.load(Relaxed),
            is_job,
            started: self.started,
            bytes_in: self.bytes(Side::Client),
            bytes_out: self.bytes(Side::Server),
        }
    }

    /// Sets whether the session waits for a slot or for a server.
    pub(crate) fn set_dispatching(&self, is_dispatching: bool) {
        self.is_dispatching.store(is_dispatching, Relaxed);
    }

    /// Returns the reason to end a session that has stalled. `now` is `at` on the worker's clock.
    pub(crate) fn review_progress(&self, now: u32, at: Instant) -> Option<CloseReason> {
        let progress = match &mut *self.link() {
            Some(link) => {
                self.record_upload(link, at);
                link.sockets.probe_client(Some(ProgressWatch::KEEPALIVE));
                let seen = self.observe(link, now, at);
                let watch = link
                    .progress
                    .get_or_insert_with(|| Box::new(ProgressWatch::new(at, seen.downloaded)));
                watch.review(at, seen)
            }
            None if at < self.began + FIRST_REQUEST => Progress::Delivering,
            None => Progress::Idle,
        };
        self.is_idle.store(
            progress == Progress::Idle && !self.is_dispatching.load(Relaxed),
            Relaxed,
        );
        (progress == Progress::Stalled).then_some(CloseReason::LeaseEnded)
    }

    /// Call when the session pauses, or this node has regained the VIP.
    pub(crate) fn stop_reviews(&self) {
        self.is_idle.store(false, Relaxed);
        if let Some(link) = &mut *self.link() {
            link.sockets.probe_client(None);
            link.progress = None;
        }
    }

    fn observe(&self, link: &ServerLink, now: u32, at: Instant) -> Observation {
        let client = link.sockets.socket(Side::Client);
        let server = link.sockets.socket(Side::Server);
        let to_client = client.map_or(0, |socket| socket.unacknowledged());
        let to_server = server.map_or(0, |socket| link.job.held_bytes(socket));
        Observation {
            age: at - self.began,
            is_bulk: link.job.is_bulk(at),
            has_client_closed: client.is_some_and(|socket| socket.peer_is_done()),
            queued_bytes: to_client.saturating_add(to_server),
            downloaded: self.bytes(Side::Server),
            unanswered_for: (self.bytes.last_sender() == Side::Client)
                .then(|| self.timers.idle_for(Side::Client, now)),
            client_silent_for: client
                .and_then(|socket| socket.silent_for())
                .unwrap_or_default(),
        }
    }
}
