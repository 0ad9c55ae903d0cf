//! Tests of the periodic channel test, and of the pause that protects a mail account.

use super::*;
use crate::state::trust::TrustCommand;

fn tested_every(hours: Option<u64>) -> World {
    let mut channel = mail("a");
    channel.secret = Some("smtp".into());
    channel.options.test_interval = hours.map(|n| Duration::from_secs(n * HOUR));
    let mut world = World::new(vec![channel]);
    world.turn(0);
    world
}

fn failure(kind: FailureKind) -> Failure {
    Failure {
        kind,
        why: "refused".into(),
    }
}

/// Lets an hour pass, and ends any test that begins then.
fn next_hour(world: &mut World, fault: Option<FailureKind>) {
    let (before, leader) = (world.tests, world.leader);
    world.now += HOUR;
    world.turn(leader);
    if world.tests > before {
        let outcome = fault.map(failure).map_or(Ok(()), Err);
        world.with(leader, |n, m| {
            n.periodic_test_ended(&m.facts.config.notifies[0], outcome, m)
        });
        world.turn(leader);
    }
}

fn restart_with_other_leader(world: &mut World) {
    world.nodes = Default::default();
    world.leader = 1 - world.leader;
}

#[test]
fn the_schedule_survives_restarts_and_leader_changes() {
    for (hours, fault, tests) in [
        (None, None, 0),
        (Some(168), None, 2),
        (Some(1), Some(FailureKind::LoginRefused), 14),
    ] {
        let mut world = tested_every(hours);
        for _ in 0..14 * 24 {
            restart_with_other_leader(&mut world);
            next_hour(&mut world, fault);
        }
        assert_eq!(world.tests, tests, "{hours:?}");
    }
}

#[test]
fn a_failed_test_is_a_condition_until_the_next_succeeds() {
    let mut world = tested_every(Some(24));
    world.now += 23 * HOUR;
    next_hour(&mut world, Some(FailureKind::Permanent));
    assert!(world.nodes[0].warnings()[0].contains("the periodic test failed (refused)"));
    next_hour(&mut world, None);
    assert_eq!(world.nodes[0].conditions(), []);
}

#[test]
fn a_successful_login_does_not_hide_a_dropped_mail() {
    let mut world = tested_every(Some(1));
    let attempt = world.first_attempts().remove(0);
    world.with(0, |n, m| {
        n.ended(&attempt, Err(failure(FailureKind::Permanent)), m)
    });
    next_hour(&mut world, None);
    assert_eq!((world.tests, world.nodes[0].conditions().len()), (1, 1));
}

fn correct_password(world: &mut World) {
    let (name, sealed) = ("smtp".to_owned(), vec![1]);
    assert!(world.apply(Command::Trust(TrustCommand::SetSecret { name, sealed })));
}

#[test]
fn a_refused_test_holds_no_alert() {
    for restarts in [false, true] {
        let mut world = tested_every(Some(1));
        next_hour(&mut world, Some(FailureKind::LoginRefused));
        if restarts {
            restart_with_other_leader(&mut world);
        }
        world.note("x");
        assert_eq!((world.tests, world.sent_within(5).len()), (1, 1));
    }
}

#[test]
fn a_late_refusal_of_the_old_password_pauses_nothing() {
    let mut world = tested_every(Some(1));
    world.now += HOUR;
    world.turn(0);
    let attempt = world.first_attempts().remove(0);
    correct_password(&mut world);
    world.turn(0);
    world.with(0, |n, m| {
        let refusal = failure(FailureKind::LoginRefused);
        n.periodic_test_ended(&m.facts.config.notifies[0], Err(refusal.clone()), m);
        n.ended(&attempt, Err(refusal), m)
    });
    assert_eq!((world.tests, world.nodes[0].conditions().len()), (1, 0));
    assert_ne!(world.sent_within(5), []);
}

#[test]
fn a_correction_ends_the_pause_although_the_leader_fails() {
    let corrections: [fn(&mut World); 2] = [correct_password, |world| {
        assert!(world.apply(configure(with(vec![mail("a")]))));
    }];
    for correct in corrections {
        let mut world = tested_every(None);
        let attempt = world.first_attempts().remove(0);
        world.with(0, |n, m| {
            n.ended(&attempt, Err(failure(FailureKind::LoginRefused)), m)
        });
        world.turn(0);
        correct(&mut world);
        restart_with_other_leader(&mut world);
        world.lost.insert(node(0));
        assert_ne!(world.sent_within(1), []);
    }
}

#[test]
fn a_new_leader_does_not_repeat_a_refused_login() {
    let mut world = tested_every(None);
    let attempt = world.first_attempts().remove(0);
    world.with(0, |n, m| {
        n.ended(&attempt, Err(failure(FailureKind::LoginRefused)), m)
    });
    world.turn(0);
    restart_with_other_leader(&mut world);
    world.lost.insert(node(0));
    assert_eq!(world.sent_within(HOUR), []);
    assert_eq!(world.sent_within(1).len(), 1);
}
