//! Tests of which standby gets the VIP. Without a weakness, node 2 would.

use super::*;
use crate::state::events::typed::{HandoverCause, TypedEvent};

fn owner(weaken: impl Fn(&mut NodeReport)) -> Node {
    let mut node = Node::holding();
    node.applied(vip_owner(1, 5, ""));
    let lease = node.renew(&[1, 2, 3]);
    assert_eq!(node.c.successor(Urgency::Planned), Some(n(2)));
    weaken(Arc::make_mut(&mut node.healthy));
    node.answer(2, lease);
    node
}

fn assert_comes_last(mut node: Node) {
    for urgency in [Urgency::Optional, Urgency::Planned, Urgency::Forced] {
        assert_eq!(node.c.successor(urgency), Some(n(3)), "{urgency:?}");
    }
    node.maintain(&[3]);
    assert_eq!(node.c.successor(Urgency::Optional), None);
    assert_eq!(node.c.successor(Urgency::Planned), Some(n(2)));
}

#[test]
fn a_standby_that_hears_no_other_node_comes_last() {
    assert_comes_last(owner(|report| {
        report.vip_probe.segment.hears = [(n(1), false), (n(3), false)].into()
    }));
}

#[test]
fn a_standby_that_recently_lacked_sockets_comes_last() {
    let mut node = owner(|_| {});
    let facts = node.c.facts();
    let handover = Command::Record(TypedEvent::Handover {
        from: facts.node_name(n(2)),
        to: facts.node_name(n(1)),
        cause: HandoverCause::Shortage,
        reason: String::new(),
    });
    node.applied(handover);
    assert_comes_last(node);
}
