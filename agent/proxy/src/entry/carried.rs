//! Reviews a session after a move of the VIP or before a stop, and describes it for other nodes.

use super::{SessionEntry, Side};
use ha_core::base::time::Instant;
use ha_core::control::carry_over::CarriedSession;
use ha_core::control::emptying::{OpenSession, Path, SessionState};
use ha_core::routing::close::CloseReason;
use ha_core::routing::jobs::{CLIENT_KEEPALIVE, JOB_SHOWS_WITHIN, Occasion, Ruling};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};

/// What the last review has found.
#[derive(Debug, Default)]
pub(super) struct LastReview {
    is_idle: AtomicBool,
    is_unanswered: AtomicBool,
    /// The client's bytes at that time, modulo 2³².
    bytes_in: AtomicU32,
}

impl SessionEntry {
    /// A session whose client has sent since its last review may have begun a job.
    pub(crate) fn state(&self) -> SessionState {
        let review = &self.last_review;
        let has_sent = review.bytes_in.load(Relaxed) != self.bytes(Side::Client) as u32;
        if has_sent || !review.is_idle.load(Relaxed) {
            SessionState::Job
        } else if review.is_unanswered.load(Relaxed) {
            SessionState::Unanswered
        } else {
            SessionState::Idle
        }
    }

    pub(crate) fn carried(&self) -> CarriedSession {
        let is_job = !self.last_review.is_idle.load(Relaxed);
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

    /// `None` for a UDP flow.
    pub(crate) fn open_session(&self) -> Option<OpenSession> {
        let state = self.state();
        Some(OpenSession {
            connection: self.connection()?,
            path: Path::Proxy,
            // An idle HTTP session chooses a server for its next request.
            server: if state == SessionState::Job {
                self.server()
            } else {
                self.held_server()
            },
            began: Some(self.began),
            state,
            bytes_in: self.bytes(Side::Client),
            progress: self.progress(),
        })
    }

    /// Sets whether the session waits for a slot or for a server.
    pub(crate) fn set_dispatching(&self, is_dispatching: bool) {
        self.is_dispatching.store(is_dispatching, Relaxed);
    }

    /// Returns the reason to end a session that has stalled. `now` is `at` on the worker's clock.
    pub(crate) fn review(&self, occasion: Occasion, now: u32, at: Instant) -> Option<CloseReason> {
        let mut is_unanswered = false;
        let ruling = match &mut *self.link() {
            Some(link) => {
                self.record_traffic(link, at);
                if occasion == Occasion::VipMoved {
                    link.sockets.probe_client(Some(CLIENT_KEEPALIVE));
                }
                let seen = self.evidence(link, now, at);
                is_unanswered = seen.unanswered_for.is_some();
                let watch = link.job.after_move.get_or_insert_default();
                watch.review(at, occasion, &seen)
            }
            // A session that has asked for no server by then is an idle HTTP connection.
            None if at < self.began + JOB_SHOWS_WITHIN => Ruling::Job,
            None => Ruling::NoJob,
        };
        let is_idle = ruling == Ruling::NoJob && !self.is_dispatching.load(Relaxed);
        let review = &self.last_review;
        review.is_unanswered.store(is_unanswered, Relaxed);
        review.is_idle.store(is_idle, Relaxed);
        review
            .bytes_in
            .store(self.bytes(Side::Client) as u32, Relaxed);
        (ruling == Ruling::Stalled).then_some(CloseReason::LeaseEnded)
    }

    /// Call when the session pauses, or this node has regained the VIP.
    pub(crate) fn stop_reviews(&self) {
        self.last_review.is_idle.store(false, Relaxed);
        if let Some(link) = &mut *self.link() {
            link.sockets.probe_client(None);
            link.job.after_move = None;
        }
    }
}
