//! The controller turns events into actions: when to own the VIP, when to hand it over, which
//! servers to check and which drains have ended. It performs no I/O.
//!
//! ```text
//!   follower --elected--> requesting lease grants --quorum, log applied--> VIP owner
//!      ^                        |    ^                                        |
//!      |                        |    +------- lease expired ------------------+
//!      +--- another leader -----+--- handover: drop, release, transfer -------+
//! ```
//!
//! Leadership alone never permits a node to own the VIP. Only a lease granted by a quorum does, or
//! the rules for a [survivor](super::survivor).
//!
//! The controller routes each event to its parts and fixes the order of their actions. A part
//! changes only its own state, and reads the shared state through `Inputs` or a `Context`. An election
//! replaces `Term` and `Leadership`; the other parts outlive it.
//!
//! module | subject
//! ---|---
//! `owner` | which node owns the VIP, and the order of precedence of those rules
//! `health` | which servers get clients
//! `membership` | elections, voters, and changes that every member must follow
//! `maintenance` | drains, scheduled maintenance and restarts
//! `survival` | serving without quorum

mod action;
mod context;
mod direct;
mod event;
mod health;
mod inputs;
mod leader;
mod leadership;
mod maintenance;
mod membership;
mod owner;
mod proposal;
mod queries;
mod settings;
mod survival;
mod term;
#[cfg(test)]
mod tests;

