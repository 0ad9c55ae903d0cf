//! Resolution of servers that are configured by DNS name.
//!
//! ```text
//!   leader: due --> lookup --> answered --Command::Resolve--> Facts::dns --> every node's view
//! ```
//!
//! All nodes use the replicated answer, so a new VIP owner sends clients to the same machine. A
//! name that stops resolving keeps its last address.
//!
//! While a name's servers are down, the leader checks its other addresses in a [`Trial`]. Only an
//! address that passes is proposed, so a server that is simply down causes no entry and no event.

mod trial;

pub use trial::{Trial, TrialStep};

use crate::base::time::Instant;
use crate::control::web_ui::port_reached_by_name;
use crate::model::VirtualIp;
use crate::state::Facts;
use crate::state::command::DnsAnswer;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::net::IpAddr;
use std::time::Duration;

/// Interval between lookups of a name.
pub const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// Retry interval after a failed lookup, until the failure is confirmed.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Consecutive failures that confirm that a name no longer resolves. A name's very first result
/// needs no confirmation.
const FAILURES: u32 = 3;
/// Limit on concurrent lookups. Each may wait a long time for an unresponsive name server.
pub const CONCURRENT_LOOKUPS_MAX: usize = 8;
/// The pause after a trial that found no better address.
const TRIAL_INTERVAL: Duration = Duration::from_secs(5);
/// The pause after a trial that found one. It limits the events if each address works only at times.
const SWITCH_INTERVAL: Duration = Duration::from_secs(60);
/// Limit on the addresses of one name that trials use.
const ADDRESSES_MAX: usize = 8;

/// The lookup schedule.
#[derive(Debug, Default)]
pub struct Lookups(BTreeMap<String, Lookup>);

#[derive(Debug, Default)]
struct Lookup {
    next: Instant,
    in_flight: bool,
    failed: u32,
    /// The addresses in the last answer.
    addresses: Vec<IpAddr>,
    next_trial: Instant,
    in_trial: bool,
    /// The address that passed a trial, until the next answer.
    working: Option<IpAddr>,
}

impl Lookups {
    /// The names to look up now, longest overdue first. The caller must answer each exactly once.
    pub fn due(&mut self, now: Instant, facts: &Facts) -> Vec<String> {
        let wanted = facts.config.dns_names();
        self.0.retain(|name, lookup| {
            lookup.in_flight || lookup.in_trial || wanted.contains(name.as_str())
        });
        for name in &wanted {
            if !self.0.contains_key(*name) {
                self.0.insert((*name).to_owned(), Lookup::default());
            }
        }
        let in_flight = self.0.values().filter(|l| l.in_flight).count();
        let is_due = |l: &Lookup| !l.in_flight && l.next <= now;
        let mut due: Vec<_> = self.0.iter_mut().filter(|(_, l)| is_due(l)).collect();
        due.sort_by_key(|(_, lookup)| lookup.next);
        due.truncate(CONCURRENT_LOOKUPS_MAX.saturating_sub(in_flight));
        let begun = due.into_iter().map(|(name, lookup)| {
            lookup.in_flight = true;
            name.clone()
        });
        begun.collect()
    }

    /// Records the result of a lookup. Returns an answer to propose if the replicated state must
    /// change.
    pub fn answered(
        &mut self,
        now: Instant,
        name: &str,
        found: Result<Vec<IpAddr>, impl Display>,
        facts: &Facts,
    ) -> Option<DnsAnswer> {
        let lookup = self.0.get_mut(name)?;
        lookup.in_flight = false;
        let known = facts.dns.get(name);
        let found = found.map_err(|error| error.to_string());
        let listed = found.iter().flatten().map(IpAddr::to_canonical);
        lookup.addresses = listed.take(ADDRESSES_MAX).collect();
        // A server may have recovered since the trial.
        let working = lookup
            .working
            .take()
            .filter(|_| !trial::failed_servers(facts, name).is_empty());
        let (address, why) = match found.and_then(|all| choose(&all, working, facts, name)) {
            Ok(address) => (Some(address), String::new()),
            Err(why) => (None, why),
        };
        let changed = match address {
            Some(_) => known.is_none_or(|k| k.address != address || k.lost.is_some()),
            None => known.is_none_or(|k| k.lost.is_none()),
        };
        lookup.failed = match address {
            Some(_) => 0,
            None => lookup.failed.saturating_add(1),
        };
        let doubtful = (1..FAILURES).contains(&lookup.failed);
        lookup.next = now
            + if doubtful {
                RETRY_INTERVAL
            } else {
                LOOKUP_INTERVAL
            };
        let confirmed = !doubtful || known.is_none();
        (changed && confirmed).then(|| DnsAnswer {
            name: name.to_owned(),
            address,
            why,
        })
    }

