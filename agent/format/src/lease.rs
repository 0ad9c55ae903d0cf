//! Messages of the lease protocol: the leader's renewals, and the voters' responses.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::{Epoch, NodeId, ServerId};
use ha_core::base::time::{Instant, Timestamp};
use ha_core::base::version::VersionRange;
use ha_core::control::action_runs::ActionReport;
use ha_core::control::controller::{NodeReport, ObstacleKind, Stalls, SurvivorVerdict};
use ha_core::control::direct::DirectReport;
use ha_core::control::hooks::{HookReport, NodeDetails};
use ha_core::control::lease::{Lease, LeaseRefusal};
use ha_core::control::mesh::{BrokenPath, CrossCheckReport, DigestReport, MeshReport};
use ha_core::control::owner_probe::{PollTarget, Polling};
use ha_core::control::survivor::{PathFaults, SegmentFault};
use ha_core::control::vip_check::{ApplicationPhase, VipCheckState};
use ha_core::control::vip_probe::{
    ClientPath, NativeObservation, ProbeFailure, ProbeFault, RouteReport, VipObservation,
};
use ha_core::control::vip_segment::SegmentReport;
use ha_core::control::warm_up::Warmth;
use ha_core::model::TimersReport;
use ha_core::model::check::HealthReason;
use ha_core::routing::waiting::WaitingJobs;
use ha_core::state::labels::NodeLabels;
use ha_core::state::trust::{Credentials, Digest};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// A voter's response to a `Lease`, with a report of its own state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseAnswer {
    /// Whether the lease is granted.
    pub result: Result<(), LeaseRefusal>,
    pub report: Arc<NodeReport>,
}

/// Acknowledges a `Release`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Released;

impl Codec for Released {
    fn write(&self, _: &mut Encoder) {}
    fn read(_: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(Released)
    }
}

/// 0 if granted; otherwise 1 and the reason.
impl Codec for Result<(), LeaseRefusal> {
    fn write(&self, out: &mut Encoder) {
        self.err().write(out);
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        Ok(Option::<LeaseRefusal>::read(from)?.map_or(Ok(()), Err))
    }
}

structs! {
    Lease { term: u64, sent: Instant }
    LeaseAnswer { result: Result<(), LeaseRefusal>, report: Arc<NodeReport> }
    NodeReport {
        eligible: bool,
        why_not: String,
        fence: String,
        down: BTreeMap<ServerId, HealthReason>,
        failing: BTreeSet<ServerId>,
        config_version: u64,
        credentials: Credentials,
        agent_version: String,
        record_versions: VersionRange,
        checks: BTreeSet<String>,
        stalls: Stalls,
        unheard: BTreeSet<NodeId>,
        clientip: String,
        details: NodeDetails,
        backup: String,
        unwritten: String,
        erased: u64,
        [2] vip_probe: VipObservation,
        [2] direct: DirectReport,
        [3] obstacle: ObstacleKind = ObstacleKind::Other,
        [3] disk: String = String::new(),
        [3] cannot_write: bool = false,
        [3] timers: Option<TimersReport> = None,
        [3] segment_fault: Option<SegmentFault> = None,
        [3] adapter: String = String::new(),
        [3] application: ApplicationPhase = ApplicationPhase::Normal,
        [4] warmth: BTreeMap<ServerId, Warmth> = BTreeMap::new(),
        [4] verdicts: BTreeMap<ServerId, SurvivorVerdict> = BTreeMap::new(),
        [4] is_stopping: bool = false,
        [5] lacks_sockets: bool = false,
        [5] closed_ports: BTreeMap<ServerId, BTreeSet<u16>> = BTreeMap::new(),
        [5] can_carry_over: bool = false,
        [5] paths: PathFaults = PathFaults::default(),
        [5] owner_probe: Polling = Polling::Off,
        [6] is_shutting_down: bool = false,
        [6] has_slow_disk: bool = false,
        [7] absent_ports: BTreeMap<ServerId, BTreeSet<u16>> = BTreeMap::new(),
        [7] new_ports: BTreeMap<ServerId, BTreeSet<u16>> = BTreeMap::new(),
        [7] waiting_jobs: BTreeMap<SocketAddr, WaitingJobs> = BTreeMap::new(),
    }
    WaitingJobs { jobs: u32, is_long: bool, is_full: bool }
    PathFaults { has_arp_cache: bool, has_lost_relay: bool }
    NodeDetails { node_labels: NodeLabels, hooks: BTreeMap<String, HookReport>, runs: ActionReport, cross_checks: CrossCheckReport }
    CrossCheckReport { meshes: BTreeMap<String, MeshReport>, copies: BTreeMap<String, DigestReport> }
    MeshReport { reached: BTreeSet<NodeId>, broken: Vec<BrokenPath> }
    BrokenPath { to: NodeId, port: u16, why: String }
    DigestReport { digest: Digest, problem: String }
    HookReport { turn: u64, failed: String, differs: String, problem: String }
    VipObservation { epoch: Epoch, watched: BTreeSet<IpAddr>, failures: Vec<ProbeFailure>, clients: Vec<ClientPath>, gave_up: bool, overloaded: bool, [3] is_proxy_only: bool = false, [3] reaches_nothing: bool = false, [3] wants_vip_back: bool = false, [3] served: Vec<SocketAddr> = Vec::new(), [3] may_have_routes: bool = false, [3] native: Option<NativeObservation> = None, [5] segment: SegmentReport = SegmentReport::default(), [5] routes: BTreeMap<IpAddr, RouteReport> = BTreeMap::new() }
    RouteReport { reached: Option<Epoch>, began_as_owner: bool, failure: Option<ProbeFailure> }
    SegmentReport { confirmed: BTreeMap<IpAddr, bool>, hears: BTreeMap<NodeId, bool>, lacks_beacons: bool }
    NativeObservation { outage: Option<String>, closed: BTreeSet<SocketAddr> }
    ClientPath { vip: IpAddr, client: IpAddr }
    ProbeFailure { at: SocketAddr, fault: ProbeFault, epoch: Epoch }
    Stalls { count: u32, last_at: Timestamp, last_for: Duration }
}

enums! {
    // Only a node itself acts on `Gateway` and `NoGateway`, so the others read the general case.
    ObstacleKind { 0 => Other, 1 => NeverOwnsVip, 2 => Check(state: VipCheckState), 3 => Disk, #[allow(unreachable_patterns)] 0 => Gateway }
    ApplicationPhase { 0 => Normal, 1 => Warming, 2 => Passive }
    SurvivorVerdict { 0 => Up, 1 => Warming, 2 => Down, }
    Polling { 0 => Off, 1 => Awaited, 2 => Seen(target: PollTarget), 3 => Missing { as_owner: bool, refused: Option<IpAddr> } }
    PollTarget { 0 => Node, 1 => VirtualIp }
    Warmth { 0 => Restarted, 1 => Warm }
    SegmentFault { 0 => NoHost, 1 => NoBeacon, 2 => ForeignAnswer, #[allow(unreachable_patterns)] 0 => NoGateway }
    VipCheckState { 0 => Failing, 1 => Impaired, 2 => Pending, 3 => Barred }
    ProbeFault { 0 => Refused, 1 => NoAnswer, 2 => NoRoute, 3 => Silent, 4 => LargePackets, 5 => Foreign, 6 => NoReturnRoute, [3] 7 => NeverOpen }
    LeaseRefusal { 0 => LaterTerm(term: u64), 1 => GrantedTo(to: NodeId), 2 => Released, 3 => JustStarted, 4 => UnknownTerm(known: u64) }
}
