//! Layouts of the commands in the Raft log.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::{Epoch, NodeId, ServerId};
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::model::check::{AgentCheckState, HealthReason};
use ha_core::model::{AdminState, ClusterConfig, Member, StickyPolicy, Timing};
use ha_core::state::command::{
    AdminChange, AdminTarget, Command, DnsAnswer, DrainEnd, HealthChange, HealthOverride,
    StampedCommand,
};
use ha_core::state::cut_jobs::CutJob;
use ha_core::state::direct::DirectTable;
use ha_core::state::events::typed::TypedEvent;
use ha_core::state::failover_report::{FailoverTimeline, SurvivorTakeover};
use ha_core::state::faults::Fault;
use ha_core::state::hooks::HookCommand;
use ha_core::state::incidents::IncidentCommand;
use ha_core::state::labels::NodeLabels;
use ha_core::state::notify::NotifyStep;
use ha_core::state::outage_history::Report;
use ha_core::state::rebalancing::{RebalanceEnd, RebalanceOrder};
use ha_core::state::request::{Request, RequestId};
use ha_core::state::restarts::RestartStep;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_core::state::timing::Retiming;
use ha_core::state::trust::{JoinTicket, TrustCommand};
use ha_core::state::working_ports::BackendPorts;
use ha_core::state::{Facts, MaintenancePlan, SurvivorPhase, Weight};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

structs! {
    StampedCommand { at: Timestamp, by: String, command: Command, request: Option<Request> }
    Request { id: RequestId, asked: Timestamp }
    AdminChange {
        state: AdminState,
        sticky: StickyPolicy,
        deadline: Option<Timestamp>,
        then: Option<AdminState>,
        reason: String,
        lock: String,
    }
    MaintenancePlan {
        target: AdminTarget,
        drain: Timestamp,
        from: Timestamp,
        until: Timestamp,
        reason: String,
    }
    HealthOverride { up: bool, until: Option<Timestamp>, reason: String }
    HealthChange { server: ServerId, up: bool, warms: bool, why: HealthReason }
    DnsAnswer { name: String, address: Option<IpAddr>, why: String }
}

enums! {
    Command {
        0 => Found { cluster_id: NodeId, timing: Timing, version: RecordVersion },
        1 => Restore { facts: Box<Facts>, member: Member },
        2 => Configure { config: ClusterConfig, text: String, expect: Option<u64> },
        3 => Rollback { version: Option<u64>, expect: Option<u64> },
        4 => SetAdmin {
            target: AdminTarget,
            order: AdminChange,
            force: bool,
            expect: Option<u64>,
        },
        5 => Lock { owner: String, purpose: String, expires: Timestamp },
        6 => Unlock { owner: String },
        7 => DrainEnded { target: AdminTarget, began: Timestamp, end: DrainEnd },
        8 => Health(changes: Vec<HealthChange>),
        9 => Bind(bindings: Vec<(StickKey, StickEntry)>),
        10 => AddMember(member: Member),
        11 => Admit { member: Member, ticket: JoinTicket, replaces: Option<NodeId> },
        12 => RemoveMember(node: NodeId),
        13 => Trust(order: TrustCommand),
        14 => Describe {
            node: NodeId,
            agent_version: String,
            record_versions: VersionRange,
            checks: BTreeSet<String>,
        },
        15 => Activate(version: RecordVersion),
        16 => Owner { node: NodeId, epoch: Epoch, reason: String },
        17 => Note { kind: String, text: String },
        18 => Recover { facts: Box<Facts>, was: NodeId, member: Member },
        19 => Relocate { node: NodeId, listen: SocketAddr, address: IpAddr },
        20 => AgentReported { server: ServerId, says: AgentCheckState },
        21 => Override { servers: Vec<ServerId>, order: Option<HealthOverride>, force: bool },
        22 => OverrideEnded { server: ServerId, began: Timestamp },
        23 => SetWeight { servers: Vec<ServerId>, weight: Option<Weight> },
        24 => Unbind { client: IpAddr },
        26 => Pin { clients: Network, server: ServerId },
        27 => Unpin { clients: Network, backend: String },
        50 => SetLabels { node: NodeId, node_labels: NodeLabels },
        51 => Hook { hook: String, order: HookCommand },
        52 => Incident(order: IncidentCommand),
        40 => Resolve(answers: Vec<DnsAnswer>),
        60 => SetTimeline { number: u64, course: FailoverTimeline },
        61 => Plan(order: MaintenancePlan),
        62 => Unplan(target: AdminTarget),
        63 => PlanDue { number: u64 },
        64 => Notify(step: NotifyStep),
        91 => Erase { clients: Network },
        92 => Erased { up_to: u64 },
        [2] 28 => ForgetMember(node: NodeId),
        [2] 93 => Direct(table: Arc<DirectTable>),
        [3] 94 => Record(event: TypedEvent),
        [3] 100 => Retime { config: ClusterConfig, text: String, expect: u64, change: Box<Retiming> },
        [3] 101 => EndTimingPhase { step: u64, done: BTreeSet<NodeId> },
        [3] 120 => MergeBindings(bindings: Vec<(StickKey, StickEntry)>),
        [3] 95 => EndSurvivorPhase { config_version: u64, from: SurvivorPhase },
        [4] 121 => ReportTakeover(takeover: Arc<SurvivorTakeover>),
        [4] 122 => Rebalance(orders: BTreeMap<String, RebalanceOrder>),
        [4] 123 => EndRebalance { table: String, began: Timestamp, end: RebalanceEnd },
        [4] 124 => RecordAvailability(report: Report),
        [4] 125 => StoreDrillReport { drill: String, json: Vec<u8> },
        [6] 126 => Restart { node: NodeId, step: RestartStep },
        [6] 127 => CloseDrain { target: AdminTarget, began: Timestamp },
        [7] 128 => Rebase(version: RecordVersion),
        [7] 129 => RecordWorkingPorts(ports: BackendPorts),
        [7] 130 => RecordCutJobs(jobs: Vec<CutJob>),
        [7] 131 => RecordFaults(reports: Vec<Fault>),
        [7] 140 => Edit { config: ClusterConfig, text: String, expect: Option<u64>, change: Option<Box<Retiming>> },
    }
    RestartStep { 0 => Began, 1 => Booted, 2 => Overdue, 3 => Returned }
    HookCommand {
        0 => Begin { turn: u64, node: NodeId },
        1 => End { turn: u64, failed: String },
        2 => GoOn,
    }
    AdminTarget { 0 => Node(node: NodeId), 1 => Servers(servers: Vec<ServerId>) }
}
