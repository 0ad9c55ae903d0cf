//! Samples of the outage history, which exists from version 4.

use super::*;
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

pub(super) fn command(at: RecordVersion) -> Option<(&'static str, Command)> {
    let report = vec![(Service::new("print", false), spans(at))];
    (at >= RecordVersion(4)).then_some(("record-availability", Command::RecordAvailability(report)))
}
