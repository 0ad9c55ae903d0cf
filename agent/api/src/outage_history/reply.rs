//! Builds the reply of `Outages`.

use super::causes;
use crate::conditions::describe_fault;
use crate::error::RequestError;
use ha_core::base::text::printable;
use ha_core::base::time::Timestamp;
use ha_core::base::units::millis;
use ha_core::control::conditions::ConditionKind;
use ha_core::control::outage_history::{Period, periods};
use ha_core::model::Severity;
use ha_core::state::Facts;
use ha_core::state::failover_report::FailoverSubject;
use ha_core::state::faults::Fault;
use ha_core::state::outage_history::{RETENTION, Service, ServiceHistory, ServiceState};
use ha_proto::control as pb;
use std::time::Duration;

/// A new owner opens the failover report just after it has taken the VIP.
const REPORTED_WITHIN: Duration = Duration::from_secs(2);

pub(super) fn outages(
    facts: &Facts,
    r: &pb::OutagesRequest,
    now: Timestamp,
) -> Result<pb::OutagesReply, RequestError> {
    let is_wanted = |service: &Service| r.service.is_empty() || service.name == r.service;
    let all = &facts.availability;
    if !r.service.is_empty()
        && !all
            .keys()
            .chain(&Service::all(&facts.config))
            .any(is_wanted)
    {
        return Err(RequestError::not_found(format!(
            "unknown service {}: use the name of a frontend or floating IP",
            printable(&r.service)
        )));
    }
    let until = match r.until_ms {
        0 => now,
        ms => Timestamp(ms).min(now),
    };
    let oldest = Timestamp(r.since_ms.max(now.0.saturating_sub(millis(RETENTION))));
    let range = oldest..until;
    let mut faults = Vec::from_iter(facts.faults.iter().filter(|fault| fault.overlaps(&range)));
    let subjects =
        Vec::from_iter(faults.chunk_by(|a, b| a.kind == b.kind && a.subject == b.subject));
    let details = |service: &Service, period: Period| match period.state? {
        ServiceState::Failover => owner_change(facts, period),
        ServiceState::NoServer => causes::no_server(facts, &subjects, service, period),
        ServiceState::QuorumLost => causes::no_quorum(&subjects, period),
        _ => None,
    };
    let convert = |(service, history): (&Service, &ServiceHistory)| {
        let (since, until) = (
            history.since.max(oldest),
            history.removed.map_or(until, |at| at.min(until)),
        );
        let found = periods(&history.timeline, since, until).into_iter();
        let found = found.map(|p| period(service, history, p, details(service, p), now));
        let mut periods = Vec::from_iter(found);
        // The history has a hang only up to its last failed request.
        if let Some(last) = periods.last_mut().filter(|p| until == now && !p.is_unknown) {
            let end = Timestamp(last.end_ms);
            last.is_ongoing |= faults.iter().any(|f| still_hangs(facts, f, service, end));
        }
        (since < until).then(|| pb::ServiceOutages {
            service: service.name.clone(),
            is_floating_ip: service.is_floating_ip,
            is_removed: history.removed.is_some(),
            last_name: history
                .removed
                .and_then(|_| last_name(facts, service))
                .unwrap_or_default(),
            since_ms: since.0,
            until_ms: until.0,
            periods,
        })
    };
    let services = Vec::from_iter(all.iter().filter(|(s, _)| is_wanted(s)).filter_map(convert));
    // The first page polls every second, without an end. Only a report needs the faults.
    faults.retain(|fault| {
        let is_of_other = !r.service.is_empty()
            && !fault.backend.is_empty()
            && !uses(facts, &r.service, &fault.backend);
        r.until_ms != 0 && !is_of_other
    });
    faults.sort_by_key(|fault| fault.start);
    let faults = Vec::from_iter(faults.iter().map(|fault| describe_fault(fault, now)));
    Ok(pb::OutagesReply {
        since_ms: match r.since_ms {
            0 => services.iter().map(|s| s.since_ms).min().unwrap_or(until.0),
            ms => ms.min(until.0),
        },
        until_ms: until.0,
        services,
        may_be_old: String::new(),
        faults,
    })
}

