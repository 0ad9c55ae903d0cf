//! The advisories in `ha-cli status`: warnings that send no alert.

use super::starts;
use crate::context::quorum::{ControllerStatus, majority_needed};
use crate::counters::recent::{Fault, RecentFaults};
use crate::cross_checks::unused_labels;
use ha_core::base::network::StrayNetmask;
use ha_core::base::time::Timestamp;
use ha_core::control::conditions::ConditionKind::Advisory;
use ha_core::control::conditions::no_redundancy;
use ha_core::control::problem::{ProblemKind, Symptom};
use ha_core::control::routed_arp;
use ha_core::routing::proxy_stats::ProxyCounters;
use ha_core::state::events::EventKind;
use ha_core::state::stored_text::reword;
use ha_core::state::{Facts, placement};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// Every disk stalls now and then, and the clients are still served. This many bursts of slow
/// commits are a warning.
const SLOW_COMMIT_BURSTS: usize = 3;
/// A client with fewer sessions never causes a warning.
const FEW: u64 = 50;
/// The event kind of an IP address conflict.
pub const CONFLICT_EVENT: &str = "claim";
/// How long a conflict stays among the warnings.
const CONFLICT_FOR: Duration = Duration::from_secs(600);
const _: () = assert!(CONFLICT_FOR.as_secs() > routed_arp::WARNING_INTERVAL.as_secs());

/// The advisories that have a card of their own.
pub(super) fn explained_advisories(facts: &Facts, snapshot: &ControllerStatus) -> Vec<Symptom> {
    // The warning about a recovery names these nodes.
    let awaited = facts.awaited_members();
    let unplaced = placement::all(facts).filter_map(|place| {
        let node = place.awaits().filter(|node| !awaited.contains_key(node))?;
        let server = place.name();
        let text = format!("server {server} is on node {node}, which has not joined");
        Some(Symptom::warning(ProblemKind::NotJoined, &server, text))
    });
    let of_cluster = [recovery_warning(facts), timing_warning(facts, snapshot)];
    let labels = unused_labels(facts, facts.written()).into_iter();
    let labels = labels.filter(|label| label.awaits_rejoin);
    let labels = labels.map(|label| dated(ProblemKind::Rejoin, None, label.warning));
    // The first symptom of a problem is its cause, so the recovery precedes the labels.
    let of_cluster = of_cluster.into_iter().flatten();
    unplaced.chain(of_cluster).chain(labels).collect()
}

fn dated(kind: impl Into<ProblemKind>, since: Option<Timestamp>, text: String) -> Symptom {
    Symptom {
        since,
        ..Symptom::warning(kind.into(), "", text)
    }
}

pub(crate) fn cluster_advisories(
    facts: &Facts,
    snapshot: &ControllerStatus,
    now: Timestamp,
) -> Vec<Symptom> {
    let voters: BTreeSet<_> = snapshot.raft.voters.iter().flatten().collect();
    let no_leader = || format!("no leader: {}", majority_needed(voters.len()));
    let mut found = Vec::from_iter(conflict_warning(facts, now));
    found.extend(schedule_warnings(facts));
    found.extend(
        snapshot
            .raft
            .leader
            .is_none()
            .then(no_leader)
            .map(Symptom::advisory),
    );
    if let Some(place) = snapshot
        .starved_server
        .and_then(|id| placement::of(facts, id))
    {
        found.push(Symptom::advisory(format!(
            "{} has no source port, buffer or descriptor left to check {}, whose state may be wrong: find the program that holds the sockets",
            facts.node_name(snapshot.me),
            place.name()
        )));
    }
    found.extend(dns_warnings(facts));
    let mut mistakes = Vec::from_iter(ha_config::unusable_addresses(facts.written()));
    let web = facts.trust.enabled_web_ui();
    let stray = web.and_then(|web| StrayNetmask::find(&web.allow));
    mistakes.extend(stray.map(|why| format!("in the allowed networks of the web UI, {why}")));
    found.extend(mistakes.into_iter().map(Symptom::advisory));
    found
}

