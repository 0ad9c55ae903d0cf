//! Layouts of events.

use crate::RecordError;
use crate::bytes::{Decoder, Encoder};
use crate::form::Codec;
use ha_core::base::id::Epoch;
use ha_core::base::time::Timestamp;
use ha_core::base::version::{RecordVersion, VersionRange};
use ha_core::model::check::HealthReason;
use ha_core::model::{AdminState, Role, Severity};
use ha_core::state::Weight;
use ha_core::state::command::DrainEnd;
use ha_core::state::cut_jobs::CutCause;
use ha_core::state::events::condition::{ConditionKind, ConditionNote};
use ha_core::state::events::typed::{HandoverCause, TypedEvent};
use ha_core::state::events::{EventKind, EventLog, EventRecord, EventTarget, TrustChange};
use ha_core::state::restarts::RestartStep;
use ha_core::state::trust::Access;
use std::net::SocketAddr;
use std::time::Duration;

/// The number of the newest event, then the retained events.
impl Codec for EventLog {
    fn write(&self, out: &mut Encoder) {
        self.last_seq().write(out);
        out.number(self.len() as u64);
        self.kept().for_each(|event| event.write(out));
    }
    fn read(from: &mut Decoder<'_>) -> Result<Self, RecordError> {
        let last = u64::read(from)?;
        Ok(EventLog::of(last, Vec::<EventRecord>::read(from)?))
    }
}

structs! {
    HealthReason {
        code: String,
        text: String,
        took: Duration,
        check: String,
        seen_by: String,
        beside: bool,
    }
    EventRecord { seq: u64, at: Timestamp, by: String, what: EventKind }
    ConditionNote { kind: ConditionKind, subject: String, severity: Severity, has_ended: bool, text: String }
}

enums! {
    EventKind {
        0 => ConfigApplied { version: u64 },
        1 => AdminSet { target: EventTarget, state: AdminState, reason: String },
        2 => DrainEnded {
            target: EventTarget,
            began: Timestamp,
            end: DrainEnd,
            then: Option<AdminState>,
        },
        3 => LockTaken { purpose: String },
        4 => LockReturned,
        5 => ServerWentUp { server: String, why: HealthReason },
        6 => ServerWentDown { server: String, why: HealthReason },
        7 => OwnerChanged { node: String, epoch: Epoch, reason: String },
        8 => MemberAdded { node: String, role: Role, listen: SocketAddr },
        9 => MemberAdmitted { node: String, role: Role, listen: SocketAddr, token: String },
        10 => MemberDescribed {
            node: String,
            agent_version: String,
            before: String,
            record_versions: VersionRange,
        },
        11 => VersionActivated { version: RecordVersion, before: RecordVersion },
        12 => MemberRemoved { node: String },
        13 => Trust(change: TrustChange),
        14 => Restored,
        15 => Note { kind: String, text: String },
        16 => Recovered { generation: u64, node: String },
        17 => MemberMoved { node: String, listen: SocketAddr, before: SocketAddr },
        18 => AgentReported { server: String, state: String },
        19 => Overridden {
            servers: Vec<String>,
            up: bool,
            until: Option<Timestamp>,
            reason: String,
        },
        20 => OverrideEnded { servers: Vec<String> },
        21 => WeightSet { servers: Vec<String>, weight: Option<Weight> },
        22 => Unbound { client: String, servers: Vec<String> },
        23 => Pinned { clients: String, server: String },
        24 => Unpinned { clients: String, server: String },
        60 => OwnerFlapping { node: String },
        61 => MaintenancePlanned {
            target: EventTarget,
            from: Timestamp,
            until: Timestamp,
            reason: String,
        },
        62 => MaintenanceOver { target: EventTarget, why: String },
        63 => BackendWentDown { backend: String },
        [3] 64 => Typed(event: TypedEvent),
    }
    TypedEvent {
        0 => Condition(note: ConditionNote),
        1 => Handover { from: String, to: String, cause: HandoverCause, reason: String },
        2 => Stall { node: String, text: String },
        3 => Dropped { channel: String, text: String },
        4 => Drill { step: String },
        [6] 5 => Restart { node: String, step: RestartStep },
        [6] 6 => LeftOut { node: String },
        [7] 7 => JobsCut { jobs: u32, cause: CutCause, place: String },
    }
    HandoverCause { 0 => Requested, 1 => Planned, 2 => Fault, [5] 3 => Shortage }
    ConditionKind {
        0 => QuorumLost,
        1 => VipDown,
        2 => VipUnreachable,
        3 => BackendDown,
        4 => NodeDown,
        5 => NodeIneligible,
        6 => RedundancyLost,
        7 => HookFailed,
        8 => DirectFailed,
        9 => ServerDown,
        10 => MaintenanceLock,
        11 => NodeStale,
        12 => DiskFault,
        13 => BackupFailed,
        14 => ChannelFailed,
        15 => Connectivity,
        16 => Consistency,
        17 => Advisory,
        18 => SegmentFault,
        19 => StopPending,
        20 => AdapterFault,
        [4] 21 => Uneven,
        [5] 22 => PortDown,
        [5] 23 => ExtraActive,
        [5] 24 => ProbeMissing,
        [6] 25 => NodeOverdue,
        [6] 26 => LeftOut,
        [6] 27 => ServerHung,
        [6] 28 => PacketLoss,
        [6] 29 => VipFlapping,
        [7] 30 => JobsWaiting,
    }
    EventTarget { 0 => Node(name: String), 1 => Servers(names: Vec<String>) }
    TrustChange {
        0 => AuthorityFounded(name: String),
        1 => AuthorityIntroduced(name: String),
        2 => AuthoritySigns(name: String),
        3 => AuthorityRetired(name: String),
        4 => TokenMade { id: String, role: Role },
        5 => TokenRevoked(id: String),
        6 => UserAdded { name: String, access: Access, journal: bool },
        7 => UserRemoved(name: String),
        8 => SecretSet(name: String),
        9 => SecretRemoved(name: String),
        [3] 10 => UserChanged { name: String, access: Access, journal: bool, new_password: bool },
        [3] 11 => SignedIn { name: String, earlier: Option<Timestamp> },
        [3] 12 => SignedOut { name: String, earlier: Option<Timestamp> },
        [3] 30 => WebUi(summary: String),
    }
}
