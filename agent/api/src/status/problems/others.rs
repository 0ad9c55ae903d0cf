//! The problems that remain when the nodes and servers have taken their symptoms.

use super::{Grouping, paragraph, severity, words};
use crate::status::warnings::flapping_warning;
use ha_core::base::time::Timestamp;
use ha_core::control::conditions::ConditionKind::{self, *};
use ha_core::model::Severity;
use ha_proto::control::{Condition, Problem};
use std::collections::BTreeSet;

impl Grouping<'_> {
    /// Reports all failed paths to one port as one problem.
    pub(super) fn connectivity(&mut self) {
        let status = self.status;
        let meshes = self.facts.config.meshes.iter();
        for port in BTreeSet::from_iter(meshes.flat_map(|mesh| mesh.ports.iter().copied())) {
            for node in status.nodes.iter().map(|n| n.name.as_str()) {
                let symptoms = self.take_paths(node, Some(port));
                if symptoms.is_empty() {
                    continue;
                }
                let mut servers = status.servers.iter().filter(|s| s.node == node);
                let name = servers.find_map(|s| self.port_name(&s.backend, port));
                let name = name.map_or_else(|| format!("Port {port}"), str::to_owned);
                let problem = words(
                    format!("{name} on {node} answers another node slowly or not at all."),
                    "The application's servers may be unable to work together.",
                    format!(
                        "Check that the service runs on {node}, and that the network and the firewall pass port {port}."
                    ),
                );
                self.report(Connectivity.word(), node, symptoms, problem);
            }
        }
    }

    pub(super) fn full_frontends(&mut self) {
        let status = self.status;
        for frontend in status.frontends.iter().filter(|f| f.status == "FULL") {
            let problem = words(
                format!(
                    "{} is at its connection limit of {}.",
                    status.service_name(&frontend.name),
                    frontend.maxconn
                ),
                "New connections must wait.",
                "If the servers can take more, raise the limit (`maxconn`).",
            );
            self.report(Problem::FRONTEND_FULL, &frontend.name, Vec::new(), problem);
        }
    }

    pub(super) fn flapping(&mut self, wall: Timestamp) {
        // This avoids a second pass over the events in a healthy cluster.
        if self.peek(Advisory, "").is_none() {
            return;
        }
        let symptoms = self.take_advisory(flapping_warning(self.facts, wall));
        if !symptoms.is_empty() {
            let problem = Problem {
                command: "ha-cli failovers".to_owned(),
                ..words(
                    "The virtual IP moved more than once within a minute.",
                    "Each move can interrupt open connections.",
                    "Look up why it moved. This warning ends after ten minutes.",
                )
            };
            self.report(Problem::VIP_FLAPPING, "", symptoms, problem);
        }
    }

    pub(super) fn timing_change(&mut self) {
        let warning = crate::config::timing::progress(self.facts, self.snapshot);
        for symptom in self.take_advisory(warning) {
            let next_step = match &self.status.timing_change {
                Some(left) if !left.unconfirmed.is_empty() => format!(
                    "If this lasts, check the agent and its disk on {}, or remove a lost node.",
                    super::listed(&left.unconfirmed)
                ),
                Some(left) if !left.to_restart.is_empty() => format!(
                    "Restart ha-agent on {}, one node at a time and the VIP owner last.",
                    left.to_restart.join(", ")
                ),
                _ => String::new(),
            };
            let problem = words("The timing change is incomplete.", "", next_step);
            self.report(Problem::TIMING_CHANGE, "", vec![symptom], problem);
        }
    }

    pub(super) fn others(&mut self) {
        for kind in ConditionKind::TRACKED
            .into_iter()
            .chain([Consistency, MaintenanceLock, Uneven])
        {
            for condition in self.take_all(kind) {
                let (mut problem, subject) =
                    (self.explain(kind, &condition), condition.subject.clone());
                let mut symptoms = vec![condition];
                if kind == NodeIneligible {
                    problem.effect =
                        paragraph([problem.effect, self.take_redundancy(&mut symptoms)]);
                }
                self.report(kind.word(), &subject, symptoms, problem);
            }
        }
        let rest = std::mem::take(&mut self.unexplained)
            .into_values()
            .flatten();
        self.problems.extend(rest.map(Problem::of));
    }

    /// Most of these kinds have many causes, so the condition's own text stays visible.
    fn explain(&self, kind: ConditionKind, condition: &Condition) -> Problem {
        let (subject, severity) = (&condition.subject, severity(&condition.severity));
        let own = self.snapshot.reports.get(&self.snapshot.me);
        let owns = self.snapshot.lease_until.is_some();
        let mut problem = match kind {
            VipDown if owns && own.is_some_and(|own| own.lacks_sockets) => words(
                format!(
                    "{} cannot open connections.",
                    self.facts.node_name(self.snapshot.me)
                ),
                "New connections to the virtual IP fail. Open ones continue.",
                "Correct this fault, or move the virtual IP to another node.",
            ),
            VipDown => words(
                "No node is known to serve the virtual IP.",
                "Clients cannot connect until a node does.",
                "Correct this fault on at least one node.",
            ),
            VipUnreachable => words(
                "The virtual IP fails its reachability check.",
                if severity == Severity::Critical {
                    "Clients probably cannot connect."
                } else {
                    "Some clients may be unable to connect."
                },
                "Check the firewall and the network of the VIP owner.",
            ),
            NodeIneligible => words(
                format!("{subject} cannot own the virtual IP."),
                "It cannot take over if another node fails.",
                format!("If this lasts, correct the fault on {subject}."),
            ),
            HookFailed => words(
                format!("The managed file of hook {subject} was not rolled out."),
                "The application may have an outdated list of servers.",
                "Correct the fault on the named node.",
            ),
            DirectFailed => words(
                format!("Direct mode has a fault on server {subject}."),
                "Devices may be unable to use this server.",
                "Correct the fault on its machine.",
            ),
            DiskFault => words(
                format!("{subject} has a disk fault or a damaged file."),
                "It may be unable to store changes or to take over.",
                format!("Correct this fault on {subject}."),
            ),
            BackupFailed => words(
                format!("The scheduled backup on {subject} has failed."),
                "This does not affect clients.",
                "Check the backup's directory and settings.",
            ),
            ChannelFailed => words(
                format!("The alert channel {subject} cannot deliver."),
                "Its recipients may miss an outage.",
                "Check its settings, and send a test alert.",
            ),
            SegmentFault => words(
                format!("{subject} has a fault on the network of the virtual IP."),
                "It may be unable to serve without quorum.",
                format!("Check the network connection and the switch of {subject}."),
            ),
            AdapterFault => words(
                format!("{subject} has a network adapter fault."),
                "Clients may fail while it owns the virtual IP.",
                format!("Check the adapter's settings on {subject}."),
            ),
            Consistency => words(
                format!("The consistency check {subject} fails."),
                "The application may behave differently on each node.",
                "Compare the nodes' copies.",
            ),
            StopPending => words(
                "The new quorum policy is not in effect yet.",
                "A node may still serve without quorum.",
                "",
            ),
            MaintenanceLock => words(
                "A maintenance task is running.",
                "",
                "Let it finish before you take a node out.",
            ),
            RedundancyLost => {
                let next_step = match (severity, self.status.nodes.len()) {
                    (Severity::Notice, _) => {
                        "Finish this maintenance before you take another node out."
                    }
                    _ if self
                        .snapshot
                        .fault_tolerance
                        .as_ref()
                        .is_some_and(|t| t.sole_owner.is_some()) =>
                    {
                        "Start, repair or add another node that can own the virtual IP."
                    }
                    (_, 2) => "Add a third node or a witness.",
                    _ => "If this lasts, check that the other nodes are online and in service.",
                };
                return words(
                    "The cluster has no redundancy.",
                    self.next_failure(),
                    next_step,
                );
            }
            Uneven => return self.uneven(condition),
            _ => return words(condition.text.as_str(), "", ""),
        };
        problem.cause.clone_from(&condition.text);
        problem.command = match kind {
            VipDown | VipUnreachable => "ha-cli explain vip".to_owned(),
            ChannelFailed => format!("ha-cli notify test {subject}"),
            _ => String::new(),
        };
        problem
    }

    fn uneven(&self, condition: &Condition) -> Problem {
        let status = self.status;
        let Some(spread) = status
            .spreads
            .iter()
            .find(|s| s.backend() == condition.subject)
        else {
            return words(condition.text.as_str(), "", "");
        };
        let names = super::listed(spread.backends.iter().map(|b| self.backend_name(b)));
        if spread.is_running() {
            return Problem {
                cause: condition.text.clone(),
                ..words(
                    format!("The devices of {names} are being rebalanced."),
                    "A device moves only while it is idle.",
                    "",
                )
            };
        }
        let emptiest = spread
            .servers
            .iter()
            .max_by_key(|s| s.target.saturating_sub(s.clients));
        let example = emptiest.and_then(|share| {
            let (backend, name) = share.server.split_once('/')?;
            let server = self
                .servers_of(backend)
                .into_iter()
                .find(|s| s.server == name)?;
            Some(format!(
                "{} has {} instead of {}.",
                status.server_name(server),
                share.clients,
                share.target
            ))
        });
        Problem {
            command: format!("ha-cli rebalance {}", condition.subject),
            ..words(
                format!("The devices of {names} are spread unevenly."),
                example.unwrap_or_default(),
                "Rebalance them. A device moves only while it is idle.",
            )
        }
    }
}
