//! The conditions of a mistyped VIP, and of nodes on another network segment.

use super::{Condition, ConditionKind, Situation};
use crate::base::id::NodeId;
use crate::control::vip_probe::VipVerdict;
use crate::control::vip_segment::{SegmentDoubt, SegmentEvidence, SegmentReport};
use crate::model::{Severity, VirtualIp};

const REMEDY: &str = "Connect it to the VIP's VLAN, or set `vip = \"none\"` in its agent.toml. If it is in that VLAN, exempt the nodes' switch ports from port isolation and ARP inspection";

impl<'a> Situation<'a> {
    fn segments(&self) -> SegmentEvidence<'a, impl Fn(NodeId) -> Option<&'a SegmentReport>> {
        let reports = self.reports;
        SegmentEvidence {
            facts: self.facts,
            report_of: move |node: NodeId| reports.get(&node).map(|r| &r.vip_probe.segment),
        }
    }

    /// A switch may filter the beacons, so they only explain an outage that the probes have found.
    /// The alert still waits for a survivor, which may be serving on the right segment.
    pub(super) fn owner_off_segment(&self) -> Option<Condition> {
        let is_unreachable = matches!(self.probe, VipVerdict::Unreachable(_));
        let vip = self
            .segments()
            .vip_with(self.me, SegmentDoubt::OffSegment)
            .filter(|_| self.owns && is_unreachable)?;
        let text = format!(
            "{} owns the virtual IP {} but is on another network segment, so clients cannot reach it: start a node in the VIP's subnet, or return one to service",
            self.facts.node_name(self.me),
            with_prefix(vip)
        );
        Some(Condition::new(
            ConditionKind::VipDown,
            "",
            Severity::Critical,
            text,
        ))
    }

    /// Why `node` does not count for the fault tolerance.
    pub(super) fn other_segment(&self, node: NodeId) -> Option<String> {
        let segments = self.segments();
        let name = self.facts.node_name(node);
        if let Some(vip) = segments.vip_with(node, SegmentDoubt::OffSegment) {
            return Some(format!(
                "{name} cannot serve the virtual IP {}, because it is on another network segment: it has no address in that subnet, and hears no beacons from the nodes there. {REMEDY}",
                with_prefix(vip)
            ));
        }
        segments.is_isolated(node).then(|| {
            format!("{name} and the VIP owner seem to be on different network segments, because {name} hears no beacons. {REMEDY}")
        })
    }

    /// These are advisories, because a VIP in another subnet can be intended.
    pub(super) fn unconfirmed_subnets(&self) -> Vec<Condition> {
        let segments = self.segments();
        let mut texts = Vec::new();
        // The doubt concerns all nodes alike, so the leader's stands for the others.
        if let Some(vip) = segments.vip_with(self.me, SegmentDoubt::UnknownSubnet) {
            texts.push(format!(
                "the virtual IP {} may be mistyped, because no node has an address in its subnet and no client is known to have reached it: correct the address, or see docs/advanced/vip-in-another-subnet.md",
                with_prefix(vip)
            ));
        }
        for (node, _) in self
            .heard()
            .filter(|(node, _)| !segments.is_isolated(*node))
        {
            if let Some(vip) = segments.vip_with(node, SegmentDoubt::Untested) {
                texts.push(format!(
                    "{} may be unable to serve the virtual IP {}, because it has no address in that subnet: check its VLAN, and give it an address there",
                    self.facts.node_name(node),
                    with_prefix(vip)
                ));
            }
        }
        texts.into_iter().map(Condition::advisory).collect()
    }
}

fn with_prefix(vip: &VirtualIp) -> String {
    format!("{}/{}", vip.address, vip.prefix)
}
