//! The commands in the Raft log and their results.

mod rejection;

pub use rejection::Rejection;

use super::Facts;
use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::network::Network;
use crate::base::time::Timestamp;
use crate::base::version::{RecordVersion, VersionRange};
use crate::model::check::{AgentCheckState, HealthReason};
use crate::model::{AdminState, ClusterConfig, Member, StickyPolicy, Timing};
use crate::state::direct::DirectTable;
use crate::state::events::typed::TypedEvent;
use crate::state::failover_report::{FailoverTimeline, SurvivorTakeover};
use crate::state::hooks::HookCommand;
use crate::state::incidents::IncidentCommand;
use crate::state::labels::NodeLabels;
use crate::state::notify::NotifyStep;
use crate::state::rebalancing::{RebalanceEnd, RebalanceOrder};
use crate::state::request::Request;
use crate::state::restarts::RestartStep;
use crate::state::stick::{StickEntry, StickKey};
use crate::state::timing::Retiming;
use crate::state::trust::{JoinTicket, TrustCommand};
use crate::state::{MaintenancePlan, Weight};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// A command with its proposal time, which is the state machine's only clock.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StampedCommand {
    /// The proposer's wall-clock time.
    pub at: Timestamp,
    /// The requesting user, or empty for the cluster itself.
    pub by: String,
    pub command: Command,
    /// The user request that this command is an attempt at. `None` for the cluster's own commands.
    pub request: Option<Request>,
}

impl Command {
    /// Stamps a command that belongs to no user request.
    pub fn stamp(self, at: Timestamp, by: &str) -> StampedCommand {
        StampedCommand {
            at,
            by: by.to_owned(),
            command: self,
            request: None,
        }
    }
}

impl fmt::Display for StampedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.command)
    }
}

