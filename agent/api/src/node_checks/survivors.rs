//! What `on_quorum_loss = "serve"` demands of the nodes' network.

use ha_core::model::{ClusterConfig, Member, OnQuorumLoss, VirtualIp, node_address};
use ha_core::state::Facts;
use ha_proto::control as pb;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The key of the findings.
pub const KEY: &str = "cluster.on_quorum_loss";

/// Whether a change introduces the setting.
pub fn is_switched_on(old: &ClusterConfig, new: &ClusterConfig) -> bool {
    old.on_quorum_loss == OnQuorumLoss::Stop && new.on_quorum_loss == OnQuorumLoss::Serve
}

/// What a node must know to look for a host outside the cluster on the segment of the VIPs.
#[derive(Clone, Debug)]
pub struct SegmentHosts {
    /// Only with their names and addresses.
    pub virtual_ips: Vec<VirtualIp>,
    pub members: Vec<IpAddr>,
    pub servers: Vec<IpAddr>,
}

fn virtual_ip(name: &str, address: IpAddr, prefix: u8) -> VirtualIp {
    VirtualIp {
        name: name.to_owned(),
        address,
        prefix,
        floating: Default::default(),
    }
}

impl SegmentHosts {
    /// `None` if the configuration needs no such host. A cluster that is leaving `"serve"` still does.
    pub fn of(config: &ClusterConfig, cluster: Option<&Facts>) -> Option<SegmentHosts> {
        let members = cluster.into_iter().flat_map(|facts| facts.members.values());
        let (vips, members) = (
            config.virtual_ips.iter(),
            members.flat_map(node_address::of),
        );
        let servers = config.backends.iter().flat_map(|backend| &backend.servers);
        let probes = config.on_quorum_loss == OnQuorumLoss::Serve
            || cluster.is_some_and(Facts::survivors_possible);
        probes.then(|| SegmentHosts {
            virtual_ips: vips
                .map(|v| virtual_ip(&v.name, v.address, v.prefix))
                .collect(),
            members: members.map(|(_, address)| address).collect(),
            servers: Vec::from_iter(BTreeSet::from_iter(servers.filter_map(|s| s.address))),
        })
    }

    pub(crate) fn encode(&self) -> pb::SegmentHosts {
        let vips = self.virtual_ips.iter();
        pb::SegmentHosts {
            virtual_ips: vips
                .map(|v| (v.name.clone(), format!("{}/{}", v.address, v.prefix)))
                .collect(),
            members: self.members.iter().map(IpAddr::to_string).collect(),
            servers: self.servers.iter().map(IpAddr::to_string).collect(),
        }
    }

    /// `None` if the message is malformed.
    pub fn decode(message: &pb::SegmentHosts) -> Option<SegmentHosts> {
        let addresses = |all: &[String]| all.iter().map(|a| a.parse().ok()).collect::<Option<_>>();
        let vips = message.virtual_ips.iter().map(|(name, text)| {
            let (address, prefix) = text.split_once('/')?;
            Some(virtual_ip(
                name,
                address.parse().ok()?,
                prefix.parse().ok()?,
            ))
        });
        Some(SegmentHosts {
            virtual_ips: vips.collect::<Option<_>>()?,
            members: addresses(&message.members)?,
            servers: addresses(&message.servers)?,
        })
    }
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
                    beacons: None,
                });
            }
            Ok(pb::CheckConfigReply {
                findings,
                beacons: Some(test),
            }) => {
                let missed = senders
                    .iter()
                    .filter(|s| s.id != node.id && !test.heard.contains(&s.id.to_string()));
                let missed = Vec::from_iter(missed.map(|sender| sender.name.as_str())).join(", ");
                if !missed.is_empty() {
                    let found = format!(
                        "it receives no beacons from {missed} on the segment of the current virtual IPs"
                    );
                    let remedy = "connect the nodes to one VLAN, and exempt their switch ports from port isolation and ARP inspection; apply a change of the virtual IPs first";
                    findings.push(failure(found, remedy));
                }
            }
            Ok(_) => {}
        }
    }
}
