//! Tests of the takeover in direct mode.

use super::*;
use crate::state::direct::DirectTable;

fn elected_with_a_table() -> Node {
    let mut node = Node::new(Role::Server);
    node.applied(Command::Direct(Arc::new(DirectTable {
        number: 1,
        nodes: [(n(1), Vec::new())].into(),
        ..DirectTable::default()
    })));
    let lease = sent(&node.lead(5)).unwrap();
    node.answer_all(&[1, 2], lease);
    node
}

#[test]
fn vip_needs_the_current_table_in_the_kernel() {
    let mut node = elected_with_a_table();
    assert!(node.c.holding().is_none());
    let mut report = NodeReport::clone(&node.healthy);
    report.direct.installed = 1;
    assert!(held(&node.feed(Event::Own(Arc::new(report)))).is_some());
}
