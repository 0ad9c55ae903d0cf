//! Read-only access to the state that the controller's parts share.

use super::NodeReport;
use super::inputs::Inputs;
use super::owner::leader_history::LeaderHistory;
use super::owner::ownership::Ownership;
use super::survival::Survival;
use super::term::Term;
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::lease::LeaseRefusal;
use crate::control::survivor::SegmentFault;
use crate::control::vip_segment::{SegmentEvidence, SegmentReport};
use crate::model::AdminState;
use crate::routing::refusal::RefusalEvidence;
use std::collections::BTreeSet;

/// The [`Inputs`], and what the controller has concluded from them. A context lasts for one call.
#[derive(Clone, Copy)]
pub(super) struct Context<'a> {
    pub inputs: &'a Inputs,
    pub term: &'a Term,
    pub ownership: &'a Ownership,
    pub survival: &'a Survival,
    pub leaders: &'a LeaderHistory,
    /// Nodes that were unreachable at the last step.
    pub unreachable: &'a BTreeSet<NodeId>,
    pub led_since: Instant,
    pub quorum_seen: Instant,
    pub log_moved: Instant,
}

/// Borrows a [`Context`] from a controller. Unlike a method, it leaves the other parts free to change.
macro_rules! context_of {
    ($controller:ident) => {
        $crate::control::controller::context::Context {
            inputs: &$controller.inputs,
            term: &$controller.term,
            ownership: &$controller.ownership,
            survival: &$controller.survival,
            leaders: &$controller.leaders,
            unreachable: &$controller.unreachable,
            led_since: $controller.leadership.led_since,
            quorum_seen: $controller.leadership.quorum_seen,
            log_moved: $controller.leadership.log_moved,
        }
    };
}
pub(super) use context_of;

impl std::ops::Deref for Context<'_> {
    type Target = Inputs;

    fn deref(&self) -> &Inputs {
        self.inputs
    }
}