/// Everything that can change the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Command {
    /// The first entry of a new cluster.
    Found {
        cluster_id: NodeId,
        timing: Timing,
        /// The initial record version: the newest that the first node supports.
        version: RecordVersion,
    },
    /// The first entry of a cluster restored from a backup.
    #[serde(skip)]
    Restore {
        /// The state in the backup.
        facts: Box<Facts>,
        /// The first node, which has a new id.
        member: Member,
    },
    /// The first entry of a cluster that one node recovers after all others are lost. All state is
    /// preserved. The bindings follow in later entries.
    #[serde(skip)]
    Recover {
        /// The state on that node.
        facts: Box<Facts>,
        /// The node's previous id.
        was: NodeId,
        /// The same node under a new id.
        member: Member,
    },
    Configure {
        config: ClusterConfig,
        /// The configuration file as written.
        text: String,
        /// The version that the change is based on. `None` skips the check.
        expect: Option<u64>,
    },
    /// Like `Configure`, and also begins a change of the timing.
    Retime {
        config: ClusterConfig,
        text: String,
        /// The version that `change` is based on.
        expect: u64,
        change: Box<Retiming>,
    },
    /// Like `Configure`, or with a `change` like `Retime`, for a text that was derived from the
    /// active one instead of a file.
    Edit {
        config: ClusterConfig,
        text: String,
        expect: Option<u64>,
        change: Option<Box<Retiming>>,
    },
    /// The members in `done` have finished this step of a timing change.
    EndTimingPhase {
        step: u64,
        done: BTreeSet<NodeId>,
    },
    /// Reapplies an earlier configuration as a new version. The timing stays.
    Rollback {
        /// `None` means the previous version.
        version: Option<u64>,
        /// The version that was active at the time of the request. `None` skips the check.
        expect: Option<u64>,
    },
    /// Sets the administrative state of servers or of a node.
    SetAdmin {
        target: AdminTarget,
        order: AdminChange,
        /// Proceed even if no usable server remains.
        force: bool,
        /// The target's last change number that the user saw, or 0 for none. `None` skips the
        /// check.
        expect: Option<u64>,
    },
    /// Takes the maintenance lock, so that only its owner can take nodes out. The same owner renews
    /// it with this command.
    Lock {
        /// Unique to the lock's owner.
        owner: String,
        /// Shown to other users.
        purpose: String,
        expires: Timestamp,
    },
    /// Releases the maintenance lock.
    Unlock {
        owner: String,
    },
    /// A drain completed or reached its deadline.
    DrainEnded {
        target: AdminTarget,
        /// Identifies the drain, because another may have begun meanwhile.
        began: Timestamp,
        end: DrainEnd,
    },
    /// Health changes observed by the leader.
    Health(Vec<HealthChange>),
    /// The leader's DNS answers for server names.
    Resolve(Vec<DnsAnswer>),
    /// A server's agent check state changed.
    #[serde(rename = "AgentSaid")]
    AgentReported {
        server: ServerId,
        /// The complete state, with the latest value of each item.
        says: AgentCheckState,
    },
    /// Overrides the health checks of servers. `None` clears the override.
    Override {
        servers: Vec<ServerId>,
        order: Option<HealthOverride>,
        /// Proceed even if no usable server remains.
        force: bool,
    },
    /// An override expired.
    OverrideEnded {
        server: ServerId,
        /// Identifies the override, because another may have been set meanwhile.
        began: Timestamp,
    },
    /// Sets the weight of servers. `None` restores the configured or agent-reported weight.
    SetWeight {
        servers: Vec<ServerId>,
        weight: Option<Weight>,
    },
    /// New or refreshed bindings.
    #[serde(skip)]
    Bind(Vec<(StickKey, StickEntry)>),
    /// The bindings of a node that served without quorum. For each client, the newer use wins.
    #[serde(skip)]
    MergeBindings(Vec<(StickKey, StickEntry)>),
    /// Removes a client's bindings from every table, so that its next connection is balanced.
    Unbind {
        client: IpAddr,
    },
    /// Pins clients to one server of a backend.
    Pin {
        clients: Network,
        server: ServerId,
    },
    /// Removes a runtime pin. Configured pins are unaffected.
    Unpin {
        clients: Network,
        backend: String,
    },
    /// Adds a member, which is a learner until it is promoted.
    AddMember(Member),
    /// Adds a member that presents a join token, and consumes the token.
    Admit {
        member: Member,
        ticket: JoinTicket,
        /// The node's previous id, if it lost its data and rejoins under the same name.
        replaces: Option<NodeId>,
    },
    /// Changes a member's addresses.
    Relocate {
        node: NodeId,
        /// The address for peers and users.
        listen: SocketAddr,
        /// The address of its local servers.
        address: IpAddr,
    },
    /// Removes a member and bans its id.
    RemoveMember(NodeId),
    /// Changes CAs, tokens, users or secrets.
    Trust(TrustCommand),
    /// Updates the record of a member's agent.
    Describe {
        node: NodeId,
        /// The agent's release version.
        agent_version: String,
        /// The record versions that it reads and writes.
        #[serde(rename = "speaks")]
        record_versions: VersionRange,
        /// The check kinds that it supports.
        checks: BTreeSet<String>,
    },
    /// Updates a member's labels and facts.
    #[serde(rename = "Belongs")]
    SetLabels {
        node: NodeId,
        #[serde(rename = "belongings")]
        node_labels: NodeLabels,
    },
    /// A step of a hook's rollout.
    Hook {
        hook: String,
        order: HookCommand,
    },
    /// A step of an incident.
    Incident(IncidentCommand),
    /// Activates a record version, irreversibly.
    Activate(RecordVersion),
    /// Activates a record version whatever the members' records say. It is the first command after
    /// the upgrade of a stopped cluster, whose absent members must be upgraded before they return.
    Rebase(RecordVersion),
    /// The leader acquired the VIPs.
    #[serde(rename = "Holder")]
    Owner {
        node: NodeId,
        epoch: Epoch,
        /// Why the ownership changed.
        reason: String,
    },
    /// Advances a notification cursor.
    Notify(NotifyStep),
    /// Erases these clients from the connection history of all nodes.
    Erase {
        clients: Network,
    },
    /// Every member has applied the erasures up to this number.
    Erased {
        up_to: u64,
    },
    /// A member from before a recovery, named by its old id, will not rejoin.
    ForgetMember(NodeId),
    /// Replaces the forwarding table of direct mode.
    Direct(Arc<DirectTable>),
    /// A free-form event.
    Note {
        kind: String,
        /// One line.
        text: String,
    },
    /// Records a typed event.
    Record(TypedEvent),
    /// Every member has completed this phase of leaving `on_quorum_loss = "serve"`.
    EndSurvivorPhase {
        config_version: u64,
        from: super::SurvivorPhase,
    },
    /// Schedules maintenance.
    Plan(MaintenancePlan),
    /// Cancels the target's next planned maintenance, or ends it if it has begun.
    Unplan(AdminTarget),
    /// The next step of planned maintenance is due.
    PlanDue {
        number: u64,
    },
    /// Adds the timeline to a failover report.
    #[serde(rename = "Tell")]
    SetTimeline {
        number: u64,
        course: FailoverTimeline,
    },
    /// Adds the failover report that a survivor could not commit.
    ReportTakeover(Arc<SurvivorTakeover>),
    StoreDrillReport {
        /// The owner text of the drill's maintenance lock.
        drill: String,
        json: Vec<u8>,
    },
    /// Adds observations to the outage history. Unknown services are ignored.
    RecordAvailability(super::outage_history::Report),
    /// Starts or replaces the rebalancing of these stick tables.
    Rebalance(BTreeMap<String, RebalanceOrder>),
    EndRebalance {
        table: String,
        /// Identifies the rebalancing, because another may have begun meanwhile.
        began: Timestamp,
        end: RebalanceEnd,
    },
    Restart {
        node: NodeId,
        step: RestartStep,
    },
    /// Stops admitting the sticky clients of a drain that seems empty.
    CloseDrain {
        target: AdminTarget,
        began: Timestamp,
    },
    /// These forwarded ports have worked.
    RecordWorkingPorts(super::working_ports::BackendPorts),
    /// Records and announces the jobs that are not known yet, and deletes the expired addresses.
    RecordCutJobs(Vec<super::cut_jobs::CutJob>),
    /// Merges reports into the record of faults.
    RecordFaults(Vec<super::faults::Fault>),
}

