//! Answers the questions that the driver and the API ask between steps.

use super::context::context_of;
use super::event::SurvivorVerdict;
use super::membership::{absence, voters};
use super::owner::handover::Handover;
use super::owner::{disks, handover_policy, successor, vip_watch};
use super::{
    BackendAvailability, CheckCounts, CheckReport, Controller, FaultTolerance, LagPolicy,
    NodeReport, OwnerState, RaftStatus, SharedEvidence, TakeoverRefusal, Urgency,
    VoterChangeRefusal, direct,
};
use crate::base::id::{NodeId, ServerId};
use crate::base::time::Instant;
use crate::control::availability::Serving;
use crate::control::carry_over::ResetCause;
use crate::control::packet_loss::LinkLosses;
use crate::control::survivor::{PathFaults, SegmentFault};
use crate::control::vip_check::{ObstacleKind, VipCheckState};
use crate::control::vip_probe::{ProbeContext, VipVerdict};
use crate::state::Facts;
use crate::state::overlay::Overlay;
use crate::state::placement;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// A handover that takes longer is an outage.
const HANDOVER_MAX: Duration = Duration::from_secs(2);

impl Controller {
    /// This node's ownership of the VIP, if any.
    pub const fn holding(&self) -> Option<OwnerState> {
        self.ownership.holding()
    }

    /// The last applied replicated state.
    pub const fn facts(&self) -> &Arc<Facts> {
        &self.inputs.facts
    }

    /// The last reported Raft status.
    pub const fn raft(&self) -> &RaftStatus {
        &self.inputs.raft
    }

    /// The local knowledge that the view adds to the replicated state.
    pub fn overlay(&self) -> Overlay {
        Overlay {
            failing: self.evidence.failing(&self.inputs.facts),
            ..self.routing_overlay()
        }
    }

    pub(super) fn routing_overlay(&self) -> Overlay {
        // A former leader must not keep showing the state of its own term.
        let health = if context_of!(self).runs_checks() {
            self.health.overlay()
        } else {
            Overlay::default()
        };
        Overlay {
            findings: self.evidence.findings(&context_of!(self)),
            early: self.early.clone(),
            ..health
        }
    }

    /// A node that runs no checks answers from the replicated health, because its own results date
    /// from when it last led.
    pub fn check_report(&self, server: ServerId) -> Option<CheckReport> {
        if context_of!(self).runs_checks() {
            return self.health.checks().report(server);
        }
        // The effective state already tells every other case.
        let warming = self.inputs.facts.health.get(&server).filter(|h| h.warms)?;
        Some(CheckReport {
            status: "DOWN (warmup)".to_owned(),
            last: warming.why.to_string(),
            ..CheckReport::default()
        })
    }

    /// The servers that may be passive and have not answered their latest check, with its result. The
    /// replicated health keeps only the first failure.
    pub fn unanswered_spares(&self) -> BTreeMap<ServerId, String> {
        let facts = self.facts();
        let backends = facts.config.backends.iter().filter(|b| b.expected_up > 0);
        backends
            .flat_map(|backend| placement::in_backend(facts, backend))
            .filter_map(|place| {
                let report = self.check_report(place.id)?;
                report.is_unanswered.then_some((place.id, report.last))
            })
            .collect()
    }

    /// A server that this VIP owner cannot check, although it can open other connections. On Linux,
    /// the source ports run out separately for each destination.
    pub fn starved_server(&self) -> Option<ServerId> {
        let is_unexplained = self.holding().is_some() && !self.inputs.own.lacks_sockets;
        self.health
            .checks()
            .starved_server()
            .filter(|_| is_unexplained)
    }

    /// The check counters. They are shared, because callers read them every second.
    pub fn check_counts(&self) -> Arc<BTreeMap<ServerId, CheckCounts>> {
        self.health.checks().counted()
    }

    pub const fn me(&self) -> NodeId {
        self.inputs.settings.me
    }

    /// Whether the quorum has been missing for longer than an election or a handover takes.
    pub fn has_lost_quorum(&self, now: Instant) -> bool {
        now.saturating_since(self.last_quorum_contact()) > self.inputs.settings.failover_timeout * 2
    }

    /// Whether the Raft library must not campaign, because the last leader has the first turn. Its
    /// timers are overdue on all followers by then, so it also waits for their turns.
    pub fn awaits_last_leader(&self, now: Instant) -> bool {
        // The timers are also overdue if the leader's log has failed. A campaign between its
        // `Release` and its transfer would split the vote.
        let handover = self.leaders.last_handover();
        if handover.is_some_and(|(at, term)| {
            term == self.inputs.raft.term && now < at + self.inputs.settings.lease_every
        }) && !self.inputs.leads()
        {
            return true;
        }
        let end = self.first_turn.ends_at(&context_of!(self), now);
        end.is_some_and(|end| now < end + self.failover_timeout() / 2)
    }

