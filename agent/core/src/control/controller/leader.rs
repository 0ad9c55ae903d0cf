//! The order of the leader's work: it requests the lease, owns the VIP under it, and hands over.

use super::context::context_of;
use super::maintenance::planned::must_drain;
use super::owner::handover::Handover;
use super::owner::{application, disks, handover_policy, successor, takeover};
use super::{Action, Controller, DropReason, HandoverReason, NodeReport, Urgency, direct};
use crate::base::id::{Epoch, NodeId};
use crate::base::time::Instant;
use crate::control::lease::{Lease, LeaseGrants, LeaseRefusal};
use crate::state::command::Command;
use crate::state::events::typed::TypedEvent;
use std::time::Duration;

impl Controller {
    /// Sets whether every interface with a VIP lacks its carrier. Takes effect at the next step.
    pub const fn set_unplugged(&mut self, is_unplugged: bool) {
        self.ownership.set_unplugged(is_unplugged);
    }

    /// Runs the part of a step that applies only to the leader.
    pub(super) fn lead(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if context_of!(self).lacks_write_quorum() {
            // The stall counts from when enough disks work again.
            self.leadership.log_moved = now;
        }
        self.check_quorum(now, actions);
        self.send_lease(now, actions);
        self.reconcile_ownership(now, actions);
        self.reconcile_vip_watch(now, actions);
        self.advance_handover(now, actions);
        if self.ownership.holding().is_some() {
            self.health.start_due_checks(&self.inputs, now, actions);
            direct::reconcile(
                &context_of!(self),
                &mut self.leadership.direct,
                now,
                actions,
            );
            if let Some(to) = self.leadership.drains.scan(
                &context_of!(self),
                &self.leadership.direct,
                now,
                actions,
            ) {
                self.start_handover(now, Some(to), HandoverReason::Drained, actions);
            }
            self.leadership
                .restarts
                .reconcile(&context_of!(self), now, actions);
            let wall = self.inputs.wall;
            let mut planned = std::mem::take(&mut self.planned);
            planned.reconcile(
                now,
                wall,
                &self.inputs.facts,
                || self.overlay(),
                |plan| must_drain(&self.inputs, &self.leadership.drains, now, plan),
                actions,
            );
            self.planned = planned;
            self.health
                .reconcile_timers(&self.inputs, now, wall, actions);
            self.reconcile_versions(now, actions);
        } else {
            self.upgrade.reset();
        }
        self.survivor_phase
            .advance(&context_of!(self), now, actions);
        if self.term.handover.is_none() {
            self.consider_handover(now, actions);
            self.leadership
                .voters
                .settle_membership(&self.inputs, now, actions);
            self.leadership
                .voters
                .reconcile(&context_of!(self), now, actions);
            self.timing.reconcile(&context_of!(self), now, actions);
        }
    }

    fn reconcile_versions(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let (me, own, hold, reports) = (
            self.inputs.settings.me,
            &self.inputs.own,
            &self.term.grants,
            &self.term.reports,
        );
        let failover_timeout = self.inputs.settings.failover_timeout;
        let heard = |n: NodeId| {
            let recent = |at| now.saturating_since(at) < failover_timeout;
            if n == me {
                return Some(&**own);
            }
            reports
                .get(&n)
                .filter(|_| hold.heard(n).is_some_and(recent))
                .map(|report| &**report)
        };
        let after = self.inputs.settings.activate_after;
        let commands = self
            .upgrade
            .reconcile(now, after, &self.inputs.facts, heard);
        actions.extend(commands.into_iter().map(Action::Propose));
    }

    /// Whether the leader has a next `Lease` or ping to wake up for.
    pub(super) fn polls_peers(&self, now: Instant) -> bool {
        self.term.quorum_check.is_paused()
            || (!self.term.grants.is_released()
                && !handover_policy::log_is_stuck(&context_of!(self), now))
    }

    /// Only a new count starts the handover, because clients keep connecting during the drain.
    pub(super) fn on_local_connections(
        &mut self,
        now: Instant,
        count: Option<u32>,
        actions: &mut Vec<Action>,
    ) {
        self.inputs.local_connections = count;
        if self.local_connections() == Some(0)
            && let Some(to) = self.successor(Urgency::Planned)
            && !context_of!(self).is_warming(to)
        {
            self.start_handover(now, Some(to), HandoverReason::Drained, actions);
        }
    }

