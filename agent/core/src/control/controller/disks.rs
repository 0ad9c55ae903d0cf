//! Keeps the VIP where it is while too few voters can write to elect another owner.
//!
//! A node that cannot write casts no vote and stores no entry, but a lease needs no disk. The owner
//! can therefore serve for as long as a quorum of agents runs.

use super::Controller;
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::vip_check::VipCheckState;
use crate::model::Role;
use std::time::Duration;

/// An agent without a log cannot follow an election, so it exits this long after it has lost quorum.
/// That outlasts a short pause, and precedes the alert about the quorum.
const QUORUM_GRACE: Duration = Duration::from_secs(4);

/// Shared storage fails on all nodes at once, and the others need this long to report that.
const REPORTED_WITHIN: Duration = Duration::from_secs(3);

impl Controller {
    /// Whether a leader that can serve must not hand over, because the election might not finish.
    pub(super) fn disks_prevent_handover(&self, now: Instant) -> bool {
        self.settings.role == Role::Server
            && self.own.vip_check() != Some(VipCheckState::Barred)
            && (self.awaits_disk_reports(now) || self.lacks_write_quorum())
    }

    fn awaits_disk_reports(&self, now: Instant) -> bool {
        self.holding.is_some()
            && self
                .disk_failed_at
                .is_some_and(|at| now < at + REPORTED_WITHIN)
    }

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
        let silence = now.saturating_since(self.last_quorum_contact());
        if silence > self.settings.promise * 2 + QUORUM_GRACE {
            return false;
        }
        if !self.leads() {
            return !can_restart;
        }
        let has_no_successor = !can_restart && self.fallback_successor().is_none();
        self.may_own_vip()
            && (has_no_successor
                || self.awaits_disk_reports(now)
                || self.lacks_write_quorum_if(can_restart))
    }
}
