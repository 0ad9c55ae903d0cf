//! Layouts of the replicated state.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::{Epoch, NodeId, ServerId};
use ha_core::base::network::Network;
use ha_core::base::time::Timestamp;
use ha_core::base::version::RecordVersion;
use ha_core::model::check::{AgentCheckState, HealthReason};
use ha_core::model::{AdminState, ClusterConfig, Member, StickyPolicy, Timing};
use ha_core::state::command::DrainEnd;
use ha_core::state::cut_jobs::CutJobs;
use ha_core::state::direct::DirectTable;
use ha_core::state::drill_reports::DrillReport;
use ha_core::state::events::{EventLog, EventRecord};
use ha_core::state::failover_report::FailoverReports;
use ha_core::state::faults::Faults;
use ha_core::state::hooks::HookTurn;
use ha_core::state::incidents::Incidents;
use ha_core::state::labels::NodeLabels;
use ha_core::state::notify::{DeliveryCursor, LaneKey};
use ha_core::state::outage_history::{Service, ServiceHistory};
use ha_core::state::rebalancing::Rebalancing;
use ha_core::state::request::ResponseCache;
use ha_core::state::restarts::Restart;
use ha_core::state::stick::StickIndex;
use ha_core::state::timing::{Retiming, TimingChange};
use ha_core::state::trust::TrustState;
use ha_core::state::working_ports::BackendPorts;
use ha_core::state::{
    AdminRecord, AdminSequence, ClusterState, ConfigVersion, DnsRecord, EditBase, Erasure,
    Erasures, Facts, FormerMember, HealthRecord, MaintenanceLock, MaintenancePlan, OverrideRecord,
    OwnerRecord, PinRecord, PlanStep, PlannedMaintenance, Recovery, ServerIndex, ServerOverrides,
    SurvivorPhase, Weight, WeightRecord,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

/// A cache, which takes no bytes.
impl Codec for ServerIndex {
    fn write(&self, _: &mut Encoder) {}
    fn read(_: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(ServerIndex::default())
    }
}

structs! {
    ClusterState { clock: Timestamp, facts: Arc<Facts>, stick: StickIndex }
    Facts {
        cluster_id: NodeId,
        timing: Timing,
        active_version: RecordVersion,
        members: Arc<BTreeMap<NodeId, Member>>,
        config: Arc<ClusterConfig>,
        config_version: u64,
        history: Arc<VecDeque<ConfigVersion>>,
        server_ids: Arc<BTreeMap<(String, String), ServerId>>,
        next_server_id: u32,
        server_admin: BTreeMap<ServerId, AdminRecord>,
        node_admin: BTreeMap<NodeId, AdminRecord>,
        orders: Arc<AdminSequence>,
        answers: Arc<ResponseCache>,
        health: Arc<BTreeMap<ServerId, HealthRecord>>,
        adjusted: Arc<BTreeMap<ServerId, ServerOverrides>>,
        pins: Arc<BTreeMap<(String, Network), PinRecord>>,
        dns: Arc<BTreeMap<String, DnsRecord>>,
        owner: Option<OwnerRecord>,
        delivery_cursors: Arc<BTreeMap<LaneKey, DeliveryCursor>>,
        maintenance: Option<MaintenanceLock>,
        trust: Arc<TrustState>,
        events: Arc<EventLog>,
        recovery: Option<Recovery>,
        node_labels: Arc<BTreeMap<NodeId, NodeLabels>>,
        hooks: Arc<BTreeMap<String, HookTurn>>,
        incidents: Arc<Incidents>,
        failovers: Arc<FailoverReports>,
        planned: Arc<Vec<PlannedMaintenance>>,
        plans_made: u64,
        erasures: Arc<Erasures>,
        [2] direct: Arc<DirectTable>,
        [3] expired_changes: Arc<Vec<Arc<EventRecord>>>,
        [3] survivors: SurvivorPhase,
        [3] timing_change: Option<TimingChange>,
        [4] availability: Arc<BTreeMap<Service, ServiceHistory>>,
        [4] rebalancings: Arc<BTreeMap<String, Rebalancing>>,
        [4] drill_reports: Arc<VecDeque<DrillReport>>,
        [6] restarts: BTreeMap<NodeId, Restart>,
        [7] working_ports: Arc<BackendPorts>,
        [7] cut_jobs: Arc<CutJobs>,
        [7] faults: Arc<Faults>,
        [7] has_older_backup: bool,
        [7] edit_base: Option<EditBase>,
        server_index: ServerIndex,
    }
    EditBase { version: u64, config: Arc<ClusterConfig> }
    Restart { since: Timestamp, is_shutting_down: bool, is_overdue: bool }
    NodeLabels { labels: BTreeSet<String>, facts: BTreeMap<String, String> }
    HookTurn { turn: u64, node: NodeId, since: Timestamp, ended: Option<Timestamp>, failed: String, again: bool }
    DrillReport { number: u64, at: Timestamp, by: String, drill: String, json: Vec<u8> }
    AdminSequence {
        last: u64,
        nodes: BTreeMap<NodeId, u64>,
        servers: BTreeMap<ServerId, u64>,
    }
    ConfigVersion {
        version: u64,
        at: Timestamp,
        by: String,
        text: String,
        config: Arc<ClusterConfig>,
        [3] retiming: Option<Retiming>,
    }
    AdminRecord {
        state: AdminState,
        sticky: StickyPolicy,
        deadline: Option<Timestamp>,
        then: Option<AdminState>,
        ended: Option<DrainEnd>,
        since: Timestamp,
        by: String,
        reason: String,
    }
    MaintenanceLock {
        owner: String,
        purpose: String,
        by: String,
        since: Timestamp,
        expires: Timestamp,
    }
    ServerOverrides {
        forced: Option<OverrideRecord>,
        weight: Option<WeightRecord>,
        agent: AgentCheckState,
    }
    OverrideRecord {
        up: bool,
        until: Option<Timestamp>,
        since: Timestamp,
        by: String,
        reason: String,
    }
    WeightRecord { weight: Weight, since: Timestamp, by: String }
    AgentCheckState {
        weight: Option<u16>,
        maxconn: Option<u32>,
        admin: AdminState,
        down: Option<String>,
    }
    PinRecord { server: ServerId, since: Timestamp, by: String }
    HealthRecord { up: bool, warms: bool, since: Timestamp, why: HealthReason }
    DnsRecord { address: Option<IpAddr>, since: Timestamp, lost: Option<String> }
    Recovery {
        generation: u64,
        at: Timestamp,
        node: NodeId,
        by: String,
        former: BTreeMap<NodeId, FormerMember>,
        [3] was: Option<NodeId>,
    }
    Erasures { last: u64, open: VecDeque<Erasure> }
    Erasure { number: u64, clients: Network, at: Timestamp }
    FormerMember { name: String, listen: SocketAddr, admin: Option<AdminRecord>, node_labels: NodeLabels }
    PlannedMaintenance {
        number: u64,
        order: MaintenancePlan,
        by: String,
        step: PlanStep,
        waits: String,
    }
    OwnerRecord { node: NodeId, epoch: Epoch, since: Timestamp, reason: String }
}

enums! {
    SurvivorPhase { 0 => Off, 1 => On, 2 => Leaving, 3 => Flushing }
    PlanStep { 0 => Planned, 1 => Drains(since: Timestamp), 2 => Out(since: Timestamp) }
    Weight { 0 => Percent(percent: u16), 1 => Absolute(weight: u16) }
}
