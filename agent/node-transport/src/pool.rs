//! A cache of gRPC channels to peers, because a TLS handshake costs more than a request.

use super::channels::{IdlePolicy, channel, client_tls};
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_trust::store::{TrustSnapshot, TrustStore};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tonic::transport::{Channel, Error};
use tonic::{Code, Status};

/// More than any cluster's size. The cache is cleared at this limit.
const CHANNELS_MAX: usize = 64;
/// With [`IdlePolicy::Closed`], a channel that is unused for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Channels to peers. Connections run on the given runtime, whichever thread calls.
pub struct ChannelPool {
    trust: Arc<TrustStore>,
    threads: Handle,
    idle: IdlePolicy,
    open: Arc<Mutex<OpenChannels>>,
}

struct OpenChannels {
    /// The certificate and CAs with which the channels were created.
    credentials: Arc<TrustSnapshot>,
    channels: BTreeMap<(NodeId, String), PooledChannel>,
}

struct PooledChannel {
    channel: Channel,
    uses: u64,
}

impl ChannelPool {
    pub fn new(trust: Arc<TrustStore>, threads: Handle, idle: IdlePolicy) -> Self {
        let open = Arc::new(Mutex::new(OpenChannels {
            credentials: trust.live(),
            channels: BTreeMap::new(),
        }));
        ChannelPool {
            trust,
            threads,
            idle,
            open,
        }
    }

    /// The channel to `node` at `at`. It connects on first use and reconnects after a failure.
    ///
    /// # Errors
    /// Fails if the address is not `host:port`.
    pub fn to(&self, node: NodeId, at: &str) -> Result<Channel, Error> {
        let mut open = lock(&self.open);
        let now = self.trust.live();
        if !Arc::ptr_eq(&open.credentials, &now) {
            // The credentials changed. Calls in progress keep their connection until they finish.
            *open = OpenChannels {
                credentials: now,
                channels: BTreeMap::new(),
            };
        }
        let key = (node, at.to_owned());
        if let Some(pooled) = open.channels.get_mut(&key) {
            pooled.uses += 1;
            return Ok(pooled.channel.clone());
        }
        let channel = {
            let _threads = self.threads.enter();
            channel(at, Some(node), client_tls(&self.trust), self.idle)?
        };
        if open.channels.len() >= CHANNELS_MAX {
            open.channels.clear();
        }
        let pooled = PooledChannel {
            channel: channel.clone(),
            uses: 0,
        };
        open.channels.insert(key.clone(), pooled);
        if self.idle == IdlePolicy::Closed {
            self.threads.spawn(close_unused(self.open.clone(), key));
        }
        Ok(channel)
    }

    /// Passes a result through, and discards the channel if it shows a transport failure.
    pub fn discard_on_failure<T>(
        &self,
        node: NodeId,
        at: &str,
        answer: Result<T, Status>,
    ) -> Result<T, Status> {
        answer.inspect_err(|status| {
            let transport_failed = matches!(
                status.code(),
                Code::Unavailable
                    | Code::Unknown
                    | Code::Internal
                    | Code::Cancelled
                    | Code::DeadlineExceeded
            );
            if transport_failed {
                self.forget(node, at);
            }
        })
    }

    /// Discards the channel, so that the next request opens a new one.
    pub fn forget(&self, node: NodeId, at: &str) {
        lock(&self.open).channels.remove(&(node, at.to_owned()));
    }
}

async fn close_unused(open: Arc<Mutex<OpenChannels>>, key: (NodeId, String)) {
    let mut before = None;
    loop {
        {
            let mut open = lock(&open);
            let now = open.channels.get(&key).map(|pooled| pooled.uses);
            if now.is_none() || now == before {
                open.channels.remove(&key);
                return;
            }
            before = now;
        }
        tokio::time::sleep(IDLE_TIMEOUT).await;
    }
}
