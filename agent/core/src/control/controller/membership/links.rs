//! Link quality between the leader and each peer, judged by the replies to `Lease` messages.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::packet_loss::{LinkLosses, LossMeter};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// Consecutive replies after which a link that lost a message is stable again.
const RISE: u8 = 4;
/// Unanswered messages remembered per peer. They span more than two failover timeouts.
const UNANSWERED_MAX: usize = 16;

/// The links of the leader in one term.
#[derive(Debug, Default)]
pub struct Links(BTreeMap<NodeId, Link>);

#[derive(Debug, Default)]
struct Link {
    /// When the newest answered message was sent.
    answered: Option<Instant>,
    /// When the messages after that one were sent, oldest first.
    unanswered: VecDeque<Instant>,
    /// Replies that are still needed to reach [`RISE`].
    needed: u8,
    /// When the first answered message after the last lost one was sent.
    resumed_at: Option<Instant>,
    meter: LossMeter,
}

impl Links {
    /// Records a message to all current peers and forgets former ones.
    pub fn on_sent(&mut self, sent: Instant, peers: &BTreeSet<NodeId>) {
        self.0.retain(|peer, _| peers.contains(peer));
        for peer in peers {
            let link = self.0.entry(*peer).or_default();
            if link.unanswered.len() == UNANSWERED_MAX {
                link.unanswered.pop_front();
            }
            link.unanswered.push_back(sent);
            link.meter.on_sent(sent);
        }
    }

    /// Records a reply. A refusal counts too, because it shows that the link works.
    pub fn on_reply(&mut self, peer: NodeId, sent: Instant) {
        let Some(link) = self.0.get_mut(&peer) else {
            return;
        };
        let Some(lost) = link.unanswered.iter().position(|at| *at == sent) else {
            return;
        };
        link.unanswered.drain(..=lost);
        link.answered = Some(sent);
        if lost > 0 {
            link.needed = RISE;
            link.resumed_at = Some(sent);
        }
        link.needed = link.needed.saturating_sub(1);
    }

    pub fn meter(&mut self, peer: NodeId) -> Option<&mut LossMeter> {
        Some(&mut self.0.get_mut(&peer)?.meter)
    }

    pub fn losses(&self) -> LinkLosses {
        let loss = |(peer, link): (&NodeId, &Link)| Some((*peer, link.meter.loss()?));
        LinkLosses(self.0.iter().filter_map(loss).collect())
    }

    pub fn resumed_at(&self, peer: NodeId) -> Option<Instant> {
        self.0.get(&peer)?.resumed_at
    }

    /// Whether `peer` answered a message sent within the failover timeout and missed none shortly
    /// before it.
    pub fn is_stable(&self, now: Instant, peer: NodeId, failover_timeout: Duration) -> bool {
        let is_recent = |sent| now.saturating_since(sent) < failover_timeout;
        let link = self.0.get(&peer);
        link.is_some_and(|link| link.needed == 0 && link.answered.is_some_and(is_recent))
    }
}