/// Whether the fault is an open hang of all servers of a service, whose outage lasts to `end`.
fn still_hangs(facts: &Facts, fault: &Fault, service: &Service, end: Timestamp) -> bool {
    fault.kind == ConditionKind::ServerHung
        && fault.end.is_none()
        && fault.start < end
        && facts.announced(&(fault.kind, fault.subject.clone())) == Some(Severity::Critical)
        && uses(facts, &service.name, &fault.backend)
}

fn uses(facts: &Facts, service: &str, backend: &str) -> bool {
    let frontends = facts.frontends_of(backend);
    frontends.iter().any(|frontend| frontend.name == service)
}

/// The display name of a removed service, for as long as a configuration with it is kept.
fn last_name(facts: &Facts, service: &Service) -> Option<String> {
    facts.history.iter().rev().find_map(|version| {
        let all = &version.config.display_names;
        let names = if service.is_floating_ip {
            &all.virtual_ips
        } else {
            &all.frontends
        };
        names.get(&service.name)?.display_name.clone()
    })
}

/// Names the nodes of a failover for as long as its report is kept.
fn owner_change(facts: &Facts, period: Period) -> Option<String> {
    let around = period.start..=period.end + REPORTED_WITHIN;
    let mut reports = facts
        .failovers
        .kept
        .iter()
        .filter(|r| around.contains(&r.at));
    reports.find_map(|report| match &report.what {
        FailoverSubject::Owner { from, to, .. } if from != to => {
            Some(format!("The virtual IP was moving from {from} to {to}."))
        }
        _ => None,
    })
}

/// `details` replaces the general description of the cause.
fn period(
    service: &Service,
    history: &ServiceHistory,
    period: Period,
    details: Option<String>,
    now: Timestamp,
) -> pb::OutagePeriod {
    let (cause, text) = match period.state {
        // The previous owner can take the VIP again, for example after a pause.
        Some(ServiceState::Failover) => (
            "failover",
            "The virtual IP was down until a node acquired it again.",
        ),
        Some(ServiceState::QuorumLost) => (
            "quorum-lost",
            "The cluster had no quorum, because too few nodes were running and connected.",
        ),
        Some(ServiceState::VipDown) => ("vip-down", "No node could serve the virtual IP."),
        Some(ServiceState::VipUnreachable) => (
            "vip-unreachable",
            "The virtual IP did not accept connections from the network.",
        ),
        Some(ServiceState::NoServer) if service.is_floating_ip => (
            "no-server",
            "The application on the VIP owner was not answering.",
        ),
        Some(ServiceState::NoServer) => (
            "no-server",
            "No server served new clients on at least one port.",
        ),
        Some(ServiceState::Drill) => ("drill", "A failover drill interrupted the virtual IP."),
        Some(ServiceState::Drained) => (
            "drained",
            "The last server was drained, so it accepted no new clients.",
        ),
        Some(ServiceState::Maintenance) => ("maintenance", "The last server was in maintenance."),
        Some(ServiceState::Removed) => (
            "removed",
            "The service was removed from the configuration. This time does not count.",
        ),
        _ if period.start < history.timeline.kept_from => (
            "not-observed",
            "The history of this period was dropped to make room for newer outages.",
        ),
        None | Some(ServiceState::Available) => (
            "not-observed",
            "No agent recorded this period. If all agents were stopped or without power, the service was down.",
        ),
    };
    pb::OutagePeriod {
        start_ms: period.start.0,
        end_ms: period.end.0,
        // Clients count any other period as downtime.
        is_unknown: matches!(period.state, None | Some(ServiceState::Removed)),
        is_planned: period.state.is_some_and(ServiceState::is_planned),
        is_ongoing: period.end == now,
        cause: cause.to_owned(),
        text: details.unwrap_or_else(|| text.to_owned()),
    }
}
