//! The gRPC client: address failover, timeouts, retries and the mapping of status codes.
//!
//! Any agent can serve a request, because followers forward to the leader. The last agent that
//! answered is tried first, so that `--wait` and `--watch` stay with it until it fails. The RPC
//! wrappers are in `rpc`.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ha_admin_client::REQUEST_MAX;
use ha_core::base::sync::lock;
use ha_core::base::time;
use ha_core::state::request::{AttemptFailure, RequestId, RequestRetry, RetryDecision};
use ha_proto::control::Asked;
use ha_proto::control::control_client::ControlClient;
use ha_proto::{AGAIN, CONFIRM, CUT_OFF, FORCE, HINT, Message};
use ha_trust::tls::{self, ClientConfig};
use hyper_util::rt::TokioIo;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Response, Status};

use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::note;

mod rpc;

pub use rpc::Applied;

type Client = ControlClient<Channel>;

/// Why a call with an unknown outcome is safe to retry at the next address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Retry {
    /// It is read-only or idempotent.
    Idempotent,
    /// Like `Idempotent`, but a timeout ends the call with [`Exit::Deadline`], because the agent
    /// may be waiting for a third party.
    UnlessSlow,
    /// It is a change that the cluster deduplicates, by request ID or by a precondition.
    Deduplicated,
}

/// A change that carries a request ID and the caller's identity.
trait Change: Message + Clone {
    fn asked(&mut self) -> &mut Option<Asked>;
    fn by(&mut self) -> &mut String;
}

macro_rules! changes {
    ($($request:ident),*) => { $(impl Change for ha_proto::control::$request {
        fn asked(&mut self) -> &mut Option<Asked> {
            &mut self.asked
        }
        fn by(&mut self) -> &mut String {
            &mut self.by
        }
    })* };
}
changes!(
    MaintainRequest,
    AdjustRequest,
    UnbindRequest,
    PinRequest,
    RebalanceRequest,
    LockRequest,
    ApplyRequest,
    RollbackRequest,
    CreateTokenRequest,
    RevokeTokenRequest,
    AddUserRequest,
    RemoveUserRequest,
    SetUserRequest,
    RotateAuthorityRequest,
    RetireAuthorityRequest,
    RemoveMemberRequest,
    PromoteMemberRequest,
    SetSecretRequest,
    RemoveSecretRequest,
    EnableWebUiRequest,
    DisableWebUiRequest,
    EraseJournalRequest
);

/// Generates a random request ID.
pub fn new_request() -> Result<Asked, Failure> {
    let bytes = ha_trust::random::<16>().map_err(Failure::unexpected)?;
    Ok(Asked {
        id: RequestId(bytes).to_string(),
        age_ms: 0,
    })
}

/// A client for the agents of one cluster.
#[derive(Clone, Debug)]
pub struct Cluster {
    addresses: Vec<String>,
    credentials: Option<Arc<ClientConfig>>,
    timeout: Duration,
    connected: Option<Channel>,
    /// The CA certificate that the last agent presented, in DER.
    peer_ca: Arc<Mutex<Option<Vec<u8>>>>,
}

/// Upper limit of the connect timeout. A powered-off machine does not refuse connections.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const CHANGE_TIMEOUT_FACTOR: u32 = 3;
/// Delay between retries while there is no leader.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long to wait before printing which agent is slow to answer.
const SLOW_REPLY: Duration = Duration::from_secs(1);

/// The address prefix of a local socket.
pub const LOCAL: &str = "unix:";

impl Cluster {
    /// Creates a client. Addresses are `unix:PATH`, or `HOST:PORT` with credentials. `timeout`
    /// applies per agent.
    pub fn new(
        addresses: Vec<String>,
        credentials: Option<Arc<ClientConfig>>,
        timeout: Duration,
    ) -> Self {
        Cluster {
            addresses,
            credentials,
            timeout,
            connected: None,
            peer_ca: Arc::default(),
        }
    }

    /// The CA certificate that the last agent presented, in DER.
    pub fn peer_ca(&self) -> Option<Vec<u8>> {
        lock(&self.peer_ca).clone()
    }

    /// A client for only the local sockets among the addresses, if there are any.
    pub fn local(&self) -> Option<Cluster> {
        let mut sockets = self.addresses.clone();
        sockets.retain(|address| address.starts_with(LOCAL));
        (!sockets.is_empty()).then(|| Cluster::new(sockets, None, self.timeout))
    }

