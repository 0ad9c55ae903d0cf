//! The problems of whole nodes: lost quorum, and a node that is missing.

use super::{Grouping, highest, listed, paragraph, words};
use crate::actions::hooks::needs_rejoin;
use crate::status::{any_of, starts};
use ha_core::base::time::Timestamp;
use ha_core::control::conditions::ConditionKind::{
    AdapterFault, Advisory, BackendDown, BackupFailed, DirectFailed, DiskFault, HookFailed,
    NodeDown, NodeIneligible, NodeOverdue, NodeStale, PacketLoss, QuorumLost, RedundancyLost,
    ServerDown,
};
use ha_core::control::problem::{Card, ProblemKind, Symptom};
use ha_core::control::quorum_advice::slow_disk_advice;
use ha_core::model::Severity;
use ha_core::routing::usability::Usability;
use ha_core::state::failover_report::FailoverSubject;
use ha_core::state::placement;
use ha_proto::NodeState;
use ha_proto::control::{NodeStatus, ServerStatus};

/// A move of the VIP belongs to the loss of a node if it came at most this much earlier.
const FAILOVER_WITHIN_MS: u64 = 30_000;

impl Grouping<'_> {
    pub(super) fn quorum(&mut self) {
        let (status, mut symptoms) = (self.status, self.take_all(QuorumLost));
        let (me, owner) = (&status.answered_by, &status.holder);
        if symptoms.is_empty() {
            let mut symptom = Symptom::advisory(status.cut_off.clone());
            if !status.knows_owner() {
                symptom.severity = Severity::Critical;
            }
            symptoms.push(symptom);
        }
        let effect = if !status.survivor.is_empty() {
            format!("{owner} serves the virtual IP alone, and refuses most changes.")
        } else if status.knows_owner() {
            format!("{owner} still owns the virtual IP.")
        } else {
            "Devices are served only if this node alone is cut off.".to_owned()
        };
        let missing = listed(&self.to_start);
        let mut card = words(
            format!("{me} has no quorum, because it cannot reach {missing}."),
            effect,
            format!(
                "Start {missing}, or repair the network. Only a permanent loss needs a recovery of the cluster."
            ),
        );
        if self.to_start.is_empty() {
            card.cause.clone_from(&symptoms[0].text);
            let report_of = |name: &str| {
                self.snapshot
                    .reports
                    .get(&self.facts.member_named(name)?.id)
            };
            let own = report_of(me);
            let survivor = &status.survivor;
            (card.what, card.next_step) = match self.snapshot.quorum_lost {
                // The cause includes the remedy.
                true => (format!("{me} has no quorum."), String::new()),
                false if own.is_some_and(|own| own.lacks_sockets) => {
                    (format!("{me} cannot open connections."), String::new())
                }
                // The survivor still grants the lease, but the leader can commit nothing.
                false if report_of(survivor).is_some_and(|report| report.cannot_write) => (
                    format!("{survivor} cannot write its Raft log."),
                    format!(
                        "Free space on its disk or repair it. If this lasts, restart the agent on {survivor}, which resets its connections."
                    ),
                ),
                false if !status.receives_leases && own.is_some_and(|own| own.has_slow_disk) => (
                    format!("{me} gets no answer from a leader."),
                    format!("{}.", slow_disk_advice(me)),
                ),
                false => (
                    format!("{me} gets no answer from a leader."),
                    "If this lasts, check the network between the nodes in both directions."
                        .to_owned(),
                ),
            };
        }
        // Without quorum, the warnings come from old reports.
        symptoms.extend(self.take_all(Advisory));
        for server in &status.servers {
            if self.is_on_missing_node(server) {
                symptoms.extend(self.take(ServerDown, &server.path()));
            }
        }
        self.report(QuorumLost, me, symptoms, card);
    }

    pub(super) fn is_on_missing_node(&self, server: &ServerStatus) -> bool {
        let is_its = |n: &NodeStatus| n.name == server.node && n.state() == NodeState::Unreachable;
        self.status.nodes.iter().any(is_its)
            || self.status.awaited_nodes.contains(&server.node)
            || self.to_start.contains(&server.node)
    }

    pub(super) fn awaited_nodes(&mut self) {
        let status = self.status;
        let Some(first) = status.awaited_nodes.first() else {
            return;
        };
        let names = listed(&status.awaited_nodes);
        let mut symptoms = self.take(ProblemKind::Rejoin, "");
        let effect = self.take_consequences(&status.awaited_nodes, &mut symptoms);
        let hooks = self.take_waiting_hooks(&mut symptoms);
        let mut card = words(
            format!("The cluster was recovered without {names}."),
            paragraph([effect, hooks]),
            format!(
                "Rejoin {names}. A new machine can take the place of a lost one. Keep the old agents stopped until then, because they could also answer for the virtual IP."
            ),
        );
        card.command = format!("ha-cli token create --replace {first}");
        self.report(ProblemKind::Rejoin, first, symptoms, card);
    }

    /// Adds the hooks that wait for nodes to rejoin to `symptoms`, and describes their effect.
    fn take_waiting_hooks(&mut self, symptoms: &mut Vec<Symptom>) -> String {
        let facts = self.facts;
        let mut waiting = Vec::new();
        for hook in &facts.config.hooks {
            if needs_rejoin(facts, hook) {
                waiting.extend(self.take(HookFailed, &hook.name));
            }
        }
        if waiting.is_empty() {
            return String::new();
        }
        symptoms.extend(waiting);
        "The application's list of servers is not updated meanwhile.".to_owned()
    }

    /// The nodes that have servers in the configuration, but are not members.
    pub(super) fn unjoined_nodes(&mut self) {
        let (mut nodes, mut symptoms) = (Vec::new(), Vec::new());
        for place in placement::all(self.facts) {
            let Some(node) = place.awaits() else { continue };
            let warning = self.take(ProblemKind::NotJoined, &place.name());
            if !warning.is_empty() {
                nodes.push(node);
                symptoms.extend(warning);
                symptoms.extend(self.take(ServerDown, &place.name()));
            }
        }
        if let Some(first) = nodes.first() {
            symptoms[0].since = starts::of_unjoined_node(self.facts, first);
            let names = listed(&nodes);
            let card = words(
                format!("Some servers wait for {names} to join the cluster."),
                "These servers get no clients.",
                format!("Add {names} to the cluster, or remove the servers."),
            );
            self.report(ProblemKind::NotJoined, first, symptoms, card);
        }
    }

    pub(super) fn lost_nodes(&mut self) {
        let status = self.status;
        for node in status.nodes.iter().filter(|n| !n.state().is_reachable()) {
            let name = &node.name;
            let is_planned = self.peek(NodeDown, name) == Some(Severity::Notice);
            let kinds = [
                NodeStale,
                NodeDown,
                NodeIneligible,
                NodeOverdue,
                DiskFault,
                AdapterFault,
                PacketLoss,
                BackupFailed,
            ];
            // The other faults of a node that still runs, or is off on purpose, are separate.
            let has_failed = node.state() == NodeState::Unreachable && !is_planned;
            let kinds = if has_failed { &kinds[..] } else { &kinds[..2] };
            let mut symptoms = Vec::from_iter(kinds.iter().flat_map(|kind| self.take(*kind, name)));
            let failover = symptoms
                .first()
                .and_then(|symptom| self.failover_from(name, symptom.since?));
            let rest = self.take_consequences(std::slice::from_ref(name), &mut symptoms);
            let effect = paragraph([failover.unwrap_or_default(), rest]);
            let outage = self.outage_clause(&symptoms);
            let (kind, card) = match node.state() {
                NodeState::Fenced | NodeState::Reverted => (
                    NodeStale,
                    Card {
                        command: format!("ha-cli token create --replace {name}"),
                        ..words(
                            format!(
                                "{name} has outdated cluster data, as after a reverted snapshot."
                            ),
                            effect,
                            format!("Rejoin {name}."),
                        )
                    },
                ),
                NodeState::Detached => (
                    NodeDown,
                    Card {
                        command: format!("ha-cli member remove {name}"),
                        ..words(
                            format!("{name} has not finished joining or leaving the cluster."),
                            effect,
                            format!("If this lasts, remove {name}. It can then join again."),
                        )
                    },
                ),
                _ if is_planned => (
                    NodeDown,
                    words(
                        format!("{name} is offline for maintenance{outage}."),
                        effect,
                        format!("When the work is done, start {name} and return it to service."),
                    ),
                ),
                _ if node.restarting => (NodeDown, restart_card(name, &outage, effect)),
                _ => (
                    NodeDown,
                    words(
                        format!("{name} is unreachable{outage}."),
                        effect,
                        format!(
                            "Start {name}. If it is running, check its network connection and its ha-agent service."
                        ),
                    ),
                ),
            };
            self.report(kind, name, symptoms, card);
        }
    }

    /// The machines whose agent answers, while their applications stop or start.
    pub(super) fn restarting_nodes(&mut self) {
        let status = self.status;
        for node in status
            .nodes
            .iter()
            .filter(|n| n.restarting && n.state().is_reachable())
        {
            let mut symptoms = Vec::new();
            let mut out = Vec::new();
            for server in status.servers.iter().filter(|s| s.node == node.name) {
                // A warm-up and a last resort have cards of their own.
                let is_out = self.usability(server) == Usability::Down;
                if is_out && self.peek(ServerDown, &server.path()) == Some(Severity::Warning) {
                    symptoms.extend(self.take(ServerDown, &server.path()));
                    out.push(server);
                }
            }
            if let Some(first) = out.first() {
                symptoms.extend(self.take_paths(&node.name, None));
                let card = restart_card(&node.name, "", self.effect_of_losing(&out));
                self.report(ServerDown, &first.path(), symptoms, card);
            }
        }
    }

    /// Continues a headline with the backends that went down with a node.
    fn outage_clause(&self, symptoms: &[Symptom]) -> String {
        let outages = symptoms
            .iter()
            .filter(|s| s.is(BackendDown) && s.severity == Severity::Critical);
        let names = listed(outages.map(|s| self.backend_name(&s.id.subject)));
        if names.is_empty() {
            return String::new();
        }
        format!(", so devices cannot use {names}")
    }

    fn failover_from(&self, node: &str, lost: Timestamp) -> Option<String> {
        let reports = self.facts.failovers.kept.iter().rev();
        let mut recent = reports.filter(|r| lost.0.saturating_sub(r.at.0) < FAILOVER_WITHIN_MS);
        recent.find_map(|report| match &report.what {
            FailoverSubject::Owner { from, to, .. }
                if from == node && *to == self.status.holder =>
            {
                Some(format!("{to} has taken over the virtual IP from it."))
            }
            _ => None,
        })
    }

    /// Adds what follows from the absence of `nodes` to `symptoms`, and describes it.
    fn take_consequences(&mut self, nodes: &[String], symptoms: &mut Vec<Symptom>) -> String {
        let status = self.status;
        let is_theirs = |s: &&ServerStatus| nodes.contains(&s.node) && self.is_on_missing_node(s);
        let servers = Vec::from_iter(status.servers.iter().filter(is_theirs));
        let redundancy = self.take_redundancy(symptoms);
        for server in &servers {
            symptoms.extend(self.take(ServerDown, &server.path()));
            symptoms.extend(self.take(DirectFailed, &server.path()));
            // With servers elsewhere, the outage has a second cause and a second remedy.
            if self.peek(BackendDown, &server.backend).is_some()
                && self
                    .servers_of(&server.backend)
                    .iter()
                    .all(|s| nodes.contains(&s.node))
            {
                symptoms.extend(self.take(BackendDown, &server.backend));
            }
        }
        for node in nodes {
            symptoms.extend(self.take_paths(node, None));
        }
        // The agent may have stopped alone, and a dead machine's checks take time to fail.
        let (up, out): (Vec<&ServerStatus>, Vec<&ServerStatus>) = servers
            .into_iter()
            .partition(|s| self.usability(s).for_guards(s.hang_enforced).works());
        let clients = if !up.is_empty() {
            format!(
                "Devices stay on {} only if its application still answers.",
                listed(up.iter().map(|s| &s.node))
            )
        } else if out.is_empty() {
            self.owner_serves()
        } else {
            String::new()
        };
        let moves = if up.is_empty() {
            self.effect_of_losing(&out)
        } else {
            self.effect_by_backend(&out)
        };
        paragraph([moves, clients, redundancy])
    }

    pub(super) fn owner_serves(&self) -> String {
        match self.vip_works() && !self.status.virtual_ips.is_empty() {
            true => format!("Clients reach the virtual IP on {}.", self.status.holder),
            false => String::new(),
        }
    }

    /// A planned absence does not explain an unplanned lack of redundancy.
    pub(super) fn take_redundancy(&mut self, symptoms: &mut Vec<Symptom>) -> String {
        let lack = self.peek(RedundancyLost, "");
        if lack.is_none() || lack > highest(symptoms) {
            return String::new();
        }
        symptoms.extend(self.take(RedundancyLost, ""));
        self.next_failure()
    }

    pub(super) fn next_failure(&self) -> String {
        let tolerance = self.status.endures.as_ref();
        tolerance.map_or_else(String::new, |t| {
            format!("Losing {} would cause an outage.", any_of(&t.critical))
        })
    }
}

fn restart_card(node: &str, outage: &str, effect: String) -> Card {
    words(
        format!("{node} is restarting{outage}."),
        effect,
        format!("{node} returns to service by itself. If it was shut down, start it."),
    )
}