    /// The target of the handover in progress.
    pub fn handing_over_to(&self) -> Option<NodeId> {
        self.term.handover.as_ref().map(Handover::target)
    }

    /// When the last handover that this node knows of began, and whether it is still under way. It
    /// is until the new owner is recorded and has heard from the other nodes.
    pub fn last_handover(&self, now: Instant) -> Option<(Instant, bool)> {
        let (at, term) = self.leaders.last_handover()?;
        let owner = self
            .inputs
            .facts
            .owner
            .as_ref()
            .map(|h| (Some(h.node), h.epoch.0));
        let is_recorded = self.inputs.raft.term > term
            && owner == Some((self.inputs.raft.leader, self.inputs.raft.term));
        let mut others = self
            .inputs
            .other_voters()
            .chain(self.inputs.raft.learners.iter().copied());
        let has_heard = others.all(|n| self.term.grants.heard(n).is_some())
            || now.saturating_since(self.leadership.led_since)
                > self.inputs.settings.failover_timeout;
        let is_over = is_recorded
            && (!self.inputs.leads() || (self.ownership.holding().is_some() && has_heard));
        Some((at, !is_over && now.saturating_since(at) < HANDOVER_MAX))
    }

    /// Whether to probe for an IP address conflict before answering for the VIPs. This applies if
    /// no node has owned them yet, so that any answer is foreign. It also applies if this node has
    /// just started as the only voter, because no other node's grant then rules out a second owner.
    pub fn probes_for_conflict(&self) -> bool {
        // A recovery clears the owner. A survivor has probed, and a probe would pause its renewals.
        (self.inputs.facts.owner.is_none() && !self.ownership.has_survived())
            || self.ownership.holding().is_some_and(|h| h.alone)
    }

    /// Whether this node is the leader, has a quorum of lease grants at `now`, and has applied an
    /// entry of its own term. No other node can then have been elected, so it knows every committed
    /// entry.
    ///
    /// False for a leader that is losing its vote: a sole voter elects itself without a message,
    /// and its own grant does not stop it. False during a handover, which ends all grants. A
    /// witness can be current.
    pub fn is_current(&self, now: Instant) -> bool {
        let until = self.term.grants.until(&self.inputs.raft.voters);
        self.inputs.leads()
            && self.term.grants.term() == self.inputs.raft.term
            && self.inputs.raft.applied_term == self.inputs.raft.term
            && self.inputs.raft.votes_throughout(self.inputs.settings.me)
            && self.term.handover.is_none()
            && until.is_some_and(|until| until > now)
    }

    /// How long this node's lease grants last.
    pub const fn failover_timeout(&self) -> Duration {
        self.inputs.settings.failover_timeout
    }

    /// The fault tolerance. `None` on a follower and without a quorum.
    pub fn fault_tolerance(&self, now: Instant) -> Option<FaultTolerance> {
        self.fault_tolerance_without(now, &BTreeSet::new())
    }

    /// The report that a node sent with its last `Lease` reply in this term.
    pub fn report_of(&self, node: NodeId) -> Option<&NodeReport> {
        context_of!(self).report_of(node)
    }

