//! The kinds of condition, and the events that begin and end one.

use super::EventKind;
use super::typed::TypedEvent;
use crate::model::Severity;
use serde::Serialize;

/// A fault that lasts for a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum ConditionKind {
    QuorumLost,
    /// No node owns the VIPs, or the owner knows that it cannot serve them.
    VipDown,
    /// The VIP has an owner, but the end-to-end probe fails.
    VipUnreachable,
    /// A backend has no server that accepts new clients.
    BackendDown,
    NodeDown,
    /// A running node cannot own the VIPs.
    NodeIneligible,
    RedundancyLost,
    HookFailed,
    /// Direct mode cannot forward to a server that passes its checks.
    DirectFailed,
    ServerDown,
    MaintenanceLock,
    /// A node's Raft log is older than what the node has acknowledged.
    NodeStale,
    /// A node's disk is nearly full or cannot be written, or its files are damaged or gone.
    DiskFault,
    BackupFailed,
    /// A notification channel cannot deliver.
    ChannelFailed,
    /// With `on_quorum_loss = "serve"`, a node cannot rely on the network segment of the VIPs.
    SegmentFault,
    /// Some member may not know yet that `on_quorum_loss` was changed to `"stop"`.
    StopPending,
    /// A node in packet mode drops frames because of a setting or a fault of its network adapter.
    AdapterFault,
    /// A path of a connectivity check fails.
    Connectivity,
    /// The copies of a consistency check differ.
    Consistency,
    /// Anything else that needs attention. It is not announced, because it has events of its own or
    /// describes the past.
    Advisory,
}

impl ConditionKind {
    /// The kinds whose beginning and end the [`Tracker`](crate::control::outage::Tracker) announces.
    pub const TRACKED: [ConditionKind; 17] = [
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
            Self::MaintenanceLock => ("maintenance-lock", "maintenance-unlock"),
            Self::NodeStale => ("node-stale", "node-repaired"),
            Self::DiskFault => ("disk-fault", "disk-recovered"),
            Self::BackupFailed => ("backup-failed", "backup-recovered"),
            Self::ChannelFailed => ("notify-failed", "notify-recovered"),
            Self::SegmentFault => ("segment-fault", "segment-recovered"),
            Self::StopPending => ("stop-pending", "stop-settled"),
            Self::AdapterFault => ("adapter-fault", "adapter-recovered"),
            Self::Connectivity => ("mesh", "mesh"),
            Self::Consistency => ("same", "same"),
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
