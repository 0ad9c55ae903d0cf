//! Tests of which moves keep the connections, and of the drains that wait for them.

use super::*;
use crate::model::OnMove;
use crate::state::command::DrainEnd;
use crate::testing::{backend, change_admin, frontend};

fn report(can_carry_over: bool) -> Arc<NodeReport> {
    Arc::new(NodeReport {
        eligible: true,
        can_carry_over,
        ..NodeReport::default()
    })
}

fn owner_with(on_move: OnMove, is_able: bool, are_others_able: bool) -> Node {
    let mut node = Node::holding();
    let mut facts = Facts::clone(node.c.facts());
    let config = Arc::make_mut(&mut facts.config);
    config.on_move = on_move;
    config.backends = vec![backend("b", Vec::new())];
    config.frontends = vec![frontend("f", "b", 9100)];
    node.feed(Event::Applied(Arc::new(facts)));
    node.feed(Event::Own(report(is_able)));
    node.feed(Event::Sessions(BTreeMap::new()));
    node.healthy = report(are_others_able);
    node.renew(&[1, 2, 3]);
    node
}

fn owner() -> Node {
    owner_with(OnMove::Finish, true, true)
}

fn fate(actions: &[Action]) -> Option<SessionFate> {
    actions.iter().find_map(|action| match action {
        Action::Drop { sessions, .. } => Some(*sessions),
        _ => None,
    })
}

/// A drain with a deadline at 3 s.
fn drain(node: u8, then: Option<AdminState>) -> Command {
    let order = AdminChange {
        state: AdminState::Drain,
        deadline: Some(Timestamp(3000)),
        then,
        ..AdminChange::default()
    };
    change_admin(AdminTarget::Node(n(node)), order, true)
}

fn drain_end(actions: &[Action]) -> Option<DrainEnd> {
    actions.iter().find_map(|action| match action {
        Action::Propose(Command::DrainEnded { end, .. }) => Some(*end),
        _ => None,
    })
}

#[test]
fn a_handover_keeps_the_connections_unless_their_path_may_be_broken() {
    use SessionFate::{Finish, Reset};
    let maintenance = HandoverReason::Administrative {
        who: "alice".into(),
        node: "node-1".into(),
    };
    for (reason, expected) in [
        (HandoverReason::Operator("alice".into()), Finish),
        (HandoverReason::Shutdown, Finish),
        (HandoverReason::Shortage("no ports".into()), Finish),
        (maintenance, Finish),
        (HandoverReason::Drained, Finish),
        (HandoverReason::Warming, Finish),
        (HandoverReason::Patch, Finish),
        (HandoverReason::Failback, Finish),
        (HandoverReason::LogStuck, Finish),
        (HandoverReason::NotEligible("no link".into()), Reset),
        (HandoverReason::Witness, Reset),
        (HandoverReason::Survivor, Reset),
        (HandoverReason::NoLeaseQuorum, Reset),
        (HandoverReason::Unreachable("a firewall".into()), Reset),
    ] {
        let actions = owner().move_leader(2, reason.clone());
        assert_eq!(fate(&actions), Some(expected), "{reason:?}");
    }
}

#[test]
fn a_full_disk_keeps_the_connections() {
    let mut node = owner();
    let mut actions = node.feed(Event::Own(Arc::new(NodeReport {
        obstacle: ObstacleKind::Disk,
        cannot_write: true,
        can_carry_over: true,
        ..NodeReport::default()
    })));
    while fate(&actions).is_none() && node.now < 5000 {
        actions = node.wait(EVERY);
        if let Some(lease) = sent(&actions) {
            actions.extend((1..=3).flat_map(|from| node.answer(from, lease)));
        }
    }
    assert_eq!(fate(&actions), Some(SessionFate::Finish));
}

#[test]
fn a_patch_moves_the_vip_first_and_a_plain_drain_does_not() {
    for (then, expected) in [
        (None, None),
        (Some(AdminState::Maintenance), Some(SessionFate::Finish)),
    ] {
        let mut node = owner();
        assert_eq!(fate(&node.applied(drain(1, then))), None);
        assert_eq!(fate(&rounds(&mut node, 15, |_| true)), expected);
    }
}

#[test]
fn where_a_move_resets_the_connections_a_patch_keeps_the_vip_until_maintenance() {
    for (case, on_move, is_able, are_others_able) in [
        ("setting", OnMove::Reset, true, true),
        ("owner", OnMove::Finish, false, true),
        ("successor", OnMove::Finish, true, false),
    ] {
        let mut node = owner_with(on_move, is_able, are_others_able);
        node.applied(drain(1, Some(AdminState::Maintenance)));
        rounds(&mut node, 15, |_| true);
        assert_eq!(node.c.handing_over_to(), None, "{case}");
        let actions = node.set(1, AdminState::Maintenance);
        assert_eq!(fate(&actions), Some(SessionFate::Reset), "{case}");
    }
}

#[test]
fn a_patch_waits_for_the_connections_that_pass_through_the_node() {
    for (former_owner, end) in [(2, DrainEnd::Empty), (3, DrainEnd::Deadline)] {
        let mut node = owner();
        node.feed(Event::FormerOwners([n(3)].into()));
        node.applied(drain(3, Some(AdminState::Maintenance)));
        assert_eq!(drain_end(&rounds(&mut node, 40, |_| true)), None);
        let mut actions = node.feed(Event::FormerOwners([n(former_owner)].into()));
        actions.extend(rounds(&mut node, 30, |_| true));
        assert_eq!(drain_end(&actions), Some(end));
    }
}

#[test]
fn a_plain_drain_ignores_the_connections_that_pass_through_the_node() {
    let mut node = owner();
    node.feed(Event::FormerOwners([n(3)].into()));
    node.applied(drain(3, None));
    let actions = rounds(&mut node, 40, |_| true);
    assert_eq!(drain_end(&actions), Some(DrainEnd::Empty));
}

#[test]
fn a_thawed_owner_keeps_its_sessions_for_its_successor_if_it_can_finish_them() {
    for (mut node, keeps) in [
        (owner(), true),
        (owner_with(OnMove::Reset, true, true), false),
        (owner_with(OnMove::Finish, false, true), false),
    ] {
        node.now += 5000;
        let mut actions = node.applied(vip_owner(2, 6, "elected"));
        actions.extend(node.applied(vip_owner(3, 7, "elected")));
        // `Finish` would let them send before an owner has answered.
        assert_eq!(fate(&actions) == Some(SessionFate::Pause), keeps);
        assert!(!actions.contains(&Action::ResetSessions));
    }
}
