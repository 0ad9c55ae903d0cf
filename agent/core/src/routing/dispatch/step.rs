//! The steps of a dispatch, their results and their inputs.

use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::model::SendProxy;
use crate::routing::balance::{Loads, RoundRobinStates};
use crate::routing::close::CloseReason;
use crate::routing::listeners::Listening;
use crate::routing::view::View;
use crate::routing::waiters::Queue;
use crate::state::stick::{StickEntry, StickKey};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// How long the first byte waits for a new binding to commit, counted from the proposal.
pub const COMMIT_WAIT: Duration = Duration::from_millis(200);

/// The next operation for a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Wait until the earlier binding commits or times out, then report [`StepResult::Settled`].
    Settle,
    /// Propose a binding and report [`StepResult::Bound`]. The commit is awaited later.
    Bind {
        key: StickKey,
        proposal: StickEntry,
        /// Whether a recently committed binding may be returned instead.
        remembered: RecentBinding,
    },
    /// Propose a binding's new use time and report [`StepResult::Refreshed`]. The commit is awaited
    /// as for a new binding. Otherwise the next VIP owner could expire the binding too early.
    Refresh(StickKey, StickEntry),
    /// Release any connection and slot, and take a slot of this server without queueing. Report
    /// [`StepResult::GotSlot`], [`StepResult::SlotTaken`] or [`StepResult::ServerChanged`].
    Reserve(ServerId),
    /// Release any connection and slot, and acquire a slot. Report [`StepResult::GotSlot`],
    /// [`StepResult::QueueFull`], [`StepResult::ServerChanged`] or [`StepResult::QueueTimeout`].
    Wait(QueueRequest),
    /// Connect and report [`StepResult::Connected`]. On failure, release the slot and report
    /// [`StepResult::ConnectFailed`], [`StepResult::ConnectTimedOut`],
    /// [`StepResult::NotListening`], [`StepResult::NoPortLeft`] or [`StepResult::ServerChanged`].
    Connect {
        server: ServerId,
        address: SocketAddr,
        /// The source address, or `None` for this node's own.
        source: Option<IpAddr>,
        /// The connect timeout.
        within: Duration,
        ask_agent: AskAgent,
    },
    /// Sleep until this long after the failure, then report [`StepResult::Paused`].
    Pause(Duration),
    /// Wait up to [`COMMIT_WAIT`] for the binding to commit. Report [`StepResult::Committed`] or
    /// [`StepResult::Uncommitted`].
    Commit,
    /// Forward the traffic. For UDP, report [`StepResult::ConnectFailed`] if the server proves
    /// unreachable before its first reply.
    Forward(Forward),
    GiveUp(CloseReason),
}

/// When a connect asks the server's agent whether the application is listening.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AskAgent {
    /// The session could not go to another server.
    Never,
    /// A refusal sends the session to another server anyway.
    IfSlow,
    /// The client is tied to this server.
    IfSlowOrRefused,
}

impl AskAgent {
    /// Whether the answer makes the result [`StepResult::NotListening`]. A sticky client waits for a
    /// single port, because it may have sessions on the others.
    pub fn gives_up_at(self, answer: Listening) -> bool {
        match self {
            AskAgent::Never => false,
            AskAgent::IfSlow => answer != Listening::Possibly,
            AskAgent::IfSlowOrRefused => answer == Listening::OnNoPort,
        }
    }
}

/// How a binding request treats a binding that was committed a moment ago.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecentBinding {
    /// Return it, because another session of the client has just chosen a server.
    Reuse,
    /// Replace it with the proposal.
    Replace,
    /// Replace it only if it names this silent server, and then even if it is still pending.
    Leave(ServerId),
}

/// A request for a slot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueRequest {
    pub queue: Queue,
    /// The limit of a server's queue, or 0 for none. The backend's queue has no limit of its own.
    pub longest: u32,
    /// The queue timeout.
    pub within: Duration,
}

