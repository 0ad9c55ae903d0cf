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

mod action;
mod age;
mod application;
mod campaign;
mod check_quorum;
mod checks;
mod direct;
mod disks;
mod drains;
mod event;
mod handover;
mod health_batch;
mod hold_down;
mod links;
mod outages;
mod ownership;
mod planned;
mod possible_owners;
mod server_timers;
mod settings;
mod survival;
mod survivor_phase;
mod suspicion;
#[cfg(test)]
mod tests;
mod timing;
mod upgrade;
mod vip_watch;
mod voters;

use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::time::{Instant, Timestamp, scan_pause};
use crate::control::direct::Planner;
use crate::control::lease::{LeaseGrants, LeaseRefusal};
pub use crate::control::vip_check::{NEVER_OWNS_VIP, ObstacleKind};
use crate::state::overlay::Overlay;
use crate::state::{Facts, placement};
pub use action::{Action, DropReason};
use age::HealthTimes;
use campaign::Campaign;
use check_quorum::CheckQuorum;
use checks::Checks;
pub use checks::{CheckCounts, CheckSnapshot};
use drains::Drains;
use event::ServersReport;
pub use event::{CheckPurpose, Event, NodeReport, RaftRole, RaftStatus, Stalls};
use handover::Handover;
pub use handover::HandoverReason;
use health_batch::HealthBatch;
use links::Links;
pub use outages::Outages;
use planned::PlanScheduler;
use server_timers::ServerTimers;
pub use settings::{ACTIVATE_AFTER, ControllerSettings, LOG_STALL_MAX, STEADY_FOR, VOTERS_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use survival::Survival;
use survivor_phase::PhaseWatch;
use suspicion::Suspicion;
use upgrade::Upgrade;
use vip_watch::VipWatch;
use voters::Voters;
pub use voters::{FaultTolerance, LagPolicy};

/// The decision state machine of one node.
#[derive(Debug)]
pub struct Controller {
    settings: ControllerSettings,
    raft: RaftStatus,
    facts: Arc<Facts>,
    own: Arc<NodeReport>,
    hold: LeaseGrants,
    links: Links,
    quorum_check: CheckQuorum,
    holding: Option<HolderState>,
    /// This node has owned the VIP since it started.
    has_held: bool,
    /// See [`Controller::permit_claim`].
    claim_permitted: bool,
    handover: Option<Handover>,
    drops: u64,
    next_lease: Instant,
    led_since: Instant,
    quorum_seen: Instant,
    log_moved: Instant,
    reports: BTreeMap<NodeId, Arc<NodeReport>>,
    checks: Checks,
    health_batch: HealthBatch,
    outages: Arc<BTreeMap<String, Outages>>,
    drains: Drains,
    local_connections: Option<u32>,
    direct: Planner,
    planned: PlanScheduler,
    timers: ServerTimers,
    learned: HealthTimes,
    /// Each node's latest report on its local servers.
    server_reports: BTreeMap<NodeId, ServersReport>,
    upgrade: Upgrade,
    /// The step of a timing change whose end this node last proposed, and when.
    phase_end_proposed: Option<(u64, Instant)>,
    /// When the last lease from before a rise of the failover timeout ends.
    short_lease_until: Instant,
    suspicion: Suspicion,
    campaign: Campaign,
    /// The suspect servers in the last view.
    suspects: BTreeSet<ServerId>,
    /// The earliest time to update `suspects` while the same nodes are unreachable.
    next_suspects: Instant,
    /// Nodes that were unreachable at the last step.
    silent: BTreeSet<NodeId>,
    previous_leader: Option<NodeId>,
    /// The leader that last released the VIP, and its term, until a lease is granted again.
    released_by: Option<(NodeId, u64)>,
    /// When this node last began a handover or learned of one, and the term that it ended.
    moved_at: Option<(Instant, u64)>,
    voters: Voters,
    /// When this leader first saw the joint membership, or last tried to settle it.
    joint_since: Option<Instant>,
    preferred_since: Option<Instant>,
    vip_watch: VipWatch,
    survival: Survival,
    survivor_phase: PhaseWatch,
    /// Since when this node has been unable to write.
    disk_failed_at: Option<Instant>,
}

/// This node's ownership of the VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HolderState {
    pub epoch: Epoch,
    /// The lease expires at this instant, unconditionally.
    pub until: Instant,
    pub since: Instant,
    /// This is the node's first ownership since it started, and it began as the only voter.
    pub alone: bool,
    /// The node was ineligible when it took the VIP, but knew of no successor.
    pub last_resort: bool,
}

