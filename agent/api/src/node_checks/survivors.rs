//! What `on_quorum_loss = "serve"` demands of the nodes' network.

use ha_core::model::{ClusterConfig, Member, OnQuorumLoss};
use ha_proto::control as pb;

/// The key of the findings.
pub const KEY: &str = "cluster.on_quorum_loss";

/// Whether a change introduces the setting.
pub fn is_switched_on(old: &ClusterConfig, new: &ClusterConfig) -> bool {
    old.on_quorum_loss == OnQuorumLoss::Stop && new.on_quorum_loss == OnQuorumLoss::Serve
}

/// Adds a failure for each node that did not answer, or missed the beacons of a possible VIP owner.
pub(super) fn require_beacons(
    nodes: &[&Member],
    answers: &mut [Result<pb::CheckConfigReply, String>],
) {
    let senders = nodes
        .iter()
        .zip(&*answers)
        .filter(|(_, answer)| answer.as_ref().is_ok_and(|a| a.beacons.is_some()));
    let senders: Vec<_> = senders.map(|(node, _)| *node).collect();
    let failure = |found, remedy: &str| pb::ConfigFinding {
        key: KEY.to_owned(),
        failed: true,
        found,
        remedy: remedy.to_owned(),
    };
    for (node, answer) in nodes.iter().zip(answers) {
        match answer {
            Err(why) => {
                let found = format!("its network was not checked, because {why}");
                let remedy = "start that node or remove it from the cluster, then try again";
                *answer = Ok(pb::CheckConfigReply {
                    findings: vec![failure(found, remedy)],
                    ..Default::default()
                });
            }
            Ok(pb::CheckConfigReply {
                findings,
                beacons: Some(test),
                ..
            }) => {
                let missed = senders
                    .iter()
                    .filter(|s| s.id != node.id && !test.heard.contains(&s.id.to_string()));
                let missed = Vec::from_iter(missed.map(|sender| sender.name.as_str())).join(", ");
                if !missed.is_empty() {
                    let found = format!(
                        "it receives no beacons from {missed} on the segment of the current virtual IPs"
                    );
                    let remedy = "connect the nodes to one VLAN, and exempt their switch ports from port isolation, ARP inspection and ARP suppression; apply a change of the virtual IPs first";
                    findings.push(failure(found, remedy));
                }
            }
            Ok(_) => {}
        }
    }
}
