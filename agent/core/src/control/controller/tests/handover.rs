//! Tests of the order and the target of a handover.
use super::*;
use crate::control::controller::owner::successor;
use crate::state::command::DrainEnd;
use crate::testing::change_admin;

#[test]
fn a_handover_drops_then_releases_then_transfers() {
    let mut node = Node::holding();
    let actions = node.move_leader(2, HandoverReason::Operator("me".into()));
    assert_eq!(
        (dropped(&actions), transferred(&actions)),
        (Some(DropReason::Handover), None)
    );
    let number = drop_number(&actions);
    assert_eq!(released(&actions), None, "not before the VIP is released");
    assert_eq!(sent(&node.wait(60)), None, "no lease any more");
    assert!(
        node.feed(Event::Dropped { number: number - 1 }).is_empty(),
        "of another drop"
    );
    let actions = node.feed(Event::Dropped { number });
    let release = released(&actions).expect("released");
    assert_eq!(transferred(&actions), None, "not before the others know");
    assert_eq!(
        transferred(&node.release_answered(3, release)),
        None,
        "the target must know"
    );
    assert_eq!(transferred(&node.release_answered(2, release)), Some(n(2)));
    assert_eq!(transferred(&node.wait(199)), None);
    assert_eq!(
        transferred(&node.wait(1)),
        Some(n(2)),
        "asked again while still leader of the term"
    );
    assert_eq!(node.c.holding(), None);
}

#[test]
fn unconfirmed_drop_waits_for_the_grants_to_expire() {
    for failover_timeout in [FAILOVER_TIMEOUT, Duration::from_secs(10)] {
        let mut node = Node::holding_under(failover_timeout);
        let actions = node.move_leader(2, HandoverReason::Shutdown);
        assert_eq!(dropped(&actions), Some(DropReason::Handover));
        let wait = failover_timeout
            .max(Duration::from_millis(2500))
            .as_millis() as u64;
        assert_eq!(released(&node.wait(wait - 1)), None, "it may still answer");
        assert!(released(&node.wait(1)).is_some());
    }
}

#[test]
fn handover_does_not_wait_for_unreachable_nodes() {
    let mut node = Node::holding();
    let actions = node.move_leader(2, HandoverReason::Shutdown);
    let number = drop_number(&actions);
    node.feed(Event::Dropped { number });
    assert_eq!(transferred(&node.wait(49)), None);
    assert_eq!(transferred(&node.wait(1)), Some(n(2)));
}

#[test]
fn witness_hands_over_to_an_eligible_server() {
    let mut node = Node::new(Role::Witness);
    let lease = sent(&node.lead(5)).unwrap();
    node.answer(1, lease);
    let actions = node.answer(2, lease);
    assert_eq!(held(&actions), None);
    assert_eq!(node.c.handing_over_to(), Some(n(2)));
}

#[test]
fn witness_falls_back_to_a_drained_server() {
    let mut node = Node::new(Role::Witness);
    node.maintain(&[2, 3]);
    let lease = sent(&node.lead(5)).unwrap();
    node.answer_all(&[1, 2], lease);
    assert_eq!(
        (
            node.c.successor(Urgency::Advisable),
            node.c.handing_over_to()
        ),
        (None, Some(n(2)))
    );
}

#[test]
fn ready_node_hands_over_to_a_drained_node_only_on_request() {
    let mut node = Node::holding();
    node.maintain(&[2, 3]);
    node.feed(Event::MoveLeader {
        to: None,
        reason: HandoverReason::LogStuck,
    });
    assert_eq!(
        node.c.handing_over_to(),
        None,
        "it would hand it back at once"
    );
    let to = node.c.successor(Urgency::Forced);
    assert_eq!(to, Some(n(2)));
    node.feed(Event::MoveLeader {
        to,
        reason: HandoverReason::Shutdown,
    });
    assert_eq!(node.c.handing_over_to(), Some(n(2)));
}

