//! Carries TCP connections over a planned move of the VIP, or over a pause of its owner: the former
//! owner finishes them.
//!
//! ```text
//!   client --segment--> VIP owner --by MAC address--> former owner --reply--> client
//!
//!   former owner: Finishing --CarriedList--> Ledger of every other server
//!                           <--ListReply---  "I own the VIP", and orders for single sessions
//! ```
//!
//! Every list is complete, and every server gets it. Any node that gains the VIP can therefore pass
//! the connections on, and a lost message needs no repair.

mod awaited;
mod departures;
mod finishing;
mod ledger;
mod misdirection;
#[cfg(test)]
mod tests;

pub use awaited::AwaitedLists;
pub use departures::EarlyDepartures;
pub use finishing::{FinishEnd, Finishing};
pub use ledger::{Ledger, PassedConnection, PassedConnections};
pub use misdirection::MisdirectedClients;

use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Timestamp, outlasting};
use crate::control::tickle::ClientConnection;
use crate::model::{ClusterConfig, LocalPorts, OnMove};
use crate::state::Facts;
use crate::state::direct::Mac;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// The kind of the event that a former owner sends to the leader.
pub const EVENT_KIND: &str = "holder";
/// The most connections that one move carries over. Jobs come first.
pub const CARRIED_MAX: usize = 20_000;
/// How long a former owner may send after it has last heard an owner.
pub const PERMIT: Duration = outlasting(2, &[list_interval(CARRIED_MAX); 3]);
/// How long a list and its reply may take without a pause. After a handover, the next owner delays
/// its tickles for as long.
pub const LIST_WAIT: Duration = outlasting(1, &[list_interval(CARRIED_MAX)]);
/// How long an agent that has just started awaits the list of a node that it has heard. A call to its
/// previous run may have to time out first.
pub const LIST_WAIT_AFTER_START: Duration = LIST_WAIT.saturating_add(list_interval(CARRIED_MAX));
/// How long connections continue after a move, unless a job runs or the node is being emptied.
pub const FINISH_MAX: Duration = Duration::from_secs(3600);

/// The time between two lists. A long list is sent less often, which limits its cost.
pub const fn list_interval(connections: usize) -> Duration {
    let listed = if connections < CARRIED_MAX {
        connections
    } else {
        CARRIED_MAX
    };
    Duration::from_micros(250_000 + 20 * listed as u64)
}

/// Why a planned move resets the open connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResetCause {
    /// No frontend uses the proxy.
    NoProxy,
    /// The configuration has `on_move = "reset"`.
    TurnedOff,
    /// A VIP is routed, so the next owner may be unable to reach the former one by MAC address.
    Routed,
    /// The `vip` mode, the kernel or a fault of this node prevents it.
    Node(NodeId),
}

/// Checks what the whole cluster needs in order to carry connections over.
///
/// # Errors
/// The first condition that is not met.
pub fn check_cluster(facts: &Facts) -> Result<(), ResetCause> {
    if facts.config.frontends.iter().all(|f| f.is_direct()) {
        Err(ResetCause::NoProxy)
    } else if facts.config.has_routed_vip() {
        Err(ResetCause::Routed)
    } else if facts.config.on_move == OnMove::Reset {
        Err(ResetCause::TurnedOff)
    } else {
        Ok(())
    }
}

/// Whether a patch may move the VIPs before its drain. The move ends the connections to local ports,
/// and `on_loss` may stop the local server.
pub fn may_move_first(config: &ClusterConfig) -> bool {
    let mut vips = config.virtual_ips.iter().map(|vip| &vip.floating);
    vips.all(|vip| vip.local_ports == LocalPorts::None && vip.on_loss.is_none())
}

/// What the VIP owner needs to know in order to count a session of a former owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CarriedSession {
    /// The client's address, from the PROXY header if there is one.
    pub client: SocketAddr,
    pub server: Option<ServerId>,
    /// The session has a slot of `server`, or waits for one. An idle HTTP session does neither.
    pub uses_slot: bool,
    /// See [`crate::routing::jobs`].
    pub is_job: bool,
    pub started: Timestamp,
    pub bytes_in: u64,
    pub bytes_out: u64,
}

/// A connection has no session during its handshake and its close, or if it is a drill's probe.
pub type Connections = BTreeMap<ClientConnection, Option<CarriedSession>>;

/// What a node's TCP stack has after the node has stopped accepting.
#[derive(Clone, Debug, Default)]
pub struct Remainder {
    /// The node's MAC address on the segment of each VIP.
    pub macs: BTreeMap<IpAddr, Mac>,
    pub connections: Vec<ClientConnection>,
}

/// All connections that a former owner is finishing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CarriedList {
    /// The term in which the sender last released the VIP.
    pub term: u64,
    /// Orders the lists of one term.
    pub sequence: u64,
    /// False once the sender has regained the VIP. Its next handover then needs another list.
    pub has_released: bool,
    pub macs: BTreeMap<IpAddr, Mac>,
    pub connections: Connections,
}

/// The reply to a [`CarriedList`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListReply {
    /// The responder answers for the VIPs, as the owner or as a survivor.
    pub is_owner: bool,
    pub orders: BTreeMap<ClientConnection, SessionOrder>,
    /// The servers that seem dead to the owner. The former owner may still reach them, so it judges
    /// each session by its own evidence.
    pub dead: BTreeSet<ServerId>,
}

/// What the VIP owner has decided about a session of a former owner. A later variant overrides an
/// earlier one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SessionOrder {
    /// The client has moved to another server, so `on_down` applies.
    Leave,
    /// The state of the server ends its sessions, as maintenance and a deadline do.
    Expire,
    /// A user has closed the session.
    Kill,
}
