//! Creates all gRPC channels and servers, and sends the peer protocol over them. Every channel uses
//! TLS. Incoming connections arrive through [`crate::listener`].

use super::pool::ChannelPool;
use super::revert_guard;
use super::streams::{StreamKind, StreamPool};
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::control::revert_guard::{HistoryReply, HistoryRequest};
use ha_core::control::survivor::VipBeacon;
use ha_node::environment::{Boxed, Call, CallError, CallTarget, MESSAGE_MAX, Peers};
use ha_os::source_ports;
use ha_proto::consensus::consensus_client::ConsensusClient;
use ha_proto::consensus::{Envelope, SnapshotPiece};
use ha_trust::store::TrustStore;
use ha_trust::tls;
use hyper_util::rt::TokioIo;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::Handle;
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Request, Response, Status};

/// Concurrent requests per connection.
pub const STREAMS_MAX: u32 = 64;
/// The largest request on a persistent stream, in bytes. A `Lease` or heartbeat has under 100.
pub const STREAM_REQUEST_MAX: usize = 1 << 10;
/// The size of a snapshot chunk, in bytes.
const CHUNK_SIZE: usize = 1 << 20;

/// A beacon that takes longer is out of date.
const BEACON_TIMEOUT: Duration = Duration::from_millis(250);
/// The timeout of a TCP connect.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(200);
/// The timeout of a TCP connect plus its TLS handshake.
const TLS_CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// Supplies the TLS configuration for each new connection, so that changes apply at once.
pub type TlsConfigFn = Arc<dyn Fn() -> Arc<tls::ClientConfig> + Send + Sync>;

/// This node's current client certificate and trusted CAs.
pub fn client_tls(trust: &Arc<TrustStore>) -> TlsConfigFn {
    let trust = trust.clone();
    Arc::new(move || trust.live().client.clone())
}

/// What happens to an idle connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdlePolicy {
    /// It is pinged, so that the next request finds a working connection.
    KeepAlive,
    /// It is not pinged, and is closed after a while.
    Closed,
}

/// A lazily connected channel to the agent at `address`, which must be `node` if that is given, or
/// else any member.
///
/// # Errors
/// Fails if the address is not `host:port`.
pub fn channel(
    address: &str,
    node: Option<NodeId>,
    client_tls: TlsConfigFn,
    idle: IdlePolicy,
) -> Result<Channel, tonic::transport::Error> {
    // The connector adds TLS, so `https` here would add it twice. Pings detect a black-holed
    // connection within a second, where TCP would take minutes. Pinging idle connections is
    // optional: each node has one to every other, and a ping costs six wake-ups.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .connect_timeout(TLS_CONNECT_TIMEOUT)
        .http2_keep_alive_interval(Duration::from_millis(500))
        .keep_alive_timeout(Duration::from_millis(500))
        .keep_alive_while_idle(idle == IdlePolicy::KeepAlive);
    #[cfg(feature = "testing")]
    if let Some(channel) = crate::in_memory::channel(&endpoint, address, node, client_tls.clone()) {
        return Ok(channel);
    }
    let address = address.to_owned();
    let connector = tower::service_fn(move |_| {
        let (address, config) = (address.clone(), client_tls());
        async move {
            let stream =
                tokio::time::timeout(CONNECT_TIMEOUT, source_ports::connect(address)).await??;
            tls::connect(stream, node, config).await.map(TokioIo::new)
        }
    });
    Ok(endpoint.connect_with_connector_lazy(connector))
}

/// A gRPC server for peers and API clients.
pub fn server() -> Server {
    Server::builder()
        .tcp_nodelay(true)
        .http2_keepalive_interval(Some(Duration::from_secs(2)))
        .http2_keepalive_timeout(Some(Duration::from_secs(2)))
        .max_concurrent_streams(STREAMS_MAX)
}

/// The most peers with a remembered error; more than any cluster's size.
const ERRORS_MAX: usize = 256;

/// Calls to peers over persistent connections.
pub struct PeerChannels {
    me: NodeId,
    channels: ChannelPool,
    leases: StreamPool,
    heartbeats: StreamPool,
    /// The last logged error of each peer address that is still failing.
    last_errors: Mutex<BTreeMap<String, String>>,
    any_errors: AtomicBool,
}

