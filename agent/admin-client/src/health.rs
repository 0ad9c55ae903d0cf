//! Reads from the status whether the cluster can count on a node.

use ha_core::control::controller::{Standing, VOTERS_MAX};
use ha_proto::control::{NodeStatus, StatusReply};

/// Whether the node has the Raft log, and could vote.
pub fn is_counted_on(node: &NodeStatus) -> bool {
    node.state().replicates() && Standing::from_word(&node.standing).is_none_or(Standing::can_vote)
}

/// Whether the node is counted on, and is a voter or a learner by design. Nodes beyond seven voters
/// stay learners, as does one node of an even-sized cluster. A drill and a rolling restart wait for
/// this before they take the next node out.
pub fn is_healthy(status: &StatusReply, node: &NodeStatus) -> bool {
    let voters = status.nodes.iter().filter(|n| n.state().votes()).count();
    let has_its_role =
        node.state().votes() || status.nodes.len().is_multiple_of(2) || voters + 1 >= VOTERS_MAX;
    is_counted_on(node) && has_its_role
}

/// The state of a node that is not healthy.
pub fn state_of(node: &NodeStatus) -> &str {
    if node.state().replicates() && !is_counted_on(node) {
        "unable to vote"
    } else {
        &node.state
    }
}
