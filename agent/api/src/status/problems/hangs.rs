//! The problems of applications that accept connections and answer no request.

use super::checks::machine;
use super::servers::{COMMON_CAUSE, SEPARATE_MAX};
use super::{Grouping, highest, listed, words};
use ha_core::base::id::ServerId;
use ha_core::control::availability::port_of_subject;
use ha_core::control::conditions::ConditionKind::{ServerDown, ServerHung};
use ha_core::control::problem::{Card, ProblemId, Symptom};
use ha_core::model::Severity;
use ha_proto::control::ServerStatus;
use std::collections::{BTreeMap, BTreeSet};

struct HungServer<'a> {
    server: &'a ServerStatus,
    /// One for each port.
    symptoms: Vec<Symptom>,
}

impl HungServer<'_> {
    /// The ports whose conditions have at least this severity.
    fn ports(&self, least: Severity) -> impl Iterator<Item = u16> {
        let symptoms = self.symptoms.iter().filter(move |s| s.severity >= least);
        symptoms.filter_map(|s| Some(port_of_subject(&s.id.subject)?.1))
    }
}

impl Grouping<'_> {
    /// Takes the conditions of all hung ports of a server.
    pub(super) fn take_hangs(&mut self, server: &ServerStatus) -> Vec<Symptom> {
        let first = ProblemId::new(ServerHung, &format!("{}:", server.path()));
        let following = self.unexplained.range_mut(first.clone()..);
        following
            .take_while(|(id, _)| id.kind == first.kind && id.subject.starts_with(&first.subject))
            .flat_map(|(_, symptoms)| std::mem::take(symptoms))
            .collect()
    }

    /// Each hung server is a problem, except that those of one backend's outage share one.
    pub(super) fn hangs(&mut self) {
        let status = self.status;
        let mut outages = BTreeMap::<&str, Vec<HungServer<'_>>>::new();
        let mut singles = Vec::new();
        // The verdict of the checks says more, so a down server keeps its own card.
        for server in status.servers.iter().filter(|s| !s.state().is_down()) {
            let symptoms = self.take_hangs(server);
            let hung = HungServer { server, symptoms };
            match highest(&hung.symptoms) {
                None => {}
                Some(Severity::Critical) => outages.entry(&server.backend).or_default().push(hung),
                Some(_) => singles.push(vec![hung]),
            }
        }
        let mut groups = outages.into_values().chain(singles);
        for group in groups.by_ref().take(SEPARATE_MAX) {
            let card = self.describe_hang(&group);
            let symptoms = self.symptoms_of_hang(group);
            let subject = symptoms[0].id.subject.clone();
            self.report(ServerHung, &subject, symptoms, card);
        }
        let rest = Vec::from_iter(groups.flatten());
        if !rest.is_empty() {
            let what = format!(
                "More servers do not answer requests: {} in total.",
                rest.len()
            );
            let symptoms = self.symptoms_of_hang(rest);
            self.report(ServerHung, "", symptoms, words(what, "", COMMON_CAUSE));
        }
    }

    /// The oldest port comes first, because it identifies the problem.
    fn symptoms_of_hang(&mut self, group: Vec<HungServer<'_>>) -> Vec<Symptom> {
        let mut symptoms = Vec::new();
        for hung in group {
            // A hung application soon fails connects too, which is no second problem.
            symptoms.extend(self.take(ServerDown, &hung.server.path()));
            for port in hung.ports(Severity::Notice) {
                symptoms.extend(self.take_paths(&hung.server.node, Some(port)));
            }
            symptoms.extend(hung.symptoms);
        }
        symptoms.sort_by_key(|symptom| (!symptom.is(ServerHung), symptom.since));
        symptoms
    }

    fn describe_hang(&self, group: &[HungServer<'_>]) -> Card {
        let first = group[0].server;
        let ports = |least| BTreeSet::from_iter(group.iter().flat_map(|hung| hung.ports(least)));
        let hung_ports = ports(Severity::Notice);
        let lost_ports = ports(Severity::Critical);
        let backend = self.backend_name(&first.backend);
        let name_of = |port: &u16| self.port_name(&first.backend, *port).unwrap_or(backend);
        let mut names = BTreeSet::from_iter(hung_ports.iter().map(name_of));
        let name = names
            .pop_first()
            .filter(|_| names.is_empty())
            .unwrap_or(backend);
        let machines = listed(group.iter().map(|hung| machine(hung.server)));
        let what = format!("{name} on {machines} accepts connections, but does not answer.");
        let next_step = if group.len() > 1 {
            "Check what these servers share, such as their database. If that works, restart the service on one server first.".to_owned()
        } else {
            format!(
                "Restart the service on {machines}, unless it is only busy. A restart cuts its open jobs."
            )
        };
        let effect = if lost_ports.is_empty() {
            self.effect_of_hang(first, &hung_ports)
        } else {
            format!(
                "Devices that use {} are not served.",
                name_ports(&lost_ports)
            )
        };
        let mut card = words(what, effect, next_step);
        for hung in group {
            self.note_failure(
                &mut card.failed_services,
                hung.server,
                hung.ports(Severity::Notice),
            );
        }
        card
    }

    fn effect_of_hang(&self, server: &ServerStatus, ports: &BTreeSet<u16>) -> String {
        let view = self.snapshot.routes.server(ServerId(server.id));
        if view.is_some_and(|(_, view)| view.avoided_since().is_some()) {
            let mut others = self.usable(&server.backend);
            others.retain(|other| other.id != server.id);
            // A backup server or another member of a group is not among those.
            let others = if others.is_empty() {
                "another server".to_owned()
            } else {
                self.name_usable(&others)
            };
            return format!(
                "Its devices use {others} from their next connection. Open connections are not cut."
            );
        }
        let effect = format!(
            "Its devices get no answer on {}, and are still sent there.",
            name_ports(ports)
        );
        let backend = self.place(server).map(|place| place.backend);
        if backend.is_some_and(|b| !b.avoid_hung && self.facts.routes_each_client(b)) {
            return format!(
                "{effect} To send them to another server, remove `avoid_hung = false` from the backend `{}`.",
                server.backend
            );
        }
        effect
    }
}

pub(super) fn name_ports(ports: &BTreeSet<u16>) -> String {
    let noun = if ports.len() == 1 { "port" } else { "ports" };
    format!("{noun} {}", listed(ports.iter().map(u16::to_string)))
}
