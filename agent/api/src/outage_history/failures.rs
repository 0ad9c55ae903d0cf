//! Names the programs and machines whose failure left a service without a server.
//!
//! The history stores only that no server served. The details come from the event log, for as long
//! as it keeps them.

use crate::name_list::listed;
use ha_core::base::time::Timestamp;
use ha_core::control::outage_history::Period;
use ha_core::model::check::HealthReason;
use ha_core::state::Facts;
use ha_core::state::events::EventKind;
use ha_core::state::outage_history::Service;
use ha_core::state::placement;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The event of a verdict can be slightly outside the period that the verdict begins or ends.
const LOGGED_WITHIN: Duration = Duration::from_secs(1);
/// A period begins with the first failed check, and the verdict takes several. A server that goes
/// DOWN later than this did not cause the period.
const VERDICT_WITHIN: Duration = Duration::from_secs(120);

pub(super) struct Failures<'a> {
    facts: &'a Facts,
    by_backend: BTreeMap<&'a str, ByServer<'a>>,
}

/// Each server's failures, newest first.
type ByServer<'a> = BTreeMap<&'a str, Vec<Failure<'a>>>;

/// A time in which a server was DOWN.
struct Failure<'a> {
    machine: &'a str,
    program: &'a str,
    symptom: &'static str,
    since: Timestamp,
    until: Option<Timestamp>,
}

impl<'a> Failures<'a> {
    pub(super) fn of(facts: &'a Facts) -> Self {
        let names = &facts.config.display_names;
        let mut by_backend: BTreeMap<&str, ByServer<'_>> = BTreeMap::new();
        let mut next_change = BTreeMap::new();
        for event in Vec::from_iter(facts.events.kept()).into_iter().rev() {
            if let EventKind::ServerWentUp { server, .. } = &event.what {
                next_change.insert(server, event.at);
            } else if let EventKind::ServerWentDown { server, why } = &event.what
                && let Some(place) = placement::named(facts, server)
            {
                let backend = place.backend.name.as_str();
                let program = place
                    .failed_port(why)
                    .and_then(|port| names.port_name(backend, port));
                let by_server = by_backend.entry(backend).or_default();
                by_server.entry(server.as_str()).or_default().push(Failure {
                    machine: place.server.node.as_deref().unwrap_or(&place.server.name),
                    program: program.unwrap_or(names.backend_name(backend)),
                    symptom: symptom(why),
                    since: event.at,
                    until: next_change.insert(server, event.at),
                });
            }
        }
        Failures { facts, by_backend }
    }

    /// Explains a period without a server. `None` if no details are known.
    pub(super) fn explain(&self, service: &Service, period: Period) -> Option<String> {
        if period.end < self.facts.events.kept().next()?.at {
            return None;
        }
        if service.is_floating_ip {
            let program = self.local_program(&service.name)?;
            return Some(format!("{program} was not answering on the VIP owner."));
        }
        // The service may have had other backends or servers at the time.
        let version = self.facts.history.iter().rfind(|v| v.at <= period.start);
        let config = version.map_or(&self.facts.config, |v| &v.config);
        let frontend = config.frontends.iter().find(|f| f.name == service.name)?;
        let backends = config.backends_behind(frontend);
        let behind = config
            .backends
            .iter()
            .filter(|b| backends.contains(&b.name.as_str()));
        let servers: usize = behind.map(|b| b.servers.len()).sum();
        let failed = self.during(&backends, period);
        let have_all_failed = !failed.is_empty() && failed.len() == servers;
        let has_new_failure = failed
            .iter()
            .any(|f| f.since + LOGGED_WITHIN >= period.start);
        // A server that has been down for days does not explain why the others stopped serving.
        if !have_all_failed && !has_new_failure {
            let names = listed(
                backends
                    .iter()
                    .map(|b| config.display_names.backend_name(b)),
            );
            return Some(format!(
                "No server of {names} served new clients on at least one port."
            ));
        }
        Some(describe(&failed, have_all_failed))
    }

    /// The first failure of each server that was DOWN at the start of `period`, or soon after.
    fn during(&self, backends: &[&str], period: Period) -> Vec<&Failure<'a>> {
        let latest = period.end.min(period.start + VERDICT_WITHIN) + LOGGED_WITHIN;
        let mut found = Vec::new();
        for by_server in backends.iter().filter_map(|b| self.by_backend.get(*b)) {
            for failures in by_server.values() {
                let not_ended =
                    failures.partition_point(|f| f.until.is_none_or(|until| until > period.start));
                found.extend(failures[..not_ended].last().filter(|f| f.since <= latest));
            }
        }
        found
    }

    /// The program behind a floating IP's check, if the check tests only one.
    fn local_program(&self, vip: &str) -> Option<&'a str> {
        let config = &self.facts.config;
        let spec = config.virtual_ips.iter().find(|v| v.name == vip)?;
        let parts = spec.floating.check.as_ref()?.kind.leaves();
        let [part] = parts[..] else {
            return None;
        };
        let names = &config.display_names.virtual_ips.get(vip)?.port_names;
        names.get(&part.port()?).map(String::as_str)
    }
}

fn symptom(why: &HealthReason) -> &'static str {
    if why.is_connect_failure() {
        "was not answering"
    } else if why.code == HealthReason::RESTART {
        "was restarting"
    } else {
        "was failing its health check"
    }
}

fn describe(failed: &[&Failure<'_>], have_all_failed: bool) -> String {
    let mut faults: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    for failure in failed {
        let fault = (failure.program, failure.symptom);
        faults.entry(fault).or_default().insert(failure.machine);
    }
    let mut sentences = Vec::new();
    for ((program, symptom), machines) in faults {
        sentences.push(format!("{program} {symptom} on {}.", listed(machines)));
    }
    if !have_all_failed {
        sentences.push("No other server accepted new clients.".to_owned());
    }
    sentences.join(" ")
}
