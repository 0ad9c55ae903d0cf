//! Decides whether a server has answered a session's first request, and which of those results the
//! controller hears of.
//!
//! ```text
//!   session --ReplyWatch--> Outcome --ReplyFilter--> Exchange --> the controller's evidence
//! ```
//!
//! Later requests prove no hang, because a protocol may leave them unanswered on purpose.

use crate::base::id::ServerId;
use crate::base::time::Instant;
use crate::model::{Frontend, Protocol};
use crate::routing::close::CloseReason;
use crate::routing::connects::{PORTS_MAX, REPEAT_AFTER};
use crate::routing::jobs::SessionEvidence;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

/// A client that closes sooner has not waited for a reply, or may still be reading.
const PATIENCE_MIN: Duration = Duration::from_secs(2);
/// Longer than a slow report or an ordinary long poll.
pub const OVERDUE_AFTER: Duration = Duration::from_secs(60);
/// Raw printing has no replies of its own. A printer that sends its status stops when it lacks paper.
pub(crate) const RAW_PRINTING: RangeInclusive<u16> = 9100..=9102;
/// Limits the reports of one kind for each port within [`REPEAT_AFTER`].
const REPORTS_MAX: usize = 4;

/// Whether the replies on a frontend's TCP port are watched. A wide range would need too much memory.
pub(super) fn is_watched(frontend: &Frontend, port: u16) -> bool {
    let mut ranges = frontend.listeners.iter();
    let range = ranges.find(|range| range.contains(Protocol::Tcp, port));
    !RAW_PRINTING.contains(&port)
        && range.is_some_and(|range| usize::from(range.last - range.first) < PORTS_MAX)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Answered,
    /// The request has ended without a byte.
    Failed,
    /// Its client still waits after [`OVERDUE_AFTER`].
    Overdue,
    /// An overdue request has got its reply after all.
    AnsweredLate,
}

/// Follows one server connection until its first reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplyWatch {
    /// The client has closed its side with the request, and may still be reading.
    has_closed_early: bool,
    is_overdue: bool,
    has_ended: bool,
}

impl ReplyWatch {
    pub const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Call about once a second from the request until the watch has ended.
    pub fn review(&mut self, seen: &SessionEvidence) -> Option<Outcome> {
        let waited = seen.unanswered_for.filter(|_| !self.has_ended)?;
        self.has_closed_early |= seen.has_client_closed && waited < PATIENCE_MIN;
        let has_given_up = seen.has_client_closed && !self.has_closed_early;
        // The FIN of a client that has just given up may still be in flight.
        let is_unacknowledged = waited >= PATIENCE_MIN && seen.held_bytes > 0 && !has_given_up;
        // A document may take long to convert, and a machine that acknowledges nothing is silent.
        if seen.is_bulk_upload || is_unacknowledged {
            self.has_ended = true;
            return None;
        }
        if has_given_up {
            self.has_ended = true;
            return Some(Outcome::Failed);
        }
        let is_news = waited >= OVERDUE_AFTER && !self.is_overdue;
        self.is_overdue |= is_news;
        is_news.then_some(Outcome::Overdue)
    }

    /// A reply that comes after its client has given up proves nothing.
    pub const fn on_reply(&mut self) -> Option<Outcome> {
        match (
            std::mem::replace(&mut self.has_ended, true),
            self.is_overdue,
        ) {
            (true, _) => None,
            (false, true) => Some(Outcome::AnsweredLate),
            (false, false) => Some(Outcome::Answered),
        }
    }

    /// [`CloseReason::Finished`] stands for the server's orderly close.
    pub fn on_end(&mut self, reason: CloseReason, seen: &SessionEvidence) -> Option<Outcome> {
        let was_open = !std::mem::replace(&mut self.has_ended, true);
        let waited = seen.unanswered_for.filter(|_| was_open)?;
        let has_waited = waited >= PATIENCE_MIN;
        let has_failed = match reason {
            CloseReason::ServerAbort => true,
            // A client that closes with its message expects no reply.
            CloseReason::Finished => {
                !self.has_closed_early && (has_waited || !seen.has_client_closed)
            }
            CloseReason::ClientAbort
            | CloseReason::ClientGone
            | CloseReason::ClientTimeout
            | CloseReason::ServerTimeout => has_waited && seen.held_bytes == 0,
            _ => false,
        };
        (has_failed && !seen.is_bulk_upload).then_some(Outcome::Failed)
    }
}

/// What has become of one session's first request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exchange {
    pub server: ServerId,
    /// The server's port.
    pub port: u16,
    /// The address to which the client has connected.
    pub local: SocketAddr,
    pub client: IpAddr,
    pub outcome: Outcome,
    /// When a failed request was sent, or the connection of a reply was opened.
    pub began: Instant,
}

/// Passes on a sample of one server's exchanges.
#[derive(Debug, Default)]
pub struct ReplyFilter(BTreeMap<u16, Window>);

/// One port's reports within [`REPEAT_AFTER`], each with whether it was a trial.
#[derive(Debug, Default)]
struct Window {
    until: Instant,
    reports: Vec<(IpAddr, (Outcome, bool))>,
}

impl ReplyFilter {
    /// Whether the controller should hear of the exchange. Trials have their own limit, so that the
    /// clients of a busy server do not hide them.
    pub fn admits(&mut self, now: Instant, seen: &Exchange, is_trial: bool) -> bool {
        let window = self.0.entry(seen.port).or_default();
        if now >= window.until {
            window.until = now + REPEAT_AFTER;
            window.reports.clear();
        }
        let report = (seen.client, (seen.outcome, is_trial));
        let alike = window.reports.iter().filter(|(_, kind)| *kind == report.1);
        let is_news = alike.count() < REPORTS_MAX && !window.reports.contains(&report);
        window.reports.extend(is_news.then_some(report));
        is_news
    }
}

#[cfg(test)]
mod tests;
