//! The traits through which a node does I/O. The agent implements them with sockets, the kernel and
//! a disk; simulations provide their own.
//!
//! ```text
//!   driver, consensus --> Clock, Tasks, Peers, Prober, LogStore, Addresses
//!   reporter ---------> SelfCheck
//! ```

mod carry_over;

pub use carry_over::CarryOverHost;

use crate::log_store::LogStore;
use ha_core::base::id::{NodeId, ServerId};
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::controller::Stalls;
use ha_core::control::cut_jobs::Job;
use ha_core::control::direct::{DirectFault, DirectProbe, DirectProbeResult};
use ha_core::control::emptying::OpenSession;
use ha_core::control::hooks::NodeDetails;
use ha_core::control::owner_probe::Polling;
use ha_core::control::revert_guard::{Beacon, HistoryReply, HistoryRequest, SegmentProbe};
use ha_core::control::survivor::{SegmentAnswer, SegmentQuery, VipBeacon};
use ha_core::control::tickle::ClientConnection;
use ha_core::control::vip_probe::VipObservation;
use ha_core::control::warm_up::ListenerRecord;
use ha_core::model::check::{CheckResult, Probe, Shortage};
use ha_core::model::{ClusterConfig, PortRange, VirtualIp};
use ha_core::routing::clientip::{ClientIpConfig, ClientIpProblem};
use ha_core::routing::close::CloseReason;
use ha_core::routing::direct::{DirectConnection, DirectPlan, SeenClient, StickyChange};
use ha_core::routing::jobs::LocalTraffic;
use ha_core::routing::refusal::RefusedPorts;
use ha_core::routing::waiting::WaitingJobs;
use ha_core::state::Facts;
use ha_core::state::direct::Link;
use ha_core::state::trust::Credentials;
use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::net::{IpAddr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use thiserror::Error;

/// A boxed future, for use in trait objects.
pub type Boxed<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// The largest accepted peer message in bytes. Snapshots are sent in chunks.
pub const MESSAGE_MAX: usize = 8 << 20;

/// The kinds of request between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Call {
    AppendEntries,
    Vote,
    /// Asks whether an election could succeed, without raising the term.
    PreVote,
    /// Asks the receiver to take over leadership.
    TransferLeader,
    /// Sends the whole state to a node that is far behind.
    InstallSnapshot,
    /// Requests or renews a lease grant. Answered from memory.
    Lease,
    /// Ends a lease grant early. Answered from memory.
    Release,
    /// Passes the leader what a survivor could not commit.
    Merge,
    /// Lists the connections that the sender is finishing after a move of the VIP.
    CarryOver,
    /// Counts the jobs that the receiver forwards to the sender's machine.
    Jobs,
    /// Lists the sender's running jobs, and those that were cut.
    JobList,
    /// Shares what the VIP owner has observed of the servers.
    Evidence,
}

/// Why a call failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum CallError {
    /// The request was not delivered.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// One side found the certificate of the other expired or not yet valid.
    #[error("unreachable: {0}")]
    OutOfDate(String),
    /// The call timed out or the connection broke. The request may have been delivered.
    #[error("no response: {0}")]
    NoAnswer(String),
}

/// The recipient of a call. A different node at the same address does not receive it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CallTarget {
    pub node: NodeId,
    /// The address as `host:port`.
    pub at: String,
}

/// A thread's resource usage so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ThreadUsage {
    /// CPU time.
    pub processor: Duration,
    /// How often it blocked on anything other than a CPU.
    pub slept: u64,
}