fn refuse_after_restart(node: &mut Node, from: u8, lease: Lease) {
    node.feed(Event::LeaseAnswered {
        from: n(from),
        lease,
        result: Err(LeaseRefusal::JustStarted),
        report: node.healthy.clone(),
    });
}

#[test]
fn restarted_node_is_no_successor_until_it_grants_the_lease() {
    let mut node = Node::holding();
    assert_eq!(node.c.successor(Urgency::Advisable), Some(n(2)));
    let lease = sent(&node.wait(EVERY)).unwrap();
    refuse_after_restart(&mut node, 2, lease);
    assert_eq!(node.c.successor(Urgency::Advisable), None);
    node.answer(2, lease);
    assert_eq!(node.c.successor(Urgency::Advisable), Some(n(2)));
}

/// Its last grant is recent enough to count, but the node would refuse a vote.
#[test]
fn restarted_node_is_unreachable_until_it_grants_the_lease() {
    let mut node = Node::holding();
    node.renew(&[1, 2, 3]);
    let tolerance = |node: &Node| node.c.fault_tolerance(at(node.now)).unwrap().deaths;
    let lease = sent(&node.wait(EVERY)).unwrap();
    assert_eq!(tolerance(&node), 1);
    refuse_after_restart(&mut node, 2, lease);
    assert_eq!((tolerance(&node), node.c.unreachable()), (0, [n(2)].into()));
    let critical = node.c.fault_tolerance(at(node.now)).unwrap().critical;
    assert_eq!(critical, [n(1), n(3)].into());
    node.answer(2, lease);
    assert_eq!((tolerance(&node), node.c.unreachable()), (1, [].into()));
}

/// The lease would lapse when that node's last grant expires.
#[test]
fn no_voter_change_makes_the_quorum_depend_on_a_restarted_node() {
    let mut node = Node::holding();
    node.renew(&[1, 2, 3]);
    let may_remove_3 = |node: &Node| {
        let rest = [n(1), n(2)].into();
        node.c
            .may_change_to(at(node.now), &rest, LagPolicy::IsForgiven)
            .is_ok()
    };
    let lease = sent(&node.wait(EVERY)).unwrap();
    assert!(may_remove_3(&node));
    refuse_after_restart(&mut node, 2, lease);
    assert!(!may_remove_3(&node));
    node.answer(2, lease);
    assert!(may_remove_3(&node));
}

#[test]
fn restarted_node_is_critical_if_the_quorum_needs_it() {
    let mut node = Node::holding();
    let lease = sent(&node.wait(EVERY)).unwrap();
    refuse_after_restart(&mut node, 2, lease);
    let critical = node.c.fault_tolerance(at(node.now)).unwrap().critical;
    assert_eq!(critical, [n(1), n(2)].into(), "node 3 has never answered");
}

#[test]
fn restarted_leader_is_critical_although_it_refuses_its_own_lease() {
    let mut node = Node::holding();
    let lease = sent(&node.wait(EVERY)).unwrap();
    refuse_after_restart(&mut node, 1, lease);
    refuse_after_restart(&mut node, 2, lease);
    let critical = node.c.fault_tolerance(at(node.now)).unwrap().critical;
    assert_eq!(critical, [n(1), n(2)].into());
}

#[test]
fn maintenance_never_moves_the_vip_to_another_node_in_maintenance() {
    let mut node = Node::holding();
    node.maintain(&[2, 1]);
    let lease = node.renew(&[1, 2]);
    assert_eq!(
        node.c.handing_over_to(),
        None,
        "node 2 is in maintenance too"
    );
    node.answer(3, lease);
    assert_eq!(node.c.handing_over_to(), Some(n(3)));
}

