//! The problems of an application that no server's state shows: it has stopped in a failover-only
//! cluster, or one of its ports fails everywhere.

use super::hangs::name_ports;
use super::{Grouping, highest, listed, paragraph, words};
use ha_core::base::id::Epoch;
use ha_core::control::availability::port_of_subject;
use ha_core::control::conditions::ConditionKind::{
    NodeIneligible, PortDown, VipDown, VipUnreachable,
};
use ha_core::control::problem::{Card, Symptom};
use ha_core::control::vip_check::VipCheckState;
use ha_core::control::vip_probe::{ProbeFailure, VipVerdict};
use ha_core::model::Severity;
use ha_core::state::events::EventKind;
use std::collections::{BTreeMap, BTreeSet};

pub(super) const UNNAMED: &str = "The application";

/// The name of the program that fails its check, by node.
type Failing<'a> = BTreeMap<&'a str, &'a str>;

impl<'a> Grouping<'a> {
    /// In a failover-only cluster, a stopped application first fails the probe of the VIP, and then
    /// makes its node ineligible. It is the same problem throughout.
    pub(super) fn failed_applications(&mut self) {
        let status = self.status;
        if !status.failover_only {
            return;
        }
        let failing = self.failing_applications();
        let owner = status.holder.as_str();
        // After a move, the probes of the previous owner count until one passes.
        let closed = self
            .closed_port()
            .filter(|failure| failure.epoch.0 == status.epoch);
        let members = self.facts.members.keys();
        let mut reports = members.filter_map(|node| self.snapshot.reachable_report(*node));
        let any_eligible = reports.any(|r| r.eligible);
        let is_released = owner.is_empty() && !failing.is_empty() && !any_eligible;
        let owner_fails = failing.contains_key(owner);
        let is_down = self.peek(VipDown, "").is_some();
        if is_down && any_eligible && self.snapshot.serving.application_outage().is_some() {
            self.failing_owner(owner, failing.get(owner).copied().unwrap_or(UNNAMED));
        } else if is_down && (owner_fails || is_released) {
            self.application_outage(&failing);
        } else if let Some(failure) = closed
            && !owner_fails
            && self.peek(VipUnreachable, "").is_some()
        {
            let mut symptoms = self.take(VipUnreachable, "");
            symptoms.extend(self.take_paths(owner, Some(failure.at.port())));
            let mut card = self.describe_closed_port(failure);
            card.failed_services = self.stopped_applications(&[owner]);
            // The node's own check still passes, so only the probe knows the port.
            if let Some(ports) = card.failed_services.get_mut(owner) {
                *ports = BTreeSet::from([failure.at.port()]);
            }
            self.report(NodeIneligible, owner, symptoms, card);
        }
        for (node, program) in failing {
            self.failed_application(node, program);
        }
    }

