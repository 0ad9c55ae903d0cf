//! Asks a server's agent whether the application has stopped listening, and answers that request.
//!
//! The messages use connections of their own, and are handled on the control threads.

mod batch;

use crate::context::Context;
use crate::error::RequestError;
use crate::member_client::{MemberClient, channel_pool};
use batch::Batch;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::sync::lock;
use ha_core::routing::listeners::{ListenerHistory, Listening};
use ha_core::state::placement;
use ha_node_transport::pool::ChannelPool;
use ha_proto::control as pb;
use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::runtime::Handle;

/// The interval at which a node notes its listeners without a request.
const SCAN_EVERY: Duration = Duration::from_secs(5);
/// Allows for a TLS handshake between sites.
const ANSWER_WITHIN: Duration = Duration::from_secs(2);
/// The table of queried server addresses is cleared at this size.
const ADDRESSES_MAX: usize = 1024;

/// Lists the TCP listeners of this machine. It may block.
pub type ListListeners = fn() -> io::Result<Vec<SocketAddr>>;

type Query = Batch<Arc<pb::ClosedPortsReply>>;

/// Both ends of the query.
pub struct ClosedPorts {
    cx: Arc<Context>,
    threads: Handle,
    channels: ChannelPool,
    queries: Mutex<BTreeMap<(NodeId, IpAddr), Query>>,
    list: OnceLock<ListListeners>,
    scans: Batch<()>,
    history: Arc<Mutex<ListenerHistory>>,
}

impl ClosedPorts {
    pub(crate) fn new(cx: Arc<Context>) -> ClosedPorts {
        ClosedPorts {
            threads: Handle::current(),
            channels: channel_pool(&cx),
            queries: Mutex::default(),
            list: OnceLock::new(),
            scans: Batch::default(),
            history: Arc::default(),
            cx,
        }
    }

    /// Notes this machine's listeners until the process exits.
    pub async fn watch_listeners(self: Arc<Self>, list: ListListeners) {
        self.list.get_or_init(|| list);
        loop {
            self.scan().await;
            self.cx.env.clock.rest(SCAN_EVERY).await;
        }
    }

    /// Asks the server's agent whether its application listens on `at`. That is unknown for a
    /// server without an agent.
    pub async fn listening(self: Arc<Self>, server: ServerId, at: SocketAddr) -> Listening {
        let Some(node) = self.node_of(server, at.ip()) else {
            return Listening::Possibly;
        };
        let query = {
            let mut queries = lock(&self.queries);
            if queries.len() >= ADDRESSES_MAX {
                queries.clear();
            }
            queries.entry((node, at.ip())).or_default().clone()
        };
        let reply = query
            .run(&self.threads, self.clone().ask(node, at.ip()))
            .await;
        match reply.zip(placement::of(&self.cx.consensus.facts(), server)) {
            Some((reply, place)) if reply.ports.contains(&at.port().into()) => {
                Listening::after_closing(
                    &place,
                    reply
                        .open
                        .iter()
                        .filter_map(|port| u16::try_from(*port).ok()),
                )
            }
            _ => Listening::Possibly,
        }
    }

    fn node_of(&self, server: ServerId, address: IpAddr) -> Option<NodeId> {
        let facts = self.cx.consensus.facts();
        let by_address = || facts.members.values().find(|m| m.address == address);
        Some(placement::of(&facts, server)?.node.or_else(by_address)?.id)
    }

    async fn ask(
        self: Arc<Self>,
        node: NodeId,
        address: IpAddr,
    ) -> Option<Arc<pb::ClosedPortsReply>> {
        let request = pb::ClosedPortsRequest {
            address: address.to_string(),
        };
        let reply: pb::ClosedPortsReply = if node == self.cx.member.id {
            self.answer(request).await.ok()?
        } else {
            let addresses = self.cx.consensus.raft_status().addresses;
            let client = MemberClient::new(&self.channels, node, addresses.get(&node)?).ok()?;
            let reply = client
                .call_within("ClosedPorts", request, ANSWER_WITHIN)
                .await;
            reply
                .inspect_err(|error| tracing::debug!(%address, %error, "listener query failed"))
                .ok()?
        };
        Some(reply.into())
    }

    pub(crate) async fn answer(
        &self,
        request: pb::ClosedPortsRequest,
    ) -> Result<pb::ClosedPortsReply, RequestError> {
        let invalid = |_| RequestError::invalid_argument("`address` must be an IP address");
        let address = request.address.parse().map_err(invalid)?;
        let unreadable = || RequestError::internal("cannot list this machine's TCP listeners");
        self.scan().await.ok_or_else(unreadable)?;
        let history = lock(&self.history);
        Ok(pb::ClosedPortsReply {
            ports: history
                .closed_ports(address)
                .into_iter()
                .map(u32::from)
                .collect(),
            open: history
                .open_ports(address)
                .into_iter()
                .map(u32::from)
                .collect(),
        })
    }

    /// Brings the history up to date. `None`: the listeners cannot be read.
    async fn scan(&self) -> Option<()> {
        let (history, clock) = (self.history.clone(), self.cx.env.clock.clone());
        let list = *self.list.get()?;
        let scan = async move {
            let found = tokio::task::spawn_blocking(list).await;
            let log = |error: &io::Error| tracing::debug!(%error, "cannot list the TCP listeners");
            let listeners = found.ok()?.inspect_err(log).ok()?;
            lock(&history).record(clock.now(), listeners);
            Some(())
        };
        self.scans.run(&self.threads, scan).await
    }
}
