//! The application of a failover-only cluster, which runs on each node and serves on one.

use crate::control::{ApplicationStatus, NodeStatus, StatusReply};

/// The values of [`ApplicationStatus::state`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ApplicationState {
    Active,
    Standby,
    /// The check passes, but the warm-up has not ended.
    Warming,
    Passive,
    Failed,
    /// The check has no result yet.
    Pending,
    Unreachable,
    /// The node was taken out, but still serves.
    Draining,
    Drained,
    Maintenance,
    /// The leader does not answer.
    Unknown,
}

impl ApplicationState {
    const ALL: [Self; 11] = [
        Self::Active,
        Self::Standby,
        Self::Warming,
        Self::Passive,
        Self::Failed,
        Self::Pending,
        Self::Unreachable,
        Self::Draining,
        Self::Drained,
        Self::Maintenance,
        Self::Unknown,
    ];

    /// The value in the API.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Active => "active",
            Self::Standby => "standby",
            Self::Warming => "warming",
            Self::Passive => "passive",
            Self::Failed => "failed",
            Self::Pending => "pending",
            Self::Unreachable => "unreachable",
            Self::Draining => "draining",
            Self::Drained => "drained",
            Self::Maintenance => "maint",
            Self::Unknown => "unknown",
        }
    }
}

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
    /// Returns `None` for a state that only a newer release knows.
    pub fn known_state(&self) -> Option<ApplicationState> {
        ApplicationState::ALL
            .into_iter()
            .find(|state| self.is(*state))
    }

    pub fn is(&self, state: ApplicationState) -> bool {
        self.state == state.word()
    }

    /// Whether the node is in service and its check passes.
    pub fn is_up(&self) -> bool {
        self.is(ApplicationState::Active) || self.is(ApplicationState::Standby)
    }

    /// Whether a node that has joined or returned has nothing left to wait for.
    pub fn is_settled(&self) -> bool {
        self.is_up() || self.is(ApplicationState::Passive)
    }

    /// Whether stopping the node could interrupt clients.
    pub fn may_serve(&self) -> bool {
        self.serves || self.is(ApplicationState::Unknown)
    }

    /// The state with its explanation.
    pub fn describe(&self) -> String {
        match self.detail.as_str() {
            "" => self.state.clone(),
            detail => format!("{}: {detail}", self.state),
        }
    }
}
