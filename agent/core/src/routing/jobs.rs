//! Decides whether a TCP session is a job. No other code does.
//!
//! ```text
//!   SessionEvidence --classify--> Activity --Occasion::waits_for--> Ruling
//! ```
//!
//! The same evidence is the same activity on every occasion. The occasions differ only in the
//! activities that they wait for, and in how long.

use crate::base::time::Instant;
use std::time::Duration;

/// This many bytes within [`BULK_WINDOW`] are a document, and not a poll.
pub const BULK_BYTES: u32 = 8 * 1024;
pub const BULK_WINDOW: Duration = Duration::from_secs(30);
/// A machine that acknowledges nothing for this long is dead, and not frozen for a snapshot.
pub const SILENCE_MAX: Duration = Duration::from_secs(12);
/// The interval between two reviews of a session whose server is down, or whose client has moved.
pub const REVIEW_EVERY: Duration = Duration::from_secs(1);
/// The keepalive time of a client's connection after a move of the VIP. Without the probes, a
/// network that drops the passed packets would look like an idle client.
pub const CLIENT_KEEPALIVE: Duration = Duration::from_secs(8);
/// Unanswered keepalive probes end a connection after the same time.
const CLIENT_SILENCE_MAX: Duration = CLIENT_KEEPALIVE.saturating_mul(2);
/// The time that a client gets for its first bytes.
pub const JOB_SHOWS_WITHIN: Duration = Duration::from_secs(1);
/// The time that a server gets for a reply, or for the next part of a download.
pub const RESPONSE_WAIT: Duration = Duration::from_secs(10);
/// A document without a reply or a FIN counts as delivered after this time. Some clients keep a raw
/// connection open for their next job.
const RECEIPT_WAIT: Duration = Duration::from_secs(300);
/// A small job moves some bytes at least this often.
const BLOCK_GAP_MAX: Duration = Duration::from_secs(2);
/// An older session of small blocks is probably a poller, which would keep a moved client on two
/// servers.
const SMALL_JOB_MAX: Duration = Duration::from_secs(10);
/// The longest wait for a session that may be a poller, which would never end. It counts from the
/// session's start for a dialogue, so that terminals on permanent connections delay nothing.
const POLLER_WAIT: Duration = Duration::from_secs(60);

const SLOT_SECONDS: u64 = 5;
/// One more than the window needs, because the newest slot has only begun.
const SLOTS: usize = (BULK_WINDOW.as_secs() / SLOT_SECONDS) as usize + 1;

/// Counts one side's recent bytes. It forgets them up to one slot late, and never early.
#[derive(Clone, Copy, Debug, Default)]
pub struct BulkMeter {
    /// Newest first. A slot saturates far above [`BULK_BYTES`].
    slots: [u16; SLOTS],
    newest: u32,
}

impl BulkMeter {
    pub fn record(&mut self, now: Instant, bytes: u64) {
        let slot = (now.saturating_since(Instant(0)).as_secs() / SLOT_SECONDS) as u32;
        let passed = (slot.saturating_sub(self.newest) as usize).min(SLOTS);
        self.slots.rotate_right(passed);
        self.slots[..passed].fill(0);
        self.slots[0] = self.slots[0].saturating_add(bytes.try_into().unwrap_or(u16::MAX));
        self.newest = self.newest.max(slot);
    }

    /// Whether [`BULK_BYTES`] have arrived within `window`, which is at most [`BULK_WINDOW`].
    pub fn is_bulk(mut self, now: Instant, window: Duration) -> bool {
        self.record(now, 0);
        let slots = (window.as_secs() / SLOT_SECONDS) as usize + 1;
        self.slots
            .into_iter()
            .take(slots)
            .map(u32::from)
            .sum::<u32>()
            >= BULK_BYTES
    }
}

/// What the proxy knows about one session.
#[derive(Clone, Copy, Debug, Default)]
pub struct SessionEvidence {
    pub age: Duration,
    /// The client has sent in bulk within [`BULK_WINDOW`].
    pub is_bulk_upload: bool,
    /// The server has done so within [`RESPONSE_WAIT`]. In a longer time, replies to polls add up.
    pub is_bulk_download: bool,
    /// The time since the client's last bytes, if the server has sent none after them.
    pub unanswered_for: Option<Duration>,
    /// The time since the server's last bytes, if the client has sent none after them.
    pub answered_for: Option<Duration>,
    pub has_client_closed: bool,
    /// The client has sent in bulk, at any time, and the server has sent nothing after that.
    pub is_upload_unanswered: bool,
    /// The client's bytes that no server has acknowledged.
    pub held_bytes: u32,
    /// Those bytes pile up: the server's window is closed, or more arrive while there is no server.
    pub is_backed_up: bool,
    /// The server's bytes that the client has not acknowledged.
    pub undelivered_bytes: u32,
    /// The time since each side's last acknowledgement, while one is outstanding.
    pub server_silent_for: Duration,
    pub client_silent_for: Duration,
}

