//! Feeds check results and node reports to the health checks, and runs the servers' timers.

pub mod age;
pub mod backend_downtime;
pub mod batch;
pub mod checks;
pub mod evidence;
pub mod hold_down;
pub mod last_resort;
pub mod server_timers;
mod verdict;

use super::context::Context;
use super::event::ServersReport;
use super::inputs::Inputs;
use super::{Action, NodeReport};
use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, Timestamp};
use crate::model::check::CheckResult;
use crate::state::overlay::Overlay;
use crate::state::{Facts, placement};
use age::HealthTimes;
use checks::{Checks, propose_health};
use server_timers::ServerTimers;
use std::collections::{BTreeMap, BTreeSet};

/// This node's knowledge of the servers' health. A survivor keeps it when it wins an election.
#[derive(Debug, Default)]
pub(super) struct ServerHealth {
    checks: Checks,
    timers: ServerTimers,
    learned: HealthTimes,
    /// Each node's latest report on its local servers.
    server_reports: BTreeMap<NodeId, ServersReport>,
}

impl ServerHealth {
    pub const fn checks(&self) -> &Checks {
        &self.checks
    }

    /// What the checks and timers add to the replicated state.
    pub fn overlay(&self) -> Overlay {
        Overlay {
            warming: self.checks.warming(),
            health: self.checks.up_by_server(),
            grown: self.timers.grown().clone(),
            held_back: self.timers.held_back().clone(),
            lost: self.timers.lost().clone(),
            ..Overlay::default()
        }
    }

    /// Starts from the replicated health.
    pub fn restart(&mut self, inputs: &Inputs, now: Instant) {
        self.checks
            .restart(inputs.settings.me, &inputs.facts, &self.learned, now);
        self.server_reports.clear();
        self.timers = ServerTimers::default();
    }

    pub const fn on_other_leader(&mut self) {
        self.checks.on_other_leader();
    }

    pub fn reconcile_timers(
        &mut self,
        inputs: &Inputs,
        now: Instant,
        wall: Timestamp,
        actions: &mut Vec<Action>,
    ) {
        let up = || self.checks.up_by_server();
        let known = (&*inputs.facts, &self.learned);
        self.timers.reconcile((now, wall), known, up, actions);
    }

    /// Handles a node's report on its local servers, if it has changed.
    pub fn on_report(
        &mut self,
        cx: &Context<'_>,
        now: Instant,
        node: NodeId,
        report: &NodeReport,
        actions: &mut Vec<Action>,
    ) {
        let heard = self.server_reports.get(&node);
        // While a survivor may serve, the log's health is outdated. One more failure in it could
        // report an outage that no client has. A node that may not claim the VIP runs no checks
        // that would ever withdraw the verdict.
        let may_wait = cx.survival.is_possible() || !cx.ownership.is_claim_permitted();
        if !cx.runs_checks()
            || (may_wait && !cx.answers_for_vip())
            || heard.is_some_and(|reported| reported.is_of(report))
        {
            return;
        }
        let changes = self.checks.on_report(now, node, report, &cx.facts);
        if report.config_version == cx.facts.config_version {
            self.server_reports.insert(node, ServersReport::of(report));
        }
        propose_health(changes, actions);
    }

    /// Starts or suspends warm-ups after a change of the replicated state.
    fn follow_maintenance(&mut self, inputs: &Inputs, now: Instant, actions: &mut Vec<Action>) {
        let changes = self.checks.follow_maintenance(now, &inputs.facts);
        propose_health(changes, actions);
    }

    /// Forgets the reports of nodes that became unreachable, so that their next report is handled
    /// in full.
    pub fn on_nodes_unreachable(
        &mut self,
        cx: &Context<'_>,
        now: Instant,
        before: &BTreeSet<NodeId>,
        actions: &mut Vec<Action>,
    ) {
        let fallen: BTreeSet<NodeId> = cx.unreachable.difference(before).copied().collect();
        self.server_reports.retain(|n, _| !fallen.contains(n));
        let changes = self.checks.on_unreachable(now, &fallen, &cx.facts);
        propose_health(changes, actions);
    }

    pub fn on_agent_check(
        &mut self,
        inputs: &Inputs,
        now: Instant,
        server: ServerId,
        result: &CheckResult,
        actions: &mut Vec<Action>,
    ) {
        let command = self
            .checks
            .on_agent_check(now, server, result, &inputs.facts);
        actions.extend(command.map(Action::Propose));
    }

