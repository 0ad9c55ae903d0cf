//! The kinds of condition, and the events that begin and end one.

use super::EventKind;
use super::typed::TypedEvent;
use crate::model::Severity;
use serde::Serialize;

/// A fault that lasts for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum ConditionKind {
    /// Critical: the queried node has no quorum, and reports nothing else because its data is
    /// stale. It is a warning while a survivor serves, which also reports its servers and backends.
    QuorumLost,
    /// Critical: no node owns the VIPs, or the owner has a known fault and no node can take over.
    VipDown,
    /// Critical: the standby nodes' probes do not reach the VIP. It is a warning if only some fail,
    /// or if none has seen the port open.
    VipUnreachable,
    /// Critical: no server of a backend accepts new clients, or all that do have failed for 10 s. It
    /// is a warning if its clients spill over within a group, or if no frontend uses it.
    BackendDown,
    /// Critical: a TCP port that has ever worked has failed on every server for 10 s, although no check fails.
    /// The subject is `FRONTEND:PORT`.
    PortDown,
    /// Jobs have waited for five minutes, for a server or for one that has stopped reading. It is
    /// critical if so many wait that their port refuses connections. The subject is `FRONTEND:PORT`.
    JobsWaiting,
    /// The leader cannot reach a node.
    NodeDown,
    /// A running node cannot own the VIPs.
    NodeIneligible,
    /// One more failure would cause an outage.
    RedundancyLost,
    /// A hook's rollout has stopped, or a node cannot update the file.
    HookFailed,
    /// Direct mode cannot use a server that passes its checks. If that applies to every usable
    /// server, `backend-down` is reported too.
    DirectFailed,
    /// A server is DOWN, takes clients during its warm-up, or has failed for 10 s. A 10 s failure
    /// alone sends no alert.
    ServerDown,
    /// A server accepts connections on a port, but leaves its clients' requests unanswered. It is
    /// critical if no server of a service answers on that port. The subject is `BACKEND/SERVER:PORT`.
    ServerHung,
    /// Notice: a rolling restart, drill or hook holds the maintenance lock.
    MaintenanceLock,
    /// A node is fenced, or has lost data that it acknowledged.
    NodeStale,
    /// A node's disk is nearly full, stalled or failing, or its files are damaged or gone.
    DiskFault,
    /// A node's scheduled backup has failed.
    BackupFailed,
    /// A notification channel cannot deliver. The other channels report it.
    ChannelFailed,
    /// A node is on another segment than the VIPs. Or, with `on_quorum_loss = "serve"`, a node hears
    /// no gateway or no beacons on the VIPs' segment, finds another machine answering for a VIP, or
    /// detects ARP suppression.
    SegmentFault,
    /// A node loses many packets, or is overloaded. The subject is empty if it can be either of two.
    PacketLoss,
    /// Two failovers have happened within a minute, less than ten minutes ago. It describes the
    /// past, so the status lists it under `advisories`.
    VipFlapping,
    /// Some member may not know yet that `on_quorum_loss` was changed to `"stop"`.
    StopPending,
    /// Packet mode drops frames with wrong checksums or an unknown VLAN tag, or Windows keeps no
    /// lifetime or sends no gratuitous ARP for the address in native mode.
    AdapterFault,
    /// More servers of a backend, or more nodes, pass their check than `expected_up` allows.
    ExtraActive,
    /// No outer load balancer polls the owner probe of a node, which would get no clients as the VIP
    /// owner.
    ProbeMissing,
    /// A machine is not back in service 30 minutes after it began to shut down.
    NodeOverdue,
    /// Notice: a node has been drained or in maintenance for a day.
    LeftOut,
    /// A path of a connectivity check fails.
    Connectivity,
    /// The copies of a consistency check differ.
    Consistency,
    /// Notice: the sticky clients of a backend are spread unevenly, or are being rebalanced.
    Uneven,
    /// Anything else that needs attention, such as an expiring certificate. It sends no alert,
    /// because it has events of its own or describes the past.
    Advisory,
}