/// Warns of clients that were recently refused or served without their sticky session.
pub(crate) fn counter_warnings(counters: &ProxyCounters, recent: &RecentFaults) -> Vec<String> {
    let mut found = Vec::new();
    let is_recent = |fault| recent.bursts(&fault) > 0;
    if recent.bursts(&Fault::Uncommitted) >= SLOW_COMMIT_BURSTS {
        found.push(format!(
            "{} sessions were forwarded before their sticky session was committed: check for slow disks",
            counters.bindings_uncommitted
        ));
    }
    if is_recent(Fault::Shed) {
        found.push(format!(
            "{} new connections were rejected: out of file descriptors, sessions_max reached, or UDP flows above half of sessions_max",
            counters.shed
        ));
    }
    if counters.flows >= counters.flows_max && counters.flows > 0 {
        found.push(format!(
            "the limit of {} UDP flows (half of sessions_max) is reached: new flows are dropped",
            counters.flows
        ));
    }
    for (frontend, count) in &counters.frontends {
        if let Some(client) = count.limited.last
            && is_recent(Fault::Limited(frontend.clone()))
        {
            found.push(format!(
                "frontend {frontend}: {} connections were rejected by the per-client session or rate limit, most recently from {client}",
                count.limited.connections
            ));
        }
        if let Some(client) = count.denied.last
            && is_recent(Fault::Denied(frontend.clone()))
        {
            found.push(format!(
                "frontend {frontend}: {} connections were reset by `deny` or `allow`, most recently from {client}",
                count.denied.connections
            ));
        }
    }
    found
}

fn timing_warning(facts: &Facts, snapshot: &ControllerStatus) -> Option<Symptom> {
    let text = crate::config::timing::progress(facts, snapshot)?;
    let since = starts::of_timing_change(facts);
    Some(dated(ProblemKind::TimingChange, since, text))
}

/// Warns of scheduled maintenance that is overdue.
fn schedule_warnings(facts: &Facts) -> impl Iterator<Item = Symptom> {
    let late = facts.planned.iter().filter(|p| !p.waits.is_empty());
    late.map(move |p| {
        let target = facts.target_names(&p.order.target);
        let text = format!(
            "scheduled maintenance of {target} is delayed: {}",
            reword(&p.waits)
        );
        dated(Advisory, Some(p.next()), text)
    })
}

/// Warns of server names that do not resolve.
fn dns_warnings(facts: &Facts) -> impl Iterator<Item = Symptom> {
    facts.dns.iter().filter_map(|(name, known)| {
        let (why, since) = (known.lost.as_ref()?, known.since);
        let meanwhile = match known.address {
            Some(address) => format!("using its last address, {address}"),
            None => "its servers get no traffic".to_owned(),
        };
        let text = format!("{name} has not resolved since {since} ({why}): {meanwhile}");
        Some(dated(Advisory, Some(since), text))
    })
}

/// Warns of members that have not rejoined since a recovery.
fn recovery_warning(facts: &Facts) -> Option<Symptom> {
    let names: Vec<&str> = facts.awaited_members().into_keys().collect();
    let recovery = facts.recovery.as_ref().filter(|_| !names.is_empty())?;
    let text = format!(
        "generation {}: the cluster was recovered on {} at {}; rejoin {}: `ha-cli token create --replace NAME` prints the command for the old machine or a new one; run `ha-cli member remove NAME` only for a node that will not be replaced",
        recovery.generation,
        recovery.by,
        recovery.at,
        names.join(", ")
    );
    Some(dated(ProblemKind::Rejoin, Some(recovery.at), text))
}

/// Warns that two nodes tolerate no failure. `leader` is then the only voter, unless the
/// configuration makes every node vote.
pub(crate) fn two_node_warning(facts: &Facts, leader: &str) -> Option<String> {
    let members = || facts.members.values();
    let names = match facts.voter_timeout().is_zero() {
        true => members().map(|m| m.name.clone()).collect(),
        false => vec![leader.to_owned()],
    };
    (members().len() == 2 && !facts.survivors_possible()).then(|| no_redundancy(names, 2))
}