    pub fn on_checked(
        &mut self,
        inputs: &Inputs,
        now: Instant,
        server: ServerId,
        result: CheckResult,
        actions: &mut Vec<Action>,
    ) {
        let change = self.checks.on_checked(now, server, result, &inputs.facts);
        propose_health(change, actions);
    }

    /// Discards the running check, whose result says nothing about the server.
    pub fn postpone_check(&mut self, now: Instant, server: ServerId) {
        self.checks.postpone(now, server);
    }

    /// A failed probe of a server on an unreachable node may count as a failed check. A successful
    /// probe only clears the suspicion.
    pub fn on_suspect_probed(
        &mut self,
        cx: &Context<'_>,
        now: Instant,
        server: ServerId,
        result: CheckResult,
        actions: &mut Vec<Action>,
    ) {
        let place = placement::of(&cx.facts, server);
        let counts = place.is_some_and(|p| {
            let unreachable = p.node_id().is_some_and(|n| cx.unreachable.contains(&n));
            unreachable && p.is_checked() && !cx.facts.in_maintenance(server)
        });
        if counts && cx.answers_for_vip() && !result.passed() {
            let change = self
                .checks
                .on_suspect_failed(now, server, result, &cx.facts);
            propose_health(change, actions);
        }
    }

    pub fn on_connect_failed(
        &mut self,
        inputs: &Inputs,
        now: Instant,
        server: ServerId,
        actions: &mut Vec<Action>,
    ) {
        if let Some(result) = self.checks.on_connect_failed(&inputs.facts, server) {
            self.on_checked(inputs, now, server, result, actions);
        }
    }

    pub fn on_connect_worked(&mut self, server: ServerId) {
        self.checks.on_connect_worked(server);
    }

    pub fn start_due_checks(&mut self, inputs: &Inputs, now: Instant, actions: &mut Vec<Action>) {
        self.checks.start_due(now, &inputs.facts, actions);
    }

    pub fn has_report_of(&self, node: NodeId) -> bool {
        self.server_reports.contains_key(&node)
    }

    /// Compares the replicated state with `facts`, which is about to replace it.
    pub fn note_changes(&mut self, inputs: &Inputs, now: Instant, facts: &Facts) {
        self.learned.note(now, &inputs.facts, facts);
        if inputs.leads() {
            self.checks.note_changes(&inputs.facts, facts);
        }
    }

    /// Adapts to a new replicated state. With `configured`, the configuration has changed.
    pub fn follow_facts(
        &mut self,
        cx: &Context<'_>,
        now: Instant,
        configured: bool,
        actions: &mut Vec<Action>,
    ) {
        self.timers.invalidate();
        if cx.leads() && !cx.answers_for_vip() {
            // An earlier leader's results may still be arriving, and this node has not run any
            // check yet.
            self.checks
                .restart(cx.settings.me, &cx.facts, &self.learned, now);
            self.server_reports.clear();
        } else if cx.runs_checks() {
            self.checks.follow(&cx.facts, &self.learned, now);
            self.follow_maintenance(cx, now, actions);
        }
        if configured {
            // Earlier reports may refer to other servers.
            self.server_reports.clear();
        }
    }

    /// Checks the servers of nodes that are reachable again.
    pub fn check_nodes_now(&mut self, inputs: &Inputs, now: Instant, nodes: Vec<NodeId>) {
        let servers = placement::on_nodes(&inputs.facts, nodes).map(|p| p.id);
        self.checks.check_now(now, servers);
    }

    /// Continues from the verdicts of the survivor that has yielded to this node.
    pub fn inherit(&mut self, now: Instant, survivor: &NodeReport, actions: &mut Vec<Action>) {
        self.checks.inherit(now, &survivor.verdicts, actions);
        // The servers' own agents know better, so their reports must count again.
        self.server_reports.clear();
    }

    /// Proposes the verdicts that this node reached as a survivor.
    pub fn propose_differences(
        &mut self,
        inputs: &Inputs,
        now: Instant,
        actions: &mut Vec<Action>,
    ) {
        self.checks.propose_differences(now, &inputs.facts, actions);
    }
}
