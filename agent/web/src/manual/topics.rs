//! The page of the manual that helps with each kind of problem.
//!
//! The links of docs/reference/problems.md are generated from the match arms, one for each kind.

use ha_core::control::conditions::ConditionKind::{self, *};
use ha_core::control::problem::ProblemKind::{self, *};
use ha_proto::control::Problem;

/// `kind` is that of a [`Problem`].
pub fn of_problem(kind: &str) -> &'static str {
    match parse(kind) {
        Condition(kind) => of_condition(kind),
        Rejoin => "docs/tasks/replace-a-node.md",
        NotJoined => "docs/tasks/add-a-node.md",
        FrontendFull => "docs/outages/cannot-print.md#a-service-is-at-its-connection-limit",
        TimingChange => "docs/tasks/change-the-timing.md",
        AlertsHeld => "docs/reference/alerts.md#when-alerts-are-sent",
    }
}

fn of_condition(kind: ConditionKind) -> &'static str {
    match kind {
        QuorumLost => "docs/outages/no-quorum.md",
        VipDown => "docs/outages/vip-down.md",
        VipUnreachable => "docs/outages/vip-unreachable.md",
        BackendDown => "docs/outages/server-down.md",
        PortDown => "docs/outages/server-down.md",
        JobsWaiting => "docs/reference/job-delivery.md#jobs-that-wait",
        NodeDown => "docs/outages/node-unreachable.md",
        NodeOverdue => "docs/tasks/patch-unattended.md",
        LeftOut => "docs/tasks/patch.md",
        NodeIneligible => "docs/outages/vip-down.md",
        RedundancyLost => "docs/outages/no-redundancy.md",
        HookFailed => "docs/advanced/hooks.md#when-a-rollout-stops",
        DirectFailed => "docs/advanced/direct-mode.md#direct-mode-faults",
        ServerDown => "docs/outages/server-down.md",
        ServerHung => "docs/reference/hung-applications.md",
        MaintenanceLock => "docs/reference/maintenance.md#refusals-and-the-maintenance-lock",
        NodeStale => "docs/tasks/replace-a-node.md",
        DiskFault => "docs/outages/disk.md",
        BackupFailed => "docs/tasks/back-up.md#scheduled-backups",
        ChannelFailed => "docs/tasks/test-alerts.md#if-an-alert-does-not-arrive",
        VipFlapping => "docs/outages/vip-keeps-moving.md",
        PacketLoss => "docs/outages/network-fault.md#a-node-loses-packets",
        SegmentFault => "docs/outages/network-fault.md",
        StopPending => "docs/concepts/quorum.md#change-the-quorum-policy",
        AdapterFault => "docs/reference/problems.md#adapter-faults",
        ExtraActive => "docs/outages/server-down.md#if-that-does-not-help",
        ProbeMissing => "docs/advanced/routed-balancer.md#warnings-about-the-probe",
        Connectivity => "docs/advanced/connectivity-checks.md#if-a-check-fails",
        Consistency => "docs/advanced/connectivity-checks.md#if-a-check-fails",
        Uneven => "docs/tasks/patch.md#rebalance-the-devices",
        Advisory => "docs/reference/problems.md#advisories",
    }
}

/// A kind that only a newer leader knows counts as an advisory.
fn parse(word: &str) -> ProblemKind {
    match word {
        Problem::REJOIN => Rejoin,
        Problem::NOT_JOINED => NotJoined,
        Problem::FRONTEND_FULL => FrontendFull,
        Problem::TIMING_CHANGE => TimingChange,
        Problem::ALERTS_HELD => AlertsHeld,
        _ => {
            let untracked = [MaintenanceLock, Connectivity, Consistency, Uneven, LeftOut];
            let mut kinds = ConditionKind::TRACKED.into_iter().chain(untracked);
            Condition(kinds.find(|kind| kind.word() == word).unwrap_or(Advisory))
        }
    }
}
