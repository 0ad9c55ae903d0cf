//! Parses the state of a node, and the administrative state of a node or server.
//!
//! `tests/support/states/nodes.txt` lists every state with its meaning for each display and each wait.

use crate::control::NodeStatus;

/// A node's part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NodeState {
    Leader,
    Follower,
    /// It receives the Raft log, but has no vote.
    Learner,
    /// It answers an agent that has no quorum.
    Reachable,
    /// The leader, as [`StatusReply::observed`](crate::control::StatusReply::observed) shows it
    /// without quorum.
    LastKnownLeader,
    Unreachable,
    /// Its join or removal was interrupted. The leader does not contact it.
    Detached,
    /// It has stale data, and must rejoin.
    Fenced,
    /// It has lost a part of its log, and must rejoin.
    Reverted,
    /// Also any state from a later release.
    Unknown,
}

impl NodeState {
    pub(crate) const ALL: [NodeState; 10] = [
        Self::Leader,
        Self::Follower,
        Self::Learner,
        Self::Reachable,
        Self::LastKnownLeader,
        Self::Unreachable,
        Self::Detached,
        Self::Fenced,
        Self::Reverted,
        Self::Unknown,
    ];

    pub fn parse(word: &str) -> NodeState {
        Self::ALL
            .into_iter()
            .find(|state| state.word() == word)
            .unwrap_or(Self::Unknown)
    }

    pub const fn word(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::Reachable => "reachable",
            Self::LastKnownLeader => "last known leader",
            Self::Unreachable => "unreachable",
            Self::Detached => "detached",
            Self::Fenced => "fenced",
            Self::Reverted => "reverted",
            Self::Unknown => "unknown",
        }
    }

    /// Whether the node answers as a member. One that must rejoin does not, even if its agent runs.
    pub const fn is_reachable(self) -> bool {
        self.replicates() || matches!(self, Self::Reachable | Self::LastKnownLeader)
    }

    /// Whether the node is reachable and keeps up a copy of the Raft log.
    pub const fn replicates(self) -> bool {
        self.votes() || matches!(self, Self::Learner)
    }

    /// Whether the node is reachable and counts towards the quorum.
    pub const fn votes(self) -> bool {
        matches!(self, Self::Leader | Self::Follower)
    }
}

/// Whether a node or server is meant to be in service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum AdminMode {
    Ready,
    Drain,
    Maintenance,
    /// A state from a later release.
    Unknown,
}

impl AdminMode {
    pub fn parse(word: &str) -> AdminMode {
        match word {
            "ready" => Self::Ready,
            "drain" => Self::Drain,
            "maint" => Self::Maintenance,
            _ => Self::Unknown,
        }
    }

    pub const fn is_out(self) -> bool {
        matches!(self, Self::Drain | Self::Maintenance)
    }
}

impl NodeStatus {
    pub fn state(&self) -> NodeState {
        NodeState::parse(&self.state)
    }

    pub fn admin(&self) -> AdminMode {
        AdminMode::parse(&self.admin)
    }
}
