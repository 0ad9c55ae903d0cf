//! The state of the application on each node of a failover-only cluster.

use crate::context::quorum::ControllerStatus;
use ha_core::base::id::NodeId;
use ha_core::base::units::count;
use ha_core::control::controller::{NodeReport, ObstacleKind, RaftRole};
use ha_core::control::vip_check::{ApplicationPhase, VipCheckState};
use ha_core::model::{AdminState, LocalPorts, VirtualIp};
use ha_core::state::Facts;
use ha_proto::ApplicationState;
use ha_proto::control as pb;

pub(super) fn local_ports(vip: &VirtualIp) -> String {
    match &vip.floating.local_ports {
        LocalPorts::None => String::new(),
        LocalPorts::All => "all".to_owned(),
        LocalPorts::Listed(ports) => {
            Vec::from_iter(ports.iter().map(ToString::to_string)).join(",")
        }
    }
}

pub(super) fn status(
    facts: &Facts,
    snapshot: &ControllerStatus,
    node: NodeId,
) -> Option<pb::ApplicationStatus> {
    let never_owns = snapshot
        .reports
        .get(&node)
        .is_some_and(NodeReport::never_owns_vip);
    if !facts.config.is_failover_only() || !facts.is_server(node) || never_owns {
        return None;
    }
    let serves = serves(snapshot, node);
    let (state, detail) = state(facts, snapshot, node);
    Some(pb::ApplicationStatus {
        state: state.word().to_owned(),
        detail,
        serves,
        connections: snapshot.local_connections.filter(|_| serves).map(u64::from),
        deadline_ms: facts
            .node_admin
            .get(&node)
            .and_then(|a| a.deadline)
            .map_or(0, |at| at.0),
    })
}

/// Warns that the VIP stays on a node that a user has taken out.
pub(super) fn advisory(facts: &Facts, snapshot: &ControllerStatus) -> Option<String> {
    let is_stuck = facts.config.is_failover_only()
        && facts.admin_of(snapshot.me) != AdminState::Ready
        && snapshot.lease_until.is_some()
        && snapshot.drain_successor.is_none();
    let works = snapshot
        .reports
        .get(&snapshot.me)
        .is_some_and(|r| r.eligible);
    (is_stuck && works).then(|| {
        let (name, why) = (facts.node_name(snapshot.me), why_stuck(facts, snapshot));
        format!("{name} was taken out of service but still serves the clients: {why}")
    })
}

/// Why a drain has no successor, with the remedy.
fn why_stuck(facts: &Facts, snapshot: &ControllerStatus) -> String {
    let mut reports = facts
        .members
        .keys()
        .filter_map(|n| snapshot.reachable_report(*n));
    let gave_up = snapshot
        .successor
        .and_then(|node| snapshot.reports.get(&node))
        .is_some_and(|r| r.vip_probe.gave_up);
    match snapshot.successor.map(|node| facts.node_name(node)) {
        Some(to) if !gave_up => {
            format!("{to} cannot take over at present; check its network and disk")
        }
        Some(to) => format!(
            "the virtual IP does not move to {to} by itself after a recent fault; run `ha-cli move-leader {to}`"
        ),
        None if reports.any(|r| r.application == ApplicationPhase::Passive) => {
            "the other servers are passive; switch the application over, or stop it on this node"
                .to_owned()
        }
        None => "no other node can take over; repair a standby or return one to service".to_owned(),
    }
}

/// A handover can still be abandoned.
fn serves(snapshot: &ControllerStatus, node: NodeId) -> bool {
    let owns = snapshot.lease_until.is_some() || snapshot.handing_over_to.is_some();
    (node == snapshot.me && owns) || snapshot.contact.survivor == Some(node)
}

fn state(facts: &Facts, snapshot: &ControllerStatus, node: NodeId) -> (ApplicationState, String) {
    let serves = serves(snapshot, node);
    if snapshot.raft.role != RaftRole::Leader || snapshot.quorum_lost {
        return (
            if serves {
                ApplicationState::Active
            } else {
                ApplicationState::Unknown
            },
            String::new(),
        );
    }
    if serves
        && let Some(why) = snapshot
            .reports
            .get(&node)
            .and_then(|r| r.vip_probe.outage())
    {
        return (ApplicationState::Failed, why.to_owned());
    }
    if let Some(order) = facts.node_admin.get(&node) {
        let fault = snapshot.reachable_report(node).filter(|r| !r.eligible);
        let detail = fault.map_or(&order.reason, |r| &r.why_not).clone();
        return match order.state {
            _ if serves && fault.is_some() => (ApplicationState::Failed, detail),
            _ if serves => (
                ApplicationState::Draining,
                awaited_by_drain(facts, snapshot),
            ),
            AdminState::Maintenance => (ApplicationState::Maintenance, detail),
            _ => (ApplicationState::Drained, detail),
        };
    }
    if snapshot.unreachable.contains(&node) {
        return (ApplicationState::Unreachable, String::new());
    }
    let has_result = |r: &&NodeReport| r.obstacle != ObstacleKind::Check(VipCheckState::Pending);
    let Some(report) = snapshot.reports.get(&node).filter(has_result) else {
        return (
            ApplicationState::Pending,
            "has not reported its check yet".to_owned(),
        );
    };
    let all = facts
        .members
        .keys()
        .filter_map(|n| snapshot.reachable_report(*n));
    let can_serve = matches!(report.obstacle, ObstacleKind::Disk | ObstacleKind::Gateway);
    let works = report.eligible || (serves && can_serve);
    let (state, detail) = match (serves, report.is_warming()) {
        _ if report.is_passive(&facts.config, all) => (ApplicationState::Passive, ""),
        _ if !works => (ApplicationState::Failed, report.why_not.as_str()),
        (true, true) => (ApplicationState::Active, "still warming up"),
        (true, false) => (ApplicationState::Active, ""),
        (false, true) => (
            ApplicationState::Warming,
            "passes its check, and stands by after the warm-up",
        ),
        (false, false) => (ApplicationState::Standby, ""),
    };
    (state, detail.to_owned())
}

/// Why the VIP has not left this node yet.
fn awaited_by_drain(facts: &Facts, snapshot: &ControllerStatus) -> String {
    let is_warming = |node| {
        snapshot
            .reports
            .get(&node)
            .is_some_and(NodeReport::is_warming)
    };
    match (snapshot.drain_successor, snapshot.local_connections) {
        _ if snapshot.handing_over_to.is_some() => "the virtual IP is moving".to_owned(),
        (None, _) => why_stuck(facts, snapshot),
        (Some(to), Some(0)) if is_warming(to) => {
            format!("waiting for the warm-up of {}", facts.node_name(to))
        }
        (_, Some(open @ 1..)) => {
            format!("waiting for {} to close", count(open.into(), "connection"))
        }
        _ => "waiting for a count of its connections".to_owned(),
    }
}