    /// Raises the timeout for a call that is known to be slow.
    pub fn extend_timeout(&mut self, timeout: Duration) {
        self.timeout = self.timeout.max(timeout);
    }

    /// Makes a call at the first address that answers. Retries for up to the timeout while there is
    /// no leader.
    async fn call_any<Q: Message + Clone, A>(
        &mut self,
        retry: Retry,
        message: Q,
        call: impl AsyncFn(Client, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        let until = clock::now() + self.timeout;
        let mut is_in_doubt = false;
        loop {
            let message = || message.clone();
            let failure = match self.try_each_address(retry, &message, &call).await {
                Ok(answer) => return Ok(answer),
                Err(CallError::InDoubt(failure)) => {
                    is_in_doubt = true;
                    failure
                }
                // An earlier attempt may have begun the election that this one runs into.
                Err(CallError::Transient(failure) | CallError::Fatal(failure))
                    if is_in_doubt && failure.exit == Exit::NoMajority =>
                {
                    in_doubt(failure.message)
                }
                Err(CallError::Transient(failure)) => failure,
                Err(CallError::Fatal(failure)) => return Err(failure),
            };
            if clock::now() + RETRY_DELAY > until {
                return Err(failure);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Requests a change, retrying with the same request ID while the outcome is unknown.
    async fn change<Q: Change, A>(
        &mut self,
        mut message: Q,
        call: impl AsyncFn(Client, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, Failure> {
        *message.by() = caller_identity();
        let asked = match message.asked().take() {
            Some(asked) => asked,
            None => new_request()?,
        };
        let id = asked
            .id
            .parse::<RequestId>()
            .map_err(|e| Failure::new(Exit::Unexpected, e.to_string()))?;
        let began = clock::now();
        let now = || time::Instant::from(began.elapsed());
        let mut asking = RequestRetry::new(id, now(), self.timeout * CHANGE_TIMEOUT_FACTOR);
        let mut is_in_doubt = false;
        loop {
            let attempt = || {
                let mut message = message.clone();
                let age = u64::try_from(asking.age(now()).as_millis()).unwrap_or(u64::MAX);
                *message.asked() = Some(Asked {
                    id: id.to_string(),
                    age_ms: asked.age_ms.saturating_add(age),
                });
                message
            };
            let (failure, silence) = match self
                .try_each_address(Retry::Deduplicated, &attempt, &call)
                .await
            {
                Ok(answer) => return Ok(answer),
                Err(CallError::Transient(failure)) => (failure, AttemptFailure::NothingDone),
                Err(CallError::InDoubt(failure)) => {
                    is_in_doubt = true;
                    (failure, AttemptFailure::Unknown)
                }
                // This attempt has changed nothing, but an earlier one may have.
                Err(CallError::Fatal(failure))
                    if is_in_doubt && failure.exit == Exit::NoMajority =>
                {
                    return Err(in_doubt(failure.message));
                }
                Err(CallError::Fatal(failure)) => return Err(failure),
            };
            match asking.on_no_response(now(), silence) {
                RetryDecision::Again => tokio::time::sleep(RETRY_DELAY).await,
                RetryDecision::NotDone => return Err(failure),
                RetryDecision::InDoubt => return Err(in_doubt(failure.message)),
            }
        }
    }

    async fn try_each_address<Q: Message, A>(
        &mut self,
        retry: Retry,
        message: &impl Fn() -> Q,
        call: &impl AsyncFn(Client, Request<Q>) -> Result<Response<A>, Status>,
    ) -> Result<A, CallError> {
        check_size(&message()).map_err(CallError::Fatal)?;
        let mut tried = Vec::new();
        let mut refused = None;
        let mut transient = None;
        let mut doubt = false;
        for _ in 0..self.addresses.len() {
            let channel = match self.channel().await {
                Ok(channel) => channel,
                Err(why) => {
                    tried.push(format!("{}: {why}", self.addresses[0]));
                    self.next();
                    continue;
                }
            };
            // A change needs time to be written by a quorum and acknowledged.
            let limit = match retry {
                Retry::Idempotent | Retry::UnlessSlow => self.timeout,
                Retry::Deduplicated => self.timeout * CHANGE_TIMEOUT_FACTOR,
            };
            let mut request = Request::new(message());
            request.set_timeout(limit);
            let answer = call(Client::new(channel), request);
            let status = match await_reply(limit, &self.addresses[0], answer).await {
                Ok(answer) => return Ok(answer),
                Err(status) => status,
            };
            if let Some(hint @ (AGAIN | CUT_OFF)) = hint_of(&status) {
                let failure = Failure::new(Exit::NoMajority, status.message()).remedy(
                    "nothing was changed; run `ha-cli status` to see this agent's \
                     view, or try another agent with --address",
                );
                transient = Some((hint == AGAIN, failure));
                self.next();
                continue;
            }
            // tonic reports our own timeout as `Cancelled`. Only a transport error has a source; a
            // status sent by the agent has none.
            let lost = matches!(
                status.code(),
                Code::Unavailable | Code::DeadlineExceeded | Code::Cancelled
            ) || std::error::Error::source(&status).is_some();
            if status.code() == Code::Unauthenticated {
                // The request was not processed. A new user may be known to the leader but not yet
                // to this node.
                refused = Some(refusal(&status));
                self.next();
                continue;
            }
            if !lost {
                return Err(CallError::Fatal(refusal(&status)));
            }
            let timed_out = matches!(status.code(), Code::DeadlineExceeded | Code::Cancelled);
            if timed_out && retry == Retry::UnlessSlow {
                let failure = Failure::new(Exit::Deadline, status.message());
                return Err(CallError::Fatal(failure));
            }
            doubt |= retry == Retry::Deduplicated;
            tried.push(format!("{}: {}", self.addresses[0], status.message()));
            self.next();
        }
        if doubt {
            let message = format!("no agent confirmed the request ({})", tried.join("; "));
            return Err(CallError::InDoubt(in_doubt(message)));
        }
        match (refused, transient) {
            (Some(refused), _) => Err(CallError::Fatal(refused)),
            (None, Some((true, failure))) => Err(CallError::Transient(failure)),
            (None, Some((false, failure))) => Err(CallError::Fatal(failure)),
            (None, None) => Err(CallError::Fatal(self.unreachable(&tried))),
        }
    }

    fn unreachable(&self, tried: &[String]) -> Failure {
        // An agent that has stopped by itself leaves its socket behind.
        let own = ha_os::paths::control_sockets().map(|socket| format!("{LOCAL}{socket}"));
        if self.addresses.iter().all(|address| own.contains(address))
            && let Some(failure) = crate::stopped_agent::must_rejoin(Exit::Unreachable)
        {
            return failure;
        }
        let message = format!("no agent is reachable ({})", tried.join("; "));
        Failure::new(Exit::Unreachable, message).remedy(
            "check that ha-agent is running there, or try another agent with --address or HA_ADDRESS",
        )
    }

    /// Returns the connection to the first address, connecting if necessary.
    async fn channel(&mut self) -> Result<Channel, String> {
        if let Some(channel) = &self.connected {
            return Ok(channel.clone());
        }
        // The connector does the dialling and TLS, so this URI is only a placeholder.
        let endpoint = Endpoint::from_static("http://ha-agent")
            .connect_timeout(self.timeout.min(CONNECT_TIMEOUT))
            .http2_keep_alive_interval(Duration::from_secs(5))
            .keep_alive_timeout(self.timeout);
        let address = self.addresses[0].clone();
        let channel = if let Some(path) = address.strip_prefix(LOCAL) {
            let path = path.to_owned();
            endpoint
                .connect_with_connector(tower::service_fn(move |_| {
                    let connecting = ha_os::ipc::connect(path.clone());
                    async move { connecting.await.map(hyper_util::rt::TokioIo::new) }
                }))
                .await
        } else if let Some(credentials) = self.credentials.clone() {
            let peer_ca = self.peer_ca.clone();
            endpoint
                .connect_with_connector(tower::service_fn(move |_| {
                    connect_tls(address.clone(), credentials.clone(), peer_ca.clone())
                }))
                .await
        } else {
            return Err("a network address requires a credentials file: add --context FILE".into());
        };
        let channel = channel.map_err(|error| tls::cause(&error))?;
        self.connected = Some(channel.clone());
        Ok(channel)
    }

    fn next(&mut self) {
        self.connected = None;
        self.addresses.rotate_left(1);
    }
}

async fn connect_tls(
    address: String,
    credentials: Arc<ClientConfig>,
    peer_ca: Arc<Mutex<Option<Vec<u8>>>>,
) -> io::Result<TokioIo<tls::ClientStream>> {
    let stream = tokio::net::TcpStream::connect(address).await?;
    let stream = tls::connect(stream, None, credentials).await?;
    // A node presents its own certificate followed by that of its CA.
    let authority = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(|chain| chain.get(1))
        .map(|c| c.to_vec());
    *lock(&peer_ca) = authority;
    Ok(TokioIo::new(stream))
}

/// Why a round of attempts produced no reply.
enum CallError {
    /// Nothing was done, and a retry may succeed shortly.
    Transient(Failure),
    /// The change may have been applied; a retry returns its result.
    InDoubt(Failure),
    Fatal(Failure),
}

/// The failure for a change with an unknown outcome.
fn in_doubt(message: String) -> Failure {
    Failure::new(Exit::Unreachable, message)
        .remedy("the change may have been applied: check `ha-cli status` before retrying")
}

/// The machine-readable hint that an agent attaches to a refusal.
fn hint_of(status: &Status) -> Option<&str> {
    status.metadata().get(HINT)?.to_str().ok()
}

/// Awaits a reply with a timeout, and reports on standard error if the agent is slow.
async fn await_reply<A>(
    limit: Duration,
    address: &str,
    answer: impl Future<Output = Result<Response<A>, Status>>,
) -> Result<A, Status> {
    let noted = async {
        let mut answer = std::pin::pin!(answer);
        tokio::select! {
            biased;
            answer = &mut answer => return answer,
            () = tokio::time::sleep(SLOW_REPLY) => note(&format!("waiting for {address} to answer")),
        }
        answer.await
    };
    match tokio::time::timeout(limit, noted).await {
        Ok(answer) => answer.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded(format!(
            "timed out after {limit:?}"
        ))),
    }
}

/// Answers in the agent's place, because gRPC refuses an oversized request before the agent sees it.
fn check_size(request: &impl Message) -> Result<(), Failure> {
    let size = request.encoded_len();
    if size <= REQUEST_MAX {
        return Ok(());
    }
    let why = format!("the input is too large: {size} bytes, at most {REQUEST_MAX} allowed");
    Err(Failure::usage(why).remedy("nothing was changed; check that you named the right files"))
}

/// Maps a gRPC status to an exit code and a remedy.
pub fn refusal(status: &Status) -> Failure {
    let message = status.message();
    match status.code() {
        Code::NotFound => {
            Failure::new(Exit::NotFound, message).remedy("run `ha-cli status` to list the names")
        }
        _ if hint_of(status) == Some(CONFIRM) => Failure {
            confirm: true,
            ..Failure::new(Exit::Refused, message).remedy("use --yes to confirm")
        },
        _ if hint_of(status) == Some(FORCE) => Failure {
            needs_force: true,
            ..Failure::new(Exit::Refused, message)
        },
        Code::Aborted => {
            Failure::new(Exit::Refused, message).remedy("check the current state, then retry")
        }
        Code::FailedPrecondition
        | Code::AlreadyExists
        | Code::PermissionDenied
        | Code::Unauthenticated
        | Code::ResourceExhausted => Failure::new(Exit::Refused, message),
        Code::InvalidArgument => Failure::new(Exit::Usage, message),
        Code::Unimplemented => {
            Failure::new(Exit::Unexpected, "the agent does not support this command").remedy(
                "use the same version of ha-cli and ha-agent: compare `ha-cli --version` \
             with `ha-cli status`",
            )
        }
        code => Failure::new(Exit::Unexpected, format!("{message} ({code:?})"))
            .remedy("check the agent's log and `ha-cli events`"),
    }
}

/// The caller's identity for the event log: `user@machine`.
pub fn caller_identity() -> String {
    // On Windows the agent identifies the account itself, and these variables mean nothing.
    let user = ["SUDO_USER", "USER", "LOGNAME"]
        .iter()
        .filter(|_| !ha_os::WINDOWS)
        .find_map(|name| std::env::var(name).ok());
    let machine = ha_os::machine::hostname()
        .or_else(|| std::env::var("HOSTNAME").ok())
        .unwrap_or_default();
    let user = user.unwrap_or_else(|| match ha_os::WINDOWS {
        true => ha_os::users::name_blocking(ha_os::users::current()),
        false => ha_os::users::current().to_string(),
    });
    match machine.trim() {
        "" => user,
        machine => format!("{user}@{machine}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_codes_map_to_exit_codes() {
        for (status, exit) in [
            (
                Status::failed_precondition("the last usable server"),
                Exit::Refused,
            ),
            (Status::already_exists("name taken"), Exit::Refused),
            (Status::not_found("no such server"), Exit::NotFound),
            (Status::invalid_argument("bad target"), Exit::Usage),
            (Status::internal("oops"), Exit::Unexpected),
        ] {
            let failure = refusal(&status);
            assert_eq!(failure.exit, exit);
            assert!(failure.message.contains(status.message()));
        }
    }
}
