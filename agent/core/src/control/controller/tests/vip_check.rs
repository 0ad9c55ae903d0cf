//! Tests of a leader on which the check of a virtual IP does not pass.
use super::*;
use crate::model::{Check, Floating, VirtualIp};
use crate::testing::obstacle_kind;

const FAILING: &str = "the check of virtual IP db fails";
const BARRED: &str = "the required check of virtual IP db fails";
const PENDING: &str = "the first check of virtual IP db is still running";

fn ineligible(why: &str) -> Arc<NodeReport> {
    Arc::new(NodeReport {
        why_not: why.to_owned(),
        obstacle: obstacle_kind(why),
        ..NodeReport::default()
    })
}

#[test]
fn when_the_check_fails_everywhere_only_a_required_check_releases_the_vip() {
    for (why, owns) in [(FAILING, true), (BARRED, false)] {
        let mut node = Node::holding();
        node.healthy = ineligible(why);
        node.renew(&[1, 2, 3]);
        node.feed(Event::Own(ineligible(why)));
        for _ in 0..10 {
            node.renew(&[1, 2, 3]);
        }
        assert_eq!(node.c.holding().is_some(), owns, "{why}");
    }
}

#[test]
fn a_new_leader_awaits_all_reports_before_overriding_its_check() {
    for (why, owns) in [(FAILING, true), (BARRED, false), (PENDING, false)] {
        let mut node = Node::new(Role::Server);
        node.healthy = ineligible(why);
        node.feed(Event::Own(ineligible(why)));
        let lease = sent(&node.lead(5)).unwrap();
        node.answer_all(&[1, 2], lease);
        assert_eq!(node.c.holding(), None, "{why}");
        for _ in 0..10 {
            node.renew(&[1, 2]);
        }
        assert_eq!(node.c.holding().is_some(), owns, "{why}");
    }
}

/// A leader with the obstacle `own`, after one second in which the other nodes reported `others`.
fn leader(role: Role, own: &str, others: &str) -> Node {
    let mut node = Node::new(role);
    node.healthy = ineligible(others);
    node.feed(Event::Own(ineligible(own)));
    let mut step = node.lead(5);
    for _ in 0..10 {
        if let Some(lease) = sent(&step) {
            node.answer_all(&[1, 2, 3], lease);
        }
        step = node.wait(EVERY);
    }
    node
}

#[test]
fn the_leader_hands_over_to_a_possible_last_resort() {
    for (role, own, others, to) in [
        (Role::Witness, "it is a witness", FAILING, Some(n(2))),
        (Role::Witness, NEVER_OWNS_VIP, FAILING, Some(n(2))),
        (Role::Server, BARRED, FAILING, Some(n(2))),
        (Role::Witness, "it is a witness", BARRED, None),
        (Role::Server, BARRED, BARRED, None),
        (Role::Server, FAILING, FAILING, None),
    ] {
        let node = leader(role, own, others);
        assert_eq!(node.c.handing_over_to(), to, "{own}; {others}");
    }
}

#[test]
fn a_node_with_two_obstacles_ranks_last_as_last_resort() {
    let both = |check: &str| {
        let other = Some("it has no carrier".to_owned());
        let ObstacleKind::Check(state) = obstacle_kind(check) else {
            panic!("{check}");
        };
        let check = Some((state, check.to_owned()));
        crate::control::vip_check::why_not(check, other).unwrap().1
    };
    let impaired = &*both(FAILING);
    assert!(impaired.contains(FAILING) && impaired.contains("no carrier"));
    assert_eq!([both(BARRED), both(PENDING)], [BARRED, PENDING]);
    for (own, others, to, owns) in [
        (impaired, FAILING, Some(n(2)), false),
        (impaired, impaired, None, true),
        (FAILING, impaired, None, true),
        (BARRED, impaired, Some(n(2)), false),
    ] {
        let mut node = leader(Role::Server, own, others);
        assert_eq!(node.c.handing_over_to(), to, "{own}; {others}");
        if to.is_none() {
            for _ in 0..10 {
                node.renew(&[1, 2, 3]);
            }
        }
        assert_eq!(node.c.holding().is_some(), owns, "{own}; {others}");
    }
}

#[test]
fn a_stopping_leader_hands_over_although_the_check_fails_everywhere() {
    for why in [FAILING, BARRED, PENDING] {
        let node = leader(Role::Server, why, why);
        assert_eq!(node.c.successor(Urgency::Forced), None, "{why}");
        assert_eq!(node.c.successor(Urgency::SHUTDOWN), Some(n(2)), "{why}");
    }
    let node = leader(Role::Server, FAILING, "its proxy has failed");
    assert_eq!(node.c.successor(Urgency::SHUTDOWN), None);
}

#[test]
fn an_unconfirmed_drop_delays_the_release_until_lease_expiry() {
    let mut node = Node::holding_under(Duration::from_secs(10));
    node.feed(Event::Own(ineligible(BARRED)));
    assert_eq!(node.c.handing_over_to(), Some(n(2)));
    assert_eq!(released(&node.wait(9_999)), None);
    assert!(released(&node.wait(1)).is_some());
}

#[test]
fn a_report_older_than_the_check_permits_no_takeover() {
    let mut node = Node::new(Role::Server);
    let mut state = state_with(node.c.facts());
    let facts = Arc::make_mut(&mut state.facts);
    facts.config_version = 7;
    Arc::make_mut(&mut facts.config).virtual_ips = vec![VirtualIp {
        name: "db".to_owned(),
        address: [10, 0, 0, 100].into(),
        prefix: 24,
        routing: Default::default(),
        floating: Floating {
            check: Some(Check::default()),
            ..Floating::default()
        },
    }];
    node.feed(Event::Applied(state.facts));
    let lease = sent(&node.lead(5)).unwrap();
    node.answer_all(&[1, 2], lease);
    assert_eq!(node.c.holding(), None);
    node.feed(Event::Own(Arc::new(NodeReport {
        config_version: 7,
        ..NodeReport::clone(&node.healthy)
    })));
    assert!(node.c.holding().is_some());
}