/// Warns of each frontend where one client has more than half of the sessions, which usually means
/// many devices behind NAT. `heaviest` is keyed by frontend.
pub(crate) fn heavy_client_warnings(
    heaviest: &BTreeMap<String, (IpAddr, u64)>,
    counters: &ProxyCounters,
) -> Vec<String> {
    let warning = |(frontend, (client, sessions)): (&String, &(IpAddr, u64))| {
        let all = u64::from(counters.frontends.get(frontend)?.now).max(*sessions);
        (*sessions >= FEW && sessions * 2 > all).then(|| {
            format!(
                "frontend {frontend}: client {client} has {sessions} of {all} sessions; devices behind one address count as one client and share a server (see docs/concepts/balancing.md#clients-behind-nat)"
            )
        })
    };
    heaviest.iter().filter_map(warning).collect()
}

/// Warns of the latest IP address conflict, if it is recent.
fn conflict_warning(facts: &Facts, now: Timestamp) -> Option<Symptom> {
    let claims = facts.events.after(0).filter_map(|e| match &e.what {
        EventKind::Note { kind, text } if kind == CONFLICT_EVENT => Some((e.at, text)),
        _ => None,
    });
    let claims = Vec::from_iter(claims);
    let (_, text) = claims
        .last()
        .filter(|(at, _)| now.saturating_since(*at) < CONFLICT_FOR)?;
    let text = format!("{text} (`ha-cli events --grep {CONFLICT_EVENT}`)");
    let since = starts::of_repeated(claims.iter().map(|(at, _)| *at), CONFLICT_FOR);
    Some(dated(Advisory, since, text))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::routing::proxy_stats::{FrontendCounters, RefusalCount};

    /// The number of warnings after each sample: its second, and the total that `counters` gets.
    fn warnings_after(
        samples: &[(u64, u64)],
        counters: impl Fn(u64) -> ProxyCounters,
    ) -> Vec<usize> {
        let mut recent = RecentFaults::default();
        let sample = |&(second, total): &(u64, u64)| {
            recent.record(Duration::from_secs(second).into(), &counters(total));
            counter_warnings(&counters(total), &recent).len()
        };
        samples.iter().map(sample).collect()
    }

    #[test]
    fn slow_commits_warn_only_while_they_recur() {
        let counters = |bindings_uncommitted| ProxyCounters {
            bindings_uncommitted,
            ..ProxyCounters::default()
        };
        let one_stall = [(1, 5), (2, 9), (3, 500), (200, 500)];
        assert_eq!(warnings_after(&one_stall, counters), [0; 4]);
        let slow_disk = [(1, 1), (61, 2), (121, 3), (600, 3), (601, 3)];
        assert_eq!(warnings_after(&slow_disk, counters), [0, 0, 1, 1, 0]);
    }

    #[test]
    fn rejected_connections_warn_for_ten_minutes() {
        let counters = |connections| {
            let last = Some([10, 9, 0, 1].into());
            let count = RefusalCount { connections, last };
            let frontend = FrontendCounters {
                limited: count,
                denied: count,
                ..FrontendCounters::default()
            };
            ProxyCounters {
                shed: connections,
                frontends: BTreeMap::from([("f".to_owned(), frontend)]),
                ..ProxyCounters::default()
            }
        };
        let samples = [(1, 1), (600, 1), (601, 1), (900, 2)];
        assert_eq!(warnings_after(&samples, counters), [3, 3, 0, 3]);
    }

    #[test]
    fn a_client_with_most_of_many_sessions_is_named() {
        let warned = |sessions, now| {
            let heaviest = BTreeMap::from([("f".to_owned(), ([10, 9, 0, 1].into(), sessions))]);
            let count = FrontendCounters {
                now,
                ..FrontendCounters::default()
            };
            let counters = ProxyCounters {
                frontends: BTreeMap::from([("f".to_owned(), count)]),
                ..ProxyCounters::default()
            };
            heavy_client_warnings(&heaviest, &counters)
        };
        assert_eq!(warned(49, 49), [""; 0], "few");
        assert_eq!(warned(300, 600), [""; 0], "half");
        let found = warned(301, 600);
        let named = "frontend f: client 10.9.0.1 has 301 of 600 sessions;";
        assert!(found[0].starts_with(named), "{found:?}");
    }
}
