//! Keeps the VIP where it is while too few voters can write to elect another owner.
//!
//! A node that cannot write casts no vote and stores no entry, but a lease needs no disk. The owner
//! can therefore serve for as long as a quorum of agents runs.

use super::Controller;
use crate::base::id::NodeId;
use crate::base::time::Instant;

impl Controller {
    pub(super) fn cannot_write(&self, node: NodeId) -> bool {
        self.report_of(node).is_some_and(|r| r.cannot_write)
    }

    /// Whether the voters' disks would prevent an election.
    pub(super) fn lacks_write_quorum(&self) -> bool {
        self.lacks_write_quorum_if(!self.own.cannot_write)
    }

    fn lacks_write_quorum_if(&self, this_node_writes: bool) -> bool {
        let fails = |node: &NodeId| match *node == self.settings.me {
            true => !this_node_writes,
            false => self.cannot_write(*node),
        };
        self.raft.voters.iter().any(|set| {
            let writers = set.iter().filter(|n| !fails(n) && !self.silent.contains(n));
            set.iter().any(fails) && writers.count() <= set.len() / 2
        })
    }

    /// Whether an agent whose Raft log has failed should keep running, because it owns the VIP or
    /// grants the lease. `can_restart` means that a new process could write again.
    pub fn is_needed_without_log(&self, now: Instant, can_restart: bool) -> bool {
        if !self.leads() {
            return !can_restart && !self.has_lost_quorum(now);
        }
        let has_no_successor = !can_restart && self.fallback_successor().is_none();
        self.holding.is_some() && (has_no_successor || self.lacks_write_quorum_if(can_restart))
    }
}