    /// The members that the leader can reach, including itself, with their reports.
    pub fn reachable_reports(&self) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        context_of!(self).reachable_reports()
    }

    /// Nodes that the leader cannot reach.
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        context_of!(self).find_unreachable()
    }

    /// Since when this node has kept the VIP although it reaches no other machine.
    pub fn cut_off_since(&self) -> Option<Instant> {
        self.evidence.cut_off_since(&context_of!(self))
    }

    /// When this node last had evidence of a quorum: its own lease, or a `Lease` from the leader.
    pub fn last_quorum_contact(&self) -> Instant {
        context_of!(self).last_quorum_contact()
    }

    /// Whether `leader` has sent a `Lease` within the failover timeout.
    pub fn hears(&self, leader: NodeId, now: Instant) -> bool {
        let heard = self.leaders.heard();
        heard.is_some_and(|(node, at)| node == leader && now - at < self.failover_timeout())
    }

    /// On the leader, whether too few voters can store a log entry.
    pub fn lacks_write_quorum(&self) -> bool {
        context_of!(self).lacks_write_quorum()
    }

    /// On the leader, whether its own disk or those of the other voters may prevent a commit.
    pub fn cannot_commit(&self) -> bool {
        self.inputs.own.cannot_write || self.lacks_write_quorum()
    }

    /// The connections to the local ports.
    pub fn local_connections(&self) -> Option<u32> {
        context_of!(self).local_connections()
    }

    /// Which servers serve their clients, whatever their verdicts.
    pub fn serving(&self, now: Instant) -> Serving {
        let mut serving = self.evidence.serving(now);
        let own = &self.inputs.own;
        let is_impaired = matches!(
            own.obstacle,
            ObstacleKind::Other | ObstacleKind::Check(VipCheckState::Impaired)
        );
        let is_stuck = is_impaired
            && !own.eligible
            && !own.is_stopping
            && !self.reachable_reports().any(|(_, r)| r.eligible);
        // An owner without sockets may keep the VIP beside an eligible node.
        serving.cannot_serve = is_stuck || own.lacks_sockets || own.vip_probe.outage().is_some();
        if let VipVerdict::Unreachable(fault) = self.vip_verdict() {
            serving.unreachable = fault.failures.iter().map(|f| f.at).collect();
        }
        serving
    }

    /// What the other servers need in order to continue from this node. `None` unless it answers
    /// for the VIP.
    pub fn shared_evidence(&self, now: Instant) -> Option<SharedEvidence> {
        self.evidence
            .shared(&context_of!(self), now, &self.findings)
    }

    /// The ports of this machine on which two clients have failed whom another server answers.
    pub fn own_confirmed_hangs(&self) -> BTreeSet<u16> {
        self.evidence.own_confirmed_ports(&context_of!(self))
    }

    /// The evidence of an owner before the one with this `tenure`, if this node has any.
    pub fn earlier_evidence(&self, now: Instant, tenure: u64) -> Option<SharedEvidence> {
        self.evidence.earlier(&context_of!(self), now, tenure)
    }

    /// The availability by backend name.
    pub fn availability(&self) -> Arc<BTreeMap<String, BackendAvailability>> {
        self.availability.by_backend()
    }

    /// On the leader, the TCP connections of each server behind a direct frontend.
    pub fn direct_connections(&self) -> BTreeMap<ServerId, Option<u32>> {
        direct::connections(&context_of!(self))
    }

    /// Like [`Controller::direct_connections`], but only counts that were taken under the current
    /// routes.
    pub fn settled_direct_connections(&self) -> BTreeMap<ServerId, Option<u32>> {
        direct::settled_connections(&context_of!(self), &self.leadership.direct)
    }

    /// Whether an agent whose Raft log has failed should keep running, because it owns the VIP or
    /// grants the lease.
    pub fn is_needed_without_log(&self, now: Instant, can_restart: bool) -> bool {
        disks::is_needed_without_log(&context_of!(self), now, can_restart)
    }

    /// Whether that agent waits for the vote of a former owner, which last had a job at that time.
    pub fn awaits_former_owner(&self, now: Instant, carried_job_at: Instant) -> bool {
        disks::awaits_former_owner(&context_of!(self), now, carried_job_at)
    }

    /// The leader, while this node gets its leases.
    pub fn heard_leader(&self, now: Instant) -> Option<NodeId> {
        self.inputs
            .raft
            .leader
            .filter(|leader| self.hears(*leader, now))
    }

    /// Whether an agent that began to stop at `since` must keep running, so that the leader learns
    /// of the stop and the quorum outlasts it.
    pub fn delays_stop(&self, now: Instant, since: Instant) -> bool {
        absence::delays_stop(&context_of!(self), now, since)
    }

    /// On the leader, checks whether the proxy's connections would survive a planned move to `to`.
    ///
    /// # Errors
    /// Why the move would reset them.
    pub fn check_carry_over(&self, to: NodeId) -> Result<(), ResetCause> {
        handover_policy::check_carry_over(&context_of!(self), to)
    }

    /// Whether the proxy's sessions might end or stall if the agent, which began to stop at `since`,
    /// went on with that now.
    pub fn stop_resets_sessions(&self, now: Instant, since: Instant) -> bool {
        if self.holding().is_some() {
            let to = self.successor(Urgency::SHUTDOWN);
            // The successor may be stopping too, and says so only with a lease reply.
            let is_unconfirmed = now < since + self.inputs.settings.lease_answered_every * 2;
            return is_unconfirmed
                || to.is_none_or(|to| {
                    self.check_carry_over(to).is_err()
                        || successor::may_lack_beacon(&context_of!(self), now, to)
                });
        }
        // The sessions of a lost lease pause, and resume if this node becomes the survivor.
        let has_leader = self
            .inputs
            .raft
            .leader
            .is_some_and(|l| l != self.me() && self.hears(l, now));
        self.survival.is_serving() || (self.survival.is_possible() && !has_leader)
    }

    /// The node that would get the VIP in a move with this urgency.
    pub fn successor(&self, urgency: Urgency) -> Option<NodeId> {
        successor::choose(&context_of!(self), urgency)
    }

    /// The node that gets the VIP when a user asks for a move and names no target.
    pub fn successor_for_user(&self) -> Option<NodeId> {
        successor::choose_for_user(&context_of!(self))
    }

    /// Whether `node` has answered this leader's latest leases.
    pub fn is_answering(&self, node: NodeId) -> bool {
        successor::is_answering(&context_of!(self), node)
    }

    /// Checks whether a user may move the VIP to `node`.
    ///
    /// # Errors
    /// Why the VIP would not move or would not stay there, with the remedy.
    pub fn may_take_over(&self, node: NodeId) -> Result<(), TakeoverRefusal> {
        successor::may_take_over(&context_of!(self), node)
    }

    /// Since when this node has answered for the VIPs as a survivor.
    pub fn serving_without_quorum(&self) -> Option<Instant> {
        self.survival.serving_without_quorum()
    }

    /// What a leader must know if it takes the VIP from this node. Empty unless it is a survivor.
    pub fn survivor_verdicts(&self) -> BTreeMap<ServerId, SurvivorVerdict> {
        match self.survival.is_serving() {
            true => self.health.checks().verdicts(),
            false => BTreeMap::new(),
        }
    }

    /// The other node that serves as a survivor, if this node hears one.
    pub fn heard_survivor(&self, now: Instant) -> Option<NodeId> {
        self.survival.heard_survivor(now)
    }

    /// On the leader, how many of each peer's replies are late.
    pub fn link_losses(&self) -> LinkLosses {
        self.term.links.losses()
    }

    /// What this standby's tests of the network have found.
    pub fn path_faults(&self) -> PathFaults {
        self.survival.path_faults()
    }

    /// What keeps, or would keep, this node from serving as a survivor.
    pub fn segment_fault(&self, now: Instant) -> Option<SegmentFault> {
        self.survival.segment_fault(now)
    }

    /// On the leader, the members that could still serve without quorum although the configuration
    /// no longer allows it.
    pub fn members_awaited_to_stop(&self) -> Vec<NodeId> {
        self.survivor_phase
            .members_awaited_to_stop(&context_of!(self))
    }

    /// Whether clients can reach the VIP. A standby knows only its own probes.
    pub fn vip_verdict(&self) -> VipVerdict {
        self.vip_watch.verdict(&context_of!(self))
    }

    /// The VIPs of this owner that the network has not followed yet.
    pub fn awaited_routes(&self) -> Vec<std::net::IpAddr> {
        self.vip_watch.awaited_routes()
    }

    /// This node's input for a round of probes.
    pub fn probe_context(&self, now: Instant) -> ProbeContext {
        self.vip_watch.probe_context(&context_of!(self), now)
    }

    /// Whether the port would pass with a reset, if Windows Firewall let this node send one.
    pub fn is_unused_in_range(&self, at: SocketAddr) -> bool {
        vip_watch::is_unused_in_range(&context_of!(self), at)
    }

    /// How far this node can count on each member. Empty unless it leads.
    pub fn standings(&self, now: Instant) -> BTreeMap<NodeId, super::Standing> {
        let cx = context_of!(self);
        let members = cx.facts.members.keys().filter(|_| cx.leads());
        members.map(|n| (*n, cx.standing(now, *n))).collect()
    }

    /// The fault tolerance if the `reverted` nodes count as failed.
    pub fn fault_tolerance_without(
        &self,
        now: Instant,
        reverted: &BTreeSet<NodeId>,
    ) -> Option<FaultTolerance> {
        voters::fault_tolerance_without(&context_of!(self), now, reverted)
    }

    /// Checks that a change to `target` can commit and leaves a quorum.
    ///
    /// # Errors
    /// Too many nodes are missing, or a timing change has yet to take effect.
    pub fn may_change_to(
        &self,
        now: Instant,
        target: &BTreeSet<NodeId>,
        behind: LagPolicy,
    ) -> Result<(), VoterChangeRefusal> {
        voters::may_change_to(&context_of!(self), now, target, behind)
    }

    pub fn is_only_voter(&self) -> bool {
        self.inputs.is_only_voter()
    }

    /// Members that neither the VIP owner nor a majority of each voter set can reach.
    pub fn failed_nodes(&self) -> BTreeSet<NodeId> {
        voters::failed_nodes(&context_of!(self))
    }
}
