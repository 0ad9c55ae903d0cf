//! Tests of the servers on an unreachable node.

use super::*;
use crate::base::id::ServerId;
use crate::model::check::{CheckClose, CheckKind, CheckResult, CheckStatus};
use crate::model::{Backend, Balance, Check, OnDown};
use crate::routing::view::Routes;
use crate::state::command::HealthChange;
use crate::state::overlay::Liveness;
use crate::testing::{apply_at, backend, check, config, configure, server};

const SERVER: ServerId = ServerId(3);

fn liveness(node: &Node) -> Liveness {
    node.c.overlay().findings.liveness_of(SERVER)
}

/// The README's check: every 5 s, down after three failures.
fn readme_check() -> Check {
    check(CheckKind::Tcp {
        port: Some(5022),
        close: CheckClose::Rst,
    })
}

/// A VIP owner with a server on each node. Node 3 has answered so far.
fn holding(check: Option<Check>) -> Node {
    balancing(Balance::RoundRobin, check)
}

fn balancing(balance: Balance, check: Option<Check>) -> Node {
    let mut node = Node::holding();
    let servers = (1..=3).map(server).collect();
    let of = |servers| Backend {
        check,
        balance,
        ..backend("b", servers)
    };
    let mut state = state_with(node.c.facts());
    let mut config = config(vec![of(servers)]);
    config.backends[0].servers[2].port = Some(9100);
    let facts = apply_at(&mut state, Timestamp(2), configure(config));
    node.feed(Event::Applied(facts));
    node
}

/// Runs for `ms` while nodes 1 and 2 answer. Each probe of node 3's server gets this result after
/// 150 ms, or sooner if it passes. Returns the health changes and their times.
fn silent(node: &mut Node, ms: u64, result: CheckResult) -> Vec<(u64, HealthChange)> {
    let (until, began) = (node.now + ms, node.now);
    let mut probes: Vec<u64> = Vec::new();
    let mut decided = Vec::new();
    while node.now < until {
        let mut actions = node.wait(10);
        if let Some(lease) = sent(&actions) {
            node.answer(1, lease);
            actions.extend(node.answer(2, lease));
        }
        let due = probes.iter().filter(|at| **at <= node.now).count();
        probes.retain(|at| *at > node.now);
        for _ in 0..due {
            actions.extend(node.feed(Event::Checked {
                server: SERVER,
                purpose: CheckPurpose::Suspicion,
                result: result.clone(),
            }));
        }
        for action in actions {
            match action {
                Action::Probe {
                    server: SERVER,
                    purpose: CheckPurpose::Suspicion,
                    probe,
                } => probes.push(node.now + probe.within.as_millis() as u64),
                Action::Propose(Command::Health(changes)) => {
                    let mut state = state_with(node.c.facts());
                    let command = Command::Health(changes.clone());
                    node.feed(Event::Applied(apply_at(&mut state, Timestamp(3), command)));
                    decided.extend(changes.into_iter().map(|c| (node.now - began, c)));
                }
                _ => {}
            }
        }
    }
    decided
}

#[test]
fn server_on_a_failed_node_is_silent_within_a_second_but_stays_up() {
    let mut node = holding(Some(readme_check()));
    assert_eq!(silent(&mut node, 1000, CheckResult::timed_out()), []);
    assert!(liveness(&node) >= Liveness::Silent);
    assert_eq!(silent(&mut node, 9000, CheckResult::timed_out()), []);
}

#[test]
fn one_lost_probe_does_not_silence_a_server_that_answers() {
    let mut node = holding(Some(readme_check()));
    silent(&mut node, 1000, CheckResult::connected());
    for is_silent in [false, false, true] {
        node.feed(Event::Checked {
            server: SERVER,
            purpose: CheckPurpose::Suspicion,
            result: CheckResult::timed_out(),
        });
        assert_eq!(liveness(&node) >= Liveness::Silent, is_silent);
    }
}

#[test]
fn active_passive_server_on_a_failed_node_is_down_within_a_second() {
    let mut node = balancing(Balance::ActivePassive, Some(readme_check()));
    let decided = silent(&mut node, 3000, CheckResult::timed_out());
    let [(after, change)] = decided.as_slice() else {
        panic!("{decided:?}")
    };
    assert_eq!((change.server, change.up), (SERVER, false));
    assert!(*after <= 1000, "{after} ms");
    assert!(!node.c.overlay().health[&SERVER]);
}

#[test]
fn a_former_leader_does_not_report_the_checks_of_its_term() {
    let mut node = holding(Some(readme_check()));
    assert!(node.c.check_report(SERVER).is_some());
    node.feed(Event::Raft(Node::news(RaftRole::Follower, 6, 6)));
    assert_eq!(node.c.check_report(SERVER), None);
    node.applied(Command::Health(vec![HealthChange {
        server: SERVER,
        up: false,
        warms: true,
        why: "L4OK".into(),
    }]));
    assert_eq!(node.c.check_report(SERVER).unwrap().status, "DOWN (warmup)");
}

#[test]
fn answering_server_with_a_stopped_agent_stays_up() {
    let mut node = holding(Some(readme_check()));
    assert_eq!(silent(&mut node, 3000, CheckResult::connected()), []);
    assert!(liveness(&node) == Liveness::Heard);
    assert!(node.c.overlay().health[&SERVER]);
}

