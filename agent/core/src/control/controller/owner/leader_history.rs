//! Remembers the previous leader and the last handover across elections.

use crate::base::id::NodeId;
use crate::base::time::Instant;

#[derive(Debug, Default)]
pub struct LeaderHistory {
    previous: Option<NodeId>,
    heard: Option<(NodeId, Instant)>,
    /// The leader that last released the VIP, and its term, until a lease is granted again.
    released_by: Option<(NodeId, u64)>,
    last_handover: Option<(Instant, u64)>,
    last_shortage_handover: Option<Instant>,
}

impl LeaderHistory {
    /// The latest leader other than this node.
    pub const fn previous(&self) -> Option<NodeId> {
        self.previous
    }

    /// The sender and the time of the last `Lease` that this node granted.
    pub const fn heard(&self) -> Option<(NodeId, Instant)> {
        self.heard
    }

    /// When this node last began a handover or learned of one, and the term that it ended.
    pub const fn last_handover(&self) -> Option<(Instant, u64)> {
        self.last_handover
    }

    /// When this node last began a handover because it could open no connection.
    pub const fn last_shortage_handover(&self) -> Option<Instant> {
        self.last_shortage_handover
    }

    pub const fn on_shortage_handover(&mut self, now: Instant) {
        self.last_shortage_handover = Some(now);
    }

    pub fn has_released(&self, leader: NodeId, term: u64) -> bool {
        self.released_by == Some((leader, term))
    }

    pub const fn on_other_leader(&mut self, leader: NodeId) {
        self.previous = Some(leader);
    }

    pub const fn on_handover(&mut self, now: Instant, term: u64) {
        self.last_handover = Some((now, term));
    }

    pub const fn on_released(&mut self, now: Instant, by: NodeId, term: u64) {
        self.released_by = Some((by, term));
        self.on_handover(now, term);
    }

    pub const fn on_lease_granted(&mut self, now: Instant, to: NodeId) {
        self.heard = Some((to, now));
        self.released_by = None;
    }
}
