//! The controller's inputs.

use super::{HandoverReason, ObstacleKind, SharedEvidence};
use crate::base::id::{NodeId, ServerId};
use crate::base::text::truncate_words;
use crate::base::time::{Instant, Timestamp};
use crate::base::version::VersionRange;
use crate::control::direct::{DirectProbeResult, DirectReport};
use crate::control::emptying::Emptied;
use crate::control::hooks::NodeDetails;
use crate::control::lease::{Lease, LeaseRefusal, VoterSets};
use crate::control::owner_probe::Polling;
use crate::control::revert_guard::SegmentProbe;
use crate::control::survivor::{BeaconKind, PathFaults, SegmentFault, SegmentRole};
use crate::control::survivor::{Round, SegmentAnswer, VipBeacon};
use crate::control::vip_check::ApplicationPhase;
use crate::control::vip_probe::VipObservation;
use crate::control::warm_up::Warmth;
use crate::model::TimersReport;
use crate::model::check::{CheckResult, HealthReason};
use crate::routing::connects::Connect;
use crate::routing::refusal::ServerPorts;
use crate::routing::replies::Exchange;
use crate::routing::waiting::WaitingJobs;
use crate::state::Facts;
use crate::state::trust::Credentials;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RaftRole {
    /// Replicates the log without a vote.
    Learner,
    #[default]
    Follower,
    Candidate,
    Leader,
}

/// The status reported by the Raft library.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    pub role: RaftRole,
    pub term: u64,
    /// The current leader, if known.
    pub leader: Option<NodeId>,
    /// The effective membership; two sets while it is joint.
    pub voters: VoterSets,
    /// Members without a vote.
    pub learners: BTreeSet<NodeId>,
    /// The peer address of each node.
    pub addresses: BTreeMap<NodeId, String>,
    /// The term of the newest applied entry.
    pub applied_term: u64,
    /// Index of the newest entry in this node's log.
    pub last_log: u64,
    /// Index of the last committed entry.
    pub committed: u64,
    /// On the leader, the index of the last entry replicated to each node.
    pub matched: BTreeMap<NodeId, u64>,
}

impl RaftStatus {
    /// Whether `node` is a voter, in either half of a joint membership.
    pub fn votes(&self, node: NodeId) -> bool {
        self.voters.iter().any(|set| set.contains(&node))
    }

    /// Whether `node` is a voter both before and after any pending membership change.
    pub fn votes_throughout(&self, node: NodeId) -> bool {
        self.voters.iter().all(|set| set.contains(&node))
    }
}

/// The status that a node sends with each `Lease` reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct NodeReport {
    /// The node can own the VIP: its proxy accepts, its interface has carrier, and it is not a
    /// witness.
    pub eligible: bool,
    /// For people. No decision may depend on it.
    pub why_not: String,
    pub obstacle: ObstacleKind,
    /// The fence that enforces its lease.
    pub fence: String,
    /// Local servers that its checks find down, with the reason.
    pub down: BTreeMap<ServerId, HealthReason>,
    /// Local servers whose last probe failed, so that the leader can check them early.
    pub failing: BTreeSet<ServerId>,
    /// The configuration version that its checks use.
    pub config_version: u64,
    /// The CAs that it trusts and the issuer of its certificate.
    pub credentials: Credentials,
    /// The agent's version, or empty if it is not reported.
    pub agent_version: String,
    /// The record versions that its agent reads and writes.
    #[serde(rename = "speaks")]
    pub record_versions: VersionRange,
    /// The check kinds that its agent supports.
    pub checks: BTreeSet<String>,
    /// Pauses of its machine.
    pub stalls: Stalls,
    /// Voters that do not answer its pings.
    pub unheard: BTreeSet<NodeId>,
    /// Why its local servers cannot see client addresses (`source = "clientip"`), or empty.
    pub clientip: String,
    /// Its labels and the status of its hooks, actions and cross-checks.
    #[serde(rename = "said")]
    pub details: NodeDetails,
    /// A warning about its scheduled backups, or empty.
    pub backup: String,
    /// Why it cannot write its connection history or session log, or empty.
    pub unwritten: String,
    /// The number of the last erasure that it has applied to its connection history.
    pub erased: u64,
    /// The results of its probes of the VIP.
    pub vip_probe: VipObservation,
    pub direct: DirectReport,
    /// What is wrong with its disk or its files, or empty.
    pub disk: String,
    /// Its disk is full, failed or stalled, so that it may be unable to vote or to store an entry.
    pub cannot_write: bool,
    pub timers: Option<TimersReport>,
    /// Why it cannot rely on the segment of the VIPs, while survivors are possible.
    pub segment_fault: Option<SegmentFault>,
    /// What its tests as a standby have found.
    pub paths: PathFaults,
    /// Why it drops frames in packet mode, or empty.
    pub adapter: String,
    pub application: ApplicationPhase,
    /// What it knows of its local servers that have a `warmup`.
    pub warmth: BTreeMap<ServerId, Warmth>,
    /// The results of its own probes, while it is a survivor.
    pub verdicts: BTreeMap<ServerId, SurvivorVerdict>,
    /// Its agent has begun a clean stop.
    pub is_stopping: bool,
    /// Its only obstacle is that it cannot open connections. The open ones still work.
    pub lacks_sockets: bool,
    /// The forwarded ports of its servers that have lost their listener.
    pub closed_ports: ServerPorts,
    /// The other forwarded ports that have no listener, and refuse its own connect.
    pub absent_ports: ServerPorts,
    /// The forwarded ports that have a listener, and are not yet in [`Facts::working_ports`].
    pub new_ports: ServerPorts,
    /// The jobs that wait in its proxy, by the address to which they were sent.
    pub waiting_jobs: BTreeMap<SocketAddr, WaitingJobs>,
    /// Its `vip` mode can carry connections over a move, and its proxy and network work.
    pub can_carry_over: bool,
    /// Whether an outer balancer polls it.
    pub owner_probe: Polling,
    /// Its machine is about to shut down.
    pub is_shutting_down: bool,
    /// Its flushes are slow enough to delay an election.
    pub has_slow_disk: bool,
}

