//! The problems that remain when the nodes and servers have taken their symptoms.

use super::{Grouping, paragraph, words};
use ha_admin_client::names::server_title;
use ha_core::control::conditions::ConditionKind::{self, *};
use ha_core::control::problem::{Card, ProblemKind, Symptom};
use ha_core::control::vip_check::VipCheckState;
use ha_core::control::vip_probe::VipVerdict;
use ha_core::model::Severity;
use ha_core::state::placement;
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
                let card = words(
                    format!("{name} on {node} answers another node slowly or not at all."),
                    "The application's servers may be unable to work together.",
                    format!(
                        "Check that the service runs on {node}, and that the network and the firewall pass port {port}."
                    ),
                );
                self.report(Connectivity, node, symptoms, card);
            }
        }
    }

    pub(super) fn full_frontends(&mut self) {
        let status = self.status;
        for frontend in status.frontends.iter().filter(|f| f.is_full()) {
            let card = words(
                format!(
                    "{} is at its connection limit of {}.",
                    status.service_name(&frontend.name),
                    frontend.maxconn
                ),
                "New connections must wait.",
                "If the servers can take more, raise the limit (`maxconn`).",
            );
            self.report(ProblemKind::FrontendFull, &frontend.name, Vec::new(), card);
        }
    }

    /// Adds the loss of a service's last spare to the most severe problem of a server.
    pub(super) fn last_spare(&mut self) {
        let of_server = |kind| matches!(kind, ServerDown | ServerHung | NodeDown);
        let problems = self.problems.iter().enumerate().rev();
        let causes = problems.filter(|(_, problem)| of_server(problem.id.kind.as_condition()));
        let Some((index, _)) = causes.max_by_key(|(_, problem)| problem.severity) else {
            return;
        };
        let vip = self.snapshot.fault_tolerance.as_ref();
        if vip.is_some_and(|vip| vip.deaths > 0) {
            let mut symptoms = std::mem::take(&mut self.problems[index].symptoms);
            let loss = self.take_redundancy(&mut symptoms);
            let problem = &mut self.problems[index];
            problem.symptoms = symptoms;
            problem.card.effect = paragraph([problem.card.effect.clone(), loss]);
        }
    }

    /// Makes each remaining symptom a problem of its own.
    pub(super) fn others(&mut self) {
        let mut ids = Vec::from_iter(self.unexplained.keys().cloned());
        // The fault of a node may still explain a lack of redundancy.
        ids.sort_by_key(|id| id.kind == ProblemKind::Condition(RedundancyLost));
        for id in ids {
            for symptom in self.take(id.kind, &id.subject) {
                let mut card = match id.kind {
                    ProblemKind::TimingChange => self.timing_change(),
                    kind => self.explain(kind.as_condition(), &symptom),
                };
                let mut symptoms = vec![symptom];
                if id.kind == ProblemKind::Condition(VipDown) {
                    // An owner on the wrong segment has both conditions.
                    let status = self.status;
                    let segment = self.take(SegmentFault, &status.holder);
                    if !segment.is_empty() {
                        symptoms.extend(segment);
                        self.take_redundancy(&mut symptoms);
                    }
                } else if matches!(id.kind.as_condition(), NodeIneligible | SegmentFault) {
                    card.effect = paragraph([card.effect, self.take_redundancy(&mut symptoms)]);
                }
                self.report(id.kind, &id.subject, symptoms, card);
            }
        }
    }

    fn timing_change(&self) -> Card {
        let is_suspended = self.facts.config.planned_timing.is_some();
        let next_step = match &self.status.timing_change {
            Some(left) if !left.unconfirmed.is_empty() => format!(
                "If this lasts, check the agent and its disk on {}, or remove a lost node.",
                super::listed(&left.unconfirmed)
            ),
            Some(left) if !left.to_restart.is_empty() => {
                let mut nodes = left.to_restart.clone();
                nodes.sort_by_key(|node| *node == self.status.holder);
                format!(
                    "Restart ha-agent on {}, one node at a time and the VIP owner last.",
                    nodes.join(", ")
                )
            }
            None if is_suspended => "Finish it in the web UI, under Settings > Timing. Or use `ha-cli config edit` to apply the planned timing, and then to restore \"serve\" and remove the `planned_` keys.".to_owned(),
            _ => String::new(),
        };
        let effect = if is_suspended {
            "Until it is complete, a loss of quorum stops all services."
        } else {
            ""
        };
        words("The timing change is incomplete.", effect, next_step)
    }

    fn unreachable_vip(&self, severity: Severity) -> Card {
        let pause = match self.probe {
            VipVerdict::Doubtful(fault) | VipVerdict::Unreachable(fault) => fault.pause.as_ref(),
            _ => None,
        };
        let effect = if severity == Severity::Critical {
            "Clients probably cannot connect."
        } else {
            "Some clients may be unable to connect."
        };
        match (self.closed_port(), pause) {
            (Some(failure), _) => self.describe_closed_port(failure),
            (None, Some(pause)) => words(
                format!(
                    "The virtual IP fails its reachability check while {} pauses.",
                    pause.node
                ),
                effect,
                format!("Check the load of {} and of its host.", pause.node),
            ),
            (None, None) => self.route_fault(effect).unwrap_or_else(|| {
                words(
                    "The virtual IP fails its reachability check.",
                    effect,
                    "Check the firewall and the network of the VIP owner.",
                )
            }),
        }
    }

    /// `backend` is empty for the application behind the virtual IPs.
    fn extra_active(&self, backend: &str) -> Card {
        let (name, effect) = match backend {
            "" => (
                "the application",
                "The virtual IP may be on a server that should be passive.",
            ),
            _ => (
                self.backend_name(backend),
                "Devices may use a server that should be passive.",
            ),
        };
        words(
            format!("Too many servers of {name} are active."),
            effect,
            "Check each server's role in the application. If the roles are right, change the health check so that a passive server fails it.",
        )
    }

    /// `node` is empty if either of two nodes can be at fault.
    fn packet_loss(&self, node: &str) -> Card {
        const PARTS: &str = "the cable, network adapter, switch port and load";
        if node.is_empty() {
            return words(
                "The connection between two nodes is unreliable.",
                "Jobs may be slow or fail.",
                format!("Check {PARTS} of both nodes."),
            );
        }
        let title = format!("{node} has an unreliable network connection.");
        if node == self.status.holder {
            words(
                title,
                "It owns the virtual IP, so any job may be slow or fail.",
                format!("Move the virtual IP to another node. Then check {PARTS} of {node}."),
            )
        } else {
            words(
                title,
                "Any jobs on this node, and a failover, may be slow.",
                format!("Check {PARTS} of {node}."),
            )
        }
    }

    /// Whether this VIP owner has frontends, and no fault except the check of a virtual IP.
    fn balances_despite_vip_check(&self) -> bool {
        let own = self.snapshot.reports.get(&self.snapshot.me);
        !self.facts.config.frontends.is_empty()
            && own.is_some_and(|report| {
                report.vip_check() == Some(VipCheckState::Failing)
                    && report.vip_probe.outage().is_none()
            })
    }

    /// Most of these kinds have many causes, so the condition's own text stays visible.
    fn explain(&self, kind: ConditionKind, symptom: &Symptom) -> Card {
        let subject = &symptom.id.subject;
        let severity = symptom.severity;
        let lease_holder = self.snapshot.lease_until.map(|_| self.snapshot.me);
        let owner = lease_holder.or(self.snapshot.contact.survivor);
        let owns = owner == Some(self.snapshot.me);
        let exhausted = owner.filter(|node| {
            self.snapshot
                .reports
                .get(node)
                .is_some_and(|r| r.lacks_sockets)
        });
        let mut card = match kind {
            VipDown if let Some(node) = exhausted => words(
                format!("{} cannot open connections.", self.facts.node_name(node)),
                "New connections to the virtual IP fail. Open ones continue.",
                "Correct this fault, or move the virtual IP to another node.",
            ),
            VipDown if owns && self.balances_despite_vip_check() => words(
                "The health check of the virtual IP fails on every node.",
                "Any failover-only service is down. The load-balanced services continue.",
                "Start its application on a node, or correct the check.",
            ),
            VipDown if owns => words(
                format!(
                    "{} owns the virtual IP, but cannot serve it.",
                    self.facts.node_name(self.snapshot.me)
                ),
                "Clients cannot connect.",
                "Correct this fault.",
            ),
            VipDown => words(
                "No node is known to serve the virtual IP.",
                "Clients cannot connect until a node does.",
                "Correct this fault on at least one node.",
            ),
            VipUnreachable => self.unreachable_vip(severity),
            ExtraActive => self.extra_active(subject),
            NodeIneligible => words(
                format!("{subject} cannot own the virtual IP."),
                "It cannot take over if another node fails.",
                format!("If this lasts, correct the fault on {subject}."),
            ),
            HookFailed => words(
                format!("The managed file of hook {subject} was not rolled out."),
                "The application may have an outdated list of servers.",
                "Correct this fault.",
            ),
            DirectFailed => words(
                format!(
                    "Direct mode has a fault for {}.",
                    self.server_title(subject)
                ),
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
                "It may be unable to take over if another node fails.",
                format!("Check the network connection and the switch of {subject}."),
            ),
            VipFlapping => flapping(),
            PacketLoss => self.packet_loss(subject),
            ProbeMissing => words(
                format!("The outer load balancer does not check {subject}."),
                "Clients probably cannot connect while this node owns the virtual IP.",
                format!(
                    "Check the balancer's pool and health probe, and the firewall of {subject}."
                ),
            ),
            JobsWaiting => self.piled_up_jobs(subject, severity),
            NodeOverdue => words(
                format!("{subject} is not back in service after its restart."),
                "It began to shut down over 30 minutes ago.",
                format!("Check the machine {subject} and its applications."),
            ),
            LeftOut => Card {
                command: format!("ha-cli return {subject}"),
                ..words(
                    format!("{subject} has been out of service for a day."),
                    "It gets no new devices, and no other node can be patched.",
                    "If the work is done, return it to service.",
                )
            },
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
            MaintenanceLock => return self.maintenance_task(symptom),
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
                    _ if self
                        .snapshot
                        .fault_tolerance
                        .as_ref()
                        .is_some_and(|t| t.deaths > 0) =>
                    {
                        "Repair the other servers, or return them to service."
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
            Uneven => return self.uneven(symptom),
            _ => return words(symptom.text.as_str(), "", ""),
        };
        card.cause.clone_from(&symptom.text);
        card.command = match kind {
            VipDown | VipUnreachable => "ha-cli explain vip".to_owned(),
            ChannelFailed => format!("ha-cli notify test {subject}"),
            _ => String::new(),
        };
        card
    }

    fn server_title(&self, path: &str) -> String {
        let Some(place) = placement::named(self.facts, path) else {
            return path.to_owned();
        };
        let machine = place.server.node.as_ref().unwrap_or(&place.server.name);
        server_title(self.backend_name(&place.backend.name), machine)
    }

    fn maintenance_task(&self, symptom: &Symptom) -> Card {
        let next_step = "Let it finish before you take a node out.";
        // A hook holds the lock for as long as it is a node's turn.
        if let Some(turn) = self.facts.hooks.values().find(|turn| turn.ended.is_none()) {
            let node = self.facts.node_name(turn.node);
            let what = format!("The application's list of servers is being updated on {node}.");
            return words(what, "", next_step);
        }
        Card {
            cause: symptom.text.clone(),
            ..words("A maintenance task is running.", "", next_step)
        }
    }

    fn uneven(&self, symptom: &Symptom) -> Card {
        let status = self.status;
        let Some(spread) = status
            .spreads
            .iter()
            .find(|s| s.backend() == symptom.id.subject)
        else {
            return words(symptom.text.as_str(), "", "");
        };
        let names = super::listed(spread.backends.iter().map(|b| self.backend_name(b)));
        if spread.is_running() {
            return Card {
                cause: symptom.text.clone(),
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
        Card {
            command: format!("ha-cli rebalance {}", symptom.id.subject),
            ..words(
                format!("The devices of {names} are spread unevenly."),
                example.unwrap_or_default(),
                "Rebalance them. A device moves only while it is idle.",
            )
        }
    }
}

fn flapping() -> Card {
    Card {
        command: "ha-cli failovers".to_owned(),
        ..words(
            "The virtual IP moved more than once within a minute.",
            "Each move can interrupt open connections.",
            "Look up why it moved. This warning ends after ten minutes.",
        )
    }
}