    fn check_quorum(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let blocks_election = self.blocks_election(now);
        if let Some(paused) = self.term.quorum_check.update(
            now,
            self.inputs.settings.failover_timeout,
            blocks_election,
        ) {
            self.leadership.next_lease = now;
            // Pings do not update the reports, and a stale one must not select a successor.
            self.term.reports.clear();
            actions.push(Action::PauseReplication(
                paused.then_some(self.inputs.raft.term),
            ));
        }
    }

    /// Whether this leader has neither the VIP nor stable links to a quorum, while the other voters
    /// are enough to elect a leader without it.
    fn blocks_election(&self, now: Instant) -> bool {
        let (me, failover_timeout) = (
            self.inputs.settings.me,
            self.inputs.settings.failover_timeout,
        );
        self.ownership.holding().is_none()
            && self.inputs.is_quorum(|node| node != me)
            && !self.inputs.is_quorum(|node| {
                node == me || self.term.links.is_stable(now, node, failover_timeout)
            })
    }

    pub(super) fn start_handover(
        &mut self,
        now: Instant,
        to: Option<NodeId>,
        reason: HandoverReason,
        actions: &mut Vec<Action>,
    ) {
        let Some(to) = to.or_else(|| self.successor(Urgency::Advisable)) else {
            return;
        };
        if !self.inputs.leads()
            || self.term.handover.is_some()
            || self.survival.is_serving()
            || to == self.inputs.settings.me
            || !(self.inputs.raft.votes_throughout(to)
                || successor::can_receive_vote(&context_of!(self), now, to))
            || (reason != HandoverReason::Shutdown
                && (successor::vote_transfer_may_stall(&context_of!(self), to)
                    || disks::prevent_handover(&context_of!(self), now)))
        {
            return;
        }
        actions.push(Action::Propose(Command::Record(TypedEvent::Handover {
            from: self.inputs.facts.node_name(self.inputs.settings.me),
            to: self.inputs.facts.node_name(to),
            cause: reason.cause(),
            reason: reason.to_string(),
        })));
        self.leaders.on_handover(now, self.inputs.raft.term);
        if matches!(reason, HandoverReason::Shortage(_)) {
            self.leaders.on_shortage_handover(now);
        }
        // The order is drop, release, transfer, even if this node does not own the VIP. With any
        // fence, the VIP is gone when the grants behind the lease expire.
        let beyond = self
            .inputs
            .settings
            .failover_timeout
            .saturating_sub(self.inputs.settings.lease);
        // After a failed check, an earlier drop may still be pending.
        let granted = self.term.grants.until(&self.inputs.raft.voters);
        let until = self.ownership.holding().map(|h| h.until);
        let until = until.or(granted.filter(|_| self.ownership.has_held()));
        let gone = until.map_or(now, |until| until + beyond);
        let carries_over = handover_policy::carries_over(&context_of!(self), to, &reason);
        if self.survival.is_cut_off(now) {
            self.ownership.strand_sessions();
        }
        let was_owner = self.ownership.holding().is_some();
        self.survival.on_handover(now, was_owner);
        self.ownership.hand_over(carries_over, actions);
        self.term.grants.release();
        self.term.handover = Some(Handover::start(
            now,
            to,
            reason,
            self.ownership.last_drop(),
            gone,
            context_of!(self).cannot_write(to),
        ));
    }

    fn advance_handover(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let Some(target) = self.handing_over_to() else {
            return;
        };
        // The library cannot cancel a transfer, and a non-voter never wins one. A sole voter can
        // still abort, but not once its vote is being moved.
        let votes = self.inputs.raft.votes_throughout(target);
        let can_vote =
            votes || (self.is_only_voter() && self.inputs.raft.learners.contains(&target));
        let given_up = |h: &Handover| {
            !h.is_transferring()
                && (!(can_vote || h.is_moving_vote())
                    || h.is_refused(now, votes, self.is_only_voter()))
        };
        if self.term.handover.as_ref().is_some_and(given_up) {
            self.term.handover = None;
            self.term.grants = LeaseGrants::resumed(self.inputs.raft.term, now);
            return;
        }
        let others = self.inputs.other_voters().chain([target]).collect();
        let replacement = disks::replacement_target(&context_of!(self));
        if let Some(h) = &mut self.term.handover {
            if let Some(to) = replacement {
                h.redirect(now, to);
            }
            h.advance(
                now,
                self.inputs.raft.term,
                self.inputs.settings.me,
                &others,
                &self.inputs.raft.voters,
                actions,
            );
        }
    }

    fn consider_handover(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let reason = self
            .leadership
            .handover_policy
            .decide(&context_of!(self), now);
        if let Some((to, reason)) = reason {
            self.start_handover(now, to, reason, actions);
        }
    }

