//! Predicts whether a planned move of the VIP keeps the open connections.

use crate::context::Context;
use ha_core::base::id::NodeId;
use ha_core::control::carry_over::{ResetCause, may_move_first};
use ha_core::control::controller::{Controller, RaftRole, Urgency};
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
        Ok(()) => "",
        Err(ResetCause::NoProxy) => "no frontend uses the proxy",
        Err(ResetCause::TurnedOff) => "cluster.toml has on_move = \"reset\"",
        Err(ResetCause::Routed) => "the cluster has a routed VIP",
        Err(ResetCause::Node) => {
            "one of the two nodes has a floating IP, native mode, vip = \"bind\", an older kernel or a fault"
        }
    };
    pb::MoveEffect {
        keeps_connections: result.is_ok(),
        why_not: why_not.to_owned(),
        patch_moves_last: result.is_err() || !may_move_first,
    }
}