/// The parameters for forwarding a connected session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Forward {
    pub server: ServerId,
    /// Client inactivity timeout. Zero disables it.
    pub client_timeout: Duration,
    /// Server inactivity timeout. Zero disables it.
    pub server_timeout: Duration,
    /// Replaces `client_timeout` after a half-close, unless it is zero.
    pub client_fin_timeout: Duration,
    /// Replaces `server_timeout` after a half-close, unless it is zero.
    pub server_fin_timeout: Duration,
    /// Idle time before TCP keepalive probes to the client. Zero disables them.
    pub client_keepalive: Duration,
    /// Idle time before TCP keepalive probes to the server. Zero disables them.
    pub server_keepalive: Duration,
    pub binding: BindingState,
    /// The PROXY header to send to the server first.
    pub send_proxy: SendProxy,
    /// In HTTP mode, close the server connection after each response.
    pub server_close: bool,
    /// The server's port, if its [replies](crate::routing::replies) are watched.
    pub watched_port: Option<u16>,
    /// The session tries a hung server, or another in place of one. After a reply, bind the client by
    /// [`binding_after_trial`](super::binding_after_trial).
    pub is_trial: bool,
}

impl Forward {
    /// The parameters of a UDP flow, which has no half-close and ends when both directions are
    /// idle.
    pub(super) const fn of_flow(
        server: ServerId,
        silence: Duration,
        binding: BindingState,
    ) -> Forward {
        Forward {
            server,
            client_timeout: silence,
            server_timeout: silence,
            client_fin_timeout: Duration::ZERO,
            server_fin_timeout: Duration::ZERO,
            client_keepalive: Duration::ZERO,
            server_keepalive: Duration::ZERO,
            binding,
            send_proxy: SendProxy::Off,
            server_close: false,
            watched_port: None,
            is_trial: false,
        }
    }
}

/// The state of a session's binding when its first byte is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BindingState {
    /// Nothing was proposed: the binding already existed, or the backend has no persistence.
    AsBefore,
    /// A new or refreshed binding was committed.
    Committed,
    /// The commit was not awaited (`mode = "async"`).
    NotAwaited,
    /// The binding was not committed in time. Availability takes priority.
    Uncommitted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepResult {
    /// The first input of a new session.
    Arrived,
    Settled,
    /// The client's binding: the proposed one, or that of another of its sessions.
    Bound(StickEntry),
    Refreshed,
    /// The session holds a slot on this server.
    GotSlot(ServerId),
    /// Another session has taken the server's last slot since the choice.
    SlotTaken,
    QueueFull,
    /// The server stopped accepting this session while it was queued or connecting.
    ServerChanged,
    QueueTimeout,
    Connected,
    /// The server refused the connection or was unreachable.
    ConnectFailed,
    ConnectTimedOut,
    /// The server's agent reports that the application has stopped listening on the port.
    NotListening,
    /// This machine has no free source port for the server. The server is not at fault, and another
    /// may work.
    NoPortLeft,
    Paused,
    /// The binding is committed.
    Committed,
    /// The binding may or may not be committed.
    Uncommitted,
}

/// The inputs of a dispatch decision.
pub struct DispatchContext<'a> {
    pub view: &'a View,
    /// The timestamp for new bindings.
    pub now: Timestamp,
    pub turns: &'a mut RoundRobinStates,
    pub loads: &'a mut dyn Loads,
    /// Bindings that are not yet in the view.
    pub pending: &'a dyn PendingBindings,
}

/// Implemented by the component that proposes bindings.
pub trait PendingBindings {
    /// Whether the client has a proposed binding that is not yet committed. It will supersede the
    /// one in the view.
    fn is_under_way(&self, key: &StickKey) -> bool;

    /// Reports a new session before it looks for its binding. A rebalancing then either leaves the
    /// client alone, or has already made its move pending.
    fn note_arrival(&self, _client: IpAddr) {}

    /// Whether bindings stay on this node, because it serves without quorum.
    fn is_survivor(&self) -> bool {
        false
    }
}