    /// The trial that is longest overdue, and its name. The caller must report its end exactly once.
    pub fn due_trial(&mut self, now: Instant, facts: &Facts) -> Option<(String, Trial)> {
        if self.0.values().filter(|l| l.in_trial).count() >= CONCURRENT_LOOKUPS_MAX {
            return None;
        }
        let is_due = |l: &Lookup| l.addresses.len() > 1 && !l.in_trial && l.next_trial <= now;
        let mut due: Vec<_> = self.0.iter_mut().filter(|(_, l)| is_due(l)).collect();
        due.sort_by_key(|(_, lookup)| lookup.next_trial);
        due.into_iter().find_map(|(name, lookup)| {
            // Planning visits every server, so a healthy name waits too.
            lookup.next_trial = now + TRIAL_INTERVAL;
            let trial = Trial::plan(facts, name, &lookup.addresses)?;
            lookup.in_trial = true;
            Some((name.clone(), trial))
        })
    }

    /// Records the end of a trial. The next answer adopts `working`, if it still lists it.
    pub fn tried(&mut self, now: Instant, name: &str, working: Option<IpAddr>) {
        let Some(lookup) = self.0.get_mut(name) else {
            return;
        };
        lookup.in_trial = false;
        lookup.working = working;
        if working.is_some() {
            lookup.next = now;
            lookup.next_trial = now + SWITCH_INTERVAL;
        } else {
            lookup.next_trial = now + TRIAL_INTERVAL;
        }
    }
}

/// Chooses among the usable addresses: `working`, else the current one, else the first.
fn choose(
    found: &[IpAddr],
    working: Option<IpAddr>,
    facts: &Facts,
    name: &str,
) -> Result<IpAddr, String> {
    let all: Vec<IpAddr> = found.iter().map(IpAddr::to_canonical).collect();
    let usable = |a: &&IpAddr| why_unusable(**a, facts, name).is_none();
    let current = facts.dns.get(name).and_then(|known| known.address);
    let listed = |wanted| all.iter().filter(usable).find(|a| Some(**a) == wanted);
    let preferred = listed(working).or_else(|| listed(current));
    if let Some(address) = preferred.or_else(|| all.iter().find(usable)) {
        return Ok(*address);
    }
    let first = all.first().ok_or("no address record")?;
    let why = why_unusable(*first, facts, name).unwrap_or_default();
    Err(format!("it resolves to {first}, {why}"))
}

/// Why `address` cannot be the address of the servers with this DNS name, if it cannot.
fn why_unusable(address: IpAddr, facts: &Facts, name: &str) -> Option<String> {
    let config = &facts.config;
    let local = |v: &VirtualIp| v.address.is_loopback();
    if let Some(own) = config.virtual_ips.iter().find(|v| v.address == address) {
        return Some(format!("which is the address of virtual_ip {}", own.name));
    }
    let link_local = match address {
        IpAddr::V4(a) => a.is_link_local() || a.is_broadcast(),
        IpAddr::V6(a) => a.is_unicast_link_local(),
    };
    if address.is_loopback() && !config.virtual_ips.iter().any(local) {
        Some("which is a loopback address: check /etc/hosts on the leader".to_owned())
    } else if address.is_unspecified() || address.is_multicast() || link_local {
        Some("which is not a usable unicast address".to_owned())
    } else {
        let port = port_reached_by_name(facts, name, address)?;
        Some(format!(
            "where the web UI uses port {port}: give the server another port, or run `ha-cli ui enable --port PORT`"
        ))
    }
}

#[cfg(test)]
mod tests;
