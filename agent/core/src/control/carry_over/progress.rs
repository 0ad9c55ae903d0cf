//! Judges whether a session of a former owner is delivering a job, is idle, or has stalled.

use crate::base::time::Instant;
use crate::routing::jobs::{BULK_BYTES, BULK_WINDOW};
use std::time::Duration;

/// A younger session may be a small job that is between two of its steps.
const YOUNG: Duration = Duration::from_secs(1);
/// How long a small request counts as a job while its response is missing.
const RESPONSE_WAIT: Duration = Duration::from_secs(10);
/// The idle time before keepalive probes. Without them, a network that drops the passed packets
/// would look like an idle client.
const PROBE_AFTER: Duration = Duration::from_secs(8);
/// Unanswered keepalive probes end a connection after the same time.
const STALL_MAX: Duration = PROBE_AFTER.saturating_mul(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Progress {
    Delivering,
    Idle,
    /// The client acknowledges nothing.
    Stalled,
}

/// What the proxy knows about a connected session.
#[derive(Clone, Copy, Debug, Default)]
pub struct Observation {
    pub age: Duration,
    /// See [`UploadMeter::is_bulk`](crate::routing::jobs::UploadMeter::is_bulk).
    pub is_bulk: bool,
    pub has_client_closed: bool,
    /// The bytes in both send queues.
    pub queued_bytes: u32,
    /// All bytes that the server has sent.
    pub downloaded: u64,
    /// The time since the client's last bytes, if the server has sent none after them.
    pub unanswered_for: Option<Duration>,
    /// The time since the client's last acknowledgement, while one is outstanding.
    pub client_silent_for: Duration,
}

/// Follows one session from the move, or from the end of a pause.
#[derive(Clone, Copy, Debug)]
pub struct ProgressWatch {
    /// When the client last owed no acknowledgement.
    heard_at: Instant,
    backlog_at: Option<Instant>,
    /// When the server last completed [`BULK_BYTES`], and its total then.
    download: (Option<Instant>, u64),
}

impl ProgressWatch {
    /// The keepalive time of the client's connection.
    pub const KEEPALIVE: Duration = PROBE_AFTER;

    pub const fn new(now: Instant, downloaded: u64) -> ProgressWatch {
        ProgressWatch {
            heard_at: now,
            backlog_at: None,
            download: (None, downloaded),
        }
    }

    pub fn review(&mut self, now: Instant, seen: Observation) -> Progress {
        if seen.client_silent_for.is_zero() {
            self.heard_at = now;
        }
        // The delivery of a complete upload no longer needs its client.
        if seen.client_silent_for.min(now - self.heard_at) >= STALL_MAX && !seen.has_client_closed {
            return Progress::Stalled;
        }
        if seen.downloaded >= self.download.1 + u64::from(BULK_BYTES) {
            self.download = (Some(now), seen.downloaded);
        }
        if seen.queued_bytes >= BULK_BYTES {
            self.backlog_at = Some(now);
        }
        // After the last bytes have left the queue, the receiver needs time to read and confirm them.
        let has_backlog = self.backlog_at.is_some_and(|at| now < at + BULK_WINDOW);
        let is_delivering = seen.age < YOUNG
            || seen.is_bulk
            || seen.has_client_closed
            || has_backlog
            || self.download.0.is_some_and(|at| now < at + RESPONSE_WAIT)
            || seen.unanswered_for.is_some_and(|time| time < RESPONSE_WAIT);
        if is_delivering {
            Progress::Delivering
        } else {
            Progress::Idle
        }
    }
}
