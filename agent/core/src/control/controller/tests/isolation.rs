//! Tests of a sole voter that hears no other member.

use super::*;
use crate::control::revert_guard::SegmentProbe;
use crate::model::Backend;
use crate::model::check::{CheckClose, CheckKind, CheckResult};
use crate::routing::connects::Connect;
use crate::state::overlay::Liveness;
use crate::testing::{backend, check, config, configure, server};

const SERVER: ServerId = ServerId(1);

/// The only voter, whose only server is on a learner that has just fallen silent.
fn owner() -> Node {
    let mut node = Node::new(Role::Server);
    let kind = CheckKind::Tcp {
        port: Some(515),
        close: CheckClose::Rst,
    };
    node.applied(configure(config(vec![Backend {
        check: Some(check(kind)),
        ..backend("b", vec![server(2)])
    }])));
    let status = RaftStatus {
        voters: vec![[n(1)].into()],
        learners: [n(2), n(3)].into(),
        ..Node::news(RaftRole::Leader, 5, 5)
    };
    let lease = sent(&node.feed(Event::Raft(status))).unwrap();
    node.answer_all(&[1, 2, 3], lease);
    node.feed(Event::Checked {
        server: SERVER,
        purpose: CheckPurpose::Scheduled,
        result: CheckResult::connected(),
    });
    node
}

/// Runs for `ms`, while every probe times out. Returns the number of surveys.
fn run(node: &mut Node, ms: u64, result: SegmentProbe) -> usize {
    run_with(node, ms, result, &CheckResult::timed_out())
}

fn run_with(node: &mut Node, ms: u64, result: SegmentProbe, probed: &CheckResult) -> usize {
    let mut surveys = 0;
    let mut actions = Vec::new();
    for _ in 0..ms / 50 {
        actions.extend(node.wait(50));
        for action in std::mem::take(&mut actions) {
            surveys += usize::from(action == Action::Survey);
            actions.extend(match action {
                Action::SendLease { lease, .. } => node.answer(1, lease),
                Action::Survey => node.feed(Event::Surveyed {
                    began: at(node.now),
                    result,
                }),
                Action::Probe {
                    server, purpose, ..
                } => node.feed(Event::Checked {
                    server,
                    purpose,
                    result: probed.clone(),
                }),
                _ => Vec::new(),
            });
        }
    }
    surveys
}

/// Whether the server is down, and whether its jobs are cut.
fn verdicts(node: &Node) -> (bool, bool) {
    let overlay = node.c.overlay();
    let is_dead = overlay.findings.dead.contains(&SERVER);
    (!overlay.health[&SERVER], is_dead)
}

#[test]
fn a_dead_machine_gets_its_verdicts_and_then_the_surveys_end() {
    for result in [SegmentProbe::Free, SegmentProbe::Failed] {
        let mut node = owner();
        assert!(run(&mut node, 12_500, result) <= 13);
        assert!(verdicts(&node).1);
        run(&mut node, 10_000, result);
        assert_eq!(verdicts(&node), (true, true));
        assert_eq!(run(&mut node, 60_000, result), 0);
        assert_eq!(node.c.cut_off_since(), None);
    }
}

#[test]
fn an_owner_that_is_cut_off_during_a_freeze_condemns_nobody() {
    let mut node = owner();
    run(&mut node, 4000, SegmentProbe::Free);
    let unplugged = at(node.now);
    run(&mut node, 60_000, SegmentProbe::Silent);
    assert_eq!(verdicts(&node), (false, false));
    let since = node.c.cut_off_since().unwrap();
    assert!(since <= unplugged && unplugged <= since + Duration::from_millis(1100));

    // The machine has died meanwhile, and its silence counts from the return of the network.
    run(&mut node, 4000, SegmentProbe::Free);
    assert_eq!(node.c.cut_off_since(), None);
    let findings = node.c.overlay().findings;
    assert_eq!(findings.liveness_of(SERVER), Liveness::Silent);
    run(&mut node, 20_000, SegmentProbe::Free);
    assert_eq!(verdicts(&node), (true, true));
}

#[test]
fn a_machine_that_refuses_its_probes_needs_only_one_survey() {
    let mut node = owner();
    let refused = CheckResult::refused();
    assert_eq!(run_with(&mut node, 60_000, SegmentProbe::Free, &refused), 1);
    assert_eq!(verdicts(&node), (true, false));
}

#[test]
fn clients_outweigh_surveys_that_no_host_answers() {
    let mut node = owner();
    for is_cut_off in [true, false] {
        run(&mut node, 20_000, SegmentProbe::Silent);
        node.feed(Event::ClientConnect(Connect {
            server: ServerId(2),
            port: 515,
            began: at(node.now),
            has_worked: true,
        }));
        assert_eq!(node.c.cut_off_since().is_some(), is_cut_off);
    }
    assert_eq!(run(&mut node, 20_000, SegmentProbe::Silent), 0);
    assert_eq!(verdicts(&node), (true, true));
}