impl PeerChannels {
    /// Connections run on the current runtime.
    pub fn new(me: NodeId, trust: Arc<TrustStore>) -> Self {
        PeerChannels::on(&Handle::current(), me, trust)
    }

    /// Connections run on `threads`, whichever thread calls.
    pub fn on(threads: &Handle, me: NodeId, trust: Arc<TrustStore>) -> Self {
        PeerChannels {
            me,
            leases: StreamPool::on(threads, trust.clone(), StreamKind::Leases),
            heartbeats: StreamPool::on(threads, trust.clone(), StreamKind::Heartbeats),
            channels: ChannelPool::new(trust, threads.clone(), IdlePolicy::KeepAlive),
            last_errors: Mutex::default(),
            any_errors: AtomicBool::new(false),
        }
    }

    /// Sends one request. Lease and replication share a connection, so that neither can be blocked
    /// without the other.
    pub async fn call(
        &self,
        to: CallTarget,
        call: Call,
        body: Vec<u8>,
        within: Duration,
    ) -> Result<Vec<u8>, CallError> {
        let pooled = match call {
            Call::Lease => Some(&self.leases),
            Call::AppendEntries if body.len() <= STREAM_REQUEST_MAX => Some(&self.heartbeats),
            _ => None,
        };
        let sending = async {
            if let Some(streams) = pooled {
                let stream = streams.to(&to, || self.client(&to))?;
                return stream.ask(body).await;
            }
            let answer = self.ask(&to, call, body).await?;
            Ok(answer.into_inner().body)
        };
        match tokio::time::timeout(within, sending).await {
            Ok(Ok(answer)) => {
                self.log_reachability(&to, None);
                Ok(answer)
            }
            Ok(Err(status)) => {
                self.log_reachability(&to, Some(&status));
                Err(call_error(&status))
            }
            Err(_) => {
                if let Some(streams) = pooled {
                    streams.forget(to.node);
                }
                Err(CallError::NoAnswer(format!(
                    "{} did not answer within {within:?}",
                    to.at
                )))
            }
        }
    }

    /// Sends a history request.
    pub async fn history(
        &self,
        to: &CallTarget,
        request: &HistoryRequest,
        within: Duration,
    ) -> Result<HistoryReply, CallError> {
        let sending = async {
            self.client(to)?
                .history(revert_guard::encode_request(request))
                .await
        };
        let failed = |what| CallError::NoAnswer(format!("{}: {what}", to.at));
        match tokio::time::timeout(within, sending).await {
            Ok(Ok(reply)) => revert_guard::decode_reply(to.node, reply.get_ref())
                .ok_or_else(|| failed("malformed history")),
            Ok(Err(status)) => Err(call_error(&status)),
            Err(_) => Err(failed("timed out")),
        }
    }

    /// Sends a request as a separate gRPC call.
    async fn ask(
        &self,
        to: &CallTarget,
        call: Call,
        body: Vec<u8>,
    ) -> Result<Response<Envelope>, Status> {
        let mut client = self.client(to)?;
        let envelope = Envelope {
            from: self.me.0.as_bytes().to_vec(),
            body,
        };
        match call {
            Call::AppendEntries => client.append_entries(envelope).await,
            Call::Vote => client.vote(envelope).await,
            Call::PreVote => client.pre_vote(envelope).await,
            Call::TransferLeader => client.transfer_leader(envelope).await,
            Call::Merge => client.merge(envelope).await,
            Call::Jobs => client.jobs(envelope).await,
            Call::JobList => client.job_list(envelope).await,
            Call::Evidence => client.evidence(envelope).await,
            Call::CarryOver => client.carry_over(envelope).await,
            Call::Release => client.release(envelope).await,
            Call::InstallSnapshot => {
                let pieces = tokio_stream::iter(pieces(envelope));
                client.install_snapshot(Request::new(pieces)).await
            }
            Call::Lease => Err(Status::internal("lease requests must use the lease stream")),
        }
    }