#[test]
fn unchecked_server_on_an_unreachable_node_is_probed() {
    let mut answers = holding(None);
    silent(&mut answers, 1000, CheckResult::connected());
    assert!(liveness(&answers) == Liveness::Heard, "the probe passed");
    let mut dead = holding(None);
    let decided = silent(&mut dead, 1000, CheckResult::timed_out());
    assert_eq!(decided, [], "nothing says when it is down");
    assert!(liveness(&dead) >= Liveness::Suspect);
}

#[test]
fn failed_probe_is_no_failed_check_if_the_node_is_reachable() {
    let mut node = holding(Some(readme_check()));
    for _ in 0..9 {
        node.renew(&[1, 2, 3]);
        let late = node.feed(Event::Checked {
            server: SERVER,
            purpose: CheckPurpose::Suspicion,
            result: CheckResult::timed_out(),
        });
        assert!(!late.iter().any(|a| matches!(a, Action::Propose(_))));
    }
}

#[test]
fn servers_of_a_returning_node_are_checked_immediately() {
    let mut node = holding(Some(readme_check()));
    silent(&mut node, 3000, CheckResult::timed_out());
    node.feed(Event::Checked {
        server: SERVER,
        purpose: CheckPurpose::Scheduled,
        result: CheckResult::timed_out(),
    });
    let lease = node.renew(&[1, 2]);
    let mut actions = node.answer(3, lease);
    actions.extend(node.wait(10));
    let checked = |a: &Action| {
        matches!(
            a,
            Action::Probe {
                server: SERVER,
                purpose: CheckPurpose::Scheduled,
                ..
            }
        )
    };
    assert!(actions.iter().any(checked), "not after 5 s: {actions:?}");
}

#[test]
fn the_quick_probe_scales_with_the_failover_timeout() {
    let mut c = holding(Some(readme_check())).c;
    c.inputs.settings = ControllerSettings::of(n(1), Role::Server, Duration::from_secs(2));
    c.unreachable = [n(3)].into();
    let mut actions = Vec::new();
    Evidence::default().probe_machines(&context_of!(c), &mut actions);
    assert!(
        matches!(&actions[..], [Action::Probe { probe, .. }] if probe.within.as_millis() == 500)
    );
}

/// Whether node 3's server is overdue, and whether it is dead, after `ms` more without an answer.
fn deadlines_after(node: &mut Node, ms: u64) -> (bool, bool) {
    silent(node, ms, CheckResult::timed_out());
    (
        liveness(node) == Liveness::Overdue,
        node.c.overlay().findings.dead.contains(&SERVER),
    )
}

#[test]
fn a_silent_machine_is_overdue_after_5_seconds_and_dead_after_12() {
    let mut node = holding(Some(readme_check()));
    assert_eq!(deadlines_after(&mut node, 4700), (false, false));
    assert_eq!(deadlines_after(&mut node, 800), (true, false));
    // The kernel's "host unreachable" is no answer.
    silent(&mut node, 6000, CheckResult::of(CheckStatus::L4Con));
    assert_eq!(deadlines_after(&mut node, 200), (true, false));
    assert_eq!(deadlines_after(&mut node, 800), (true, true));
}

#[test]
fn any_sign_of_the_machine_ends_its_silence() {
    let checked = |purpose, result| Event::Checked {
        server: SERVER,
        purpose,
        result,
    };
    for sign in 0..4 {
        let mut node = holding(Some(readme_check()));
        assert_eq!(deadlines_after(&mut node, 10_000), (true, false));
        let event = match sign {
            0 => checked(CheckPurpose::Suspicion, CheckResult::connected()),
            1 => checked(CheckPurpose::Suspicion, CheckResult::refused()),
            2 => checked(CheckPurpose::Scheduled, CheckResult::connected()),
            _ => Event::ServerHeard {
                server: SERVER,
                at: at(node.now),
            },
        };
        node.feed(event);
        assert_eq!(deadlines_after(&mut node, 4500), (false, false), "{sign}");
    }
}

#[test]
fn the_time_in_which_this_node_cannot_probe_is_no_silence() {
    for is_paused in [true, false] {
        let mut node = holding(Some(readme_check()));
        deadlines_after(&mut node, 2000);
        if is_paused {
            node.wait(20_000);
        } else {
            silent(&mut node, 20_000, CheckResult::of(CheckStatus::NoSocket));
        }
        assert_eq!(deadlines_after(&mut node, 2000), (false, false));
    }
}

#[test]
fn the_reset_respects_keep_and_down_for() {
    for (on_down, is_reset) in [(OnDown::Keep, false), (OnDown::Finish, true)] {
        let mut node = holding(Some(readme_check()));
        let mut config = (*node.c.facts().config).clone();
        config.backends[0].on_down = on_down;
        config.backends[0].down_for = Duration::from_secs(5);
        node.applied(configure(config));
        assert_eq!(deadlines_after(&mut node, 16_000), (true, false));
        assert_eq!(deadlines_after(&mut node, 2000), (true, is_reset));
    }
}

#[test]
fn a_probe_of_a_guessed_port_resets_nothing() {
    assert_eq!(deadlines_after(&mut holding(None), 13_000), (true, false));
}

#[test]
fn the_last_usable_server_keeps_its_sessions() {
    let mut node = holding(Some(readme_check()));
    deadlines_after(&mut node, 13_000);
    for are_others_up in [true, false] {
        let mut overlay = node.c.overlay();
        overlay
            .health
            .extend([1, 2].map(|id| (ServerId(id), are_others_up)));
        let routes = Routes::from_facts(node.c.facts(), &overlay);
        let (backend, server) = routes.server(SERVER).unwrap();
        assert_eq!(backend.finishes_jobs_on(server), are_others_up);
    }
}