use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, TICK_MAX, Timestamp, scan_pause};
use crate::control::lease::LeaseRefusal;
pub use crate::control::vip_check::{NEVER_OWNS_VIP, ObstacleKind};
use crate::model::Role;
use crate::routing::refusal::RefusedPorts;
use crate::routing::view::Routes;
use crate::state::Facts;
use crate::state::overlay::{EarlyService, Findings, Overlay};
pub use action::{Action, DropReason, SessionFate};
use context::context_of;
pub use event::{CheckPurpose, Event, NodeReport, RaftRole, RaftStatus, Stalls, SurvivorVerdict};
use health::ServerHealth;
use health::backend_downtime::AvailabilityTracker;
pub use health::backend_downtime::BackendAvailability;
pub use health::checks::{CheckCounts, CheckReport};
use health::evidence::Evidence;
pub use health::evidence::{Part, SharedEvidence, SharedServer};
use inputs::Inputs;
use leadership::Leadership;
use maintenance::planned::PlanScheduler;
use membership::campaign::Campaign;
use membership::first_turn::FirstTurn;
pub use membership::standing::Standing;
use membership::timing::TimingWatch;
use membership::upgrade::Upgrade;
pub use membership::voters::{FaultTolerance, LagPolicy, VoterChangeRefusal};
use membership::{campaign, timing};
pub use owner::candidate::Urgency;
pub(crate) use owner::disks::QUORUM_GRACE;
pub use owner::handover::HandoverReason;
use owner::leader_history::LeaderHistory;
pub use owner::ownership::OwnerState;
use owner::ownership::Ownership;
pub use owner::successor::TakeoverRefusal;
use owner::vip_watch::VipWatch;
pub use settings::{ACTIVATE_AFTER, ControllerSettings, LOG_STALL_MAX, STEADY_FOR, VOTERS_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use survival::Survival;
use survival::phase::PhaseWatch;
use term::Term;

/// The decision state machine of one node.
#[derive(Debug)]
pub struct Controller {
    inputs: Inputs,
    term: Term,
    leadership: Leadership,
    ownership: Ownership,
    survival: Survival,
    leaders: LeaderHistory,
    /// Nodes that were unreachable at the last step.
    unreachable: BTreeSet<NodeId>,
    health: ServerHealth,
    availability: AvailabilityTracker,
    evidence: Evidence,
    /// The findings behind the last published routes.
    findings: Findings,
    /// With many servers, the findings are not compared again before this time.
    next_findings: Instant,
    /// The warming servers that have clients in the last published routes.
    early: BTreeMap<ServerId, EarlyService>,
    campaign: Campaign,
    first_turn: FirstTurn,
    planned: PlanScheduler,
    upgrade: Upgrade,
    timing: TimingWatch,
    vip_watch: VipWatch,
    survivor_phase: PhaseWatch,
}

impl Controller {
    /// Creates a controller with no knowledge of the cluster.
    pub fn new(settings: ControllerSettings, now: Instant) -> Self {
        Controller {
            inputs: Inputs::new(settings),
            term: Term::new(0, now),
            leadership: Leadership::new(now, BTreeSet::new()),
            ownership: Ownership::new(),
            survival: Survival::default(),
            leaders: LeaderHistory::default(),
            unreachable: BTreeSet::new(),
            health: ServerHealth::default(),
            availability: AvailabilityTracker::default(),
            evidence: Evidence::default(),
            findings: Findings::default(),
            next_findings: now,
            early: BTreeMap::new(),
            campaign: Campaign::default(),
            first_turn: FirstTurn::default(),
            planned: PlanScheduler::default(),
            upgrade: Upgrade::default(),
            timing: TimingWatch::default(),
            vip_watch: VipWatch::default(),
            survivor_phase: PhaseWatch::default(),
        }
    }

    /// Handles one event and returns the actions to perform.
    pub fn step(&mut self, now: Instant, wall: Timestamp, event: Event) -> Vec<Action> {
        let actions = self.handle(now, wall, event);
        self.check_invariants();
        actions
    }

    /// States what holds after each step. The tests and the simulation check it.
    fn check_invariants(&self) {
        let cx = context_of!(self);
        // No grant counts in another term.
        debug_assert_eq!(cx.term.grants.term(), cx.raft.term);
        if let Some(held) = cx.ownership.holding() {
            // Only a leading server that knows the whole log owns the VIP, and not as a survivor too.
            debug_assert!(cx.leads() && cx.settings.role == Role::Server);
            debug_assert!(held.epoch.0 == cx.raft.term && cx.raft.applied_term == cx.raft.term);
            debug_assert!(!cx.survival.is_serving());
        }
        if let Some(handover) = &cx.term.handover {
            // A handover gives up the VIP and the lease before anything else.
            debug_assert!(cx.ownership.holding().is_none() && cx.term.grants.is_released());
            debug_assert!(cx.leads() && handover.target() != cx.settings.me);
        }
        debug_assert!(!cx.unreachable.contains(&cx.settings.me));
        // A node that does not answer for the VIP may be cut off itself, and blames no server.
        debug_assert!(cx.answers_for_vip() || self.evidence.failing(&cx.facts).is_empty());
    }

    fn handle(&mut self, now: Instant, wall: Timestamp, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        self.inputs.wall = wall;
        self.survival.on_step(now);
        self.ownership.on_step(&self.inputs, now);
        self.evidence
            .observe(&context_of!(self), &self.health, now, &event);
        let is_routine_renewal = self.is_routine_renewal(&event);
        match event {
            // These are at most evidence.
            Event::Tick | Event::ServerHeard { .. } | Event::DeadServers(_) => {}
            Event::ClientConnect(_) | Event::VipCheckFailing(_) => {}
            // Many hung servers cause many of these, and the next tick is soon enough.
            Event::Exchange(_) => return actions,
            Event::SharedEvidence(_) | Event::Surveyed { .. } => {}
            Event::Raft(status) => self.on_raft(now, status, &mut actions),
            Event::Applied(facts) => self.on_applied(now, facts, &mut actions),
            Event::LeaseAnswered {
                from,
                lease,
                report,
                ..
            } if lease.term == 0 && !self.inputs.leads() => {
                self.first_turn
                    .on_ping_answered(&context_of!(self), now, from, report.eligible)
            }
            Event::LeaseAnswered {
                from,
                lease,
                result,
                report,
            } => {
                self.on_peer_reply(now, from, lease, result.err(), &report);
                if result.is_ok() {
                    self.on_lease_answered(from, lease, timing::lease_under(&self.inputs, &report));
                }
                if lease.term == self.inputs.raft.term
                    && from != self.inputs.settings.me
                    && !is_routine_renewal
                {
                    self.health
                        .on_report(&context_of!(self), now, from, &report, &mut actions);
                    if !report.verdicts.is_empty() && !context_of!(self).answers_for_vip() {
                        self.term.survivor_report = Some(report.clone());
                    }
                    // A node that has just started refuses votes for one failover timeout. Handing
                    // the VIP to it would cause that much downtime.
                    let is_starting = result == Err(LeaseRefusal::JustStarted);
                    if is_starting
                        || self
                            .report_of(from)
                            .is_none_or(|r| r.direct != report.direct)
                    {
                        self.leadership.direct.note_evidence();
                    }
                    if is_starting {
                        self.term.reports.remove(&from);
                    } else {
                        self.term.reports.insert(from, report);
                    }
                }
            }
            Event::ReleaseAnswered { from, release } => {
                if let Some(h) = &mut self.term.handover {
                    h.on_release_answered(from, release);
                }
            }
            Event::Beacon { beacon, on_segment } => self.survival.on_beacon(
                &self.inputs,
                &mut self.ownership,
                now,
                beacon,
                on_segment,
                &mut actions,
            ),
            Event::SegmentAnswered { round, answer } => {
                self.survival.on_answer(now, round, answer, &mut actions)
            }
            Event::ForgetGateway => self.survival.forget_gateway(&mut actions),
            Event::Dropped { number } => {
                self.survival
                    .confirm_yield(&self.inputs, now, number, &mut actions);
                if let Some(h) = &mut self.term.handover {
                    h.on_dropped(number);
                }
            }
            Event::Released { by, term } => {
                self.leaders.on_released(now, by, term);
                self.survival.on_handover(now, false);
                return actions;
            }
            Event::LeaseGranted { to } => {
                self.first_turn.on_grant(&context_of!(self), now, to);
                self.leaders.on_lease_granted(now, to);
                if to != self.inputs.settings.me {
                    self.health.on_other_leader();
                }
                // No action is needed. Ticks detect when these events stop.
                return actions;
            }
            Event::Checked {
                server,
                purpose,
                result,
            } => {
                let cx = &context_of!(self);
                let health = &mut self.health;
                let began = now.saturating_sub(result.took);
                let is_excused =
                    !result.passed() && self.evidence.was_cut_off_from(cx, server, began);
                match purpose {
                    CheckPurpose::Scheduled if is_excused => health.postpone_check(now, server),
                    CheckPurpose::Scheduled => {
                        health.on_checked(cx, now, server, result, &mut actions)
                    }
                    CheckPurpose::AgentCheck => {
                        health.on_agent_check(cx, now, server, &result, &mut actions)
                    }
                    CheckPurpose::Suspicion if result.is_verdict() && !is_excused => {
                        health.on_suspect_probed(cx, now, server, result, &mut actions)
                    }
                    CheckPurpose::Suspicion | CheckPurpose::Port(_) | CheckPurpose::Repeat => {}
                }
            }
            Event::DirectProbed { server, result } => {
                self.leadership.direct.on_probed(now, server, result)
            }
            Event::ConnectFailed(server) => {
                let cx = &context_of!(self);
                if !self.evidence.was_cut_off_from(cx, server, now) {
                    self.health.on_connect_failed(cx, now, server, &mut actions);
                }
            }
            Event::ConnectWorked(server) => self.health.on_connect_worked(server),
            Event::Own(report) => {
                self.health.on_report(
                    &context_of!(self),
                    now,
                    self.inputs.settings.me,
                    &report,
                    &mut actions,
                );
                if self.inputs.own.direct != report.direct {
                    self.leadership.direct.note_evidence();
                }
                self.inputs.set_report(now, report);
                if let Some(renewal) = self.timing.adopt_timers(&mut self.inputs, now) {
                    self.leadership.next_lease = self.leadership.next_lease.min(renewal);
                }
            }
            Event::Sessions(counts) => self.leadership.drains.on_sessions(counts),
            Event::FormerOwners(nodes) => self.leadership.drains.on_former_owners(nodes),
            Event::Emptied(emptied) => self.leadership.drains.on_emptied(emptied),
            Event::LocalConnections(count) => self.on_local_connections(now, count, &mut actions),
            Event::MoveLeader { to, reason } => self.start_handover(now, to, reason, &mut actions),
        }
        let unreachable_before = self.update_unreachable();
        if is_routine_renewal && unreachable_before.is_none() {
            self.reconcile_ownership(now, &mut actions);
            if self.ownership.holding().is_some() {
                return actions;
            }
        }
        let servers = self.inputs.facts.server_ids.len();
        self.term.health_batch.merge(now, servers, &mut actions);
        self.reconcile(now, &mut actions);
        self.reconcile_survivor(now, &mut actions);
        if self.survival.is_serving() {
            self.health
                .start_due_checks(&self.inputs, now, &mut actions);
            self.health
                .reconcile_timers(&self.inputs, now, wall, &mut actions);
        }
        if let Some(before) = unreachable_before {
            self.on_reachability(now, &before, &mut actions);
        }
        self.term.health_batch.discard_superseded(&actions);
        self.evidence
            .review(&context_of!(self), &self.health, &mut actions);
        if now >= self.next_findings {
            self.next_findings = now + scan_pause(servers) * 8;
            let findings = self.evidence.findings(&context_of!(self));
            if findings != self.findings {
                self.findings = findings;
                actions.push(Action::Refresh);
            }
        }
        if self.survival.is_serving() {
            // A survivor's verdicts stay local, and so fire no trigger.
            actions.retain(|action| !matches!(action, Action::Propose(_)));
        }
        actions
    }

    /// Whether `event` is a lease grant to the VIP owner with an unchanged report. This is by far
    /// the most frequent event. It only extends the lease; the next tick handles whatever depends
    /// on time.
    fn is_routine_renewal(&self, event: &Event) -> bool {
        let Event::LeaseAnswered {
            from,
            result: Ok(()),
            report,
            ..
        } = event
        else {
            return false;
        };
        let same = |known: &Arc<NodeReport>| Arc::ptr_eq(known, report);
        let is_known = |from| {
            self.term.reports.get(from).is_some_and(same) && self.health.has_report_of(*from)
        };
        self.ownership.holding().is_some()
            && self.term.handover.is_none()
            && (*from == self.inputs.settings.me || is_known(from))
    }

    /// The latest time for the next [`Event::Tick`].
    pub fn next_deadline(&self, now: Instant) -> Instant {
        let mut at = self.survival.next_deadline(now + TICK_MAX);
        if self.survival.is_serving() {
            at = self.health.checks().next_due(at);
        }
        if self.inputs.leads() && self.polls_peers(now) {
            at = at.min(self.leadership.next_lease);
        }
        if let Some(h) = self.ownership.holding() {
            at = self.health.checks().next_due(at.min(h.until));
            if self.leadership.direct.is_due() {
                at = now;
            }
        }
        if let Some(due) = self.term.health_batch.due_at() {
            at = at.min(due);
        }
        if let Some(h) = &self.term.handover {
            at = at.min(h.next_deadline());
        }
        if let Some(try_at) = campaign::next_deadline(
            now,
            self.silent_leader(now),
            &self.inputs.settings,
            &self.inputs.raft,
        ) {
            at = at.min(try_at);
        }
        if let Some(ping_at) = self.first_turn.next_ping(&context_of!(self), now) {
            at = at.min(ping_at);
        }
        let probe_at = self.evidence.next_deadline(&context_of!(self), now);
        probe_at.map_or(at, |probe_at| at.min(probe_at))
    }

    /// Sets whether a lease suffices to hold the virtual IP. It does not on a fenced node, or on a
    /// sole voter without [evidence](crate::control::revert_guard::Confirmation). Takes effect at the
    /// next step.
    pub const fn permit_claim(&mut self, permitted: bool) {
        self.ownership.permit_claim(permitted);
    }

    /// Sets whether this node's log is [confirmed](crate::control::revert_guard::Confirmation).
    pub const fn confirm_log(&mut self, is_confirmed: bool) {
        self.survival.confirm_log(is_confirmed);
    }

    /// Passes on the last [`Action::RememberGateway`] of an earlier run. Call it before the first step.
    pub const fn recall_gateway(&mut self, is_known: bool) {
        self.survival.recall_gateway(is_known);
    }

    /// The overlay for the next routes. Warming servers that it gives clients to keep them.
    pub fn next_overlay(&mut self) -> Overlay {
        let overlay = self.routing_overlay();
        self.findings.clone_from(&overlay.findings);
        self.early = health::last_resort::update(&self.inputs.facts, overlay.clone());
        Overlay {
            early: self.early.clone(),
            ..overlay
        }
    }

    /// The ports that refuse new connections under these routes.
    pub fn refused_ports(&self, routes: &Routes) -> RefusedPorts {
        RefusedPorts::of(routes, &context_of!(self).refusal_evidence())
    }

    /// Whether a server on this node has a closed port. Its checks may not have noticed yet.
    pub fn has_closed_port(&self) -> bool {
        self.evidence
            .has_closed_port(&self.inputs.facts, self.inputs.settings.me)
    }

    /// Records the routes that apply from `now`.
    pub fn note_routes(&mut self, now: Instant, before: &Routes, after: &Routes) {
        self.leadership.direct.note_routes(after);
        self.evidence
            .note_routes(&self.inputs.facts, now, before, after);
        self.availability
            .note_routes(now, before, after, self.inputs.leads());
    }

    fn on_raft(&mut self, now: Instant, status: RaftStatus, actions: &mut Vec<Action>) {
        let was_leader = self.inputs.leads();
        let new_term = status.term != self.inputs.raft.term;
        if let Some(leader) = status.leader.filter(|l| *l != self.inputs.settings.me) {
            self.leaders.on_other_leader(leader);
        }
        let log_moves =
            status.committed != self.inputs.raft.committed || status.committed >= status.last_log;
        if log_moves || new_term || self.inputs.raft.committed >= self.inputs.raft.last_log {
            self.leadership.log_moved = now;
        }
        self.inputs.raft = status;
        if new_term || was_leader != self.inputs.leads() {
            if self.term.health_batch.due_at().is_some() {
                actions.push(Action::Refresh);
            }
            self.term = Term::new(self.inputs.raft.term, now);
        }
        if self.inputs.leads() && (!was_leader || new_term) {
            self.leadership = Leadership::new(now, self.inputs.raft.learners.clone());
            if !self.survival.is_serving() {
                self.health.restart(&self.inputs, now);
            }
            actions.push(Action::Refresh);
        }
        if !self.inputs.leads() {
            self.ownership.release(DropReason::NotLeader, actions);
        }
    }

    fn on_applied(&mut self, now: Instant, facts: Arc<Facts>, actions: &mut Vec<Action>) {
        let configured = facts.config_version != self.inputs.facts.config_version;
        self.health.note_changes(&self.inputs, now, &facts);
        if let Some(owner) = &facts.owner
            && owner.node != self.inputs.settings.me
            && self
                .inputs
                .facts
                .owner
                .as_ref()
                .is_none_or(|known| known.epoch != owner.epoch)
        {
            self.ownership.on_other_owner(actions);
        }
        self.inputs.set_facts(now, facts);
        self.leadership.direct.invalidate();
        self.survival
            .follow_phase(&self.inputs, &self.ownership, now);
        self.health
            .follow_facts(&context_of!(self), now, configured, actions);
    }

    fn reconcile(&mut self, now: Instant, actions: &mut Vec<Action>) {
        self.evidence.probe_machines(&context_of!(self), actions);
        if !self.inputs.leads() {
            self.reconcile_vip_watch(now, actions);
            self.first_turn.ping(&context_of!(self), now, actions);
            if self.inputs.own.eligible
                && self.campaign.is_due(
                    now,
                    self.silent_leader(now),
                    &self.inputs.settings,
                    &self.inputs.raft,
                    &self.inputs.facts,
                )
            {
                actions.push(Action::Campaign);
            }
            return;
        }
        self.lead(now, actions);
    }

    /// The last leader, and the time from which its silence counts towards a campaign.
    fn silent_leader(&self, now: Instant) -> Option<(NodeId, Instant)> {
        let (leader, heard_at) = self.leaders.heard()?;
        let expiry = heard_at + self.inputs.settings.failover_timeout;
        let turn_end = self
            .first_turn
            .ends_at(&context_of!(self), now)
            .unwrap_or(expiry);
        Some((leader, heard_at + turn_end.saturating_since(expiry)))
    }

    /// Updates the set of unreachable nodes. Returns the previous set if it changed.
    fn update_unreachable(&mut self) -> Option<BTreeSet<NodeId>> {
        // The set rarely changes, so compare without allocating.
        if context_of!(self)
            .unreachable_nodes()
            .eq(self.unreachable.iter().copied())
        {
            return None;
        }
        self.leadership.direct.note_evidence();
        let unreachable = context_of!(self).unreachable_nodes().collect();
        Some(std::mem::replace(&mut self.unreachable, unreachable))
    }

    /// Follows a change of the unreachable nodes, and sends gratuitous ARP when one is back.
    fn on_reachability(
        &mut self,
        now: Instant,
        before: &BTreeSet<NodeId>,
        actions: &mut Vec<Action>,
    ) {
        self.next_findings = now;
        self.health
            .on_nodes_unreachable(&context_of!(self), now, before, actions);
        let heard_again: Vec<NodeId> = before.difference(&self.unreachable).copied().collect();
        if self.ownership.holding().is_some() && !heard_again.is_empty() {
            self.health.check_nodes_now(&self.inputs, now, heard_again);
            actions.push(Action::Announce);
        }
    }

    fn reconcile_vip_watch(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let Some((wanted, reason)) = self.vip_watch.update(&context_of!(self), now) else {
            return;
        };
        self.start_handover(now, Some(wanted.to), reason, actions);
        if self.term.handover.is_some() {
            self.vip_watch.on_handover(now, wanted);
        }
    }

    /// Starts or stops serving as a survivor, and begins the round that is due.
    fn reconcile_survivor(&mut self, now: Instant, actions: &mut Vec<Action>) {
        if !self.survival.is_possible() {
            return self.survival.stop_serving(
                &mut self.ownership,
                DropReason::NotEligible,
                actions,
            );
        }
        let stays_leader = self.inputs.leads() && self.term.handover.is_none();
        if self.survival.reconcile(
            &self.inputs,
            &mut self.ownership,
            now,
            stays_leader,
            actions,
        ) {
            self.health.restart(&self.inputs, now);
            self.health.on_report(
                &context_of!(self),
                now,
                self.inputs.settings.me,
                &self.inputs.own,
                actions,
            );
            actions.push(Action::Refresh);
        }
        let misses_members = match self.ownership.holding() {
            Some(_) => !self.unreachable.is_empty(),
            None => self.has_lost_quorum(now),
        };
        self.survival
            .begin_round(&self.inputs, now, misses_members, actions);
    }
}