    /// Logs a peer's failure once, and its recovery. Timeouts are reported elsewhere.
    fn log_reachability(&self, peer: &CallTarget, refused: Option<&Status>) {
        // The peer has answered, and declines only this kind of call.
        let refused = refused.filter(|status| status.code() != Code::Aborted);
        // Fast path: no peer is failing.
        if refused.is_none() && !self.any_errors.load(Ordering::Relaxed) {
            return;
        }
        let mut last_errors = lock(&self.last_errors);
        match refused {
            None => {
                if last_errors.remove(&peer.at).is_some() {
                    tracing::info!(peer = %peer.at, "peer is reachable again");
                }
            }
            Some(status) => {
                // The root cause may be an expired certificate, an untrusted CA or a closed port.
                let why = if status.code() == Code::Unavailable {
                    tls::cause(status)
                } else {
                    status.message().to_owned()
                };
                let rejected = matches!(
                    status.code(),
                    Code::PermissionDenied | Code::Unauthenticated
                );
                // A dying machine causes many different errors. Only a new rejection is logged
                // again.
                let is_new = last_errors
                    .get(&peer.at)
                    .is_none_or(|before| rejected && *before != why);
                if !is_new || last_errors.len() >= ERRORS_MAX {
                    return;
                }
                if rejected {
                    tracing::error!(peer = %peer.at, error = why, "peer rejected this node");
                } else {
                    let is_lost = why.starts_with("h2 protocol error");
                    let error = if is_lost {
                        "connection lost"
                    } else {
                        why.as_str()
                    };
                    tracing::warn!(peer = %peer.at, error, "peer is unreachable");
                }
                last_errors.insert(peer.at.clone(), why);
            }
        }
        self.any_errors
            .store(!last_errors.is_empty(), Ordering::Relaxed);
    }

    fn client(&self, to: &CallTarget) -> Result<ConsensusClient<Channel>, Status> {
        let channel = self
            .channels
            .to(to.node, &to.at)
            .map_err(|e| Status::unavailable(format!("{}: {e}", to.at)))?;
        Ok(ConsensusClient::new(channel)
            .max_decoding_message_size(MESSAGE_MAX)
            .max_encoding_message_size(MESSAGE_MAX))
    }
}

/// [`PeerChannels`] as a node's [`Peers`].
pub struct SharedPeers(Arc<PeerChannels>);

impl SharedPeers {
    pub fn new(channels: PeerChannels) -> Self {
        SharedPeers(Arc::new(channels))
    }
}

impl Peers for SharedPeers {
    fn call(
        &self,
        to: CallTarget,
        call: Call,
        body: Vec<u8>,
        within: Duration,
    ) -> Boxed<Result<Vec<u8>, CallError>> {
        let peers = self.0.clone();
        Box::pin(async move { peers.call(to, call, body, within).await })
    }

    fn history(
        &self,
        to: CallTarget,
        request: HistoryRequest,
        within: Duration,
    ) -> Boxed<Result<HistoryReply, CallError>> {
        let peers = self.0.clone();
        Box::pin(async move { peers.history(&to, &request, within).await })
    }

    fn send_beacon(&self, to: CallTarget, beacon: VipBeacon) -> Boxed<()> {
        let peers = self.0.clone();
        Box::pin(async move {
            let envelope = Envelope {
                from: peers.me.0.as_bytes().to_vec(),
                body: beacon.to_bytes(),
            };
            let sending = async { peers.client(&to)?.beacon(envelope).await };
            // The next round sends another.
            tokio::time::timeout(BEACON_TIMEOUT, sending).await.ok();
        })
    }
}

fn call_error(status: &Status) -> CallError {
    let text = format!("{:?}: {}", status.code(), status.message());
    if tls::is_out_of_date(status) {
        CallError::OutOfDate(text)
    } else if status.code() == Code::Unavailable {
        CallError::Unreachable(text)
    } else {
        CallError::NoAnswer(text)
    }
}

fn pieces(envelope: Envelope) -> Vec<SnapshotPiece> {
    let first = SnapshotPiece {
        from: envelope.from,
        header: Vec::new(),
        data: Vec::new(),
    };
    std::iter::once(first)
        .chain(envelope.body.chunks(CHUNK_SIZE).map(|c| SnapshotPiece {
            data: c.to_vec(),
            ..SnapshotPiece::default()
        }))
        .collect()
}