impl Controller {
    /// Creates a controller with no knowledge of the cluster.
    pub fn new(settings: ControllerSettings, now: Instant) -> Self {
        Controller {
            settings,
            raft: RaftStatus::default(),
            facts: Arc::default(),
            own: Arc::default(),
            hold: LeaseGrants::default(),
            links: Links::default(),
            quorum_check: CheckQuorum::new(now),
            holding: None,
            has_held: false,
            claim_permitted: true,
            handover: None,
            drops: 0,
            next_lease: now,
            led_since: now,
            quorum_seen: now,
            log_moved: now,
            reports: BTreeMap::new(),
            checks: Checks::default(),
            health_batch: HealthBatch::default(),
            outages: Arc::default(),
            drains: Drains::default(),
            local_connections: None,
            direct: Planner::default(),
            planned: PlanScheduler::default(),
            timers: ServerTimers::default(),
            learned: HealthTimes::default(),
            server_reports: BTreeMap::new(),
            upgrade: Upgrade::default(),
            phase_end_proposed: None,
            short_lease_until: Instant::ZERO,
            suspicion: Suspicion::default(),
            campaign: Campaign::default(),
            suspects: BTreeSet::new(),
            next_suspects: now,
            silent: BTreeSet::new(),
            previous_leader: None,
            released_by: None,
            moved_at: None,
            voters: Voters::default(),
            joint_since: None,
            preferred_since: None,
            vip_watch: VipWatch::default(),
            survival: Survival::default(),
            survivor_phase: PhaseWatch::default(),
            disk_failed_at: None,
        }
    }