/// A drained node can still forward. Moving the VIP would reset the sessions of all servers.
#[test]
fn maintenance_moves_the_vip_but_a_drain_does_not() {
    let mut node = Node::holding();
    node.applied(change_admin(
        AdminTarget::Node(n(1)),
        AdminChange {
            state: AdminState::Drain,
            then: Some(AdminState::Maintenance),
            ..AdminChange::default()
        },
        false,
    ));
    for _ in 0..100 {
        node.renew(&[1, 2, 3]);
        assert_eq!(node.c.handing_over_to(), None);
    }
    assert!(node.c.holding().is_some());
    node.applied(Command::DrainEnded {
        target: AdminTarget::Node(n(1)),
        began: Timestamp(2),
        end: DrainEnd::Empty,
    });
    assert_eq!(node.c.handing_over_to(), Some(n(2)), "now the node goes");
}

#[test]
fn successors_rank_ready_then_drained_then_maintenance() {
    let mut node = Node::holding();
    node.renew(&[3]);
    let successors = |node: &Node| {
        (
            node.c.successor(Urgency::Advisable),
            node.c.successor(Urgency::Forced),
        )
    };
    node.set(2, AdminState::Drain);
    assert_eq!(successors(&node), (Some(n(3)), Some(n(3))));
    node.set(3, AdminState::Maintenance);
    assert_eq!(successors(&node), (None, Some(n(2))));
    node.set(2, AdminState::Maintenance);
    node.set(3, AdminState::Drain);
    assert_eq!(successors(&node), (None, Some(n(3))));
}

#[test]
fn node_in_maintenance_falls_back_to_a_drained_node() {
    let mut node = Node::holding();
    node.renew(&[3]);
    node.set(2, AdminState::Maintenance);
    node.set(3, AdminState::Drain);
    assert_eq!(node.c.handing_over_to(), None);
    node.set(1, AdminState::Maintenance);
    assert_eq!(node.c.handing_over_to(), Some(n(3)));
}

#[test]
fn handover_event_names_reason_and_user() {
    let noted = |actions: &[Action]| {
        actions.iter().find_map(|a| match a {
            Action::Propose(Command::Record(event)) => {
                Some(format!("{}: {}", event.kind(), event.display()))
            }
            _ => None,
        })
    };
    let mut node = Node::holding();
    let actions = node.move_leader(2, HandoverReason::Operator("alice@vm".into()));
    assert_eq!(
        noted(&actions).as_deref(),
        Some("holder: node-1 hands over to node-2: requested by alice@vm")
    );
    let mut node = Node::holding();
    assert_eq!(
        noted(&node.set(1, AdminState::Maintenance)).as_deref(),
        Some("holder: node-1 hands over to node-2: alice set node-1 to maint")
    );
}

/// Its agent has probably stopped, or has restarted and cannot be elected yet.
#[test]
fn a_requested_target_must_still_answer_the_leases() {
    let mut node = Node::holding();
    node.renew(&[1, 2, 3]);
    assert_eq!(node.c.may_take_over(n(3)), Ok(()));
    node.renew(&[1, 2]);
    node.renew(&[1, 2]);
    let name = "node-3".to_owned();
    let refusal = successor::TakeoverRefusal::Unreachable { name };
    assert_eq!(node.c.may_take_over(n(3)), Err(refusal));
    node.renew(&[1, 2, 3]);
    assert_eq!(node.c.may_take_over(n(3)), Ok(()));
}

#[test]
fn a_requested_move_without_a_target_passes_over_a_silent_node() {
    let mut node = Node::holding();
    node.renew(&[1, 2, 3]);
    assert_eq!(node.c.successor_for_user(), Some(n(2)));
    node.renew(&[1, 3]);
    node.renew(&[1, 3]);
    // Node 2 is not yet unreachable, so it still ranks first.
    assert_eq!(node.c.successor(Urgency::Forced), Some(n(2)));
    assert_eq!(node.c.successor_for_user(), Some(n(3)));
}