/// A server's health, which a survivor cannot commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum SurvivorVerdict {
    Up,
    Warming,
    Down,
}

/// The part of a report that concerns servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServersReport {
    down: BTreeMap<ServerId, HealthReason>,
    failing: BTreeSet<ServerId>,
    warmth: BTreeMap<ServerId, Warmth>,
    config_version: u64,
}

impl ServersReport {
    pub(super) fn is_of(&self, report: &NodeReport) -> bool {
        self.down == report.down
            && self.failing == report.failing
            && self.warmth == report.warmth
            && self.config_version == report.config_version
    }

    pub(super) fn of(report: &NodeReport) -> ServersReport {
        ServersReport {
            down: report.down.clone(),
            failing: report.failing.clone(),
            warmth: report.warmth.clone(),
            config_version: report.config_version,
        }
    }
}

/// Pauses of a machine since its agent started, such as a VM snapshot, a live migration, a suspend
/// or CPU starvation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Stalls {
    pub count: u32,
    /// When the last pause ended.
    pub last_at: Timestamp,
    /// Length of the last pause.
    pub last_for: Duration,
}

/// Limit on the characters in a report's text and on the entries in its sets.
const FIELD_MAX: usize = 256;

impl NodeReport {
    /// Truncates a report from an untrusted sender to the size limits.
    #[must_use]
    pub fn bounded(mut self) -> Self {
        for text in [
            &mut self.why_not,
            &mut self.fence,
            &mut self.agent_version,
            &mut self.clientip,
            &mut self.backup,
            &mut self.unwritten,
            &mut self.disk,
            &mut self.adapter,
        ] {
            truncate_words(text, FIELD_MAX);
        }
        let short = |kind: &String| kind.len() <= FIELD_MAX;
        self.checks = self
            .checks
            .into_iter()
            .filter(short)
            .take(FIELD_MAX)
            .collect();
        for text in self.down.values_mut().flat_map(HealthReason::texts) {
            truncate_words(text, FIELD_MAX);
        }
        self.details = self.details.bounded();
        self.vip_probe = self.vip_probe.bounded();
        self.direct = self.direct.bounded();
        for list in [
            &mut self.closed_ports,
            &mut self.absent_ports,
            &mut self.new_ports,
        ] {
            let mut room = FIELD_MAX;
            list.retain(|_, ports| {
                let fits = (1..=room).contains(&ports.len());
                if fits {
                    room -= ports.len();
                }
                fits
            });
        }
        self.waiting_jobs = self.waiting_jobs.into_iter().take(FIELD_MAX).collect();
        while self.unheard.len() > FIELD_MAX {
            self.unheard.pop_last();
        }
        self
    }
}