    fn failing_applications(&self) -> Failing<'a> {
        let fails = |name: &str| {
            let member = self.facts.member_named(name);
            let state = member.and_then(|m| self.snapshot.reachable_report(m.id)?.vip_check());
            // A passive application fails its check too, but has no condition.
            state.is_some_and(|state| state != VipCheckState::Pending)
                && self.peek(NodeIneligible, name).is_some()
        };
        let failing = self
            .status
            .applications()
            .filter(|(node, _)| fails(&node.name));
        failing
            .map(|(node, application)| {
                (node.name.as_str(), self.local_program(&application.detail))
            })
            .collect()
    }

    /// The owner's check has no verdict yet, or the VIP has yet to follow it.
    fn failing_owner(&mut self, owner: &str, program: &str) {
        let mut symptoms = self.take(VipDown, "");
        symptoms.extend(self.take_application(owner));
        let mut card = words(
            format!("{program} on {owner} fails its health check."),
            format!("Devices are not served, because {owner} still owns the virtual IP."),
            format!("Check the application and its log on {owner}."),
        );
        card.failed_services = self.stopped_applications(&[owner]);
        self.report(NodeIneligible, owner, symptoms, card);
    }

    /// The VIP is on a node whose check fails, or the checks keep it from every node.
    fn application_outage(&mut self, failing: &Failing<'a>) {
        let mut symptoms = self.take(VipDown, "");
        symptoms.extend(self.take(VipUnreachable, ""));
        for node in failing.keys() {
            symptoms.extend(self.take_application(node));
        }
        self.take_redundancy(&mut symptoms);
        let mut programs = BTreeSet::from_iter(failing.values().copied());
        let program = programs.pop_first().filter(|_| programs.is_empty());
        let nodes = listed(failing.keys());
        let mut card = words(
            format!(
                "{} on {nodes} fails its health check.",
                program.unwrap_or(UNNAMED)
            ),
            "Devices are not served, and no other node can take over.",
            format!("Check that the application on {nodes} is running."),
        );
        card.failed_services = self.stopped_applications(&Vec::from_iter(failing.keys().copied()));
        self.report(VipDown, "", symptoms, card);
    }

    /// A node whose check fails while another can serve.
    fn failed_application(&mut self, node: &str, program: &str) {
        let mut symptoms = self.take_application(node);
        if symptoms.is_empty() {
            return;
        }
        let next_step = match highest(&symptoms) {
            Some(Severity::Notice) => {
                format!("Check the application before you return {node} to service.")
            }
            _ => format!("Check that the application on {node} is running."),
        };
        let redundancy = self.take_redundancy(&mut symptoms);
        let is_owner = self.status.holder == node;
        let was_probed = |failure: &ProbeFailure| self.was_owner(node, failure.epoch);
        if is_owner || self.closed_port().is_some_and(was_probed) {
            symptoms.extend(self.take(VipUnreachable, ""));
        }
        let clients = if is_owner {
            format!("{node} still owns the virtual IP, so clients may fail.")
        } else {
            self.owner_serves()
        };
        let mut card = words(
            format!("{program} on {node} fails its health check."),
            paragraph([clients, redundancy]),
            next_step,
        );
        card.failed_services = self.stopped_applications(&[node]);
        self.report(NodeIneligible, node, symptoms, card);
    }

    fn was_owner(&self, name: &str, during: Epoch) -> bool {
        self.facts.events.kept().any(|event| match &event.what {
            EventKind::OwnerChanged { node, epoch, .. } => node == name && *epoch == during,
            _ => false,
        })
    }

    /// Takes a node's failed check, and the failed paths to the ports that it tests.
    fn take_application(&mut self, node: &str) -> Vec<Symptom> {
        let mut taken = self.take(NodeIneligible, node);
        let vips = self.facts.config.virtual_ips.iter();
        let checks = vips.filter_map(|vip| vip.floating.check.as_ref());
        for port in checks
            .flat_map(|check| check.kind.leaves())
            .filter_map(|part| part.port())
        {
            taken.extend(self.take_paths(node, Some(port)));
        }
        taken
    }

    /// The local port that every standby finds closed.
    pub(super) fn closed_port(&self) -> Option<&'a ProbeFailure> {
        match self.probe {
            VipVerdict::Unreachable(fault) => fault.closed_port(&self.facts.config),
            _ => None,
        }
    }

    pub(super) fn describe_closed_port(&self, failure: &ProbeFailure) -> Card {
        let port = failure.at.port();
        let mut vips = self.facts.config.virtual_ips.iter();
        let vip = vips.find(|vip| vip.address == failure.at.ip());
        let program = vip.and_then(|vip| self.status.local_port_name(&vip.name, port));
        let node = if failure.epoch.0 == self.status.epoch {
            self.status.holder.as_str()
        } else {
            "the previous VIP owner"
        };
        words(
            format!("{} on {node} is not answering.", program.unwrap_or(UNNAMED)),
            format!("Devices cannot connect to port {port}."),
            format!(
                "Start the application on {node}. If it is running, check that it listens on all addresses, and that no rule rejects the port."
            ),
        )
    }

    pub(super) fn piled_up_jobs(&self, subject: &str, severity: Severity) -> Card {
        let (frontend, port) = port_of_subject(subject).unwrap_or((subject, 0));
        let service = self.status.service_name(frontend);
        let effect = match severity {
            Severity::Critical => "No more can wait, so the port refuses new connections.",
            _ => {
                "They have made no progress for five minutes, and stay in the cluster until they do."
            }
        };
        words(
            format!("Jobs are waiting on port {port} of {service}."),
            effect,
            "Check the printers for paper, and the application on the servers.",
        )
    }

    /// One program often has several ports, so those of one backend are one problem.
    pub(super) fn ports(&mut self) {
        let mut by_backend = BTreeMap::<&str, Vec<Symptom>>::new();
        for symptom in self.take_all(PortDown) {
            let name = port_of_subject(&symptom.id.subject).map(|(frontend, _)| frontend);
            let frontend = self
                .status
                .frontends
                .iter()
                .find(|f| Some(f.name.as_str()) == name);
            let backend = frontend.map_or("", |f| f.backend.as_str());
            by_backend.entry(backend).or_default().push(symptom);
        }
        for (backend, mut symptoms) in by_backend {
            // The oldest port identifies the problem.
            symptoms.sort_by_key(|symptom| symptom.since);
            let subject = symptoms[0].id.subject.clone();
            let (frontends, numbers): (BTreeSet<&str>, BTreeSet<u16>) = symptoms
                .iter()
                .filter_map(|s| port_of_subject(&s.id.subject))
                .unzip();
            let services = listed(frontends.iter().map(|name| self.status.service_name(name)));
            let ports = name_ports(&numbers);
            let mut card = words(
                format!("No server answers on {ports} of {services}."),
                format!("Devices that use {ports} are not served."),
                format!(
                    "Start the service for {ports} on the servers of {}. If that does not help, check their firewall.",
                    self.backend_name(backend)
                ),
            );
            for server in self.servers_of(backend) {
                if server.serves_clients() {
                    // A server with a port of its own gets the connections of every listener there.
                    let own = self.place(server).and_then(|place| place.server.port);
                    let ports = numbers.iter().map(|port| own.unwrap_or(*port));
                    self.note_failure(&mut card.failed_services, server, ports);
                }
                for port in &numbers {
                    symptoms.extend(self.take_paths(&server.node, Some(*port)));
                }
            }
            self.report(PortDown, &subject, symptoms, card);
        }
    }
}
