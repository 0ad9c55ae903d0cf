//! What a drill and a rolling restart wait for before they take the next node out.

use ha_core::control::controller::VOTERS_MAX;
use ha_proto::NodeState;
use ha_proto::control::{NodeStatus, StatusReply};

/// Whether the node is a voter or a learner by design. Nodes beyond seven voters stay learners, as
/// does one node of an even-sized cluster.
pub fn is_healthy(status: &StatusReply, node: &NodeStatus) -> bool {
    node.state().votes()
        || (node.state() == NodeState::Learner
            && (status.nodes.len().is_multiple_of(2)
                || status.nodes.iter().filter(|n| n.state().votes()).count() + 1 >= VOTERS_MAX))
}
