//! Accepts connections: TLS on the node's address, and the local socket for administrators. This
//! module authenticates the client; each request is authorised separately.
//!
//! ```text
//!   TCP --[ha-entrance: limits]--node's address--> handshake on ha-lease --+--node--> members
//!                              \--else-----------> handshake on ha-control -+--else--> others
//!   local socket --file permissions--------------------------------------------------> others
//! ```
//!
//! The source address decides only where the handshake runs. The certificate decides where the
//! connection is served.

mod admission;
mod connection;
mod connection_limits;
mod local;
mod read_budget;

pub use admission::{
    ANONYMOUS_CONNECTIONS, ANONYMOUS_HANDSHAKES_MAX, AUTHENTICATED_CONNECTIONS, FAILURES_MAX,
    FAILURES_WINDOW, HANDSHAKES, MEMBERS_HANDSHAKES, PRIORITY_HANDSHAKES_MAX,
};
pub use connection::{ANONYMOUS_IDLE_TIMEOUT, ANONYMOUS_LIFETIME, AcceptedStream};
pub use connection_limits::{RequestGuard, SlotHandle};
pub use local::local_socket;

use crate::threads::Handles;
use admission::{ConnectionLimiter, PriorityPermit, SlotGrant};
use connection_limits::SlotOwner;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::state::trust::sign_in::UserSession;
use ha_core::state::trust::{Access, Digest};
use ha_node::environment::Clock;
use ha_trust::identity::{CertificateClaims, Subject};
use ha_trust::store::TrustStore;
use ha_trust::tls::{ServerStream, TlsAcceptor};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

/// The timeout of a TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest interval between warnings about a failed `accept`.
const ACCEPT_WARNING_INTERVAL: Duration = Duration::from_secs(10);
/// The pause after a failed `accept`, usually for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The client of a connection.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    /// The source address; `None` for the local socket.
    pub from: Option<IpAddr>,
    pub credential: ClientCredential,
    /// Its slot in the connection limits; `None` if it cannot be evicted.
    pub slot: Option<SlotHandle>,
}

/// What a client presented to authenticate.
#[derive(Clone, Debug)]
pub enum ClientCredential {
    Nothing,
    /// A certificate that was valid at the time of the handshake.
    Certificate(Arc<CertificateClaims>),
    /// A user who may open a local socket, and the access that the socket grants.
    Local(String, Access),
    /// The user name and digest of a password, which grants read access only.
    Password(String, Digest),
    /// A browser session of the web UI.
    Session(SessionCredential),
    /// Only a source address, to which `web.plain` grants read access.
    Address,
}

/// The user of a browser session, as of the sign-in.
#[derive(Clone)]
pub struct SessionCredential {
    pub name: String,
    pub key: Digest,
    pub access: Access,
    /// The session of a domain account, whose user may not be stored yet.
    pub directory: Option<Arc<UserSession>>,
    /// Called for each request, so that a stream ends with its session.
    pub is_open: Arc<dyn Fn() -> bool + Send + Sync>,
}

impl std::fmt::Debug for SessionCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.name)
    }
}

impl ClientCredential {
    fn is_node(&self) -> bool {
        matches!(self, ClientCredential::Certificate(claims) if matches!(claims.subject, Subject::Node(_)))
    }

    fn owner(&self, from: IpAddr) -> SlotOwner {
        match self {
            ClientCredential::Certificate(claims) => match &claims.subject {
                Subject::Node(id) => SlotOwner::Node(*id),
                Subject::User { name, .. } => SlotOwner::User(name.clone()),
            },
            _ => SlotOwner::Address(from),
        }
    }
}

/// Whether an address belongs to a node. Handshakes from such addresses have separate limits.
pub type IsMemberAddress = Arc<dyn Fn(IpAddr) -> bool + Send + Sync>;

/// Whether a credential is currently valid.
pub type IsAuthenticated = Arc<dyn Fn(&ClientCredential) -> bool + Send + Sync>;

/// The listening sockets of the API.
pub struct ApiListener {
    pub listener: TcpListener,
    pub local: Option<ha_os::ipc::Listener>,
    pub trust: Arc<TrustStore>,
    pub is_node_address: IsMemberAddress,
    pub known: IsAuthenticated,
}

/// The accepted connections. Dropping either stream stops the listener.
pub struct Incoming {
    /// Connections from nodes, to be served on the lease thread.
    pub members: ReceiverStream<io::Result<AcceptedStream>>,
    pub others: ReceiverStream<io::Result<AcceptedStream>>,
}

/// The length of each queue of accepted connections. Further connections wait to enter it.
const QUEUE_MAX: usize = 64;

impl ApiListener {
    /// Starts accepting connections.
    ///
    /// # Errors
    /// Fails if the process has no threads or file descriptors left.
    pub fn open(self, clock: Arc<dyn Clock>, threads: &Handles) -> io::Result<Incoming> {
        let (to_members, members) = mpsc::channel(QUEUE_MAX);
        let (to_others, others) = mpsc::channel(QUEUE_MAX);
        if let Some(socket) = self.local {
            let served = local::accept_local(socket, clock.clone(), to_others.clone());
            threads.others.spawn(served);
        }
        let context = AcceptContext {
            limiter: Arc::default(),
            trust: self.trust,
            is_node_address: self.is_node_address,
            known: self.known,
            clock,
            threads: threads.clone(),
            to_members,
            to_others,
        };
        spawn_accept_thread(self.listener.into_std()?, context)?;
        Ok(Incoming {
            members: ReceiverStream::new(members),
            others: ReceiverStream::new(others),
        })
    }
}

