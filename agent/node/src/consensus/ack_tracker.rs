//! Tracks what each peer has acknowledged, in order to detect a peer that has lost log entries.
//!
//! A peer loses entries when its disk is reverted or replaced. It reports that itself where it can.
//! Otherwise its replies and votes must be ignored, and must not reach openraft, which assumes that
//! logs only grow and would stop this node.
//!
//! An entry acknowledged in this term cannot be truncated in this term, because only a later leader
//! could do that. A committed entry can never be truncated. The tracker is in memory only, so a
//! process that has never led knows nothing about its peers.

use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// Maximum tracked peers; more than a cluster has. Further peers are not tracked.
const PEERS_MAX: usize = 256;

/// Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct AckTracker {
    peers: Arc<Mutex<BTreeMap<NodeId, PeerAcks>>>,
    on_ack: Arc<Notify>,
}

#[derive(Clone, Copy, Debug, Default)]
struct PeerAcks {
    /// The highest index that the peer acknowledged and that is committed.
    durable: u64,
    /// The term and index of its latest acknowledgement in this node's last term as leader.
    in_term: (u64, u64),
    has_lost: bool,
}

impl AckTracker {
    /// Records that `peer` acknowledged `index` in `term`, when the commit index was `committed`.
    pub(super) fn note(&self, peer: NodeId, term: u64, index: u64, committed: u64) {
        let mut all = lock(&self.peers);
        if all.len() >= PEERS_MAX && !all.contains_key(&peer) {
            return;
        }
        let acks = all.entry(peer).or_default();
        acks.durable = acks.durable.max(index.min(committed));
        acks.in_term = acks.in_term.max((term, index));
        if index >= acks.durable {
            acks.has_lost = false;
        }
        self.on_ack.notify_waiters();
    }

    /// The highest index that `peer` has stored and knows to be committed.
    pub(super) fn known_commit(&self, peer: NodeId) -> u64 {
        let all = lock(&self.peers);
        all.get(&peer).map_or(0, |acks| acks.durable)
    }

    /// Completes at the first acknowledgement after this call.
    pub(super) fn next_ack(&self) -> Notified<'_> {
        self.on_ack.notified()
    }

    /// `peer` reported in `term` that it lacks entry `index`. Returns whether it once had it.
    pub(super) fn contradicts(&self, peer: NodeId, term: u64, index: u64) -> bool {
        let mut all = lock(&self.peers);
        let Some(acks) = all.get_mut(&peer) else {
            return false;
        };
        let lost = index <= acks.durable || (acks.in_term.0 == term && index <= acks.in_term.1);
        acks.has_lost |= lost;
        lost
    }

    /// `peer` reported that its log ends at `last`. Returns whether it has lost a committed entry.
    pub(super) fn ends_early(&self, peer: NodeId, last: u64) -> bool {
        let mut all = lock(&self.peers);
        let Some(acks) = all.get_mut(&peer) else {
            return false;
        };
        let lost = last < acks.durable;
        acks.has_lost |= lost;
        lost
    }

    /// Peers that have lost acknowledged entries.
    pub(super) fn lost(&self) -> BTreeSet<NodeId> {
        let all = lock(&self.peers);
        all.iter()
            .filter(|(_, k)| k.has_lost)
            .map(|(n, _)| *n)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_that_lost_acknowledged_entries_is_detected() {
        let (peer, other) = (NodeId::from_random(2), NodeId::from_random(3));
        let acks = AckTracker::default();
        assert!(
            !acks.contradicts(peer, 5, 10) && !acks.ends_early(peer, 0),
            "nothing is known"
        );
        acks.note(peer, 5, 10, 8);
        assert!(!acks.contradicts(peer, 5, 11), "it never had that");
        assert!(!acks.contradicts(other, 5, 1));
        assert!(!acks.ends_early(peer, 8));
        assert!(acks.lost().is_empty());
        // A later leader may have truncated uncommitted entries.
        assert!(!acks.contradicts(peer, 7, 9));
        assert!(acks.contradicts(peer, 5, 9));
        acks.note(peer, 7, 12, 12);
        assert!(acks.lost().is_empty(), "the peer has caught up");
        assert!(acks.contradicts(peer, 9, 12) && acks.ends_early(peer, 11));
        assert_eq!(acks.lost(), BTreeSet::from([peer]));
    }
}