impl SessionEvidence {
    /// The evidence of a client whose bytes are all unread.
    pub fn without_server(unread: u32, is_finished: bool) -> SessionEvidence {
        SessionEvidence {
            held_bytes: unread,
            has_client_closed: is_finished && unread > 0,
            ..SessionEvidence::default()
        }
    }

    /// Such a session has relayed nothing, so one look decides, at any time.
    pub fn is_job_without_server(&self) -> bool {
        JobWatch::default().review(Instant::ZERO, Occasion::NoServer, self) == Ruling::Job
    }

    /// Whether no occasion would wait for the session, as far as one look shows.
    pub fn is_idle(&self) -> bool {
        JobWatch::default().classify(Instant::ZERO, self) == Activity::Idle
    }

    /// Whether a reset would truncate a document, in either direction. `was_unfinished` is the previous
    /// answer, which lasts while the server takes nothing.
    pub fn is_unfinished(&self, was_unfinished: bool) -> bool {
        let is_bulk = (self.is_bulk_upload && !self.has_client_closed) || self.is_bulk_download;
        self.is_upload_pending(was_unfinished)
            || (is_bulk && self.has_moved_within(BLOCK_GAP_MAX))
            || self.undelivered_bytes >= BULK_BYTES
    }

    /// Whether the server has neither received a document's end nor replied to its last bytes.
    pub fn is_upload_pending(&self, was_unfinished: bool) -> bool {
        if self.held_bytes > 0 {
            self.is_bulk_upload || self.has_client_closed || was_unfinished
        } else {
            let is_unanswered = self.is_bulk_upload && self.unanswered_for.is_some();
            !self.has_client_closed && (is_unanswered || self.awaits_receipt())
        }
    }

    fn awaits_receipt(&self) -> bool {
        self.is_upload_unanswered && self.has_moved_within(RECEIPT_WAIT)
    }

    fn has_moved_within(&self, time: Duration) -> bool {
        let idle_for = self.unanswered_for.or(self.answered_for);
        idle_for.is_some_and(|idle_for| idle_for < time)
    }

    /// Whether bytes still flow, or wait only for the client.
    fn is_flowing(&self) -> bool {
        (self.has_moved_within(BLOCK_GAP_MAX) && self.server_silent_for < BLOCK_GAP_MAX)
            || self.undelivered_bytes >= BULK_BYTES
    }
}

/// What the kernel knows about a connection to a local port. Windows tells nothing.
#[derive(Clone, Copy, Debug)]
pub struct LocalTraffic {
    pub idle_for: Duration,
    /// In both directions.
    pub bytes: u64,
}

/// Whether a connection to a local port is a job. No proxy sees who has sent last, so any recent
/// byte may await a reply.
pub fn is_local_job(traffic: Option<LocalTraffic>) -> bool {
    traffic.is_none_or(|traffic| traffic.idle_for < RESPONSE_WAIT)
}

/// Whether such a job has turned out to be a poller, which would never end.
pub fn is_local_poller(now: Instant, watched_since: Instant, meter: BulkMeter) -> bool {
    now >= watched_since + POLLER_WAIT && !meter.is_bulk(now, BULK_WINDOW)
}

/// Asks a node for the jobs that its proxy forwards to the sender's machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobQuery {
    /// A younger session began after the machine had announced its shutdown.
    pub min_age: Duration,
    /// The ports of a hung service, if the sender wants to restart that instead.
    pub hung_ports: Option<std::collections::BTreeSet<u16>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct JobCount {
    pub jobs: u64,
    /// Those of them that have stopped moving.
    pub stalled: u64,
}

/// What a session is doing. The first that applies counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Activity {
    /// The client sends a document. It may count that as printed in spite of a reset.
    Uploading,
    Downloading,
    /// An earlier document has no reply yet. It may still lie in the buffers of a busy server.
    AwaitingReceipt,
    /// A small request has no reply yet, or the first one is still to come.
    Requesting,
    /// A small request has just been answered. This is a small job between two blocks, or a poller.
    Conversing,
    Idle,
}

