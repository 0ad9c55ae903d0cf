//! Tests of how a warm-up and a drain move the VIP of a failover-only cluster.
use super::*;
use crate::control::vip_check::ApplicationPhase;
use crate::model::{Floating, LocalPorts, VirtualIp};
use crate::state::command::DrainEnd;

fn failover_only(mut node: Node) -> Node {
    let mut facts = Facts::clone(node.c.facts());
    Arc::make_mut(&mut facts.config).virtual_ips = vec![VirtualIp {
        name: "db".to_owned(),
        address: [10, 0, 0, 100].into(),
        prefix: 24,
        routing: Default::default(),
        floating: Floating {
            local_ports: LocalPorts::All,
            ..Floating::default()
        },
    }];
    node.feed(Event::Applied(Arc::new(facts)));
    node.feed(Event::Sessions(BTreeMap::new()));
    node
}

fn warming() -> Arc<NodeReport> {
    Arc::new(NodeReport {
        eligible: true,
        application: ApplicationPhase::Warming,
        ..NodeReport::default()
    })
}

/// Drains node 1, and returns the end that it proposes within a second after the deadline.
fn drain_past_deadline(
    node: &mut Node,
    connections: Option<u32>,
    then: Option<AdminState>,
) -> Option<Command> {
    node.renew(&[1, 2, 3]);
    let order = AdminChange {
        state: AdminState::Drain,
        deadline: Some(Timestamp(2000)),
        then,
        ..AdminChange::default()
    };
    node.applied(Command::SetAdmin {
        target: AdminTarget::Node(n(1)),
        order,
        force: true,
        expect: None,
    });
    while node.now < 3000 {
        node.feed(Event::LocalConnections(connections));
        assert_eq!(node.c.handing_over_to(), None);
        let actions = node.wait(EVERY);
        node.answer_all(&[1, 2, 3], sent(&actions).unwrap());
        for action in actions {
            if let Action::Propose(end @ Command::DrainEnded { .. }) = action {
                assert!(node.now >= 2000);
                return Some(end);
            }
        }
    }
    None
}

#[test]
fn a_drain_moves_only_a_failover_only_vip_and_only_without_connections() {
    for (mut node, to) in [
        (failover_only(Node::holding()), Some(n(2))),
        (Node::holding(), None),
    ] {
        node.feed(Event::LocalConnections(Some(0)));
        node.set(1, AdminState::Drain);
        node.feed(Event::LocalConnections(Some(1)));
        assert_eq!(node.c.handing_over_to(), None);
        node.feed(Event::LocalConnections(Some(0)));
        assert_eq!(node.c.handing_over_to(), to);
    }
}

#[test]
fn open_or_unknown_connections_keep_the_vip_until_the_deadline() {
    for (connections, then) in [
        (Some(1), None),
        (None, Some(AdminState::Maintenance)),
        (Some(1), Some(AdminState::Ready)),
    ] {
        let mut node = failover_only(Node::holding());
        let end = drain_past_deadline(&mut node, connections, then).unwrap();
        assert!(matches!(
            end,
            Command::DrainEnded {
                end: DrainEnd::Deadline,
                ..
            }
        ));
        node.applied(end);
        assert_eq!(node.c.handing_over_to(), Some(n(2)), "{then:?}");
    }
}

#[test]
fn a_drain_waits_for_the_warm_up_of_its_successor() {
    let mut node = failover_only(Node::holding());
    node.healthy = warming();
    // A node that drains under the maintenance lock reports that too.
    node.feed(Event::Own(warming()));
    assert!(drain_past_deadline(&mut node, Some(0), None).is_some());
}

#[test]
fn a_drain_without_a_usable_successor_neither_ends_nor_moves() {
    for are_drained in [false, true] {
        let mut node = failover_only(Node::holding());
        if are_drained {
            node.set(2, AdminState::Drain);
            node.set(3, AdminState::Drain);
        } else {
            node.healthy = Arc::default();
        }
        assert_eq!(drain_past_deadline(&mut node, Some(0), None), None);
        assert!(node.c.holding().is_some());
    }
}

#[test]
fn a_warming_or_drained_leader_passes_the_vip_on_untouched() {
    for admin in [
        AdminState::Ready,
        AdminState::Drain,
        AdminState::Maintenance,
    ] {
        let mut node = failover_only(Node::new(Role::Server));
        match admin {
            AdminState::Ready => node.feed(Event::Own(warming())),
            out => node.set(1, out),
        };
        let lease = sent(&node.lead(5)).unwrap();
        let healthy = std::mem::take(&mut node.healthy);
        node.answer_all(&[1, 2], lease);
        node.healthy = healthy;
        node.answer(3, lease);
        assert_eq!(
            (node.c.handing_over_to(), node.c.ownership.has_held()),
            (Some(n(3)), false),
            "{admin:?}"
        );
    }
}

#[test]
fn without_a_warm_node_a_warming_one_keeps_the_vip() {
    for others in [warming(), Arc::default()] {
        let mut node = failover_only(Node::new(Role::Server));
        let warm = std::mem::replace(&mut node.healthy, others);
        node.feed(Event::Own(warming()));
        let lease = sent(&node.lead(5)).unwrap();
        node.answer_all(&[1, 2, 3], lease);
        node.healthy = warm;
        node.renew(&[1, 2, 3]);
        assert!(node.c.holding().is_some());
    }
}

#[test]
fn a_warming_node_is_the_last_successor_but_accepts_a_handover() {
    let mut node = failover_only(Node::new(Role::Server));
    node.feed(Event::Own(warming()));
    node.feed(Event::Released { by: n(3), term: 4 });
    let lease = sent(&node.lead(5)).unwrap();
    node.answer_all(&[1, 3], lease);
    assert!(node.c.holding().is_some());
    node.healthy = warming();
    node.answer(2, lease);
    assert_eq!(node.c.successor(Urgency::Advisable), Some(n(3)));
}
