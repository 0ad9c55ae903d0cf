//! Tests of a name with several addresses.

use super::*;
use crate::model::check::{CheckKind, CheckResult, CheckStatus};
use crate::testing::{check, health_change};

impl Leader {
    /// s1 and s2 have the name, which is at .7, and are down. s3 has the address .3.
    fn with_failed_servers() -> Leader {
        let mut leader = Leader::new();
        let mut config = (*named(&vec![NAME.to_owned(); 3]).facts.config).clone();
        config.backends[0].check = Some(check(CheckKind::Icmp));
        config.backends[0].servers[2].dns_name = None;
        config.backends[0].servers[2].address = Some(ip(3));
        apply(&mut leader.state, configure(config));
        leader.look(at(0), Ok(&[ip(7)]));
        leader.set_up("s1", false);
        leader.set_up("s2", false);
        leader
    }

    fn set_up(&mut self, server: &str, up: bool) {
        let id = self.state.facts.server_id("b", server).unwrap();
        apply(
            &mut self.state,
            Command::Health(vec![health_change(id, up, "L4TOUT")]),
        );
    }

    /// Runs for five minutes. `probe` gets its target and the current address. Returns the number
    /// of log entries.
    fn run(&mut self, mut probe: impl FnMut(IpAddr, IpAddr) -> CheckResult) -> usize {
        let mut entries = 0;
        for now in (1..300).map(at) {
            entries += usize::from(self.look(now, Ok(&[7, 3, 100, 8, 9].map(ip))) == Some(true));
            let Some((name, mut trial)) = self.lookups.due_trial(now, &self.state.facts) else {
                continue;
            };
            let mut last = None;
            loop {
                match trial.step(last.as_ref()) {
                    TrialStep::Probe(next) => {
                        last = Some(probe(next.address, self.address().unwrap()))
                    }
                    TrialStep::Done(found) => break self.lookups.tried(now, &name, found),
                }
            }
        }
        entries
    }
}

fn passes_if(works: bool) -> CheckResult {
    if works {
        CheckResult::connected()
    } else {
        CheckResult::timed_out()
    }
}

#[test]
fn a_failed_server_moves_only_to_a_free_address_that_passes() {
    for (working, entries, address) in [
        (&[9][..], 1, 9),
        (&[8, 9], 1, 8),
        (&[], 0, 7),
        // Another server and the VIP.
        (&[3, 100], 0, 7),
    ] {
        let mut leader = Leader::with_failed_servers();
        let probe = |to, _| passes_if(working.iter().any(|last| ip(*last) == to));
        assert_eq!(leader.run(probe), entries, "{working:?}");
        assert_eq!(leader.address(), Some(ip(address)));
    }
}

#[test]
fn a_server_that_starts_during_a_trial_keeps_its_address() {
    for failures in 0..10 {
        let mut probes = 0..;
        let probe = |_, _| passes_if(probes.next() >= Some(failures));
        assert_eq!(Leader::with_failed_servers().run(probe), 0);
    }
}

#[test]
fn one_working_server_keeps_the_address() {
    let mut leader = Leader::with_failed_servers();
    leader.lookups.tried(at(0), NAME, Some(ip(8)));
    leader.set_up("s2", true);
    assert_eq!(leader.run(|to, _| panic!("{to} was probed")), 0);
}

#[test]
fn a_lack_of_sockets_is_no_failure_of_the_current_address() {
    let probe = |to, current| {
        CheckResult::of(if to == current {
            CheckStatus::NoSocket
        } else {
            CheckStatus::L4Ok
        })
    };
    assert_eq!(Leader::with_failed_servers().run(probe), 0);
}

#[test]
fn trials_change_the_address_at_most_once_a_minute() {
    let probe = |to, current| passes_if(to != current);
    assert_eq!(Leader::with_failed_servers().run(probe), 5);
}

#[test]
fn an_address_that_passes_only_one_of_two_checks_is_not_taken() {
    let mut probes = (0..).map(|n| n % 2 == 0);
    let probe = |to, _| passes_if(to == ip(8) && probes.next() == Some(true));
    assert_eq!(Leader::with_failed_servers().run(probe), 0);
}
