//! The records that make up [`Facts`](super::Facts).

use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::time::Timestamp;
use crate::model::check::{AgentCheckState, HealthReason};
use crate::model::{AdminState, ClusterConfig, StickyPolicy};
use crate::state::command::DrainEnd;
use crate::state::timing::Retiming;
use serde::Serialize;
use std::net::IpAddr;
use std::sync::Arc;

/// A configuration in the rollback history.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ConfigVersion {
    /// Counts up from 1.
    pub version: u64,
    /// When it was applied.
    pub at: Timestamp,
    pub by: String,
    /// The configuration file as written.
    pub text: String,
    pub config: Arc<ClusterConfig>,
    /// The timing change that this version began.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retiming: Option<Retiming>,
}

/// The configuration before the first edit since a file was last applied. It outlasts the history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EditBase {
    pub version: u64,
    pub config: Arc<ClusterConfig>,
}

/// The administrative state of a server or node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AdminRecord {
    pub state: AdminState,
    /// How a drain treats sticky clients.
    pub sticky: StickyPolicy,
    /// When a drain ends the remaining sessions.
    pub deadline: Option<Timestamp>,
    /// The state after a drain.
    pub then: Option<AdminState>,
    /// Set once the drain has ended. Even sticky clients are then refused, and remaining sessions
    /// are closed.
    pub ended: Option<DrainEnd>,
    pub since: Timestamp,
    pub by: String,
    pub reason: String,
}

impl AdminRecord {
    /// Whether this is a drain that ends once its target is empty. As in HAProxy, one that honours
    /// sticky sessions lasts until a user ends it, unless it has a deadline or a state to follow.
    pub fn is_running_drain(&self) -> bool {
        let has_end =
            self.sticky == StickyPolicy::Move || self.then.is_some() || self.deadline.is_some();
        self.state == AdminState::Drain && self.ended.is_none() && has_end
    }
}

/// The exclusive right to take nodes out of service. It expires if its owner stops renewing it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct MaintenanceLock {
    /// Unique to the lock's owner.
    pub owner: String,
    pub purpose: String,
    pub by: String,
    pub since: Timestamp,
    pub expires: Timestamp,
}

/// The resolution state of a DNS name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DnsRecord {
    /// The last address found.
    pub address: Option<IpAddr>,
    /// When the record last changed.
    pub since: Timestamp,
    /// The lookup error, while the name does not resolve.
    pub lost: Option<String>,
}

/// The health check result of a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HealthRecord {
    pub up: bool,
    /// The server is down only because it is warming up. Its checks pass.
    pub warms: bool,
    pub since: Timestamp,
    pub why: HealthReason,
}

/// A runtime pin, which overrides a configured pin of the same clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PinRecord {
    pub server: ServerId,
    pub since: Timestamp,
    pub by: String,
}

/// A server's runtime deviations from its configuration and checks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct ServerOverrides {
    /// A user's health override.
    pub forced: Option<OverrideRecord>,
    /// A user's weight.
    pub weight: Option<WeightRecord>,
    pub agent: AgentCheckState,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OverrideRecord {
    pub up: bool,
    /// The expiry, if any.
    pub until: Option<Timestamp>,
    pub since: Timestamp,
    pub by: String,
    pub reason: String,
}

/// A weight that replaces the configured one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WeightRecord {
    pub weight: Weight,
    pub since: Timestamp,
    pub by: String,
}

/// A runtime weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Weight {
    /// A percentage of the configured weight. The result is capped at 256.
    Percent(u16),
    /// 0 to 256. Weight 0 gets no new clients.
    Absolute(u16),
}

/// The recorded VIP owner.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OwnerRecord {
    pub node: NodeId,
    pub epoch: Epoch,
    pub since: Timestamp,
    pub reason: String,
}
