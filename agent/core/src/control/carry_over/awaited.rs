//! The earlier owners whose list of connections a VIP owner still lacks.
//!
//! An owner that has fallen silent may only be frozen. It lists its connections when it thaws, like a
//! former owner after a planned move. Until then, no reset may answer a segment that could be its.

use super::{LIST_WAIT, LIST_WAIT_AFTER_START, Ledger};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::routing::jobs::SILENCE_MAX;
use std::collections::BTreeMap;

#[derive(Clone, Debug, Default)]
pub struct AwaitedLists(BTreeMap<NodeId, Awaited>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Awaited {
    /// A list from an earlier term, or one that arrived before `heard_at`, describes an earlier loss.
    term: u64,
    heard_at: Instant,
    until: Instant,
    /// Until when no client is tickled, because the node has handed over.
    handover_until: Instant,
    /// False while the node may still own the VIPs.
    is_due: bool,
    /// False for a node that is awaited only because this run has had no sign of it.
    is_heard: bool,
}

impl AwaitedLists {
    /// Another node has sent a lease, or the beacon of an owner or a survivor.
    pub fn on_owner_heard(&mut self, now: Instant, node: NodeId) {
        // The news of a handover can overtake the last lease or beacon before it.
        let earlier = self.0.get(&node);
        let awaited = Awaited {
            term: 0,
            heard_at: now,
            until: now + SILENCE_MAX,
            handover_until: earlier.map_or(Instant::ZERO, |earlier| earlier.handover_until),
            is_due: false,
            is_heard: true,
        };
        self.0.insert(node, awaited);
    }

    /// The node has handed over in `term`. Its list may have overtaken this news. The node may also
    /// freeze before it sends the list, so its jobs wait as long as those of a silent owner.
    pub fn on_release(&mut self, now: Instant, node: NodeId, term: u64) {
        let awaited = Awaited {
            term,
            heard_at: Instant::ZERO,
            until: now + SILENCE_MAX,
            handover_until: now + LIST_WAIT,
            is_due: true,
            is_heard: true,
        };
        self.0.insert(node, awaited);
    }

    /// A survivor has handed over. Its beacon names no term, so the wait for its list is unchanged.
    pub fn on_survivor_release(&mut self, now: Instant, node: NodeId) {
        if let Some(awaited) = self.0.get_mut(&node) {
            awaited.handover_until = now + LIST_WAIT;
        }
    }

    /// An agent that has `started` recently is about to hold the VIPs for the first time. If it has
    /// heard no owner, any of the other `servers` may be a silent one. An only voter can also regain
    /// the VIPs before the lists that it has lost return.
    pub fn on_first_hold(
        &mut self,
        now: Instant,
        started: Instant,
        is_sole_voter: bool,
        servers: impl Iterator<Item = NodeId>,
    ) {
        if !is_sole_voter && !self.0.is_empty() {
            return;
        }
        let mut until = started + SILENCE_MAX;
        if is_sole_voter {
            until = until.max(now + LIST_WAIT_AFTER_START);
        }
        for node in servers {
            self.0.entry(node).or_insert(Awaited {
                term: 0,
                heard_at: Instant::ZERO,
                until,
                handover_until: Instant::ZERO,
                is_due: false,
                is_heard: false,
            });
        }
    }

    /// Any message has come from `node`. If that has connections to finish, its list follows soon.
    pub fn on_heard(&mut self, now: Instant, node: NodeId) {
        if let Some(awaited) = self.0.get_mut(&node).filter(|awaited| !awaited.is_heard) {
            awaited.is_heard = true;
            awaited.until = awaited.until.min(now + LIST_WAIT_AFTER_START);
        }
    }

    /// This node holds the VIPs. Returns whether it now awaits another list.
    pub fn on_hold(&mut self, now: Instant, may_finish: impl Fn(NodeId) -> bool) -> bool {
        let mut is_new = false;
        self.0.retain(|node, awaited| {
            if !awaited.is_due && now < awaited.until && may_finish(*node) {
                awaited.is_due = true;
                is_new = true;
            }
            awaited.is_due
        });
        is_new
    }

    /// When `node` was last heard as an owner.
    pub(super) fn heard_at(&self, node: NodeId) -> Option<Instant> {
        self.0.get(&node).map(|awaited| awaited.heard_at)
    }

    /// Until when unknown segments get no reset. `None`: no list is missing.
    pub fn until(&self) -> Option<Instant> {
        let due = self.0.values().filter(|awaited| awaited.is_due);
        due.map(|awaited| awaited.until).max()
    }

    /// Whether the list of a node that has just handed over is missing. No client may be tickled then,
    /// because a tickled connection gets its reset.
    pub fn awaits_handover(&self, now: Instant) -> bool {
        self.0.values().any(|awaited| now < awaited.handover_until)
    }

    /// Keeps only the waits that are over.
    #[must_use]
    pub fn completed(mut self, now: Instant, ledger: &Ledger) -> AwaitedLists {
        self.0.retain(|node, awaited| {
            now >= awaited.until || ledger.has_list(*node, awaited.term, awaited.heard_at)
        });
        self
    }

    /// The silent owners among these, without those that have handed over.
    pub fn silent_owners(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        let due = self
            .0
            .iter()
            .filter(move |(_, a)| a.is_due && a.term == 0 && now < a.until);
        due.map(|(node, _)| *node)
    }

    /// Ends the `completed` waits, except those that have begun again meanwhile.
    pub fn end(&mut self, completed: &AwaitedLists) {
        self.0
            .retain(|node, awaited| completed.0.get(node) != Some(awaited));
    }
}