/// The node's time source.
pub trait Clock: Send + Sync + 'static {
    /// Time since boot, suspended time included.
    fn now(&self) -> Instant;
    /// The machine's wall-clock time.
    fn wall(&self) -> Timestamp;
    /// The time by which sticky sessions expire. It ignores a short step of the wall clock.
    fn expiry_time(&self) -> Timestamp {
        self.wall()
    }
    /// The calling thread's usage. The default counts all elapsed time as CPU time.
    fn thread_use(&self) -> ThreadUsage {
        ThreadUsage {
            processor: Duration::from_nanos(self.now().0),
            slept: 0,
        }
    }
    fn sleep(&self, duration: Duration) -> Boxed<()>;
    /// Sleeps with a tolerance of 125 ms, for polling tasks. Their wake-ups are coalesced, so that
    /// an idle machine stays idle in between.
    fn rest(&self, duration: Duration) -> Boxed<()> {
        self.sleep(duration)
    }
    /// A timer that is cheaper to reset often than [`Clock::sleep`], if the platform has one.
    fn alarm(&self) -> Option<Box<dyn Alarm>> {
        None
    }
}

/// A reusable timer.
pub trait Alarm: Send {
    /// Ready once the clock reaches `at`. Otherwise schedules a wake-up for `at`, replacing any
    /// earlier one.
    fn poll_at(&mut self, at: Instant, cx: &mut Context<'_>) -> Poll<()>;
}

/// Spawns the node's tasks.
pub trait Tasks: Send + Sync + 'static {
    /// Spawns a task. The name is for logs.
    fn spawn(&self, name: &'static str, task: Boxed<()>);
    /// Spawns a task that may wait for other threads, away from the lease thread.
    fn spawn_background(&self, name: &'static str, task: Boxed<()>) {
        self.spawn(name, task);
    }
    /// Runs a long computation where it delays no task.
    fn spawn_blocking(&self, work: Box<dyn FnOnce() + Send>) {
        work();
    }
}

/// The transport to the other nodes.
pub trait Peers: Send + Sync + 'static {
    /// Calls a peer with the timeout `within`.
    fn call(
        &self,
        to: CallTarget,
        call: Call,
        body: Vec<u8>,
        within: Duration,
    ) -> Boxed<Result<Vec<u8>, CallError>>;
    /// Sends a history request.
    fn history(
        &self,
        to: CallTarget,
        request: HistoryRequest,
        within: Duration,
    ) -> Boxed<Result<HistoryReply, CallError>>;
    /// Sends a beacon once, with a short timeout. The default is for nodes that are on no segment.
    fn send_beacon(&self, _: CallTarget, _: VipBeacon) -> Boxed<()> {
        Box::pin(std::future::ready(()))
    }
}

/// Runs health checks against servers.
pub trait Prober: Send + Sync + 'static {
    /// Checks a server once.
    fn probe(&self, probe: Probe) -> Boxed<CheckResult>;
    /// This machine's TCP listeners, or `None` if they cannot be read.
    fn listeners(&self) -> Boxed<Option<Vec<SocketAddr>>> {
        Box::pin(std::future::ready(None))
    }
    /// Like [`Prober::listeners`], but slower, because it identifies each listener.
    fn identify_listeners(&self) -> Boxed<Option<ListenerRecord>> {
        Box::pin(std::future::ready(None))
    }
    /// The last record that an agent has saved since this machine's boot.
    fn saved_listeners(&self) -> Boxed<Option<ListenerRecord>> {
        Box::pin(std::future::ready(None))
    }
    /// Keeps the previous record if the write fails.
    fn save_listeners(&self, _: ListenerRecord) -> Boxed<()> {
        Box::pin(std::future::ready(()))
    }
    /// Tests whether this machine could open a connection, without reaching any application.
    fn shortage(&self) -> Boxed<Option<Shortage>> {
        Box::pin(std::future::ready(None))
    }
    /// Keeps this process from using these ports as source ports. Called on each change.
    fn reserve_ports(&self, _: BTreeSet<u16>) {}
    /// Names the fault if this machine has lost the IP address of `listen`.
    fn lost_address(&self, _listen: SocketAddr) -> Option<String> {
        None
    }
    /// Completes when local state that probes depend on has changed. Never completes if that cannot
    /// be detected.
    fn changed(&self) -> Boxed<()> {
        Box::pin(std::future::pending())
    }
}

