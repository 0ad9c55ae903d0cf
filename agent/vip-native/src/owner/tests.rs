//! Tests of the address table against an IP stack in memory.

use super::*;
use crate::testing::{FakeStack, VIP, at, settings, vip};

const LEASE: u64 = 3200;

struct Node {
    stack: FakeStack,
    owner: Owner,
    placed: Vec<Placed>,
}

impl Node {
    fn new() -> Node {
        let stack = FakeStack::default();
        let placed = crate::preflight(&stack, &settings(), &[vip()])
            .unwrap()
            .placed;
        Node {
            stack,
            owner: Owner::default(),
            placed,
        }
    }

    fn step(&mut self, now: u64, until: Option<u64>) -> Outcome {
        self.stack.state().now = at(now);
        let lease = until.map(|until| Lease {
            until: at(until),
            detection: Detection::Optimistic,
        });
        self.owner
            .step(&self.stack, &|| self.stack.state().now, &self.placed, lease)
    }

    fn hold(&mut self, now: u64) -> Outcome {
        self.step(now, Some(now + LEASE))
    }
}

#[test]
fn the_address_survives_two_lost_lease_renewals() {
    let mut node = Node::new();
    for now in (0..60_000).step_by(200) {
        let until = now / 1920 * 1920 + LEASE;
        node.step(now, Some(until));
        assert!(node.stack.state().vip.unwrap().expires <= at(until - 300));
    }
    assert_eq!(node.stack.state().added, [Detection::Optimistic]);
}

#[test]
fn lease_expiry_removes_an_address_that_has_no_lifetime() {
    let mut node = Node::new();
    node.stack.state().ignores_lifetimes = true;
    node.hold(0);
    let last = node.step(LEASE - 1, Some(LEASE));
    assert_eq!(last.usable, [VIP].into());
    assert_eq!((last.lacks_lifetime, last.failure), (true, None));
    assert_eq!(node.step(LEASE, Some(LEASE)), Outcome::default());
    assert!(!node.stack.has_vip());
}

#[test]
fn an_address_added_after_a_pause_is_removed_at_once() {
    let mut node = Node::new();
    node.stack.state().add_takes = Duration::from_secs(5);
    node.hold(0);
    assert_eq!(node.stack.state().added.len(), 1);
    assert!(!node.stack.has_vip());
}

#[test]
fn a_duplicate_is_added_again_and_waits_for_detection() {
    let mut node = Node::new();
    node.stack.state().is_claimed = true;
    node.hold(0);
    assert_eq!(node.hold(200).duplicates, [VIP].into());
    node.stack.state().is_claimed = false;
    for now in (400..4200).step_by(200) {
        let outcome = node.hold(now);
        assert_eq!((outcome.duplicates.len(), outcome.usable.len()), (1, 0));
        assert_eq!(node.stack.has_vip(), now >= 1200);
    }
    let outcome = node.hold(4200);
    assert_eq!((outcome.duplicates.len(), outcome.usable.len()), (0, 1));
    assert_eq!(
        node.stack.state().added,
        [Detection::Optimistic, Detection::Ordinary]
    );
}

#[test]
fn a_deleted_address_is_restored() {
    let mut node = Node::new();
    assert_eq!(node.hold(0).restored, []);
    node.stack.remove(VIP).unwrap();
    assert_eq!(node.hold(200).restored, [VIP]);
    assert!(node.stack.has_vip());
}

#[test]
fn an_address_that_expired_under_the_lease_is_reported_once() {
    let mut node = Node::new();
    node.hold(0);
    node.hold(200);
    // The lease is too short for a new lifetime until its next renewal.
    assert_eq!(node.step(2100, Some(LEASE)).restored, []);
    assert_eq!(node.hold(2200).restored, [VIP]);
    assert_eq!(node.hold(2400).restored, []);
    node.step(2600, None);
    assert_eq!(node.hold(2800).restored, [], "a new lease");
}

#[test]
fn a_leftover_address_is_removed_and_a_static_one_stays() {
    for is_static in [false, true] {
        let mut node = Node::new();
        node.stack.state().ignores_lifetimes = is_static;
        node.stack.add(VIP, 24, 2, Detection::Optimistic).unwrap();
        node.step(0, None);
        assert_eq!(node.stack.has_vip(), is_static);
        assert_eq!(node.hold(100).foreign.contains(&VIP), is_static);
        node.step(200, None);
        assert_eq!(node.stack.has_vip(), is_static);
    }
}

#[test]
fn a_failed_removal_is_reported_and_repeated() {
    let mut node = Node::new();
    node.hold(0);
    node.stack.state().denies_removal = true;
    assert!(
        node.step(100, None)
            .failure
            .unwrap()
            .contains("administrator")
    );
    assert_eq!(node.owner.assigned().count(), 1);
    node.stack.state().denies_removal = false;
    node.step(200, None);
    assert_eq!(
        (node.owner.assigned().count(), node.stack.has_vip()),
        (0, false)
    );
}

#[test]
fn a_lifetime_from_a_slow_call_is_shortened_or_ended() {
    for (takes, expires) in [(1500, Some(at(2500))), (2500, None)] {
        let mut node = Node::new();
        node.stack.state().add_takes = Duration::from_millis(takes);
        node.hold(0);
        node.step(takes, Some(LEASE));
        assert_eq!(node.stack.state().vip.map(|vip| vip.expires), expires);
    }
}

#[test]
fn an_unreadable_table_is_a_failure_only_on_the_owner() {
    let mut node = Node::new();
    node.stack.state().denies_listing = true;
    assert_eq!(node.step(0, None).failure, None);
    assert!(node.hold(100).failure.is_some());
}

#[test]
fn a_detection_that_never_ends_is_not_blamed_on_an_earlier_duplicate() {
    let mut node = Node::new();
    node.stack.state().is_claimed = true;
    node.hold(0);
    node.hold(200);
    node.stack.state().is_claimed = false;
    // The address expires between these steps, so each one restarts the detection.
    assert_eq!(node.hold(4000).duplicates, [VIP].into());
    assert_eq!(node.hold(7000), Outcome::default());
}
