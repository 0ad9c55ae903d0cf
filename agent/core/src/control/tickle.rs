//! Tickle ACKs, which make idle clients notice a failover.
//!
//! ```text
//!   VIP owner:  sessions --Feed--> Update --> Standby      only what has changed
//!   next owner: Standby --> Schedule --ACK--> client --ACK--> next owner --RST--> client
//! ```
//!
//! Only the client knows the sequence number that a reset needs (RFC 5961, section 3.2). It reveals
//! that number in its answer to a segment outside its window (RFC 9293, section 3.10.7.4).
//!
//! The connections of a former owner are *orphans*. A standby also returns its orphans to the next
//! owner, which may have restarted, and keeps them until that owner has tickled them.
//!
//! A silent owner may thaw and [finish its connections](super::carry_over). While the next owner awaits
//! that, it tickles only the orphans that the last list showed as idle. After a handover, it first
//! waits up to a second for the former owner's list.

mod feed;
mod schedule;
mod standby;
#[cfg(test)]
mod tests;

pub use feed::Feed;
pub use schedule::Schedule;
pub use standby::{Orphans, Standby};

use crate::model::{ClusterConfig, Protocol};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// The most connections in one list, and the most orphans. Each takes 64 bytes.
pub const CONNECTIONS_MAX: usize = 200_000;
/// The most connections in one message.
pub const BATCH_MAX: usize = 1024;

/// A client's TCP connection to the proxy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientConnection {
    pub vip: SocketAddr,
    /// The TCP peer, whatever a PROXY header says.
    pub client: SocketAddr,
}

impl ClientConnection {
    /// Removes IPv4 mapping, flow labels and scope IDs, which mean nothing on another node.
    pub fn new(vip: SocketAddr, client: SocketAddr) -> ClientConnection {
        let plain = |at: SocketAddr| SocketAddr::new(at.ip().to_canonical(), at.port());
        ClientConnection {
            vip: plain(vip),
            client: plain(client),
        }
    }

    /// Whether the proxy serves its port. A connection to any other port may have survived the
    /// failover, as those of direct frontends do.
    pub fn is_proxied(&self, config: &ClusterConfig) -> bool {
        let mut vips = config.virtual_ips.iter();
        let Some(vip) = vips.find(|v| v.address == self.vip.ip()) else {
            return false;
        };
        let port = self.vip.port();
        config.frontends.iter().any(|f| {
            !f.is_direct()
                && f.virtual_ips.contains(&vip.name)
                && f.listeners.iter().any(|l| l.contains(Protocol::Tcp, port))
        })
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ListedConnection {
    pub connection: ClientConnection,
    /// It may carry a job. See [`crate::routing::jobs::SessionEvidence::is_idle`].
    pub is_busy: bool,
}

/// The owner's connections at one moment. Clones share their memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConnectionList(Arc<[ListedConnection]>);

impl ConnectionList {
    /// Keeps the first [`CONNECTIONS_MAX`].
    pub fn new(mut connections: Vec<ListedConnection>) -> ConnectionList {
        connections.truncate(CONNECTIONS_MAX);
        // A client can use its port again while its last session closes. The busy one counts.
        connections.sort_unstable_by_key(|listed| (listed.connection, !listed.is_busy));
        connections.dedup_by_key(|listed| listed.connection);
        ConnectionList(connections.into())
    }

    /// In ascending order.
    pub fn as_slice(&self) -> &[ListedConnection] {
        &self.0
    }

    pub fn contains(&self, connection: &ClientConnection) -> bool {
        self.0
            .binary_search_by_key(connection, |listed| listed.connection)
            .is_ok()
    }

    /// The time until the next reading of the sessions. A long list is read less often.
    pub fn lasts_for(&self) -> Duration {
        match self.0.len() {
            1..=5000 => Duration::from_millis(250),
            // An empty list can wait too, because a new connection is safe without one.
            _ => Duration::from_secs(1),
        }
    }
}

/// A message from the owner to one standby.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Update {
    /// Differs for each node and each time that it gains the VIP.
    pub list: u64,
    /// Counts from 0. The first update is empty, so a node that declines receives no address.
    pub sequence: u64,
    pub closed: Vec<ClientConnection>,
    /// Also those that have become busy or idle.
    pub opened: Vec<ListedConnection>,
    /// How many of the standby's orphans the owner has received.
    pub orphans_received: u32,
    /// The owner has received and tickled them all.
    pub orphans_done: bool,
}

/// A standby's reply to an [`Update`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpdateReply {
    /// With the next orphans, if any remain.
    Applied(Vec<ClientConnection>),
    /// The standby lacks earlier updates, so the owner must start again.
    OutOfStep,
    /// The node never sends tickle ACKs.
    Declined,
}