    /// Handles one event and returns the actions to perform.
    pub fn step(&mut self, now: Instant, wall: Timestamp, event: Event) -> Vec<Action> {
        let mut actions = Vec::new();
        self.survival.on_step(now);
        let is_routine_renewal = self.is_routine_renewal(&event);
        match event {
            Event::Tick => {}
            Event::Raft(status) => self.on_raft(now, status, &mut actions),
            Event::Applied(facts) => self.on_applied(now, facts, &mut actions),
            Event::LeaseAnswered {
                from,
                lease,
                result,
                report,
            } => {
                self.links.on_reply(from, lease.sent);
                if result.is_ok() {
                    self.on_lease_answered(from, lease, self.lease_under(&report));
                }
                if lease.term == self.raft.term && from != self.settings.me && !is_routine_renewal {
                    self.on_server_report(now, from, &report, &mut actions);
                    // A node that has just started refuses votes for one failover timeout. Handing
                    // the VIP to it would cause that much downtime.
                    let is_starting = result == Err(LeaseRefusal::JustStarted);
                    if is_starting
                        || self
                            .report_of(from)
                            .is_none_or(|r| r.direct != report.direct)
                    {
                        self.direct.note_evidence();
                    }
                    if is_starting {
                        self.reports.remove(&from);
                    } else {
                        self.reports.insert(from, report);
                    }
                }
            }
            Event::ReleaseAnswered { from, release } => {
                if let Some(h) = &mut self.handover {
                    h.on_release_answered(from, release);
                }
            }
            Event::Beacon { beacon, on_segment } => {
                self.on_beacon(now, beacon, on_segment, &mut actions)
            }
            Event::SegmentAnswered { round, answer } => self.survival.on_answer(now, round, answer),
            Event::Dropped { number } => {
                self.confirm_yield(now, number, &mut actions);
                if let Some(h) = &mut self.handover {
                    h.on_dropped(number);
                }
            }
            Event::Released { by, term } => {
                self.released_by = Some((by, term));
                self.moved_at = Some((now, term));
                return actions;
            }
            Event::Promised { to } => {
                self.released_by = None;
                self.suspicion.on_promised(now, to);
                // No action is needed. Ticks detect when these events stop.
                return actions;
            }
            Event::Checked {
                server,
                purpose: CheckPurpose::Suspicion,
                result,
            } => {
                if self.suspicion.on_checked(now, server, &result) {
                    actions.push(Action::Refresh);
                }
                self.on_suspect_probed(now, server, result, &mut actions);
            }
            Event::Checked {
                server,
                purpose: CheckPurpose::Scheduled,
                result,
            } => self.on_checked(now, server, result, &mut actions),
            Event::Checked {
                server,
                purpose: CheckPurpose::AgentCheck,
                result,
            } => self.on_agent_check(now, server, &result, &mut actions),
            Event::DirectProbed { server, result } => self.direct.on_probed(now, server, result),
            Event::ConnectFailed(server) => {
                if let Some(result) = self.checks.on_connect_failed(&self.facts, server) {
                    self.on_checked(now, server, result, &mut actions);
                }
            }
            Event::ConnectWorked(server) => self.checks.on_connect_worked(server),
            Event::Own(report) => {
                self.on_server_report(now, self.settings.me, &report, &mut actions);
                if self.own.direct != report.direct {
                    self.direct.note_evidence();
                }
                self.disk_failed_at = report
                    .cannot_write
                    .then(|| self.disk_failed_at.unwrap_or(now));
                self.own = report;
                self.adopt_timers(now);
            }
            Event::Sessions(counts) => self.drains.on_sessions(counts),
            Event::LocalConnections(count) => self.on_local_connections(now, count, &mut actions),
            Event::MoveLeader { to, reason } => self.start_handover(now, to, reason, &mut actions),
        }
        let silent_before = self.update_unreachable();
        if is_routine_renewal && silent_before.is_none() {
            self.reconcile_ownership(now, &mut actions);
            if self.holding.is_some() {
                return actions;
            }
        }
        let servers = self.facts.server_ids.len();
        self.health_batch.merge(now, servers, &mut actions);
        self.reconcile(now, wall, &mut actions);
        self.reconcile_survival(now, &mut actions);
        if self.survival.is_serving() {
            self.checks.start_due(now, &self.facts, &mut actions);
            self.reconcile_timers(now, wall, &mut actions);
        }
        self.on_reachability(now, silent_before, &mut actions);
        self.health_batch.discard_superseded(&actions);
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
            self.reports.get(from).is_some_and(same) && self.server_reports.contains_key(from)
        };
        self.holding.is_some()
            && self.handover.is_none()
            && (*from == self.settings.me || is_known(from))
    }

    /// The latest time for the next [`Event::Tick`].
    pub fn next_deadline(&self, now: Instant) -> Instant {
        let mut at = self
            .survival
            .next_deadline(now + Duration::from_millis(250));
        if self.survival.is_serving() {
            at = self.checks.next_due(at);
        }
        if self.leads() && self.polls_peers(now) {
            at = at.min(self.next_lease);
        }
        if let Some(h) = self.holding {
            at = self.checks.next_due(at.min(h.until));
            if self.direct.is_due() {
                at = now;
            }
        }
        if let Some(due) = self.health_batch.due_at() {
            at = at.min(due);
        }
        if let Some(h) = &self.handover {
            at = at.min(h.next_deadline());
        }
        if let Some(try_at) = campaign::next_deadline(
            now,
            self.suspicion.heard_leader(),
            &self.settings,
            &self.raft,
        ) {
            at = at.min(try_at);
        }
        at.min(self.suspicion.next_deadline(now, self.settings.promise))
    }

    /// This node's ownership of the VIP, if any.
    pub const fn holding(&self) -> Option<HolderState> {
        self.holding
    }

    /// The last applied replicated state.
    pub const fn facts(&self) -> &Arc<Facts> {
        &self.facts
    }

    /// The last reported Raft status.
    pub const fn raft(&self) -> &RaftStatus {
        &self.raft
    }

    /// The local knowledge that the view adds to the replicated state.
    pub fn overlay(&self) -> Overlay {
        let health = if self.runs_checks() {
            self.checks.up_by_server()
        } else {
            BTreeMap::new()
        };
        // A former leader must not keep showing the state of its own term.
        let (grown, held_back, lost) = if self.runs_checks() {
            (
                self.timers.grown().clone(),
                self.timers.held_back().clone(),
                self.timers.lost().clone(),
            )
        } else {
            Default::default()
        };
        Overlay {
            suspects: self.suspicion.suspects(&self.facts, &self.unreachable()),
            health,
            grown,
            held_back,
            lost,
        }
    }

    /// The status and last check result of a server, in HAProxy's format, and whether that check
    /// failed without an answer.
    pub fn check_status(&self, server: ServerId) -> Option<(String, String, bool)> {
        let (status, last) = self.checks.words(server)?;
        Some((status, last, self.checks.is_silent(server)))
    }

    /// This node's check counters and last result for a server.
    pub fn check_snapshot(&self, server: ServerId) -> CheckSnapshot {
        self.checks.snapshot(server)
    }

    /// The check counters alone. They are shared, because callers read them every second.
    pub fn check_counts(&self) -> Arc<BTreeMap<ServerId, CheckCounts>> {
        self.checks.counted()
    }

    /// The report that a node sent with its last `Lease` reply in this term.
    pub fn report_of(&self, node: NodeId) -> Option<&NodeReport> {
        if node == self.settings.me {
            Some(&self.own)
        } else {
            self.reports.get(&node).map(|report| &**report)
        }
    }

    /// The members that the leader can reach, including itself, with their reports.
    pub fn reachable_reports(&self) -> impl Iterator<Item = (NodeId, &NodeReport)> {
        let silent = self.unreachable();
        let members = self.facts.members.keys().copied();
        members
            .filter(move |id| !silent.contains(id))
            .filter_map(|id| Some((id, self.report_of(id)?)))
    }

    /// Nodes that the leader cannot reach.
    pub fn unreachable(&self) -> BTreeSet<NodeId> {
        self.unreachable_nodes().collect()
    }

    pub const fn me(&self) -> NodeId {
        self.settings.me
    }

    /// When this node last had evidence of a quorum: its own lease, or a `Lease` from the leader.
    pub fn last_quorum_contact(&self) -> Instant {
        let heard = self.suspicion.heard_leader().map(|(_, at)| at);
        heard.map_or(self.quorum_seen, |at| at.max(self.quorum_seen))
    }

    /// Whether the quorum has been missing for longer than an election or a handover takes.
    pub fn has_lost_quorum(&self, now: Instant) -> bool {
        now.saturating_since(self.last_quorum_contact()) > self.settings.promise * 2
    }

    /// The target of the handover in progress.
    pub fn handing_over_to(&self) -> Option<NodeId> {
        self.handover.as_ref().map(Handover::target)
    }

    fn leads(&self) -> bool {
        self.raft.role == RaftRole::Leader
    }

    /// Whether this node's own check results decide where clients go.
    fn runs_checks(&self) -> bool {
        self.leads() || self.survival.is_serving()
    }

    const fn answers_for_vip(&self) -> bool {
        self.holding.is_some() || self.survival.is_serving()
    }

    /// Starts from the replicated health.
    fn restart_checks(&mut self, now: Instant) {
        let fresh = Checks::taking_over(&self.facts, &self.learned, now);
        self.checks.restart(fresh);
        self.server_reports.clear();
        self.timers = ServerTimers::default();
    }

    fn on_raft(&mut self, now: Instant, status: RaftStatus, actions: &mut Vec<Action>) {
        let was_leader = self.leads();
        let new_term = status.term != self.raft.term;
        if let Some(leader) = status.leader.filter(|l| *l != self.settings.me) {
            self.previous_leader = Some(leader);
        }
        let log_moves =
            status.committed != self.raft.committed || status.committed >= status.last_log;
        if log_moves || new_term || self.raft.committed >= self.raft.last_log {
            self.log_moved = now;
        }
        self.raft = status;
        if new_term || was_leader != self.leads() {
            self.hold = LeaseGrants::new(self.raft.term);
            self.handover = None;
            self.reports.clear();
            self.links = Links::default();
            if std::mem::take(&mut self.health_batch).due_at().is_some() {
                actions.push(Action::Refresh);
            }
            self.quorum_check = CheckQuorum::new(now);
        }
        if self.leads() && (!was_leader || new_term) {
            (
                self.led_since,
                self.quorum_seen,
                self.log_moved,
                self.next_lease,
            ) = (now, now, now, now);
            if !self.survival.is_serving() {
                self.restart_checks(now);
            }
            self.drains.reset();
            self.direct.reset();
            self.preferred_since = None;
            self.joint_since = None;
            self.reset_voters();
            actions.push(Action::Refresh);
        }
        if !self.leads() {
            self.release_vip(DropReason::NotLeader, actions);
        }
    }

    fn on_applied(&mut self, now: Instant, facts: Arc<Facts>, actions: &mut Vec<Action>) {
        let configured = facts.config_version != self.facts.config_version;
        self.learned.note(now, &self.facts, &facts);
        if self.leads() {
            self.checks.note_changes(&self.facts, &facts);
        }
        self.facts = facts;
        self.direct.invalidate();
        self.timers.invalidate();
        self.follow_survivor_phase(now);
        if self.leads() && !self.answers_for_vip() {
            // An earlier leader's results may still be arriving, and this node has not run any
            // check yet.
            let fresh = Checks::taking_over(&self.facts, &self.learned, now);
            self.checks.restart(fresh);
            self.server_reports.clear();
        } else if self.runs_checks() {
            self.checks.follow(&self.facts, &self.learned, now);
            self.follow_maintenance(now, actions);
        }
        if configured {
            // Earlier reports may refer to other servers.
            self.server_reports.clear();
        }
    }

    fn reconcile(&mut self, now: Instant, wall: Timestamp, actions: &mut Vec<Action>) {
        // A candidate finds out beforehand which servers answer.
        let is_candidate = self.survival.is_candidate();
        let others = is_candidate.then(|| self.other_members().collect());
        self.suspicion.watch(
            now,
            &self.settings,
            &self.facts,
            self.raft.leader,
            others.as_ref().unwrap_or(&self.silent),
            actions,
        );
        if !self.leads() {
            self.watch_vip(now, actions);
            if self.own.eligible
                && self.campaign.is_due(
                    now,
                    self.suspicion.heard_leader(),
                    &self.settings,
                    &self.raft,
                    &self.facts,
                )
            {
                actions.push(Action::Campaign);
            }
            return;
        }
        if self.lacks_write_quorum() {
            // The stall counts from when enough disks work again.
            self.log_moved = now;
        }
        self.check_quorum(now, actions);
        self.send_lease(now, actions);
        self.reconcile_ownership(now, actions);
        self.watch_vip(now, actions);
        self.advance_handover(now, actions);
        if self.holding.is_some() {
            self.checks.start_due(now, &self.facts, actions);
            self.reconcile_direct(now, actions);
            self.reconcile_drains(now, wall, actions);
            self.planned.reconcile(now, wall, &self.facts, actions);
            self.reconcile_timers(now, wall, actions);
            self.reconcile_versions(now, actions);
        } else {
            self.upgrade.reset();
        }
        self.advance_survivor_phase(now, actions);
        if self.handover.is_none() {
            self.consider_handover(now, actions);
            self.settle_membership(now, actions);
            self.reconcile_voters(now, actions);
            self.reconcile_timing(now, actions);
        }
    }

    fn reconcile_timers(&mut self, now: Instant, wall: Timestamp, actions: &mut Vec<Action>) {
        let up = || self.checks.up_by_server();
        let known = (&*self.facts, &self.learned);
        self.timers.reconcile((now, wall), known, up, actions);
    }

    fn reconcile_versions(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let (me, own, hold, reports) = (self.settings.me, &self.own, &self.hold, &self.reports);
        let promise = self.settings.promise;
        let heard = |n: NodeId| {
            let recent = |at| now.saturating_since(at) < promise;
            if n == me {
                return Some(&**own);
            }
            reports
                .get(&n)
                .filter(|_| hold.heard(n).is_some_and(recent))
                .map(|report| &**report)
        };
        let after = self.settings.activate_after;
        let commands = self.upgrade.reconcile(now, after, &self.facts, heard);
        actions.extend(commands.into_iter().map(Action::Propose));
    }

    /// Updates the set of unreachable nodes. Returns the previous set if it changed.
    fn update_unreachable(&mut self) -> Option<BTreeSet<NodeId>> {
        // The set rarely changes, so compare without allocating.
        if self.unreachable_nodes().eq(self.silent.iter().copied()) {
            return None;
        }
        self.direct.note_evidence();
        let silent = self.unreachable_nodes().collect();
        Some(std::mem::replace(&mut self.silent, silent))
    }

    /// Updates the suspect servers, and sends gratuitous ARP when a node is reachable again.
    fn on_reachability(
        &mut self,
        now: Instant,
        before: Option<BTreeSet<NodeId>>,
        actions: &mut Vec<Action>,
    ) {
        if before.is_none() && now < self.next_suspects {
            return;
        }
        self.next_suspects = now + scan_pause(self.facts.server_ids.len()) * 8;
        let suspects = self.suspicion.suspects(&self.facts, &self.silent);
        if suspects != self.suspects {
            self.suspects = suspects;
            actions.push(Action::Refresh);
        }
        if let Some(before) = &before {
            self.on_nodes_unreachable(now, before, actions);
        }
        let heard_again = before.unwrap_or_default();
        let heard_again: Vec<NodeId> = heard_again.difference(&self.silent).copied().collect();
        if self.holding.is_some() && !heard_again.is_empty() {
            let servers = placement::on_nodes(&self.facts, heard_again).map(|p| p.id);
            self.checks.check_now(now, servers);
            actions.push(Action::Announce);
        }
    }

    /// Whether the leader has a next `Lease` or ping to wake up for.
    fn polls_peers(&self, now: Instant) -> bool {
        self.quorum_check.is_paused() || (!self.hold.is_released() && !self.log_is_stuck(now))
    }

    /// Whether the log has stalled for so long that another leader should try. An owner without a
    /// successor keeps serving.
    fn log_is_stuck(&self, now: Instant) -> bool {
        self.raft.committed < self.raft.last_log
            && now.saturating_since(self.log_moved) > self.settings.log_stall_max
            && (self.holding.is_none() || self.fallback_successor().is_some())
    }

    /// A voter in both halves of a joint membership appears twice.
    fn other_voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.raft
            .voters
            .iter()
            .flatten()
            .copied()
            .filter(|n| *n != self.settings.me)
    }

    /// Nodes that have not acknowledged a `Lease` for one failover timeout. Learners are included
    /// because they run servers. The previous leader counts as unreachable until it answers. A
    /// survivor gets no reports, so it treats all other nodes as unreachable.
    fn unreachable_nodes(&self) -> impl Iterator<Item = NodeId> + '_ {
        let listens = self.leads() && !self.hold.is_released();
        let newest = self
            .hold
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
                        && match self.hold.heard(*n) {
                            Some(at) => newest.saturating_since(at) >= self.settings.promise,
                            None => {
                                Some(*n) == self.previous_leader
                                    || newest.saturating_since(self.led_since)
                                        >= self.settings.promise
                            }
                        }
            })
    }
}
