//! Keeps the VIP away from a node whose application is warming up or drained.
//!
//! Both are preferences. Such a node stays eligible, and serves if no better node can.

use super::{Action, Controller, HandoverReason, NodeReport};
use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::model::AdminState;
use crate::state::command::DrainEnd;

impl Controller {
    /// The connections to the local ports. They are counted only while the VIP owner is draining.
    pub fn local_connections(&self) -> Option<u32> {
        self.local_connections.filter(|_| self.is_draining_owner())
    }

    /// The node that would get the VIP from a draining owner.
    pub fn drain_successor(&self) -> Option<NodeId> {
        self.best_successor().filter(|to| self.would_keep_vip(*to))
    }

    pub(super) fn is_warming(&self, node: NodeId) -> bool {
        self.report_of(node).is_some_and(NodeReport::is_warming)
    }

    pub(super) fn is_draining_owner(&self) -> bool {
        self.holding.is_some() && self.application_admin(self.settings.me) == AdminState::Drain
    }

    /// Only a new count starts the handover, because clients keep connecting during the drain.
    pub(super) fn on_local_connections(
        &mut self,
        now: Instant,
        count: Option<u32>,
        actions: &mut Vec<Action>,
    ) {
        self.local_connections = count;
        if self.local_connections() == Some(0)
            && let Some(to) = self.drain_successor()
            && !self.is_warming(to)
        {
            self.start_handover(now, Some(to), HandoverReason::Drained, actions);
        }
    }

    /// The handover of an owner whose drain has reached its deadline, or of a leader that has just
    /// been elected although another node would serve better.
    pub(super) fn application_handover(&self, now: Instant) -> Option<(NodeId, HandoverReason)> {
        let me = self.settings.me;
        if self.is_draining_owner() {
            self.facts
                .node_admin
                .get(&me)
                .filter(|drain| drain.ended == Some(DrainEnd::Deadline))?;
            return Some((self.drain_successor()?, HandoverReason::Drained));
        }
        if !self.is_reluctant(now) {
            return None;
        }
        let rank = |node| (self.facts.admin_of(node), self.is_warming(node));
        let to = self
            .fallback_successor()
            .filter(|to| rank(*to) < rank(me) && self.would_keep_vip(*to))?;
        Some(match self.facts.admin_of(me) == AdminState::Ready {
            true => (to, HandoverReason::Warming),
            false => (to, HandoverReason::Drained),
        })
    }

    /// Whether a new leader leaves the VIP alone, because it is about to hand over or a better node
    /// may still report. Taking the VIP first would run `on_gain` and accept jobs.
    pub(super) fn defers_takeover(&self, now: Instant) -> bool {
        let awaits_reports = || {
            now.saturating_since(self.led_since) < self.settings.lease_every
                && self
                    .other_voters()
                    .any(|n| !self.reports.contains_key(&n) && Some(n) != self.previous_leader)
        };
        self.is_reluctant(now) && (self.application_handover(now).is_some() || awaits_reports())
    }

    /// Whether this node has just won an election while warming up or out of service. The target of
    /// a handover was chosen on purpose, and keeps the VIP.
    fn is_reluctant(&self, now: Instant) -> bool {
        let me = self.settings.me;
        !self.answers_for_vip()
            && (self.is_warming(me) || self.application_admin(me) != AdminState::Ready)
            && now.saturating_since(self.led_since) < self.settings.promise
            && self
                .moved_at
                .is_none_or(|(_, term)| term.saturating_add(1) < self.raft.term)
    }

    /// With frontends, a node that is out of service still forwards to the other servers.
    fn application_admin(&self, node: NodeId) -> AdminState {
        match self.facts.config.is_failover_only() {
            true => self.facts.admin_of(node),
            false => AdminState::Ready,
        }
    }

    /// Whether a handover to `node` can start, and the VIP would not come straight back.
    fn would_keep_vip(&self, node: NodeId) -> bool {
        !(self.gave_up_vip(node)
            || self.vote_transfer_may_stall(node)
            || self.lacks_write_quorum()
            || (self.survival.awaits_segment() && self.reaches_no_host(node)))
    }
}
