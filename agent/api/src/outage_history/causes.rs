//! Names the programs and machines behind an outage, from the record of faults.

use crate::name_list::listed;
use ha_core::control::conditions::ConditionKind;
use ha_core::control::outage_history::Period;
use ha_core::state::Facts;
use ha_core::state::faults::{Fault, PRECISION};
use ha_core::state::outage_history::Service;
use std::collections::{BTreeMap, BTreeSet};

/// The faults of each subject, oldest first.
pub(super) type BySubject<'a> = [&'a [&'a Fault]];

/// Explains a period without a server. `None` if no details are known.
pub(super) fn no_server(
    facts: &Facts,
    faults: &BySubject<'_>,
    service: &Service,
    period: Period,
) -> Option<String> {
    if service.is_floating_ip {
        let program = local_program(facts, &service.name)?;
        return Some(format!("{program} was not answering on the VIP owner."));
    }
    // The service may have had other backends or servers at the time.
    let version = facts.history.iter().rfind(|v| v.at <= period.start);
    let config = version.map_or(&facts.config, |v| &v.config);
    let frontend = config.frontends.iter().find(|f| f.name == service.name)?;
    let backends = config.backends_behind(frontend);
    let behind = config.backends.iter();
    let behind = behind.filter(|b| backends.contains(&b.name.as_str()));
    let servers: usize = behind.map(|b| b.servers.len()).sum();
    let mut failed = at_start(faults, period);
    failed.retain(|fault| fault.is_of_server() && backends.contains(&fault.backend.as_str()));
    let places = BTreeSet::from_iter(failed.iter().map(|f| (&f.backend, &f.machine)));
    let have_all_failed = !failed.is_empty() && places.len() == servers;
    // A server that has been down for days does not explain why the others stopped serving.
    if !have_all_failed && failed.iter().all(|f| f.start + PRECISION < period.start) {
        let names = backends
            .iter()
            .map(|b| config.display_names.backend_name(b));
        return Some(format!(
            "No server of {} served new clients on at least one port.",
            listed(names)
        ));
    }
    let mut by_cause: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for fault in failed {
        by_cause
            .entry(&fault.cause)
            .or_default()
            .push(&fault.machine);
    }
    let mut sentences = Vec::new();
    for (cause, machines) in by_cause {
        sentences.push(format!("{cause} on {}.", listed(machines)));
    }
    if !have_all_failed {
        sentences.push("No other server accepted new clients.".to_owned());
    }
    Some(sentences.join(" "))
}

pub(super) fn no_quorum(faults: &BySubject<'_>, period: Period) -> Option<String> {
    let mut lost = at_start(faults, period);
    lost.retain(|fault| fault.kind == ConditionKind::NodeDown);
    let names = listed(lost.iter().map(|fault| &fault.machine));
    (!lost.is_empty()).then(|| format!("The cluster had no quorum, because it had lost {names}."))
}

fn at_start<'a>(subjects: &BySubject<'a>, period: Period) -> Vec<&'a Fault> {
    let start = period.start..period.start + PRECISION;
    let mut found = Vec::new();
    for faults in subjects {
        let ended = faults.partition_point(|f| f.end.is_some_and(|end| end <= period.start));
        found.extend(faults.get(ended).filter(|fault| fault.overlaps(&start)));
    }
    found
}

/// The program behind a floating IP's check, if the check tests only one.
fn local_program<'a>(facts: &'a Facts, vip: &str) -> Option<&'a str> {
    let config = &facts.config;
    let spec = config.virtual_ips.iter().find(|v| v.name == vip)?;
    let parts = spec.floating.check.as_ref()?.kind.leaves();
    let [part] = parts[..] else {
        return None;
    };
    let names = &config.display_names.virtual_ips.get(vip)?.port_names;
    names.get(&part.port()?).map(String::as_str)
}