/// All I/O interfaces of one node.
#[derive(Clone)]
pub struct Environment {
    pub clock: Arc<dyn Clock>,
    pub tasks: Arc<dyn Tasks>,
    pub peers: Arc<dyn Peers>,
    pub prober: Arc<dyn Prober>,
    pub store: Arc<dyn LogStore>,
    pub addresses: Arc<dyn Addresses>,
}

/// Manages the virtual IPs on one node. Only [`Addresses::taken`] blocks.
pub trait Addresses: Send + Sync + 'static {
    /// Sets the managed addresses and the ports that go to the proxy. Called on each change.
    fn configure(&self, virtual_ips: &[VirtualIp], intercepted: &[InterceptedPorts]);
    /// Finds IP address conflicts for addresses that are not managed yet, on this machine or its
    /// segment. Returns names and descriptions. Blocks for up to about a second, so it must not be
    /// called from an async task.
    fn taken(&self, _virtual_ips: &[VirtualIp]) -> Vec<(String, String)> {
        Vec::new()
    }
    /// Owns the addresses until `until`. The first call after a release acquires them; later calls
    /// renew. `look_first` probes for a conflict first: no member can own the addresses, so any
    /// machine that responds is foreign.
    fn hold(&self, until: Instant, look_first: bool);
    /// Releases the addresses and calls `done` once this node no longer responds on them.
    fn release(&self, why: ReleaseReason, done: Box<dyn FnOnce() + Send>);
    /// Sets the ports that refuse new connections. Called on each change.
    fn refuse(&self, _: &RefusedPorts) {}
    /// Sends gratuitous ARP (or its IPv6 equivalent) again.
    fn announce(&self);
    /// Probes the segment for the virtual IPs, and `neighbours` for signs of life. The default is
    /// for addresses that are on no segment.
    fn survey(&self, _neighbours: Vec<IpAddr>) -> Boxed<SegmentProbe> {
        Box::pin(std::future::ready(SegmentProbe::NoSegment))
    }
    /// Sends a beacon to the other members on the segment.
    fn broadcast(&self, _: Beacon) {}
    /// Probes the segment of the virtual IPs. Two queries may overlap.
    fn query_segment(&self, _: SegmentQuery) -> Boxed<SegmentAnswer> {
        Box::pin(std::future::ready(SegmentAnswer::default()))
    }
    /// Tells the other members on the segment who answers for the virtual IPs.
    fn send_beacon(&self, _: VipBeacon) {}
    /// Sets whether a member may serve without quorum, so that its claim is no address conflict.
    fn expect_survivors(&self, _: bool) {}
    /// Why the node is ineligible, if no `gateway` of its agent.toml answers.
    fn lost_gateway(&self) -> Option<String> {
        None
    }
    /// The last argument of [`Addresses::remember_gateway`], even from before a boot.
    fn knows_gateway(&self) -> bool {
        false
    }
    /// Stores whether a gateway answers this machine. Must not block.
    fn remember_gateway(&self, _: bool) {}
    /// Describes the fence that enforces the lease independently of the agent.
    fn fence(&self) -> String;
    /// Whether every interface with a VIP lacks its carrier. Must not block.
    fn is_unplugged(&self) -> bool {
        false
    }
    /// Why this node's `vip` mode cannot serve the configuration, with the remedy.
    fn cannot_serve(&self, _: &ClusterConfig) -> Option<String> {
        None
    }
    /// The shortest failover timeout that the fence can enforce.
    fn fence_minimum(&self) -> Duration {
        Duration::ZERO
    }
    /// Sets which servers see client addresses, and which nodes connect to them. Called on each
    /// change.
    fn show_clients(&self, _: &ClientIpConfig) {}
    /// Why servers on this machine cannot see client addresses, if they cannot.
    fn lacks_for_clientip(&self) -> Option<ClientIpProblem> {
        None
    }
    /// The node's interface for direct mode.
    ///
    /// # Errors
    /// Why the node can never forward or accept packets. The result never changes.
    fn forwarding(&self) -> Result<Arc<dyn Forwarding>, ForwardingUnsupported> {
        Err(ForwardingUnsupported::NoKernelAddresses)
    }
}