impl<'a> Context<'a> {
    /// The report that a node sent with its last `Lease` reply in this term.
    pub fn report_of(&self, node: NodeId) -> Option<&'a NodeReport> {
        if node == self.settings.me {
            Some(&self.inputs.own)
        } else {
            self.term.reports.get(&node).map(|report| &**report)
        }
    }

    /// The members that the leader can reach, including itself, with their reports.
    pub fn reachable_reports(self) -> impl Iterator<Item = (NodeId, &'a NodeReport)> {
        let unreachable = self.find_unreachable();
        let members = self.inputs.facts.members.keys().copied();
        members
            .filter(move |id| !unreachable.contains(id))
            .filter_map(move |id| Some((id, self.report_of(id)?)))
    }

    /// The last report of an unreachable node does not count, because nothing would withdraw it.
    pub fn refusal_evidence(&self) -> RefusalEvidence {
        let full = self.own.waiting_jobs.iter().filter(|(_, w)| w.is_full);
        let mut evidence = RefusalEvidence {
            closed: self.own.closed_ports.clone(),
            absent: self.own.absent_ports.clone(),
            full: full.map(|(local, _)| *local).collect(),
            lacks_sockets: self.own.lacks_sockets,
        };
        for (node, report) in &self.term.reports {
            if !self.unreachable.contains(node) && self.facts.members.contains_key(node) {
                evidence.closed.extend(report.closed_ports.clone());
                evidence.absent.extend(report.absent_ports.clone());
            }
        }
        evidence
    }

    /// Unlike the field `unreachable`, this includes the effect of the current event.
    pub fn find_unreachable(&self) -> BTreeSet<NodeId> {
        self.unreachable_nodes().collect()
    }

    /// When this node last had evidence of a quorum: its own lease, or a `Lease` from the leader.
    pub fn last_quorum_contact(&self) -> Instant {
        let heard = self.leaders.heard().map(|(_, at)| at);
        heard.map_or(self.quorum_seen, |at| at.max(self.quorum_seen))
    }

    /// Whether this node's own check results decide where clients go.
    pub fn runs_checks(&self) -> bool {
        self.leads() || self.survival.is_serving()
    }

    pub const fn answers_for_vip(&self) -> bool {
        self.ownership.holding().is_some() || self.survival.is_serving()
    }

    /// Since when this node has owned the VIP without a grant from another member. `None` if it has
    /// no peers, or can reach one.
    pub fn owns_alone_since(&self) -> Option<Instant> {
        let held = self.ownership.holding()?;
        let mut peers = self.other_members();
        if !peers.all(|node| self.unreachable.contains(&node)) {
            return None;
        }
        let grants = self
            .other_members()
            .map(|node| self.term.grants.heard(node));
        grants.max()?.max(Some(held.since))
    }

    /// Nodes that have not acknowledged a `Lease` for one failover timeout. Learners are included
    /// because they run servers. The previous leader counts as unreachable until it answers. A
    /// survivor gets no reports, so it treats all other nodes as unreachable.
    ///
    /// A restarted node refuses for longer than its last grant counts. It is unreachable from its
    /// first refusal, because it would otherwise seem to be back and then fail.
    pub fn unreachable_nodes(&self) -> impl Iterator<Item = NodeId> {
        let listens = self.leads() && !self.term.grants.is_released();
        let newest = self
            .term
            .grants
            .newest(&self.raft.voters)
            .unwrap_or(self.led_since);
        let members = &self.facts.members;
        let learners = self
            .raft
            .learners
            .iter()
            .filter(|n| members.contains_key(n) && **n != self.settings.me);
        self.other_voters()
            .chain(learners.copied())
            .filter(move |n| {
                self.survival.is_serving()
                    || listens
                        && match self.term.grants.heard(*n) {
                            Some(at) => {
                                newest.saturating_since(at) >= self.settings.failover_timeout
                                    || self.has_just_started(*n)
                            }
                            None => {
                                Some(*n) == self.leaders.previous()
                                    || newest.saturating_since(self.led_since)
                                        >= self.settings.failover_timeout
                            }
                        }
            })
    }

    /// The connections to the local ports. They are counted only while the VIP owner is draining.
    pub fn local_connections(&self) -> Option<u32> {
        self.local_connections.filter(|_| self.is_draining_owner())
    }

    pub fn is_warming(&self, node: NodeId) -> bool {
        self.report_of(node).is_some_and(NodeReport::is_warming)
    }

    pub fn is_stopping(&self, node: NodeId) -> bool {
        self.report_of(node).is_some_and(|r| r.is_stopping)
    }

    /// Whether the node's machine is about to shut down, or has done so and is not running again.
    pub fn is_shutting_down(&self, node: NodeId) -> bool {
        if let Some(report) = self.current_report_of(node) {
            return report.is_shutting_down;
        }
        // A survivor would never learn that the node is back.
        let restart = self.facts.restarts.get(&node);
        restart.is_some_and(|r| r.is_shutting_down && !r.is_overdue) && !self.survival.is_serving()
    }

    /// Like [`Context::report_of`], but not the last report of a node that is unreachable.
    pub fn current_report_of(&self, node: NodeId) -> Option<&'a NodeReport> {
        self.report_of(node)
            .filter(|_| !self.unreachable.contains(&node))
    }

    pub fn is_draining_owner(&self) -> bool {
        self.ownership.holding().is_some()
            && self.application_admin(self.settings.me) == AdminState::Drain
    }

    pub fn cannot_write(&self, node: NodeId) -> bool {
        self.report_of(node).is_some_and(|r| r.cannot_write)
    }

    /// Whether the voters' disks would prevent an election.
    pub fn lacks_write_quorum(&self) -> bool {
        self.lacks_write_quorum_if(!self.own.cannot_write)
    }

    pub fn lacks_write_quorum_if(&self, this_node_writes: bool) -> bool {
        let fails = |node: &NodeId| match *node == self.settings.me {
            true => !this_node_writes,
            false => self.cannot_write(*node),
        };
        self.raft.voters.iter().any(|set| {
            let writers = set.iter().filter(|n| !fails(n) && self.would_vote(**n));
            set.iter().any(fails) && writers.count() <= set.len() / 2
        })
    }

    fn would_vote(&self, node: NodeId) -> bool {
        match self.refusal_of(node) {
            Some(LeaseRefusal::JustStarted) => false,
            // A leader without a log cannot bring its term to a restarted node.
            Some(LeaseRefusal::UnknownTerm(_)) => true,
            _ => !self.unreachable.contains(&node),
        }
    }

    /// Why `node` refuses the lease, if it has replied within the failover timeout.
    pub fn refusal_of(&self, node: NodeId) -> Option<LeaseRefusal> {
        let (refusal, sent) = *self.term.refusals.get(&node)?;
        (self.newest_lease() < sent + self.settings.failover_timeout).then_some(refusal)
    }

    /// Whether `node` refuses leases and votes because its agent has just started.
    pub fn has_just_started(&self, node: NodeId) -> bool {
        self.refusal_of(node) == Some(LeaseRefusal::JustStarted)
    }

    pub fn newest_lease(&self) -> Instant {
        self.term
            .grants
            .newest(&self.raft.voters)
            .unwrap_or(self.led_since)
    }

    /// Whether `node` is a server that has not reported an obstacle.
    pub fn is_possible_owner(&self, node: NodeId) -> bool {
        let is_eligible = match node == self.settings.me {
            true => self.own.eligible,
            false => self.term.reports.get(&node).is_none_or(|r| r.eligible),
        };
        self.facts.is_server(node) && is_eligible
    }

    pub fn segments(self) -> SegmentEvidence<'a, impl Fn(NodeId) -> Option<&'a SegmentReport>> {
        SegmentEvidence {
            facts: &self.inputs.facts,
            report_of: move |node: NodeId| self.report_of(node).map(|r| &r.vip_probe.segment),
        }
    }

    pub fn reaches_no_host(&self, node: NodeId) -> bool {
        self.report_of(node)
            .is_some_and(|r| r.segment_fault == Some(SegmentFault::NoHost))
    }

    /// Whether the fence still has a lease from before the failover timeout fell. The voters must
    /// not change meanwhile, because a new member never gave a grant that long.
    pub fn holds_longer_lease(&self, now: Instant) -> bool {
        let (Some(holding), Some(change)) = (self.ownership.holding(), self.facts.timing_change)
        else {
            return false;
        };
        // A caller may have read the clock before the last renewal.
        let now = self
            .term
            .grants
            .heard(self.settings.me)
            .map_or(now, |sent| sent.max(now));
        holding.until > now + change.timers.shortest_grant
    }
}