/// An input to the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Tick,
    Raft(RaftStatus),
    /// The replicated state changed.
    Applied(Arc<Facts>),
    /// A voter (this node included) answered a `Lease`.
    LeaseAnswered {
        from: NodeId,
        /// The request that was answered.
        lease: Lease,
        /// Whether the lease was granted.
        result: Result<(), LeaseRefusal>,
        /// Senders reuse the `Arc` while the report is unchanged, because it is compared by
        /// pointer.
        report: Arc<NodeReport>,
    },
    /// A node acknowledged a `Release`.
    ReleaseAnswered {
        from: NodeId,
        /// The request that was answered.
        release: Lease,
    },
    /// The VIP has been released, as requested by [`super::Action::Drop`].
    Dropped {
        /// The number of the [`super::Action::Drop`].
        number: u64,
    },
    /// This node granted another node's `Lease`.
    LeaseGranted {
        to: NodeId,
    },
    /// The leader of `term` sent `Release`. Only the recorded reason of a takeover depends on it.
    Released {
        by: NodeId,
        term: u64,
    },
    /// An authenticated beacon has arrived.
    Beacon {
        beacon: VipBeacon,
        /// When its frame was read, or `None` if it came over the peer port.
        on_segment: Option<Instant>,
    },
    /// A query of the VIPs' segment has finished.
    SegmentAnswered {
        round: Round,
        answer: SegmentAnswer,
    },
    /// A survey of that segment has finished.
    Surveyed {
        began: Instant,
        result: SegmentProbe,
    },
    /// A probe has finished.
    Checked {
        server: ServerId,
        purpose: CheckPurpose,
        result: CheckResult,
    },
    /// A probe of direct mode has finished.
    DirectProbed {
        server: ServerId,
        result: DirectProbeResult,
    },
    /// Client traffic failed to connect to a server.
    ConnectFailed(ServerId),
    /// Client traffic connected to a server again.
    ConnectWorked(ServerId),
    /// A sample of the connects to one port. Unlike the two above, it affects no verdict.
    ClientConnect(Connect),
    /// A server has answered a client, or has failed to.
    Exchange(Exchange),
    /// Since when a check of the virtual IPs has failed on this node, if it does. This is no verdict.
    VipCheckFailing(Option<Instant>),
    /// A session received a packet from a server whose probes fail.
    ServerHeard {
        server: ServerId,
        at: Instant,
    },
    /// The VIP owner has replied to this former owner that these servers seem dead.
    DeadServers(BTreeSet<ServerId>),
    /// The VIP owner has sent its evidence, or a standby that of an earlier owner.
    SharedEvidence(Arc<SharedEvidence>),
    /// This node's own report.
    Own(Arc<NodeReport>),
    /// Sessions per server, including those that former owners are finishing.
    Sessions(BTreeMap<ServerId, u32>),
    /// The nodes that are finishing sessions from before a move. It precedes [`Event::Sessions`].
    FormerOwners(BTreeSet<NodeId>),
    /// What a patch, a window or a rolling restart no longer has to wait for.
    Emptied(Emptied),
    /// The connections to the local ports have just been counted. `None`: they are unknown.
    LocalConnections(Option<u32>),
    /// The machine's administrator lets this node serve without an answer of the gateway.
    ForgetGateway,
    /// A request to transfer leadership.
    MoveLeader {
        /// The target, or `None` for the best successor.
        to: Option<NodeId>,
        reason: HandoverReason,
    },
}

impl Event {
    /// The event's name in logs.
    pub const fn word(&self) -> &'static str {
        match self {
            Event::Tick => "tick",
            Event::Raft(_) => "consensus",
            Event::Applied(_) => "applied",
            Event::LeaseAnswered { .. } => "lease answered",
            Event::ReleaseAnswered { .. } => "release answered",
            Event::Dropped { .. } => "dropped",
            Event::LeaseGranted { .. } => "promised",
            Event::Released { .. } => "released",
            Event::Beacon { .. } => "beacon",
            Event::SegmentAnswered { .. } => "segment answered",
            Event::Surveyed { .. } => "surveyed",
            Event::Checked { .. } => "checked",
            Event::DirectProbed { .. } => "direct probe",
            Event::ConnectFailed(_) => "connect failed",
            Event::ConnectWorked(_) => "connect worked",
            Event::ClientConnect(_) => "client connect",
            Event::Exchange(_) => "exchange",
            Event::VipCheckFailing(_) => "VIP check failing",
            Event::ServerHeard { .. } => "server heard",
            Event::DeadServers(_) => "dead servers",
            Event::SharedEvidence(_) => "shared evidence",
            Event::Own(_) => "own report",
            Event::Sessions(_) => "sessions",
            Event::FormerOwners(_) => "former owners",
            Event::Emptied(_) => "emptied",
            Event::LocalConnections(_) => "local connections",
            Event::ForgetGateway => "forget gateway",
            Event::MoveLeader { .. } => "leadership transfer",
        }
    }

    /// The node that may own the VIPs, as this event shows.
    pub const fn possible_owner(&self) -> Option<NodeId> {
        match self {
            Event::LeaseGranted { to } => Some(*to),
            Event::Beacon { beacon, .. } => match beacon.kind {
                BeaconKind::Role(SegmentRole::Owner | SegmentRole::Survivor) => Some(beacon.node),
                _ => None,
            },
            _ => None,
        }
    }

    /// The survivor that has handed the VIPs over, as this event shows.
    pub const fn released_survivor(&self) -> Option<NodeId> {
        match self {
            Event::Beacon { beacon, .. } if matches!(beacon.kind, BeaconKind::ReleasedTo(_)) => {
                Some(beacon.node)
            }
            _ => None,
        }
    }

    /// The node that this event shows to be running, while this node holds the VIPs.
    pub const fn sender(&self) -> Option<NodeId> {
        match self {
            Event::LeaseAnswered { from, .. } => Some(*from),
            Event::Beacon { beacon, .. } => Some(beacon.node),
            _ => None,
        }
    }
}

/// Why a server is probed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckPurpose {
    /// The regular health check.
    Scheduled,
    /// The server's node is unreachable.
    Suspicion,
    /// HAProxy's `agent-check`.
    AgentCheck,
    /// This port has failed, and may be open again. The result affects no verdict.
    Port(u16),
    /// A failed check is repeated, because the next one is far off. The result affects no verdict.
    Repeat,
}
