//! Builds the reply of `Outages`.

use super::failures::Failures;
use crate::error::RequestError;
use ha_core::base::text::printable;
use ha_core::base::time::Timestamp;
use ha_core::base::units::millis;
use ha_core::control::outage_history::{Period, periods};
use ha_core::state::Facts;
use ha_core::state::failover_report::FailoverSubject;
use ha_core::state::outage_history::{RETENTION, Service, ServiceHistory, ServiceState};
use ha_proto::control as pb;
use std::cell::LazyCell;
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
    // The first page polls every second, and most histories need no search of the event log.
    let failures = LazyCell::new(|| Failures::of(facts));
    let details = |service: &Service, period: Period| match period.state? {
        ServiceState::Failover => owner_change(facts, period),
        ServiceState::NoServer => failures.explain(service, period),
        _ => None,
    };
    let convert = |(service, history): (&Service, &ServiceHistory)| {
        let (since, until) = (
            history.since.max(oldest),
            history.removed.map_or(until, |at| at.min(until)),
        );
        let found = periods(&history.timeline, since, until).into_iter();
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
            periods: found
                .map(|p| period(service, history, p, details(service, p), now))
                .collect(),
        })
    };
    let services = Vec::from_iter(all.iter().filter(|(s, _)| is_wanted(s)).filter_map(convert));
    Ok(pb::OutagesReply {
        since_ms: match r.since_ms {
            0 => services.iter().map(|s| s.since_ms).min().unwrap_or(until.0),
            ms => ms.min(until.0),
        },
        until_ms: until.0,
        services,
        may_be_old: String::new(),
    })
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