#[test]
fn requested_target_must_be_able_to_keep_the_vip() {
    let mut node = Node::holding();
    assert_eq!(node.c.may_take_over(n(2)), Ok(()));
    assert!(node.c.may_take_over(n(3)).is_err_and(|why| {
        why.to_string()
            .contains("is unreachable or has just started")
    }));
    node.set(2, AdminState::Maintenance);
    assert_eq!(
        node.c.may_take_over(n(2)).map_err(|why| why.to_string()), Err(
            "node-2 is in maintenance (by alice) and would hand the VIP back immediately: run `ha-cli ready node-2` first"
                .into()
        )
    );
    node.set(2, AdminState::Drain);
    assert!(
        node.c
            .may_take_over(n(2))
            .is_err_and(|why| why.to_string().starts_with("node-2 is drained (by alice)"))
    );
    node.set(1, AdminState::Drain);
    assert_eq!(
        node.c.may_take_over(n(2)),
        Ok(()),
        "nobody is ready: one drained node is as good as another"
    );
}

#[test]
fn ineligible_owner_hands_over_if_there_is_a_successor() {
    let mut node = Node::holding();
    for _ in 0..20 {
        node.renew(&[1, 2]);
    }
    let actions = node.feed(Event::Own(
        NodeReport {
            eligible: false,
            why_not: "its proxy does not work".into(),
            ..NodeReport::default()
        }
        .into(),
    ));
    assert_eq!(node.c.handing_over_to(), Some(n(2)));
    assert_eq!(
        dropped(&actions),
        Some(DropReason::Handover),
        "it releases the VIP in an orderly way"
    );
}

#[test]
fn new_leader_keeps_the_vip_until_it_may_hand_over() {
    let mut node = Node::holding();
    node.renew(&[1, 2]);
    let actions = node.feed(Event::Own(Arc::default()));
    assert_eq!((dropped(&actions), node.c.handing_over_to()), (None, None));
    assert!(node.c.holding().is_some());
}

#[test]
fn handover_is_aborted_if_the_target_leaves_before_the_transfer() {
    let mut node = Node::holding();
    let actions = node.move_leader(2, HandoverReason::Operator("me".into()));
    let number = drop_number(&actions);
    let without = RaftStatus {
        voters: vec![[n(1), n(3)].into()],
        ..Node::news(RaftRole::Leader, 5, 5)
    };
    assert_eq!(node.c.handing_over_to(), Some(n(2)));
    node.feed(Event::Raft(without.clone()));
    assert_eq!(node.c.handing_over_to(), None);
    assert_eq!(transferred(&node.feed(Event::Dropped { number })), None);
    let lease = node.renew(&[1]);
    assert!(
        held(&node.answer(3, lease)).is_some(),
        "it owns the VIP again"
    );
    let refused = node.move_leader(2, HandoverReason::Operator("me".into()));
    assert_eq!(
        (
            node.c.handing_over_to(),
            refused.contains(&Action::Transfer { to: n(2) })
        ),
        (None, false),
        "a non-voter is no target"
    );
    let leaving = RaftStatus {
        voters: vec![[n(1), n(2), n(3)].into(), [n(1), n(3)].into()],
        ..without
    };
    node.feed(Event::Raft(leaving));
    node.move_leader(2, HandoverReason::Operator("me".into()));
    assert_eq!(node.c.handing_over_to(), None, "nor is a departing voter");
}

#[test]
fn a_takeover_after_a_release_is_recorded_as_a_handover() {
    for (term, expected) in [(4, "handed over by node-2"), (3, "elected in term 5")] {
        let mut node = Node::new(Role::Server);
        node.feed(Event::Raft(RaftStatus {
            leader: Some(n(2)),
            ..Node::news(RaftRole::Follower, 4, 4)
        }));
        node.feed(Event::Released { by: n(2), term });
        let lease = sent(&node.lead(5)).unwrap();
        let mut actions = node.answer(1, lease);
        actions.extend(node.answer(2, lease));
        let reason = actions.iter().find_map(|a| match a {
            Action::Propose(Command::Owner { reason, .. }) => Some(reason),
            _ => None,
        });
        assert!(reason.unwrap().starts_with(expected), "{reason:?}");
    }
}
