//! Tests of names that change, stop resolving or resolve to unusable addresses.

mod trials;

use super::*;
use crate::state::command::Command;
use crate::state::{ClusterState, placement};
use crate::testing::{apply, backend, config, configure, new_cluster, server};
use std::collections::BTreeSet;

const NAME: &str = "print01.example.org";

fn at(seconds: u64) -> Instant {
    Instant::from(Duration::from_secs(100 + seconds))
}

fn ip(last: u8) -> IpAddr {
    [10, 0, 0, last].into()
}

/// A cluster with one server for each name.
fn named(names: &[String]) -> ClusterState {
    let servers = names.iter().zip(1..).map(|(name, i)| {
        let mut server = server(i);
        (server.node, server.dns_name) = (None, Some(name.clone()));
        server
    });
    let mut config = config(vec![backend("b", servers.collect())]);
    config.virtual_ips = vec![VirtualIp {
        name: "print".to_owned(),
        address: ip(100),
        prefix: 24,
        routing: Default::default(),
        floating: Default::default(),
    }];
    let mut state = new_cluster();
    apply(&mut state, configure(config));
    state
}

struct Leader {
    state: ClusterState,
    lookups: Lookups,
}

impl Leader {
    fn new() -> Leader {
        Leader {
            state: named(&[NAME.to_owned()]),
            lookups: Lookups::default(),
        }
    }

    /// Answers the lookup if it is due. Returns whether the answer was replicated.
    fn look(&mut self, now: Instant, found: Result<&[IpAddr], &str>) -> Option<bool> {
        let facts = self.state.facts.clone();
        let due = self.lookups.due(now, &facts);
        let name = due.first()?;
        assert!(self.lookups.due(now, &facts).is_empty(), "it is under way");
        let found = found.map(<[_]>::to_vec);
        let news = self.lookups.answered(now, name, found, &facts);
        let written = news.is_some();
        if let Some(news) = news {
            apply(&mut self.state, Command::Resolve(vec![news]));
        }
        Some(written)
    }

    fn address(&self) -> Option<IpAddr> {
        placement::all(&self.state.facts).next()?.address()
    }

    fn lost(&self) -> bool {
        self.state.facts.dns[NAME].lost.is_some()
    }
}

#[test]
fn name_keeps_its_last_address_when_resolution_fails() {
    let mut leader = Leader::new();
    assert_eq!(leader.address(), None);
    assert_eq!(leader.look(at(0), Ok(&[ip(7), ip(8)])), Some(true));
    assert_eq!(leader.address(), Some(ip(7)));
    assert_eq!(leader.look(at(4), Ok(&[ip(7)])), None, "not yet");
    // Rotating answers do not move the server.
    assert_eq!(leader.look(at(5), Ok(&[ip(8), ip(7)])), Some(false));
    assert_eq!(leader.address(), Some(ip(7)));
    assert_eq!(leader.look(at(10), Ok(&[ip(8)])), Some(true));
    assert_eq!(leader.address(), Some(ip(8)));

    let gone = Err("Name or service not known");
    assert_eq!(
        leader.look(at(15), gone),
        Some(false),
        "one failure is not confirmed"
    );
    assert_eq!(leader.look(at(16), gone), Some(false));
    assert_eq!(leader.look(at(17), gone), Some(true));
    assert!(leader.lost());
    assert_eq!(leader.address(), Some(ip(8)));
    assert_eq!(leader.look(at(22), gone), Some(false), "it is known");
    assert_eq!(leader.look(at(27), Ok(&[ip(8)])), Some(true));
    assert!(!leader.lost());
}

#[test]
fn unusable_addresses_are_rejected() {
    for (address, reported) in [
        (ip(100), "the address of virtual_ip print"),
        ([127, 0, 1, 1].into(), "/etc/hosts"),
        ([0, 0, 0, 0].into(), "not a usable unicast address"),
        ([224, 0, 0, 1].into(), "not a usable unicast address"),
        ("fe80::1".parse().unwrap(), "not a usable unicast address"),
        (
            "::ffff:10.0.0.100".parse().unwrap(),
            "the address of virtual_ip print",
        ),
    ] {
        let mut leader = Leader::new();
        assert_eq!(leader.look(at(0), Ok(&[address])), Some(true));
        let lost = leader.state.facts.dns[NAME].lost.clone().unwrap();
        assert!(lost.contains(reported), "{address}: {lost}");
        assert_eq!(leader.address(), None);
        assert_eq!(leader.look(at(1), Ok(&[address, ip(7)])), Some(true));
        assert_eq!(leader.address(), Some(ip(7)), "the next one will do");
    }
}

#[test]
fn concurrent_lookups_are_limited_and_fair() {
    let names: Vec<String> = (0..20).map(|n| format!("p{n}.example.org")).collect();
    let facts = named(&names).facts;
    let mut lookups = Lookups::default();
    let first = lookups.due(at(0), &facts);
    assert_eq!(first.len(), CONCURRENT_LOOKUPS_MAX);
    // While the name server hangs, no further lookup starts.
    assert!(lookups.due(at(60), &facts).is_empty());
    let mut seen: BTreeSet<String> = first.iter().cloned().collect();
    let mut in_flight = first;
    for second in 61..64 {
        for name in in_flight {
            lookups.answered(at(second), &name, Ok::<_, &str>(vec![ip(7)]), &facts);
        }
        in_flight = lookups.due(at(second), &facts);
        seen.extend(in_flight.iter().cloned());
    }
    assert_eq!(seen.len(), names.len());
}

#[test]
fn unconfigured_names_are_dropped() {
    let mut leader = Leader::new();
    leader.look(at(0), Ok(&[ip(7)]));
    let other = named(&["other.example.org".to_owned()]);
    apply(&mut leader.state, configure((*other.facts.config).clone()));
    assert!(leader.state.facts.dns.is_empty());
    // Control characters in a name server's error are escaped.
    let mut informed = Leader::new();
    informed.look(at(0), Err("no\u{1b}[2J"));
    let lost = informed.state.facts.dns[NAME].lost.as_deref();
    assert_eq!(lost, Some("no\\u{1b}[2J"));
    let late = DnsAnswer {
        name: NAME.to_owned(),
        address: Some(ip(7)),
        why: String::new(),
    };
    apply(&mut leader.state, Command::Resolve(vec![late]));
    assert!(
        leader.state.facts.dns.is_empty(),
        "a late answer is ignored"
    );
}
