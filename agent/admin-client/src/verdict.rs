//! The one sentence that says whether devices are served, for `ha-cli status` and the web UI.

use crate::states::{Tone, has_condition, has_unfit_owner, of_service};
use ha_proto::control::StatusReply;
use ha_proto::{Service, Verdict};

const JUST_FAILED: &str = "A service has just failed";

/// A badge shows an outage some seconds before it becomes a condition.
pub fn has_failed_service(status: &StatusReply) -> bool {
    let mut frontends = status.frontends.iter();
    frontends.any(|f| of_service(status, f).0 == Tone::Bad)
}

/// Shortly after its last contact, a node cannot tell a failover from a loss of quorum.
pub fn may_be_electing(status: &StatusReply, now_ms: u64) -> bool {
    status.cut_off_since_ms > 0
        && now_ms.saturating_sub(status.cut_off_since_ms) < status.election_ms
}

pub fn headline(status: &StatusReply, now_ms: u64) -> String {
    let service = Verdict::of(status).service;
    let owner = &status.holder;
    let available = match (status.frontends.len(), status.virtual_ips.len()) {
        (0, 0) => "No service is configured yet".to_owned(),
        (0, 1) => format!("The floating IP is active on {owner}"),
        (0, _) => format!("The floating IPs are active on {owner}"),
        _ => "All services are available".to_owned(),
    };
    match service {
        Service::Well if has_failed_service(status) => JUST_FAILED.to_owned(),
        Service::Well => available,
        Service::None => format!("Outage: {}", outage(status)),
        Service::CutOff if may_be_electing(status, now_ms) => {
            "Services may be interrupted: waiting for a failover".to_owned()
        }
        Service::CutOff => format!(
            "{} probably stopped: this node has no quorum",
            services_have(status)
        ),
        Service::Unknown if status.receives_leases => format!(
            "{owner} owns the virtual IP, but this node cannot ask it for the state of the services"
        ),
        Service::Unknown => format!(
            "Serving without quorum: {owner} owns the virtual IP, but the state of its services is unknown"
        ),
        Service::Degraded if !status.survivor.is_empty() => {
            format!(
                "Serving without quorum: {owner} serves the clients, but most changes are refused"
            )
        }
        Service::Degraded if has_condition(status, "vip-unreachable") => {
            "Some clients may be unable to reach the virtual IP".to_owned()
        }
        Service::Degraded if status.frontends.iter().any(|f| f.is_full()) => {
            "Some clients must wait: a service is at its connection limit".to_owned()
        }
        Service::Degraded if has_failed_service(status) => JUST_FAILED.to_owned(),
        Service::Degraded if status.virtual_ips.is_empty() => {
            format!("{available}, and the cluster needs attention")
        }
        Service::Degraded => format!("{available}, but the cluster needs attention"),
    }
}

/// The subject and verb of a sentence about all services: `Printing and Sign-in have`.
fn services_have(status: &StatusReply) -> String {
    let names = Vec::from_iter(
        status
            .frontends
            .iter()
            .map(|f| status.service_name(&f.name)),
    );
    match names.as_slice() {
        [only] => format!("{only} has"),
        [first, second] => format!("{first} and {second} have"),
        _ => "All services have".to_owned(),
    }
}

fn outage(status: &StatusReply) -> String {
    let all = &status.frontends;
    let down: Vec<_> = all
        .iter()
        .filter(|f| of_service(status, f).0 == Tone::Bad)
        .collect();
    match down.as_slice() {
        _ if status.holder.is_empty() => {
            "no client is served, because no node owns the virtual IP".to_owned()
        }
        _ if has_condition(status, "vip-unreachable")
            && down.iter().all(|f| f.availability == "vip-unreachable") =>
        {
            "clients cannot reach the virtual IP".to_owned()
        }
        [] if !all.is_empty() && has_unfit_owner(status) => {
            "no node is fit to own the virtual IP, but the load-balanced services work".to_owned()
        }
        [] => "some or all clients are not served".to_owned(),
        [one] => format!(
            "service {} is not available",
            status.service_name(&one.name)
        ),
        _ if down.len() == all.len() => "no service is available".to_owned(),
        _ => format!("{} of {} services are not available", down.len(), all.len()),
    }
}
