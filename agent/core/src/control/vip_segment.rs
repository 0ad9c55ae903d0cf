//! Decides whether a node is on the network segment of the virtual IPs.
//!
//! ```text
//!   each node: addresses, clients, beacons --SegmentWatch--> SegmentReport
//!   leader:    reports --SegmentEvidence--> status, fault tolerance, choice of the owner
//! ```
//!
//! A node needs no address in a VIP's subnet, so a missing one is only a reason to test. The test is
//! whether the node hears the beacons of a member that has such an address.

use crate::base::id::NodeId;
use crate::base::network::{Network, bits};
use crate::model::{ClusterConfig, Member, VirtualIp};
use crate::state::Facts;
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

/// The subnet of `vip`. `None` if it is tied to no segment: it is routed, or as a /32 or /128 it may be.
pub fn subnet(vip: &VirtualIp) -> Option<Network> {
    let is_tied = !vip.is_routed() && vip.prefix < bits(vip.address) && !vip.address.is_loopback();
    is_tied.then(|| Network::of(vip.address, vip.prefix))
}

/// How long the network may need to bring all routed VIPs to a new owner. Zero if there are none.
pub fn route_delay_max(config: &ClusterConfig) -> Duration {
    let routed = config.virtual_ips.iter().filter(|vip| vip.is_routed());
    routed
        .map(VirtualIp::follow_within)
        .max()
        .unwrap_or_default()
}

/// Whether one of the two addresses by which the cluster knows `member` is in `subnet`.
pub fn is_listed_in(member: &Member, subnet: Network) -> bool {
    subnet.contains(member.listen.ip()) || subnet.contains(member.address)
}

/// Whether the owner is outside the subnet of the VIP `address`, although another member is inside.
pub fn has_left_subnet(facts: &Facts, address: IpAddr) -> bool {
    let vip = facts
        .config
        .virtual_ips
        .iter()
        .find(|vip| vip.address == address);
    let (Some(subnet), Some(owner)) = (vip.and_then(subnet), &facts.owner) else {
        return false;
    };
    let mut inside = facts
        .members
        .values()
        .filter(|member| is_listed_in(member, subnet))
        .peekable();
    inside.peek().is_some() && inside.all(|member| member.id != owner.node)
}

/// Whether a machine with these `addresses` is in `subnet`. The `vips` that it owns do not count.
pub fn has_address_in(addresses: &[IpAddr], vips: &[VirtualIp], subnet: Network) -> bool {
    let is_vip = |address: IpAddr| vips.iter().any(|vip| vip.address == address);
    addresses
        .iter()
        .any(|own| subnet.contains(*own) && !is_vip(*own))
}

/// What a node knows about its segment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct SegmentReport {
    /// For each VIP with a [`subnet`], whether the node has an address there or has seen the VIP
    /// work on its segment.
    pub confirmed: BTreeMap<IpAddr, bool>,
    /// Whether the node heard each member's beacons when it could last test them.
    pub hears: BTreeMap<NodeId, bool>,
    /// The node's `vip` mode neither sends nor receives beacons.
    pub lacks_beacons: bool,
}

/// Why a node may be unable to serve a VIP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentDoubt {
    /// No node is known to be in the VIP's subnet, so the address may be mistyped.
    UnknownSubnet,
    /// Another node is in the subnet, but beacons could not be tested.
    Untested,
    /// The beacons of the nodes in the subnet do not arrive.
    OffSegment,
}

/// The leader's knowledge. `report_of` has nothing for a node that has not reported in this term.
pub struct SegmentEvidence<'a, F> {
    pub facts: &'a Facts,
    pub report_of: F,
}

impl<'a, F: Fn(NodeId) -> Option<&'a SegmentReport>> SegmentEvidence<'a, F> {
    pub fn doubt(&self, node: NodeId, vip: &VirtualIp) -> Option<SegmentDoubt> {
        let report = (self.report_of)(node)?;
        if *report.confirmed.get(&vip.address)? {
            return None;
        }
        let subnet = subnet(vip)?;
        let is_inside = |member: &&Member| {
            let confirmed = (self.report_of)(member.id).and_then(|r| r.confirmed.get(&vip.address));
            is_listed_in(member, subnet) || confirmed == Some(&true)
        };
        let mut inside = self.facts.members.values().filter(is_inside).peekable();
        if inside.peek().is_none() {
            return Some(SegmentDoubt::UnknownSubnet);
        }
        // One member that is heard outweighs the others.
        match inside
            .filter_map(|member| self.hears(report, member.id))
            .max()
        {
            Some(true) => None,
            Some(false) => Some(SegmentDoubt::OffSegment),
            None => Some(SegmentDoubt::Untested),
        }
    }

    /// The first VIP for which `node` has this doubt.
    pub fn vip_with(&self, node: NodeId, doubt: SegmentDoubt) -> Option<&'a VirtualIp> {
        let mut vips = self.facts.config.virtual_ips.iter();
        vips.find(|vip| self.doubt(node, vip) == Some(doubt))
    }

    pub fn is_off_segment(&self, node: NodeId) -> bool {
        self.vip_with(node, SegmentDoubt::OffSegment).is_some()
    }

    /// Whether a standby hears neither the VIP owner nor any other node. The addresses do not show
    /// which of the two is in the wrong VLAN, so this is no reason to move the VIP.
    pub fn is_isolated(&self, node: NodeId) -> bool {
        let (Some(report), Some(owner)) = ((self.report_of)(node), &self.facts.owner) else {
            return false;
        };
        self.hears(report, owner.node) == Some(false)
            && report.hears.values().all(|is_heard| !is_heard)
            && !self.is_off_segment(owner.node)
    }

    /// `None` if the beacons of `sender` are untested. Its silence means nothing if it sends none.
    fn hears(&self, report: &SegmentReport, sender: NodeId) -> Option<bool> {
        let is_heard = *report.hears.get(&sender)?;
        let is_mute = (self.report_of)(sender).is_some_and(|r| r.lacks_beacons);
        (is_heard || !is_mute).then_some(is_heard)
    }
}

#[cfg(test)]
mod tests;
