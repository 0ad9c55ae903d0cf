//! Tests of the sessions of a node that has lost the VIP.

use super::*;

fn pauses(actions: &[Action]) -> Option<bool> {
    actions.iter().find_map(|action| match action {
        Action::Drop { sessions, .. } => Some(*sessions == SessionFate::Pause),
        _ => None,
    })
}

fn owner(node: u8, epoch: u64) -> Command {
    vip_owner(node, epoch, "elected")
}

#[test]
fn sessions_pause_until_another_node_owns_the_vip() {
    let mut node = Node::holding();
    assert_eq!(pauses(&node.wait(250)), Some(true));
    assert!(!node.applied(owner(1, 5)).contains(&Action::ResetSessions));
    let deposed = node.feed(Event::Raft(Node::news(RaftRole::Follower, 6, 5)));
    assert!(!deposed.contains(&Action::ResetSessions));
    assert!(node.applied(owner(2, 6)).contains(&Action::ResetSessions));
    assert!(!node.applied(owner(3, 7)).contains(&Action::ResetSessions));
}

#[test]
fn a_node_that_wakes_beside_another_owner_does_not_pause() {
    let mut node = Node::holding();
    node.now = 5000;
    assert_eq!(pauses(&node.applied(owner(2, 6))), Some(false));
}

#[test]
fn a_leader_that_steps_down_without_quorum_keeps_its_sessions() {
    let mut node = Node::holding();
    let drops = Vec::from_iter((0..100).filter_map(|_| pauses(&node.wait(100))));
    assert!(!drops.is_empty() && !drops.contains(&false), "{drops:?}");
}
