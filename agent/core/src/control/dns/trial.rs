//! Runs the health checks of a name's failed servers against its other addresses.

use super::why_unusable;
use crate::model::check::{CheckResult, Probe, ProbeOrigin};
use crate::state::Facts;
use crate::state::placement::{self, Placement};
use std::net::IpAddr;

/// Limit on the servers of one name whose checks a trial runs.
const SERVERS_MAX: usize = 4;

/// One search for a working address.
#[derive(Debug)]
pub struct Trial {
    /// The probes of the other addresses that have yet to run.
    others: Vec<Probe>,
    /// Those of the current address. They run last, because a server that starts during the trial
    /// answers on all its addresses, and should keep the one that it has.
    current: Vec<Probe>,
    /// The address of the last probe of `others`.
    candidate: Option<IpAddr>,
    has_candidate_passed: bool,
}

/// What the caller of a [`Trial`] does next.
#[derive(Debug)]
pub enum TrialStep {
    Probe(Box<Probe>),
    /// The trial is over, and may have found a better address.
    Done(Option<IpAddr>),
}

impl Trial {
    pub(super) fn plan(facts: &Facts, name: &str, addresses: &[IpAddr]) -> Option<Trial> {
        let servers = failed_servers(facts, name);
        // A stale address may now belong to another server of the backend, which would pass.
        let is_taken = |address| {
            servers
                .iter()
                .flat_map(|place| placement::in_backend(facts, place.backend))
                .any(|place| place.address() == Some(address))
        };
        let current: Vec<Probe> = servers
            .iter()
            .filter_map(|place| place.probe(ProbeOrigin::Owner))
            .take(SERVERS_MAX)
            .collect();
        let mut others = Vec::new();
        // The probes are taken from the end, and the resolver lists its preferred address first.
        for &address in addresses.iter().rev() {
            if !is_taken(address) && why_unusable(address, facts, name).is_none() {
                others.extend(
                    current
                        .iter()
                        .cloned()
                        .map(|probe| Probe { address, ..probe }),
                );
            }
        }
        (!others.is_empty()).then_some(Trial {
            others,
            current,
            candidate: None,
            has_candidate_passed: false,
        })
    }

    /// Takes the result of the last probe, or `None` at the start.
    pub fn step(&mut self, last: Option<&CheckResult>) -> TrialStep {
        if let Some(result) = last {
            let current_works = self.has_candidate_passed && result.passed();
            if current_works || !result.is_verdict() {
                return TrialStep::Done(None);
            }
            // The address may now belong to a PC, which would pass a check of SMB alone.
            let is_candidate = |probe: &Probe| Some(probe.address) == self.candidate;
            if result.passed() {
                self.has_candidate_passed = !self.others.last().is_some_and(is_candidate);
            } else {
                self.others.retain(|probe| !is_candidate(probe));
            }
        }
        let next = if self.has_candidate_passed {
            self.current.pop()
        } else {
            self.candidate = self.others.last().map(|probe| probe.address);
            self.others.pop()
        };
        match next {
            Some(probe) => TrialStep::Probe(Box::new(probe)),
            None => TrialStep::Done(self.candidate),
        }
    }
}

/// The servers whose checks test the address of `name`, if all of them fail. They share the address,
/// so one that works keeps it for all.
pub(super) fn failed_servers<'a>(facts: &'a Facts, name: &str) -> Vec<Placement<'a>> {
    let servers: Vec<_> = placement::all(facts)
        .filter(|place| place.server.dns_name.as_deref() == Some(name))
        .filter(|place| place.check().is_some_and(|check| check.addr.is_none()))
        .filter(|place| !facts.in_maintenance(place.id))
        .collect();
    let fails = |place: &Placement<'_>| {
        facts
            .health
            .get(&place.id)
            .is_some_and(|h| !h.up && !h.warms)
    };
    if servers.iter().all(fails) {
        servers
    } else {
        Vec::new()
    }
}
