//! Fault tolerance and voters in a cluster where some servers cannot own the VIP.
//!
//! The replicated state lists such a node as a server, because it has local servers and hooks. The
//! leader recognises it by its report. A node with `vip = "none"` also runs its controller as a
//! witness, so it does not own the VIP even as the last resort.

use crate::base::id::NodeId;
use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::controller::owner::candidate::Candidate;
use crate::control::controller::owner::successor;
use crate::control::controller::{FaultTolerance, NodeReport, Urgency};
use crate::control::vip_check::{ApplicationPhase, ObstacleKind, VipCheckState};
use crate::model::{ClusterConfig, OnQuorumLoss};
use std::collections::BTreeSet;

impl NodeReport {
    pub fn is_warming(&self) -> bool {
        self.application == ApplicationPhase::Warming
    }

    pub fn never_owns_vip(&self) -> bool {
        self.obstacle == ObstacleKind::NeverOwnsVip
    }

    /// Whether the node fails its check by design, given the reports of `all` reachable nodes.
    pub fn is_passive<'a>(
        &self,
        config: &ClusterConfig,
        all: impl Iterator<Item = &'a NodeReport>,
    ) -> bool {
        let expected = config
            .virtual_ips
            .iter()
            .map(|v| v.floating.expected_up as usize);
        self.application == ApplicationPhase::Passive
            && Some(all.filter(|r| r.eligible).count()) >= expected.max()
    }

    pub const fn vip_check(&self) -> Option<VipCheckState> {
        match self.obstacle {
            ObstacleKind::Check(state) => Some(state),
            ObstacleKind::Other
            | ObstacleKind::Disk
            | ObstacleKind::Gateway
            | ObstacleKind::NeverOwnsVip => None,
        }
    }
}

fn has_servers_without_vip(cx: &Context<'_>) -> bool {
    let mut members = cx.facts.members.keys().copied();
    members.any(|n| cx.facts.is_server(n) && !cx.is_possible_owner(n))
}

/// Lowers the tolerance of the quorum to that of the VIP, which needs one possible owner.
pub fn limit_to_owners(
    cx: &Context<'_>,
    mut tolerance: FaultTolerance,
    is_live: impl Fn(NodeId) -> bool,
) -> FaultTolerance {
    let members = cx.facts.members.keys().copied();
    // A passive application becomes active when the active one fails.
    let all = || cx.reachable_reports().map(|(_, report)| report);
    let is_passive = |n| {
        cx.report_of(n)
            .is_some_and(|r| r.is_passive(&cx.facts.config, all()))
    };
    let owners: Vec<NodeId> = members
        .filter(|n| !Candidate::of(cx, *n).has_segment_fault())
        .filter(|n| (cx.is_possible_owner(*n) || is_passive(*n)) && is_live(*n))
        .collect();
    match owners[..] {
        [] => tolerance.critical.clear(),
        // Otherwise the quorum already explains why this node is critical.
        [owner] if tolerance.deaths > 0 || has_servers_without_vip(cx) => {
            tolerance.critical.insert(owner);
            tolerance.sole_owner = Some(owner);
        }
        _ => {}
    }
    tolerance.deaths = tolerance.deaths.min(owners.len().saturating_sub(1));
    if cx.facts.config.on_quorum_loss == OnQuorumLoss::Serve {
        count_survivors(cx, &mut tolerance, &owners);
    }
    tolerance
}

/// Raises the tolerance, because any of the `owners` with a working segment can serve alone.
fn count_survivors(cx: &Context<'_>, tolerance: &mut FaultTolerance, owners: &[NodeId]) {
    let reports = owners.iter().filter_map(|node| cx.report_of(*node));
    // The owner cannot test for a cache, so one report stands for all nodes.
    if reports.clone().any(|r| r.paths.has_arp_cache) {
        return;
    }
    let survivors = reports.filter(|r| r.segment_fault.is_none()).count();
    if survivors > tolerance.deaths + 1 {
        tolerance.without_quorum = survivors - 1 - tolerance.deaths;
        tolerance.deaths = survivors - 1;
        tolerance.critical.clear();
    } else if let (1, [owner]) = (survivors, owners) {
        tolerance.critical = BTreeSet::from([*owner]);
        tolerance.sole_owner = Some(*owner);
    }
}

/// Adds a learner that can own the VIP if no voter can. The VIP is down until then, so the
/// learner need not be stable, and the fault tolerance need not rise.
pub fn voters_with_an_owner(
    cx: &Context<'_>,
    now: Instant,
    current: &BTreeSet<NodeId>,
    is_in_step: impl Fn(NodeId) -> bool,
) -> Option<(BTreeSet<NodeId>, String)> {
    // By then every running voter has sent its report.
    let settled = now.saturating_since(cx.led_since) > cx.settings.failover_timeout;
    if cx.own.eligible
        || !settled
        || !has_servers_without_vip(cx)
        || successor::choose(cx, Urgency::Forced).is_some()
    {
        return None;
    }
    let is_eligible = |n: &NodeId| cx.term.reports.get(n).is_some_and(|r| r.eligible);
    let learners = cx.raft.learners.iter().copied().filter(is_eligible);
    let owner = learners
        .filter(|n| cx.is_possible_owner(*n) && is_in_step(*n))
        .min_by_key(|n| cx.facts.admin_of(*n))?;
    let name = cx.facts.node_name(owner);
    let why = format!("no other running voter than {name} can own the VIP");
    Some((current | &BTreeSet::from([owner]), why))
}