impl ConditionKind {
    /// The kinds whose beginning and end the [`Tracker`](crate::control::conditions::Tracker) announces.
    pub const TRACKED: [ConditionKind; 25] = [
        Self::QuorumLost,
        Self::VipDown,
        Self::VipUnreachable,
        Self::BackendDown,
        Self::NodeDown,
        Self::NodeIneligible,
        Self::RedundancyLost,
        Self::HookFailed,
        Self::DirectFailed,
        Self::ServerDown,
        Self::NodeStale,
        Self::DiskFault,
        Self::BackupFailed,
        Self::ChannelFailed,
        Self::SegmentFault,
        Self::StopPending,
        Self::AdapterFault,
        Self::PortDown,
        Self::ExtraActive,
        Self::ProbeMissing,
        Self::NodeOverdue,
        Self::ServerHung,
        Self::PacketLoss,
        Self::VipFlapping,
        Self::JobsWaiting,
    ];

    pub const fn is_cross_check(self) -> bool {
        matches!(self, Self::Connectivity | Self::Consistency)
    }

    /// The name of the condition and of its beginning.
    pub const fn word(self) -> &'static str {
        self.words().0
    }

    /// The event names of the beginning and of the end.
    pub(super) const fn words(self) -> (&'static str, &'static str) {
        match self {
            Self::QuorumLost => ("quorum-lost", "quorum-restored"),
            Self::VipDown => ("vip-down", "vip-up"),
            Self::VipUnreachable => ("vip-unreachable", "vip-reachable"),
            Self::BackendDown => ("backend-down", "backend-up"),
            Self::NodeDown => ("node-down", "node-up"),
            Self::NodeIneligible => ("node-ineligible", "node-eligible"),
            Self::RedundancyLost => ("redundancy-lost", "redundancy-restored"),
            Self::HookFailed => ("hook-failed", "hook-recovered"),
            Self::DirectFailed => ("direct-failed", "direct-recovered"),
            Self::ServerDown => ("server-down", "server-up"),
            Self::ServerHung => ("server-hung", "server-answers"),
            Self::MaintenanceLock => ("maintenance-lock", "maintenance-unlock"),
            Self::NodeStale => ("node-stale", "node-repaired"),
            Self::DiskFault => ("disk-fault", "disk-recovered"),
            Self::BackupFailed => ("backup-failed", "backup-recovered"),
            Self::ChannelFailed => ("notify-failed", "notify-recovered"),
            Self::SegmentFault => ("segment-fault", "segment-recovered"),
            Self::PacketLoss => ("packet-loss", "packet-loss-ended"),
            Self::VipFlapping => ("vip-flapping", "vip-steady"),
            Self::StopPending => ("stop-pending", "stop-settled"),
            Self::AdapterFault => ("adapter-fault", "adapter-recovered"),
            Self::PortDown => ("port-down", "port-up"),
            Self::JobsWaiting => ("jobs-waiting", "jobs-moving"),
            Self::ExtraActive => ("extra-active", "extra-active-ended"),
            Self::ProbeMissing => ("probe-missing", "probe-resumed"),
            Self::NodeOverdue => ("node-overdue", "node-returned"),
            Self::LeftOut => ("left-out", "left-out"),
            Self::Connectivity => ("mesh", "mesh"),
            Self::Consistency => ("same", "same"),
            Self::Uneven => ("uneven", "even"),
            Self::Advisory => ("advisory", "advisory"),
        }
    }
}

/// The beginning or the end of a condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct ConditionNote<S = String> {
    pub kind: ConditionKind,
    /// A node, backend, server, hook or channel; empty for the cluster.
    pub subject: S,
    /// The severity of the beginning, also in the note of the end.
    pub severity: Severity,
    pub has_ended: bool,
    pub text: S,
}

impl<'a> ConditionNote<&'a str> {
    /// Returns `None` for any other event.
    pub fn of(what: &'a EventKind) -> Option<Self> {
        match what.typed()? {
            TypedEvent::Condition(note) => Some(note),
            _ => None,
        }
    }

    /// The event to record.
    pub fn to_event(self) -> TypedEvent {
        TypedEvent::Condition(self).map(|text| (*text).to_owned())
    }
}
