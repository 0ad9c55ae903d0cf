//! Persistent gRPC streams for `Lease` messages and heartbeats, which are sent several times a
//! second. Separate calls would cost more than everything else that an idle leader does.
//!
//! ```text
//!   ask --[bounded queue]--> numbered requests --> peer
//!   pending calls, by number <-- replies ----------+       late replies are discarded
//! ```
//!
//! A stream ends when its connection does, when this node's certificate changes, when the peer
//! stops reading, or when a request times out. The next request opens a new stream, so only
//! requests in flight are lost.

use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_node::environment::CallTarget;
use ha_proto::consensus::Numbered;
use ha_proto::consensus::consensus_client::ConsensusClient;
use ha_trust::store::{TrustSnapshot, TrustStore};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;
use tonic::transport::Channel;

/// Queued requests per peer. The stream is closed at this limit.
const QUEUED_MAX: usize = 16;
/// Unanswered requests per peer. The oldest is cancelled at this limit.
const WAITING_MAX: usize = 64;
/// More than any cluster's size. The pool is cleared at this limit.
const STREAMS_MAX: usize = 64;

/// Separate streams keep leases, answered from memory, from waiting for heartbeats, which may wait
/// for the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StreamKind {
    Leases,
    Heartbeats,
}

/// Streams to peers, opened on first use.
pub(crate) struct StreamPool {
    kind: StreamKind,
    trust: Arc<TrustStore>,
    threads: Handle,
    open: Mutex<BTreeMap<NodeId, PooledStream>>,
}

struct PooledStream {
    at: String,
    /// The certificate and CAs with which the stream was opened.
    credentials: Arc<TrustSnapshot>,
    stream: Arc<PeerStream>,
}

impl StreamPool {
    pub(crate) fn on(threads: &Handle, trust: Arc<TrustStore>, kind: StreamKind) -> Self {
        StreamPool {
            kind,
            trust,
            threads: threads.clone(),
            open: Mutex::default(),
        }
    }

    /// The open stream to `peer`, or a new one on the client that `connect` returns.
    pub(crate) fn to<E>(
        &self,
        peer: &CallTarget,
        connect: impl FnOnce() -> Result<ConsensusClient<Channel>, E>,
    ) -> Result<Arc<PeerStream>, E> {
        let (mut open, now) = (lock(&self.open), self.trust.live());
        let found = open.get(&peer.node).filter(|pooled| {
            let is_open = lock(&pooled.stream.waiting).ended.is_none();
            pooled.at == peer.at && Arc::ptr_eq(&pooled.credentials, &now) && is_open
        });
        if let Some(pooled) = found {
            return Ok(pooled.stream.clone());
        }
        let stream = Arc::new(PeerStream::open(connect()?, self.kind, &self.threads));
        if open.len() >= STREAMS_MAX {
            open.clear();
        }
        let pooled = PooledStream {
            at: peer.at.clone(),
            credentials: now,
            stream: stream.clone(),
        };
        open.insert(peer.node, pooled);
        Ok(stream)
    }

    /// Discards the stream, so that the next request opens a new one.
    pub(crate) fn forget(&self, peer: NodeId) {
        lock(&self.open).remove(&peer);
    }
}

/// The stream to one peer. Dropping it closes the stream.
pub(crate) struct PeerStream {
    requests: mpsc::Sender<Numbered>,
    waiting: Arc<Mutex<PendingCalls>>,
    task: AbortHandle,
}

#[derive(Default)]
struct PendingCalls {
    last: u64,
    by_number: BTreeMap<u64, oneshot::Sender<Result<Vec<u8>, Status>>>,
    /// Why the stream ended.
    ended: Option<Status>,
}

impl PeerStream {
    fn open(client: ConsensusClient<Channel>, kind: StreamKind, threads: &Handle) -> Self {
        let (requests, outgoing) = mpsc::channel(QUEUED_MAX);
        let waiting = Arc::<Mutex<PendingCalls>>::default();
        let task = threads.spawn(run_stream(client, kind, outgoing, waiting.clone()));
        PeerStream {
            requests,
            waiting,
            task: task.abort_handle(),
        }
    }

    /// Sends a request and waits for the reply or the stream's end. The caller sets the timeout.
    pub(crate) async fn ask(&self, body: Vec<u8>) -> Result<Vec<u8>, Status> {
        let (reply, answer) = oneshot::channel();
        let number = lock(&self.waiting).register(reply)?;
        let _until_answered = CallGuard {
            waiting: &self.waiting,
            number,
        };
        if self.requests.try_send(Numbered { number, body }).is_err() {
            let why = Status::unavailable("the peer is not reading requests");
            lock(&self.waiting).end(&why);
            return Err(why);
        }
        answer
            .await
            .unwrap_or_else(|_| Err(Status::cancelled("too many unanswered requests")))
    }
}

impl Drop for PeerStream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl PendingCalls {
    fn register(&mut self, reply: oneshot::Sender<Result<Vec<u8>, Status>>) -> Result<u64, Status> {
        if let Some(why) = &self.ended {
            return Err(why.clone());
        }
        if self.by_number.len() >= WAITING_MAX {
            self.by_number.pop_first();
        }
        self.last += 1;
        self.by_number.insert(self.last, reply);
        Ok(self.last)
    }

    fn answered(&mut self, Numbered { number, body }: Numbered) {
        if let Some(reply) = self.by_number.remove(&number) {
            // The caller may have just given up.
            reply.send(Ok(body)).ok();
        }
    }

    fn end(&mut self, why: &Status) {
        self.ended.get_or_insert_with(|| why.clone());
        for (_, reply) in std::mem::take(&mut self.by_number) {
            reply.send(Err(why.clone())).ok();
        }
    }
}

/// Removes a pending call when its future is dropped.
struct CallGuard<'a> {
    waiting: &'a Mutex<PendingCalls>,
    number: u64,
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        lock(self.waiting).by_number.remove(&self.number);
    }
}

async fn run_stream(
    mut client: ConsensusClient<Channel>,
    kind: StreamKind,
    outgoing: mpsc::Receiver<Numbered>,
    waiting: Arc<Mutex<PendingCalls>>,
) {
    let outgoing = ReceiverStream::new(outgoing);
    let opened = match kind {
        StreamKind::Leases => client.lease(outgoing).await,
        StreamKind::Heartbeats => client.heartbeats(outgoing).await,
    };
    let why = match opened {
        Err(status) => status,
        Ok(answers) => {
            let mut answers = answers.into_inner();
            loop {
                match answers.message().await {
                    Ok(Some(answer)) => lock(&waiting).answered(answer),
                    Ok(None) => break Status::unavailable("the peer closed the stream"),
                    Err(status) => break status,
                }
            }
        }
    };
    lock(&waiting).end(&why);
}
