//! The kinds of event: their structured data and their one-line text.

use super::typed::TypedEvent;
use crate::base::id::Epoch;
use crate::base::time::Timestamp;
use crate::base::version::{RecordVersion, VersionRange};
use crate::model::check::HealthReason;
use crate::model::{AdminState, Role};
use crate::state::Weight;
use crate::state::command::DrainEnd;
use crate::state::trust::Access;
use serde::Serialize;
use std::fmt;
use std::net::SocketAddr;

/// The content of an event. Nodes and servers have the names that they had at the time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum EventKind {
    /// A new configuration or a rollback.
    ConfigApplied {
        version: u64,
    },
    /// A user set the administrative state of servers or of a node.
    AdminSet {
        target: EventTarget,
        state: AdminState,
        /// The user's reason, which may be empty.
        reason: String,
    },
    DrainEnded {
        target: EventTarget,
        /// When the drain began.
        began: Timestamp,
        end: DrainEnd,
        /// The target's new state. `None` if it stays drained.
        then: Option<AdminState>,
    },
    MaintenancePlanned {
        target: EventTarget,
        from: Timestamp,
        until: Timestamp,
        reason: String,
    },
    /// Planned maintenance ended or was abandoned. `why` is a stored text.
    MaintenanceOver {
        target: EventTarget,
        why: String,
    },
    LockTaken {
        purpose: String,
    },
    LockReturned,
    ServerWentUp {
        /// As `backend/server`.
        server: String,
        why: HealthReason,
    },
    ServerWentDown {
        /// As `backend/server`.
        server: String,
        why: HealthReason,
    },
    /// The last usable server of a backend went down.
    BackendWentDown {
        backend: String,
    },
    /// A server's agent check reported a new health or administrative state.
    #[serde(rename = "AgentSaid")]
    AgentReported {
        server: String,
        #[serde(rename = "said")]
        state: String,
    },
    /// A user overrode the health checks of servers.
    Overridden {
        servers: Vec<String>,
        up: bool,
        /// The expiry, if any.
        until: Option<Timestamp>,
        reason: String,
    },
    OverrideEnded {
        servers: Vec<String>,
    },
    /// `None` restores the configured weight.
    WeightSet {
        servers: Vec<String>,
        weight: Option<Weight>,
    },
    /// A user cleared a client's sticky sessions.
    Unbound {
        client: String,
        /// The servers of those sessions.
        servers: Vec<String>,
    },
    Pinned {
        clients: String,
        server: String,
    },
    Unpinned {
        clients: String,
        server: String,
    },
    /// A node acquired the virtual IPs.
    #[serde(rename = "HolderChanged")]
    OwnerChanged {
        node: String,
        epoch: Epoch,
        reason: String,
    },
    /// The virtual IPs moved twice within a minute.
    #[serde(rename = "HolderUnsteady")]
    OwnerFlapping {
        /// The latest owner.
        node: String,
    },
    /// A user added a member.
    MemberAdded {
        node: String,
        role: Role,
        listen: SocketAddr,
    },
    /// A member joined with a token.
    MemberAdmitted {
        node: String,
        role: Role,
        listen: SocketAddr,
        /// The token's public id.
        token: String,
    },
    /// A member's agent was upgraded or downgraded.
    MemberDescribed {
        node: String,
        agent_version: String,
        /// The previous agent version.
        before: String,
        /// The record versions that the agent reads and writes.
        #[serde(rename = "speaks")]
        record_versions: VersionRange,
    },
    /// A newer record version was activated. Agents that do not support it cannot return.
    VersionActivated {
        version: RecordVersion,
        before: RecordVersion,
    },
    MemberRemoved {
        node: String,
    },
    Trust(TrustChange),
    /// The cluster was restored from a backup.
    Restored,
    /// One node recovered the cluster. The others must rejoin with new ids.
    Recovered {
        /// The cluster's new generation.
        generation: u64,
        node: String,
    },
    /// A member's address changed.
    MemberMoved {
        node: String,
        listen: SocketAddr,
        before: SocketAddr,
    },
    /// A free-form event.
    Note {
        /// The kind to filter by.
        kind: String,
        /// One line. Display it through [`EventKind`], which rewords stored texts.
        text: String,
    },
    Typed(TypedEvent),
}

/// The target of an administrative change, by name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum EventTarget {
    Node(String),
    Servers(Vec<String>),
}

impl EventKind {
    /// The kind to filter by: `config`, `admin`, `health`, `holder`, `member`, `trust`, or a note's
    /// own.
    pub fn kind(&self) -> &str {
        match self {
            EventKind::ConfigApplied { .. } => "config",
            EventKind::AdminSet { .. }
            | EventKind::DrainEnded { .. }
            | EventKind::Overridden { .. }
            | EventKind::OverrideEnded { .. }
            | EventKind::WeightSet { .. }
            | EventKind::Unbound { .. }
            | EventKind::Pinned { .. }
            | EventKind::Unpinned { .. }
            | EventKind::MaintenancePlanned { .. }
            | EventKind::MaintenanceOver { .. }
            | EventKind::LockTaken { .. }
            | EventKind::LockReturned => "admin",
            EventKind::ServerWentUp { .. }
            | EventKind::ServerWentDown { .. }
            | EventKind::BackendWentDown { .. }
            | EventKind::AgentReported { .. } => "health",
            EventKind::OwnerChanged { .. } | EventKind::OwnerFlapping { .. } => "holder",
            EventKind::MemberAdded { .. }
            | EventKind::MemberAdmitted { .. }
            | EventKind::MemberDescribed { .. }
            | EventKind::VersionActivated { .. }
            | EventKind::MemberRemoved { .. }
            | EventKind::MemberMoved { .. }
            | EventKind::Recovered { .. }
            | EventKind::Restored => "member",
            EventKind::Trust(_) => "trust",
            EventKind::Note { kind, .. } => kind,
            EventKind::Typed(event) => event.kind(),
        }
    }
}

impl EventTarget {
    /// The target as written on the command line.
    pub fn name(&self) -> String {
        match self {
            EventTarget::Node(name) => name.clone(),
            EventTarget::Servers(names) => names.join(","),
        }
    }
}

/// Stored in the note of a blocked plan, so this text is part of the record format.
impl fmt::Display for EventTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EventTarget::Node(name) => write!(f, "node {name}"),
            EventTarget::Servers(names) => write!(f, "server {}", names.join(", ")),
        }
    }
}

/// A change of CAs, tokens, users or secrets. CAs are named by a fingerprint prefix, tokens by
/// their public id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum TrustChange {
    /// The cluster's first CA.
    AuthorityFounded(String),
    /// A new CA that does not sign yet.
    AuthorityIntroduced(String),
    /// The new CA starts signing, because every node trusts it.
    AuthoritySigns(String),
    /// The CA is no longer trusted.
    AuthorityRetired(String),
    TokenMade {
        /// The token's public id.
        id: String,
        role: Role,
    },
    TokenRevoked(String),
    /// A user was added or got a new certificate.
    UserAdded {
        name: String,
        access: Access,
        /// The user may read the connection history.
        journal: bool,
    },
    UserRemoved(String),
    UserChanged {
        name: String,
        access: Access,
        journal: bool,
        new_password: bool,
    },
    /// `earlier` is the actual time, if the event could only be recorded later.
    SignedIn {
        name: String,
        earlier: Option<Timestamp>,
    },
    SignedOut {
        name: String,
        earlier: Option<Timestamp>,
    },
    SecretSet(String),
    SecretRemoved(String),
    /// The web UI's settings or certificate changed.
    WebUi(String),
}

#[cfg(test)]
mod tests;