/// Why a node can never forward or accept packets. Each text is a clause about the node.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ForwardingUnsupported {
    #[error("it is a witness")]
    Witness,
    #[error("it runs Windows, and only Linux can forward packets")]
    Windows,
    #[error(
        "it has `vip = \"{0}\"` in agent.toml, and only `vip = \"kernel\"` can forward packets"
    )]
    VipMode(&'static str),
    #[error("it does not manage addresses in the kernel")]
    NoKernelAddresses,
    /// The platform's description of what the machine lacks.
    #[error("{0}")]
    Platform(String),
}

/// Why a call of [`Forwarding`] failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ForwardingError {
    #[error("the agent has too many requests for direct mode in its queue: try again")]
    Busy,
    #[error("a request for direct mode did not finish: see the agent's log")]
    Aborted,
    #[error("the node no longer belongs to the cluster")]
    Retired,
    /// The platform's description of a failed request to the kernel.
    #[error("{0}")]
    Kernel(String),
}

/// The kernel's part in direct mode. The rules outlive the agent, so that the local servers keep
/// their connections. No method blocks.
pub trait Forwarding: Send + Sync + 'static {
    /// A counter that rises while an install makes progress.
    fn progress(&self) -> u64 {
        0
    }
    /// Replaces the rules atomically, and completes once packets follow them. `sticky` is applied
    /// to the sticky sessions of the earlier calls; the first call replaces those of an earlier
    /// run. After an error, the implementation keeps both and tries again at the next call.
    ///
    /// Connections on ports that the node no longer accepts are reset first.
    fn install(
        &self,
        plan: Arc<DirectPlan>,
        sticky: Vec<StickyChange>,
    ) -> Boxed<Result<(), ForwardingError>>;
    /// This node's link for each virtual IP of the last plan.
    fn links(&self) -> Vec<Link>;
    /// Why the last plan is not in effect, for example after `nft flush ruleset`, until the
    /// implementation has restored it.
    fn problem(&self) -> Option<String>;
    /// Why the new or changed frontends of the last plan are not in effect, while the others are.
    fn omission(&self) -> Option<String> {
        None
    }
    /// The clients that the kernel has recorded and not yet forgotten.
    fn seen_clients(&self) -> Boxed<Result<Vec<SeenClient>, ForwardingError>>;
    /// The local connections on the direct ports of the last plan, including those in their
    /// handshake and excluding those that only wait for their timers.
    fn connections(&self) -> Boxed<Result<Vec<DirectConnection>, ForwardingError>>;
    /// Resets connections at both ends. Returns how many still existed.
    fn reset(&self, connections: Vec<DirectConnection>) -> Boxed<Result<usize, ForwardingError>>;
    /// By backend, why clients fail on this node's server although the rules are in effect.
    fn faults(&self) -> Boxed<Result<BTreeMap<String, DirectFault>, ForwardingError>> {
        Box::pin(std::future::ready(Ok(BTreeMap::new())))
    }
    /// Probes a server. Completes within about a second.
    fn probe(&self, probe: DirectProbe) -> Boxed<DirectProbeResult>;
}

