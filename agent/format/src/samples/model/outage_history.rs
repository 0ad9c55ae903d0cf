//! Samples of the outage history, which exists from version 4, and of the record of faults.

use super::*;
use ha_core::model::Severity;
use ha_core::state::events::condition::ConditionKind;
use ha_core::state::faults::Fault;
use ha_core::state::outage_history::{
    Evidence, Service, ServiceHistory, ServiceState, Span, Timeline,
};

fn spans(version: RecordVersion) -> Vec<Span> {
    let findings = [
        (Evidence::Heartbeat, ServiceState::Available),
        (Evidence::Owner, ServiceState::Failover),
        (Evidence::Silence, ServiceState::VipDown),
        (Evidence::Silence, ServiceState::QuorumLost),
        (Evidence::Owner, ServiceState::VipUnreachable),
        (Evidence::Owner, ServiceState::NoServer),
        (Evidence::Owner, ServiceState::Drill),
        (Evidence::Owner, ServiceState::Drained),
        (Evidence::Owner, ServiceState::Maintenance),
        (Evidence::Owner, ServiceState::Removed),
    ];
    let findings = findings
        .into_iter()
        .filter(|(_, state)| version >= RecordVersion(5) || !state.is_planned());
    let span = |(at, finding)| Span {
        start: Timestamp(at),
        end: Timestamp(at + 1),
        finding,
    };
    (1000..).zip(findings).map(span).collect()
}

pub(super) fn records(at: RecordVersion) -> BTreeMap<Service, ServiceHistory> {
    let history = ServiceHistory {
        since: Timestamp(500),
        removed: Some(NOW),
        timeline: Timeline {
            spans: spans(at),
            kept_from: Timestamp(900),
        },
    };
    BTreeMap::from_iter((at >= RecordVersion(4)).then(|| (Service::new("licence", true), history)))
}

/// An open fault of a node, and an ended one of the server that the sample jobs have lost.
pub(super) fn faults(at: RecordVersion) -> Vec<Fault> {
    if at < RecordVersion(7) {
        return Vec::new();
    }
    let of_node = Fault {
        kind: ConditionKind::NodeDown,
        subject: "node-1".to_owned(),
        severity: Severity::Notice,
        machine: "node-1".to_owned(),
        backend: String::new(),
        start: NOW,
        end: None,
        is_planned: true,
        is_drill: false,
        cause: "node-1 was unreachable".to_owned(),
        devices: None,
        jobs_cut: 0,
    };
    let of_server = Fault {
        kind: ConditionKind::ServerDown,
        subject: "print/node-2".to_owned(),
        severity: Severity::Warning,
        machine: "node-2".to_owned(),
        backend: "print".to_owned(),
        start: Timestamp(1000),
        end: Some(NOW),
        is_planned: false,
        is_drill: true,
        cause: "Spooler was not answering".to_owned(),
        devices: Some(400),
        jobs_cut: 2,
    };
    vec![of_node, of_server]
}

pub(super) fn command(at: RecordVersion) -> Option<(&'static str, Command)> {
    let report = vec![(Service::new("print", false), spans(at))];
    (at >= RecordVersion(4)).then_some(("record-availability", Command::RecordAvailability(report)))
}
