//! The application of a failover-only cluster, which runs on each node and serves on one.

use crate::control::{ApplicationStatus, NodeStatus, StatusReply};

impl StatusReply {
    /// The nodes that can run the application. Empty unless the cluster is failover-only.
    pub fn applications(&self) -> impl Iterator<Item = (&NodeStatus, &ApplicationStatus)> {
        self.nodes
            .iter()
            .filter_map(|node| Some((node, node.application.as_ref()?)))
    }

    pub fn application_on(&self, node: &str) -> Option<&ApplicationStatus> {
        self.nodes
            .iter()
            .find(|n| n.name == node)?
            .application
            .as_ref()
    }
}

impl ApplicationStatus {
    /// Whether the node is in service and its check passes.
    pub fn is_up(&self) -> bool {
        matches!(self.state.as_str(), "active" | "standby")
    }

    /// Whether a node that has joined or returned has nothing left to wait for.
    pub fn is_settled(&self) -> bool {
        self.is_up() || self.state == "passive"
    }

    /// Whether stopping the node could interrupt clients.
    pub fn may_serve(&self) -> bool {
        self.serves || self.state == "unknown"
    }

    /// The state with its explanation.
    pub fn describe(&self) -> String {
        match self.detail.as_str() {
            "" => self.state.clone(),
            detail => format!("{}: {detail}", self.state),
        }
    }
}