/// The machine's own health, apart from server checks. Polled several times per second and reported
/// to the leader. No method may block.
pub trait SelfCheck: Send + Sync + 'static {
    /// The data plane's fault, if any. The implementation enforces a timeout.
    fn data_plane(&self) -> Boxed<Option<String>>;
    /// Why this node cannot own the virtual IPs at present, if it cannot.
    fn obstacle(&self) -> Option<String>;
    /// Whether this is a server with `vip = "none"`.
    fn never_owns_vip(&self) -> bool {
        false
    }
    /// The state of the disk with the Raft log. The call must not wait for that disk.
    fn disk(&self) -> DiskHealth {
        DiskHealth::default()
    }
    /// Whether a new process could use that disk. The node asks repeatedly after its log has failed.
    fn can_restart(&self) -> bool {
        true
    }
    /// Whether this node answers for the virtual IPs.
    fn owns_vip(&self) -> bool {
        false
    }
    /// `None` if this node cannot carry connections over a move. The node asks once, at its start.
    fn carry_over(&self) -> Option<Arc<dyn CarryOverHost>> {
        None
    }
    /// Sessions and queued clients by server, including those of [`CarryOverHost::pass_on`].
    fn sessions(&self) -> BTreeMap<ServerId, u32>;
    /// The TCP sessions of this node's proxy. A session counts as a job until it has been reviewed,
    /// which the first call brings about. Blocks.
    fn open_sessions(&self) -> Vec<OpenSession> {
        Vec::new()
    }
    /// Closes those of the sessions that are still idle. Blocks.
    fn close_idle(&self, _: &BTreeSet<ClientConnection>) {}
    /// The documents that the proxy is delivering, up to the limit of one list.
    fn running_jobs(&self) -> Vec<Job> {
        Vec::new()
    }
    /// The documents whose session has ended unfinished since the last call.
    fn take_ended_jobs(&self) -> Vec<(Job, CloseReason)> {
        Vec::new()
    }
    /// The jobs that wait in the proxy, by the address to which they were sent.
    fn waiting_jobs(&self) -> BTreeMap<SocketAddr, WaitingJobs> {
        BTreeMap::new()
    }
    /// The connections to the local ports of the virtual IPs, with their traffic. Blocks.
    fn local_connections(&self, _facts: &Facts) -> Vec<(ClientConnection, Option<LocalTraffic>)> {
        Vec::new()
    }
    /// The node's trusted CAs and its own certificate.
    fn credentials(&self) -> Credentials;
    /// A warning about this node's backups, or an empty string.
    fn backup(&self) -> String {
        String::new()
    }
    /// The results of the node's probes of the virtual IPs.
    fn vip_probe(&self) -> VipObservation {
        VipObservation::default()
    }
    /// Whether an outer balancer polls this node.
    fn owner_probe(&self) -> Polling {
        Polling::Off
    }
    /// When this machine was paused.
    fn stalls(&self) -> Stalls {
        Stalls::default()
    }
    /// The node's labels and the state of its hooks and actions.
    fn details(&self) -> NodeDetails {
        NodeDetails::default()
    }
    /// Why packet mode drops frames, with the remedy.
    fn adapter_fault(&self) -> Option<String> {
        None
    }
    /// Which session records are being lost and why, or an empty string.
    fn unwritten(&self) -> String {
        String::new()
    }
    /// The number of the last erasure applied to the connection history. `u64::MAX` if the node
    /// keeps no history.
    fn erased(&self) -> u64 {
        u64::MAX
    }
}

/// The state of the disk with the Raft log. The default is a healthy disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskHealth {
    /// The problem and its remedy, which may be only an early warning.
    pub problem: Option<String>,
    /// The disk is full, stalled or has failed.
    pub cannot_write: bool,
    /// Its flushes are slow enough to delay an election.
    pub is_slow: bool,
}

/// Why the addresses are released.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseReason {
    /// Another node takes over at once. Connection attempts that still arrive here are forwarded to
    /// it.
    Handover,
    /// The ownership has ended, and the sessions end with it.
    Ended,
    /// The lease is lost, and the sessions wait for this node to regain it.
    Paused,
    /// Like `Handover`, but the TCP sessions continue. See [`CarryOverHost`].
    Finish,
}

/// Ports of one virtual IP that the proxy accepts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InterceptedPorts {
    pub address: IpAddr,
    pub ports: Vec<PortRange>,
}
