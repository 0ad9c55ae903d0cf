//! Says for the record of a fault what has failed where, and how many devices used it.

use super::{Condition, ConditionKind};
use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::control::availability::port_of_subject;
use crate::control::drill;
use crate::model::Severity;
use crate::model::check::HealthReason;
use crate::state::Facts;
use crate::state::faults::Fault;
use crate::state::placement::{self, Placement};
use crate::state::stick::StickTable;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The report of a condition that has lasted from `start` until `now`.
pub(super) fn describe(
    facts: &Facts,
    condition: &Condition,
    severity: Severity,
    start: Timestamp,
    now: Timestamp,
) -> Fault {
    let (kind, subject) = (condition.kind, &condition.subject);
    let mut machine = "";
    let mut backend = "";
    let mut cause = condition.text.clone();
    if let Some((place, port)) = server_of(facts, kind, subject) {
        machine = place.server.node.as_ref().unwrap_or(&place.server.name);
        backend = &place.backend.name;
        cause = cause_on_server(facts, &place, kind, port);
    } else if kind == ConditionKind::BackendDown {
        backend = subject;
        let name = facts.config.display_names.backend_name(subject);
        cause = format!("No server of {name} served new clients");
    } else if facts.member_named(subject).is_some() {
        machine = subject;
        if kind == ConditionKind::NodeDown {
            cause = format!("{subject} was unreachable");
        } else if kind == ConditionKind::QuorumLost {
            cause = format!("{subject} had no quorum");
        }
    }
    let announced = facts.open_conditions().get(&(kind, subject.clone()));
    let restart_of = announced.and_then(|open| open.restart_of.as_deref());
    let node = facts.member_named(restart_of.unwrap_or(machine));
    let is_restart = node.is_some_and(|node| facts.is_restarting(node.id));
    let lock = facts.maintenance.as_ref();
    Fault {
        kind,
        subject: subject.clone(),
        severity,
        machine: machine.to_owned(),
        backend: backend.to_owned(),
        start,
        end: None,
        is_planned: severity < Severity::Warning || (is_restart && severity < Severity::Critical),
        is_drill: drill::is_running(facts) && lock.is_some_and(|lock| now < lock.expires),
        cause,
        devices: None,
        jobs_cut: 0,
    }
}

/// The server of a condition, and the port if it has one.
fn server_of<'a>(
    facts: &'a Facts,
    kind: ConditionKind,
    subject: &str,
) -> Option<(Placement<'a>, Option<u16>)> {
    match kind {
        ConditionKind::ServerDown => Some((placement::named(facts, subject)?, None)),
        ConditionKind::ServerHung => {
            let (name, port) = port_of_subject(subject)?;
            Some((placement::named(facts, name)?, Some(port)))
        }
        _ => None,
    }
}

fn cause_on_server(
    facts: &Facts,
    place: &Placement<'_>,
    kind: ConditionKind,
    port: Option<u16>,
) -> String {
    let verdict = facts.health.get(&place.id).filter(|health| !health.up);
    let why = verdict.map(|health| &health.why);
    let symptom = match why {
        _ if kind == ConditionKind::ServerHung => "was hung",
        Some(why) if why.code == HealthReason::RESTART => "was restarting",
        Some(why) if why.is_connect_failure() => "was not answering",
        Some(_) => "was failing its health check",
        // A survivor's verdicts have no stored reason.
        None => "was down",
    };
    let names = &facts.config.display_names;
    let backend = &place.backend.name;
    let port = port.or_else(|| place.failed_port(why?));
    let program = port.and_then(|port| names.port_name(backend, port));
    format!(
        "{} {symptom}",
        program.unwrap_or(names.backend_name(backend))
    )
}

/// The number of sticky clients, by their table, server and host.
#[derive(Debug, Default)]
pub struct Devices(BTreeMap<(Arc<str>, ServerId, IpAddr), u32>);

impl Devices {
    /// This is slow with a million sticky sessions.
    pub fn count(stick: &StickTable, now: Timestamp) -> Devices {
        let mut counts = BTreeMap::new();
        for (key, entry) in stick.iter().filter(|(_, entry)| entry.is_alive(now)) {
            let place = (key.table.clone(), entry.server, entry.host);
            *counts.entry(place).or_default() += 1;
        }
        Devices(counts)
    }

    pub(super) const fn are_affected_by(kind: ConditionKind) -> bool {
        use ConditionKind::{BackendDown, ServerDown, ServerHung};
        matches!(kind, BackendDown | ServerDown | ServerHung)
    }

    /// The clients of the server or backend of a condition. `None` without sticky sessions.
    pub(super) fn of(&self, facts: &Facts, kind: ConditionKind, subject: &str) -> Option<u32> {
        let server = server_of(facts, kind, subject).map(|(place, _)| place);
        let backend = match server {
            Some(place) => place.backend,
            None if kind != ConditionKind::BackendDown => return None,
            None => facts.config.backends.iter().find(|b| b.name == subject)?,
        };
        let table = &backend.persistence.as_ref()?.table;
        let mut devices = 0;
        for ((_, id, host), count) in self.0.iter().filter(|(key, _)| *key.0 == **table) {
            // An entry of another backend of the table stands for the server on the same host.
            let is_shared = facts
                .server_name(*id)
                .is_some_and(|(b, _)| b != backend.name);
            if server.is_none_or(|s| s.id == *id || (is_shared && s.address() == Some(*host))) {
                devices += count;
            }
        }
        Some(devices)
    }
}