    fn send_lease(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if now < self.leadership.next_lease || !self.polls_peers(now) {
            return;
        }
        self.leadership.next_lease = now + self.inputs.settings.lease_every;
        // Learners are included, so that promoting one does not interrupt the lease.
        let to = self
            .inputs
            .other_voters()
            .chain(self.inputs.raft.learners.iter().copied())
            .collect();
        self.term.links.on_sent(now, &to);
        if self.term.quorum_check.is_paused() {
            let ping = Lease { term: 0, sent: now };
            actions.push(Action::Ping { ping, to });
            return;
        }
        actions.push(Action::SendLease {
            lease: Lease {
                term: self.inputs.raft.term,
                sent: now,
            },
            to,
        });
    }

    /// Notes what even a refusal or the reply to a ping shows about a peer.
    pub(super) fn on_peer_reply(
        &mut self,
        now: Instant,
        from: NodeId,
        lease: Lease,
        refusal: Option<LeaseRefusal>,
        report: &NodeReport,
    ) {
        self.term.links.on_reply(from, lease.sent);
        if let Some(meter) = self.term.links.meter(from) {
            let has_restarted = refusal == Some(LeaseRefusal::JustStarted);
            meter.on_reply(now, lease.sent, report.stalls.count, has_restarted);
        }
        match refusal {
            Some(refusal) => self.term.refusals.insert(from, (refusal, lease.sent)),
            None => self.term.refusals.remove(&from),
        };
        if let Some(handover) = &mut self.term.handover {
            handover.on_ping_answered(from, !report.cannot_write);
        }
    }

    /// Delays the next `Lease` once every reachable node has answered the latest one.
    pub(super) fn on_lease_answered(&mut self, from: NodeId, lease: Lease, length: Duration) {
        self.term.grants.on_acknowledged(from, lease, length);
        self.survival
            .note_grant_on_segment(&self.inputs, from, lease.sent);
        let answered = |n: &NodeId| self.term.grants.heard(*n) >= Some(lease.sent);
        let asked = self
            .inputs
            .other_voters()
            .chain(self.inputs.raft.learners.iter().copied());
        if asked
            .filter(|n| !self.unreachable.contains(n))
            .chain([self.inputs.settings.me])
            .all(|n| answered(&n))
        {
            let calm = lease.sent + self.inputs.settings.lease_answered_every;
            self.leadership.next_lease = self.leadership.next_lease.max(calm);
        }
    }

    pub(super) fn reconcile_ownership(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let until = self
            .term
            .grants
            .until(&self.inputs.raft.voters)
            .filter(|u| *u > now);
        if until.is_some() {
            self.leadership.quorum_seen = now;
        }
        let Some(until) = until else {
            return self.ownership.release(DropReason::LeaseRanOut, actions);
        };
        if !takeover::may_own_vip(&context_of!(self))
            || !takeover::checks_permit_vip(&context_of!(self), now)
            || application::defers_takeover(&context_of!(self), now)
        {
            return self.ownership.release(DropReason::NotEligible, actions);
        }
        let was_survivor = self.survival.is_serving();
        let Some(until) = self.survival.limit_to_segment(
            &self.inputs,
            &self.ownership,
            &self.term.grants,
            now,
            until,
            self.leadership.led_since,
        ) else {
            return self.ownership.release(DropReason::LeaseRanOut, actions);
        };
        // This comes after the segment's refusal, by which a leader finds out that it is cut off.
        if self.ownership.is_unplugged() && self.ownership.holding().is_none() && !was_survivor {
            return;
        }
        if was_survivor {
            self.health.propose_differences(&self.inputs, now, actions);
        }
        let epoch = Epoch(self.inputs.raft.term);
        if self
            .ownership
            .hold_vip(&self.inputs, now, epoch, until, actions)
        {
            // A leader that had to wait for the VIP may have been the node that was cut off.
            let has_waited =
                now >= self.leadership.led_since + self.inputs.settings.failover_timeout * 2;
            if has_waited && !was_survivor {
                self.evidence.forget_failed_probes(&context_of!(self));
            }
            if let Some(report) = self.term.survivor_report.take().filter(|_| !was_survivor) {
                self.health.inherit(now, &report, actions);
            }
            // The first clients must not reach an application that is still warming up.
            for (node, report) in context_of!(self).reachable_reports() {
                self.health
                    .on_report(&context_of!(self), now, node, report, actions);
            }
            actions.push(Action::Refresh);
            let reason = takeover::reason(&context_of!(self));
            actions.push(Action::Propose(Command::Owner {
                node: self.inputs.settings.me,
                epoch,
                reason,
            }));
        }
    }
}
