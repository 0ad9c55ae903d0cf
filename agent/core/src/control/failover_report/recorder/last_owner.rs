//! Follows the beacons of the nodes that answer for the VIP. They time the outages before and after
//! a survivor's service, which no third node may be left to probe.

use super::ObservationKind;
use crate::base::id::NodeId;
use crate::base::time::Instant;

#[derive(Debug, Default)]
pub(super) struct LastOwner {
    seen: Option<(NodeId, Instant)>,
    /// This node may have missed beacons since then.
    has_gap: bool,
    /// This node was the survivor, and has heard no successor yet.
    awaits_successor: bool,
    /// This node has heard another survivor, and knows of no owner with a lease since then.
    pub(super) follows_survivor: bool,
}

impl LastOwner {
    /// `node`, which may be this one, answers for the VIP. Returns whether that ends a measured
    /// outage after this node's service as a survivor.
    pub(super) fn on_owner(&mut self, now: Instant, node: NodeId) -> bool {
        let before = std::mem::take(self);
        self.seen = Some((node, now));
        self.follows_survivor = before.follows_survivor;
        before.awaits_successor && !before.has_gap
    }

    pub(super) const fn on_gap(&mut self) {
        self.has_gap = true;
    }

    pub(super) const fn on_yield(&mut self) {
        self.awaits_successor = true;
    }

    /// The observation of a takeover by this node at `now`.
    pub(super) fn takeover(&self, now: Instant) -> ObservationKind {
        ObservationKind::Survived {
            after: self.seen.map(|(node, at)| (node, now.saturating_since(at))),
            is_measured: !self.has_gap,
            follows_survivor: self.follows_survivor,
        }
    }
}
