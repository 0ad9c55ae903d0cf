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
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A reply within this time is prompt, and a client that leaves sooner has not waited for one.
pub const PROMPT: Duration = Duration::from_secs(2);
pub const UNANSWERED_AFTER: Duration = Duration::from_secs(15);
/// Raw printing has no replies of its own. A printer that sends its status stops when it lacks paper.
pub(super) const RAW_PRINTING: RangeInclusive<u16> = 9100..=9102;
/// Limits the reported failures of a port within [`REPEAT_AFTER`].
const FAILURES_MAX: usize = 16;

/// Whether the replies on a frontend's TCP port are watched. A wide range would need too much memory.
pub(super) fn is_watched(frontend: &Frontend, port: u16) -> bool {
    let mut ranges = frontend.listeners.iter();
    let range = ranges.find(|range| range.contains(Protocol::Tcp, port));
    !RAW_PRINTING.contains(&port)
        && range.is_some_and(|range| usize::from(range.last - range.first) < PORTS_MAX)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Prompt,
    /// The first reply took longer than [`PROMPT`].
    Slow,
    /// The client has waited for longer than [`UNANSWERED_AFTER`], and has then got its reply.
    LongPoll,
    /// The server has sent bytes that say nothing about its speed.
    Bytes,
    /// Both sides have closed, so the protocol needs no reply.
    OneWay,
    /// The request was sent this long ago.
    Unanswered(Duration),
}

/// Follows one server connection until its first reply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReplyWatch {
    #[default]
    Waiting,
    /// The client has closed its side with the request, and may still be reading.
    Sent,
    Slow {
        may_give_up: bool,
    },
    /// The request counts as unanswered, and its client still waits.
    Overdue,
    Ended,
}

impl ReplyWatch {
    /// Call about once a second from the request until the watch has ended.
    pub fn review(&mut self, seen: &SessionEvidence) -> Option<Outcome> {
        let waited = seen.unanswered_for?;
        // The FIN of a client that has just given up may still be in flight.
        let is_closing = seen.has_client_closed && *self != Self::Sent;
        let is_unacknowledged = waited >= PROMPT && seen.held_bytes > 0 && !is_closing;
        // A document may take long to convert, and a machine that acknowledges nothing is silent.
        let is_exempt = seen.is_bulk_upload || is_unacknowledged;
        let may_give_up = match *self {
            Self::Ended => return None,
            Self::Overdue if !seen.has_client_closed => return None,
            Self::Waiting if !is_exempt => true,
            Self::Sent if !is_exempt => false,
            Self::Slow { may_give_up } if !is_exempt => may_give_up,
            _ => {
                *self = Self::Ended;
                return None;
            }
        };
        if waited < PROMPT {
            if seen.has_client_closed {
                *self = Self::Sent;
            }
            return None;
        }
        if may_give_up && seen.has_client_closed {
            *self = Self::Ended;
        } else if waited >= UNANSWERED_AFTER {
            *self = Self::Overdue;
        } else {
            *self = Self::Slow { may_give_up };
            return None;
        }
        Some(Outcome::Unanswered(waited))
    }

    pub const fn on_reply(&mut self) -> Outcome {
        match std::mem::replace(self, Self::Ended) {
            Self::Waiting | Self::Sent => Outcome::Prompt,
            Self::Slow { .. } => Outcome::Slow,
            Self::Overdue => Outcome::LongPoll,
            Self::Ended => Outcome::Bytes,
        }
    }

    pub fn on_end(&mut self, reason: CloseReason, seen: &SessionEvidence) -> Option<Outcome> {
        if matches!(
            std::mem::replace(self, Self::Ended),
            Self::Overdue | Self::Ended
        ) {
            return None;
        }
        let waited = seen.unanswered_for?;
        let is_unanswered = match reason {
            CloseReason::Finished => return Some(Outcome::OneWay),
            CloseReason::ServerAbort => true,
            CloseReason::ClientAbort
            | CloseReason::ClientGone
            | CloseReason::ClientTimeout
            | CloseReason::ServerTimeout => waited >= PROMPT && seen.held_bytes == 0,
            _ => false,
        };
        (is_unanswered && !seen.is_bulk_upload).then_some(Outcome::Unanswered(waited))
    }
}

/// One session's outcome, with what the filter has held back on that port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exchange {
    pub server: ServerId,
    /// The server's port.
    pub port: u16,
    pub client: IpAddr,
    pub outcome: Outcome,
    /// The prompt replies since the port's last report.
    pub prompt: u32,
    /// When the port last sent a byte to anyone.
    pub replied_at: Instant,
}

/// The recent outcomes of one server's ports.
#[derive(Debug, Default)]
pub struct ReplyFilter(BTreeMap<u16, Port>);

#[derive(Debug, Default)]
struct Port {
    prompt: u32,
    replied_at: Instant,
    next_reply_at: Instant,
    /// The clients whose last report was no prompt reply, with its time. The oldest comes first.
    failed: Vec<(IpAddr, Instant)>,
}

impl ReplyFilter {
    /// Records an outcome, and returns the report if one is due.
    pub fn admit(
        &mut self,
        now: Instant,
        (server, port): (ServerId, u16),
        client: IpAddr,
        outcome: Outcome,
    ) -> Option<Exchange> {
        let known = self.0.entry(port).or_default();
        known.record(now, client, outcome).then(|| Exchange {
            server,
            port,
            client,
            outcome,
            prompt: std::mem::take(&mut known.prompt),
            replied_at: known.replied_at,
        })
    }
}

impl Port {
    fn record(&mut self, now: Instant, client: IpAddr, outcome: Outcome) -> bool {
        let earlier = self.failed.iter().position(|(other, _)| *other == client);
        let is_full = self.failed.len() == FAILURES_MAX;
        // A report replaces the client's last one or the oldest, but only once that has aged.
        let replaced = earlier.or(is_full.then_some(0));
        let has_room = replaced.is_none_or(|i| now >= self.failed[i].1 + REPEAT_AFTER);
        let is_failure = !matches!(outcome, Outcome::Prompt | Outcome::Bytes);
        let is_recovery = outcome == Outcome::Prompt && earlier.is_some();
        let is_news = has_room && (is_failure || is_recovery);
        if is_news {
            if let Some(i) = replaced {
                self.failed.remove(i);
            }
            self.failed.extend(is_failure.then_some((client, now)));
            // The next reply may clear a mark, so it must not wait.
            self.next_reply_at = now;
        }
        if matches!(outcome, Outcome::OneWay | Outcome::Unanswered(_)) {
            return is_news;
        }
        self.replied_at = now;
        self.prompt += u32::from(outcome == Outcome::Prompt);
        let is_due = now >= self.next_reply_at;
        if is_due {
            self.next_reply_at = now + REPEAT_AFTER;
        }
        is_due
    }
}

#[cfg(test)]
mod tests;