/// Why a session would end unless it is a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// No server has taken the session.
    NoServer,
    /// Its server is down, warms up or seems dead, with `on_down = "finish"`.
    ServerDown,
    /// Its server is up, but the client has moved to another.
    ClientMoved,
    /// The VIP has moved, and the former owner wants to stop or to enter maintenance.
    VipMoved,
    /// The server's machine or the VIP owner wants to stop, and the session's path is unchanged.
    Stop,
}

impl Occasion {
    /// Whether the occasion still waits for an activity. Its caller may have a limit of its own.
    fn waits_for(self, activity: Activity, waited: Duration, seen: &SessionEvidence) -> bool {
        match (self, activity) {
            (_, Activity::Idle) => false,
            // A server that takes no new connection may just be busy.
            (_, Activity::Uploading) => true,
            // Any other client sees the reset and connects again, so a poller leaves at once.
            (Occasion::NoServer | Occasion::ServerDown, _) => false,
            // The client may have moved because the machine is silent, and must not wait there.
            (Occasion::ClientMoved, _) if !seen.is_flowing() => false,
            (Occasion::ClientMoved, Activity::Downloading) => waited < POLLER_WAIT,
            (Occasion::ClientMoved, _) => seen.age < SMALL_JOB_MAX,
            (Occasion::VipMoved | Occasion::Stop, Activity::Conversing) => {
                waited < SMALL_JOB_MAX || seen.age < POLLER_WAIT
            }
            (Occasion::VipMoved | Occasion::Stop, _) => true,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    Job,
    NoJob,
    /// The side that the occasion puts in doubt acknowledges nothing.
    Stalled,
}

/// Follows one session from its first review.
#[derive(Clone, Copy, Debug, Default)]
pub struct JobWatch {
    /// The occasion of the last review, and since when it applies.
    occasion: Option<(Occasion, Instant)>,
    upload_backlog_until: Instant,
    download_backlog_until: Instant,
    /// When the client last owed no acknowledgement.
    client_heard_at: Instant,
    was_server_silent: bool,
}

impl JobWatch {
    pub fn review(&mut self, now: Instant, occasion: Occasion, seen: &SessionEvidence) -> Ruling {
        self.occasion.take_if(|(last, _)| *last != occasion);
        let (_, began) = *self.occasion.get_or_insert((occasion, now));
        let activity = self.classify(now, seen);

        // After a pause, the last acknowledgement is old for one round trip, so it takes two reviews
        // to prove the server's silence.
        let is_server_silent = occasion == Occasion::ServerDown
            && seen.held_bytes > 0
            && seen.server_silent_for >= SILENCE_MAX;
        let is_server_dead = is_server_silent && self.was_server_silent;
        self.was_server_silent = is_server_silent;

        if seen.client_silent_for.is_zero() || now == began {
            self.client_heard_at = now;
        }
        // The delivery of a complete upload no longer needs its client.
        let is_client_lost = occasion == Occasion::VipMoved
            && !seen.has_client_closed
            && seen.client_silent_for.min(now - self.client_heard_at) >= CLIENT_SILENCE_MAX;

        if is_server_dead || is_client_lost {
            Ruling::Stalled
        } else if occasion.waits_for(activity, now - began, seen) {
            Ruling::Job
        } else {
            Ruling::NoJob
        }
    }

    fn classify(&mut self, now: Instant, seen: &SessionEvidence) -> Activity {
        // A few bytes that are merely in flight are a poll. After the last bytes of a backlog, the
        // receiver needs time to read and confirm them, although they may have been sent long ago.
        if seen.held_bytes >= BULK_BYTES || (seen.held_bytes > 0 && seen.is_backed_up) {
            self.upload_backlog_until = now + BULK_WINDOW;
        } else if seen.undelivered_bytes >= BULK_BYTES {
            self.download_backlog_until = now + BULK_WINDOW;
        }
        let is_downloading = seen.is_bulk_download && seen.has_moved_within(RESPONSE_WAIT);
        let awaits_reply = seen.unanswered_for.is_some_and(|time| time < RESPONSE_WAIT);
        if seen.is_bulk_upload || seen.has_client_closed || now < self.upload_backlog_until {
            Activity::Uploading
        } else if is_downloading || now < self.download_backlog_until {
            Activity::Downloading
        } else if seen.awaits_receipt() {
            Activity::AwaitingReceipt
        } else if awaits_reply || seen.age < JOB_SHOWS_WITHIN {
            Activity::Requesting
        } else if seen.has_moved_within(BLOCK_GAP_MAX) {
            Activity::Conversing
        } else {
            Activity::Idle
        }
    }
}

#[cfg(test)]
mod tests;
