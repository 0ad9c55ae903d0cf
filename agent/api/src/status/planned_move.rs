//! Predicts whether a planned move of the VIP keeps the open connections.

use crate::context::Context;
use ha_core::base::id::NodeId;
use ha_core::control::carry_over::{ResetCause, may_move_first};
use ha_core::control::controller::{Controller, NodeReport, ObstacleKind, RaftRole, Urgency};
use ha_core::control::vip_check::VipCheckState;
use ha_proto::control as pb;
use std::collections::BTreeMap;

/// The effect of a move to each member, and of one away from this node. Empty unless it leads.
pub(super) async fn effects(cx: &Context) -> BTreeMap<NodeId, pb::MoveEffect> {
    let members = Vec::from_iter(cx.consensus.facts().members.keys().copied());
    let query = move |c: &Controller| {
        let checks = members.into_iter().map(|node| (node, effect(c, node)));
        (c.raft().role == RaftRole::Leader).then(|| checks.collect())
    };
    cx.driver.ask(query).await.flatten().unwrap_or_default()
}

fn check(controller: &Controller, node: NodeId) -> Result<(), ResetCause> {
    let to = if node == controller.me() {
        // Without a successor, only this node's own part can be checked.
        controller.successor(Urgency::Forced).unwrap_or(node)
    } else {
        node
    };
    controller.check_carry_over(to)
}

fn effect(controller: &Controller, node: NodeId) -> pb::MoveEffect {
    let result = check(controller, node);
    let may_move_first = may_move_first(&controller.facts().config)
        && controller.successor(Urgency::Planned).is_some();
    let why_not = match result {
        Ok(()) => String::new(),
        Err(ResetCause::NoProxy) => "no frontend uses the proxy".to_owned(),
        Err(ResetCause::TurnedOff) => "cluster.toml has on_move = \"reset\"".to_owned(),
        Err(ResetCause::Routed) => "the cluster has a routed VIP".to_owned(),
        Err(ResetCause::Node(unable)) => {
            let name = controller.facts().node_name(unable);
            inability(&name, controller.report_of(unable))
        }
    };
    pb::MoveEffect {
        keeps_connections: result.is_ok(),
        why_not,
        patch_moves_last: result.is_err() || !may_move_first,
    }
}

/// Why a node cannot take part in keeping the connections.
fn inability(name: &str, report: Option<&NodeReport>) -> String {
    match report {
        None => format!("{name} does not answer"),
        Some(report) if report.eligible || spares_proxy(report) => {
            format!("{name} cannot keep connections in its vip mode or with its kernel")
        }
        Some(report) => format!("{name} cannot own the virtual IPs: {}", report.why_not),
    }
}

fn spares_proxy(report: &NodeReport) -> bool {
    report.obstacle == ObstacleKind::Disk || report.vip_check() == Some(VipCheckState::Failing)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reason_names_the_node_and_its_fault() {
        let mut report = NodeReport {
            why_not: "its proxy has failed".to_owned(),
            ..NodeReport::default()
        };
        assert_eq!(inability("n2", None), "n2 does not answer");
        assert_eq!(
            inability("n2", Some(&report)),
            "n2 cannot own the virtual IPs: its proxy has failed"
        );
        report.eligible = true;
        assert!(inability("n2", Some(&report)).contains("vip mode"));
    }
}
