//! The warnings that `ha-cli` and the web UI give before a change.

use ha_core::control::conditions::ConditionKind;
use ha_proto::control::StatusReply;

/// The network fault that may make `node` a poor owner of the VIP.
pub fn before_move(status: &StatusReply, node: &str) -> Option<String> {
    if node == status.leader {
        return None;
    }
    let kinds = [ConditionKind::SegmentFault, ConditionKind::PacketLoss].map(ConditionKind::word);
    let fault = status
        .conditions
        .iter()
        .find(|c| kinds.contains(&c.kind.as_str()) && c.subject == node)?;
    Some(format!("{node} has a network fault: {}", fault.text))
}

/// Why any move of the VIP would interrupt the service at present.
pub fn slow_disks(status: &StatusReply) -> Option<String> {
    let slow = status.nodes.iter().filter(|node| node.slow_disk);
    let names = Vec::from_iter(slow.map(|node| node.name.as_str())).join(", ");
    (!names.is_empty()).then(|| {
        format!("the move can leave the virtual IP down for several seconds, because disk writes are slow on {names}. A running backup can cause that")
    })
}
