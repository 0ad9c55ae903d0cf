//! Finds the node that loses packets, from the delays of the replies to the leader's `Lease`
//! messages. They travel over TCP, where a lost packet shows as a late reply. Peers answer from
//! memory, so a slow disk delays none.
//!
//! The result is only a warning. No decision depends on it.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Closer messages would wait for the same retransmission, and count one loss several times.
const SAMPLE_EVERY: Duration = Duration::from_millis(300);
/// A reply is late if it takes this much longer than the link's fastest. That is more than a busy
/// machine adds, and less than the shortest retransmission timeout of Linux.
const LATE_AFTER: Duration = Duration::from_millis(100);
/// The samples that a link keeps: those of about two minutes.
const WINDOW: usize = 400;
/// The late samples that make a link lossy. Fast retransmission hides many losses: on Linux with
/// `wan`, 3, 10 and 20 % in each direction cause about 3, 22 and 74. If it hid none, 3 % would cause 24.
const LOSSY_FROM: usize = 44;
/// Fewer samples do not show that a link works.
const SAMPLES_MIN: usize = WINDOW / 2;
/// Only this many late samples in a row count, so that a few outages do not look like loss.
const RUN_MAX: usize = 3;
/// After this many late samples in a row, the peer is gone or its path has changed.
const FORGET_AFTER: usize = 30;

/// Samples the replies of one peer.
#[derive(Debug, Default)]
pub struct LossMeter {
    /// When the message of the current sample was sent.
    sent: Option<Instant>,
    /// How long its reply took.
    round_trip: Option<Duration>,
    /// The earlier round trips, oldest first. `None` stands for a late or missing reply.
    samples: VecDeque<Option<Duration>>,
    late_in_a_row: usize,
    /// The number of pauses that the peer last reported.
    pauses: u32,
}

impl LossMeter {
    pub fn on_sent(&mut self, sent: Instant) {
        match self.sent {
            Some(previous) if sent < previous + SAMPLE_EVERY => return,
            Some(_) => self.finish_sample(),
            None => {}
        }
        self.sent = Some(sent);
    }

    /// `pauses` counts the pauses of the peer's machine.
    pub fn on_reply(&mut self, now: Instant, sent: Instant, pauses: u32, has_restarted: bool) {
        // Either explains the late replies so far, and has its own event.
        if has_restarted || pauses != self.pauses {
            *self = LossMeter {
                pauses,
                ..LossMeter::default()
            };
        }
        if self.sent == Some(sent) {
            self.round_trip.get_or_insert(now.saturating_since(sent));
        }
    }

    fn finish_sample(&mut self) {
        let fastest = self.samples.iter().flatten().min();
        let is_prompt = |took: &Duration| fastest.is_none_or(|best| *took < *best + LATE_AFTER);
        let sample = self.round_trip.take().filter(is_prompt);
        self.late_in_a_row = match sample {
            Some(_) => 0,
            None => self.late_in_a_row.saturating_add(1),
        };
        if self.late_in_a_row >= FORGET_AFTER {
            self.samples.clear();
        } else if self.late_in_a_row <= RUN_MAX {
            if self.samples.len() == WINDOW {
                self.samples.pop_front();
            }
            self.samples.push_back(sample);
        }
    }

    /// `None` while the peer is gone.
    pub fn loss(&self) -> Option<LinkLoss> {
        (self.late_in_a_row < FORGET_AFTER).then(|| LinkLoss {
            samples: self.samples.len(),
            late: self.samples.iter().filter(|took| took.is_none()).count(),
        })
    }
}

/// The recent replies of one peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkLoss {
    pub samples: usize,
    pub late: usize,
}

impl LinkLoss {
    const fn is_lossy(self) -> bool {
        self.late >= LOSSY_FROM
    }

    /// The limit is half that of a lossy link, so that the warning does not flap.
    const fn is_healthy(self) -> bool {
        self.samples >= SAMPLES_MIN && self.late * WINDOW * 2 < self.samples * LOSSY_FROM
    }

    /// The links of a lossy leader differ by chance, but not by a factor of four.
    const fn is_far_better_than(self, other: LinkLoss) -> bool {
        self.samples >= SAMPLES_MIN && self.late * other.samples * 4 < other.late * self.samples
    }
}

/// The leader's links to the peers that answer it.
#[derive(Clone, Debug, Default)]
pub struct LinkLosses(pub BTreeMap<NodeId, LinkLoss>);

impl LinkLosses {
    /// Whether the fault lies with `node`. One link does not show which of its ends is at fault, so
    /// this needs a second one.
    pub fn blames(&self, node: NodeId, leader: NodeId) -> bool {
        if node == leader {
            return self.0.len() > 1 && self.0.values().all(|link| link.is_lossy());
        }
        self.0.get(&node).is_some_and(|own| {
            own.is_lossy() && self.0.values().any(|link| link.is_far_better_than(*own))
        })
    }

    /// Whether `node` has a link that is known to work.
    pub fn clears(&self, node: NodeId, leader: NodeId) -> bool {
        self.0
            .iter()
            .any(|(peer, link)| (node == leader || node == *peer) && link.is_healthy())
    }

    pub fn are_all_healthy(&self) -> bool {
        !self.0.is_empty() && self.0.values().all(|link| link.is_healthy())
    }

    /// The peer of the leader's only link, if that is lossy.
    pub fn sole_lossy_peer(&self) -> Option<NodeId> {
        let (peer, link) = self.0.first_key_value()?;
        (self.0.len() == 1 && link.is_lossy()).then_some(*peer)
    }
}

#[cfg(test)]
mod tests;