/// Accepts on a dedicated thread, so that a connection flood delays nothing but other accepts.
fn spawn_accept_thread(listener: std::net::TcpListener, context: AcceptContext) -> io::Result<()> {
    let own = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let accept = async move {
        match TcpListener::from_std(listener) {
            Ok(listener) => accept_loop(listener, context).await,
            Err(error) => tracing::error!(%error, "cannot start the API listener"),
        }
    };
    std::thread::Builder::new()
        .name("ha-entrance".to_owned())
        .spawn(move || own.block_on(accept))?;
    Ok(())
}

#[derive(Clone)]
struct AcceptContext {
    limiter: Arc<Mutex<ConnectionLimiter>>,
    trust: Arc<TrustStore>,
    is_node_address: IsMemberAddress,
    known: IsAuthenticated,
    clock: Arc<dyn Clock>,
    threads: Handles,
    to_members: mpsc::Sender<io::Result<AcceptedStream>>,
    to_others: mpsc::Sender<io::Result<AcceptedStream>>,
}

async fn accept_loop(listener: TcpListener, context: AcceptContext) {
    use io::ErrorKind::{ConnectionAborted, ConnectionReset, NotConnected};
    let mut last_warning: Option<Instant> = None;
    loop {
        let (stream, from) = tokio::select! {
            biased;
            () = context.to_members.closed() => return,
            () = context.to_others.closed() => return,
            accepted = listener.accept() => match accepted {
                Ok(accepted) => accepted,
                // Windows reports a client that gave up before it was accepted.
                Err(error) if matches!(error.kind(), ConnectionAborted | ConnectionReset | NotConnected) => continue,
                Err(error) => {
                    // Free a file descriptor by evicting an unauthenticated connection.
                    let made = lock(&context.limiter).make_room();
                    let now = context.clock.now();
                    if last_warning.is_none_or(|at| now.saturating_since(at) >= ACCEPT_WARNING_INTERVAL) {
                        last_warning = Some(now);
                        tracing::warn!(%error, made_room = made, "cannot accept a connection: if there are too many open files, raise LimitNOFILE=");
                    }
                    context.clock.sleep(ACCEPT_RETRY_DELAY).await;
                    continue;
                }
            }
        };
        let (from, now) = (from.ip().to_canonical(), context.clock.now());
        let is_node_address = (context.is_node_address)(from);
        let Some(grant) = lock(&context.limiter).admit_handshake(now, from, is_node_address) else {
            continue;
        };
        let Ok(stream) = stream.into_std() else {
            continue;
        };
        let preferred = is_node_address
            .then(|| ConnectionLimiter::prefer(&context.limiter, from))
            .flatten();
        let threads = match preferred {
            Some(_) => context.threads.lease.clone(),
            None => context.threads.others.clone(),
        };
        threads.spawn(
            context
                .clone()
                .serve(stream, from, is_node_address, grant, preferred),
        );
    }
}

impl AcceptContext {
    async fn serve(
        self,
        stream: std::net::TcpStream,
        from: IpAddr,
        is_node_address: bool,
        grant: SlotGrant,
        preferred: Option<PriorityPermit>,
    ) {
        let (_slot, evicted) = grant;
        let handshake_result = tokio::select! {
            biased;
            // Eviction does not count as a failed handshake.
            _ = evicted => return,
            handshake_result = tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake(stream, &self.trust)) => handshake_result,
        };
        drop(preferred);
        let why = match handshake_result {
            Ok(Ok((stream, shows))) => match self.dispatch(stream, shows, from).await {
                Ok(()) => return,
                Err(error) => error.to_string(),
            },
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("timed out after {HANDSHAKE_TIMEOUT:?}"),
        };
        lock(&self.limiter).record_failure(self.clock.now(), from, is_node_address, &why);
    }

    /// Hands a connection to the server after its handshake, if a slot is available.
    async fn dispatch(
        &self,
        stream: ServerStream,
        shows: ClientCredential,
        from: IpAddr,
    ) -> io::Result<()> {
        let authenticated = (self.known)(&shows);
        let slot = if authenticated {
            lock(&self.limiter).admit_authenticated(shows.owner(from))
        } else {
            lock(&self.limiter).admit_anonymous(self.clock.now(), from)
        };
        let Some(slot) = slot else {
            return Ok(());
        };
        let (threads, queue) = if authenticated && shows.is_node() {
            (&self.threads.lease, &self.to_members)
        } else {
            (&self.threads.others, &self.to_others)
        };
        let info = ConnectionInfo {
            from: Some(from),
            credential: shows,
            slot: None,
        };
        let accepted = AcceptedStream::tls(stream, info, slot, !authenticated, threads)?;
        // This fails only if the server has stopped.
        queue.send(Ok(accepted)).await.unwrap_or(());
        Ok(())
    }
}

async fn handshake(
    stream: std::net::TcpStream,
    trust: &TrustStore,
) -> io::Result<(ServerStream, ClientCredential)> {
    let stream = TcpStream::from_std(stream)?;
    stream.set_nodelay(true)?;
    let stream = TlsAcceptor::from(trust.live().server.clone())
        .accept(stream)
        .await?;
    let shows = match stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(<[_]>::first)
    {
        None => ClientCredential::Nothing,
        Some(certificate) => ClientCredential::Certificate(Arc::new(
            CertificateClaims::of(certificate).map_err(io::Error::other)?,
        )),
    };
    Ok((stream, shows))
}