impl StampedCommand {
    /// Checks that every user-supplied text is safe to display.
    ///
    /// # Errors
    /// The first text that is not.
    pub fn check_texts(&self) -> Result<(), Rejection> {
        let refused = |r: crate::base::text::InvalidText| Rejection::TextRefused {
            field: r.field,
            why: r.why,
        };
        crate::base::text::validate_strings(&Proposer { by: &self.by }).map_err(refused)?;
        match &self.command {
            // The cluster's own commands must not be rejected, so their texts are escaped when
            // stored. Bindings name tables of a validated configuration, and restored state was
            // validated when it was written.
            Command::Health(_)
            | Command::Resolve(_)
            | Command::AgentReported { .. }
            | Command::Owner { .. }
            | Command::Note { .. }
            | Command::Record(_)
            | Command::Incident(_)
            | Command::SetTimeline { .. }
            | Command::ReportTakeover(_)
            | Command::RecordAvailability(_)
            | Command::RecordCutJobs(_)
            | Command::RecordFaults(_)
            | Command::Bind(_)
            | Command::MergeBindings(_)
            | Command::Restore { .. }
            | Command::Recover { .. } => Ok(()),
            other => crate::base::text::validate_strings(other).map_err(refused),
        }
    }
}

#[derive(Serialize)]
struct Proposer<'a> {
    by: &'a str,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum AdminTarget {
    /// A node. The state applies to its servers and to its eligibility for the VIP.
    Node(NodeId),
    /// Servers of any backends.
    Servers(Vec<ServerId>),
}

/// A requested administrative state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct AdminChange {
    pub state: AdminState,
    /// How a drain treats sticky clients.
    pub sticky: StickyPolicy,
    /// When a drain ends the remaining sessions.
    pub deadline: Option<Timestamp>,
    /// The state after the drain. `None` leaves the target drained.
    pub then: Option<AdminState>,
    /// Shown to other users.
    pub reason: String,
    /// The requester's maintenance lock, or empty.
    pub lock: String,
}

/// A forced health state that replaces the check results.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HealthOverride {
    pub up: bool,
    /// The expiry. `None` lasts until a user clears it.
    pub until: Option<Timestamp>,
    /// Shown to other users.
    pub reason: String,
}

/// How a drain ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum DrainEnd {
    /// No session was left.
    Empty,
    /// The deadline passed, and the remaining sessions are ended.
    Deadline,
}

/// One server went up or down.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HealthChange {
    pub server: ServerId,
    /// Whether it is usable now.
    pub up: bool,
    /// The server is down only because it is warming up. Its checks pass.
    pub warms: bool,
    pub why: HealthReason,
}

/// The result of resolving a DNS name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct DnsAnswer {
    pub name: String,
    /// `None` if the name does not resolve.
    pub address: Option<IpAddr>,
    /// The lookup error, or empty.
    pub why: String,
}

/// What an accepted command did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub enum Outcome {
    Done,
    /// The configuration now has this version.
    Configured(u64),
    /// The administrative change was applied.
    Ordered {
        since: Timestamp,
        /// Its number, see [`Facts::order_of`].
        number: u64,
    },
    /// The incident with this number was opened.
    Incident(u64),
}

pub type CommandResult = Result<Outcome, Rejection>;
