//! Which ports of a virtual IP a member can probe, and from which address.

use super::VipObservation;
use crate::base::id::NodeId;
use crate::base::network::Network;
use crate::model::{Frontend, LocalPorts, Member, PortRange, Protocol, VirtualIp};
use crate::state::Facts;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

/// Only the first and the last port of a longer range are probed.
pub const RANGE_MAX: u16 = 16;

/// What answers on a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortKind {
    /// The proxy, which greets the probe.
    Proxied,
    /// The VIP owner's kernel. A reset passes, because the owner may have no server.
    Direct,
    /// A program on the VIP owner.
    Local,
    /// A local port in a range, where programs may listen only at times. A reset passes.
    LocalRange,
}

impl PortKind {
    /// Whether a reset shows that the path to the port works.
    pub const fn may_refuse(self) -> bool {
        matches!(self, Self::Direct | Self::LocalRange)
    }
}

/// The member's address from which to probe `vip`, and whether it is in the VIP's subnet. A loopback
/// VIP is not probed, because it leads to this machine. A routed VIP has no subnet.
pub fn source(member: &Member, vip: &VirtualIp) -> Option<(IpAddr, bool)> {
    let subnet = Network::of(vip.address, vip.prefix);
    let own = [member.listen.ip(), member.address].map(|ip| ip.to_canonical());
    own.into_iter()
        .filter(|ip| ip.is_ipv4() == vip.address.is_ipv4())
        .filter(|ip| !ip.is_loopback() && !vip.address.is_loopback())
        .map(|ip| (ip, subnet.contains(ip) && !vip.is_routed()))
        .max_by_key(|(_, in_subnet)| *in_subnet)
}

/// The VIP owner knows a probe of a direct port by the member's MAC address, and would forward any
/// other to the application.
fn is_known_to_owner(facts: &Facts, member: &Member, vip: &VirtualIp) -> bool {
    let mut links = facts.direct.nodes.get(&member.id).into_iter().flatten();
    links.any(|link| link.vip == vip.address)
        && source(member, vip).is_some_and(|(_, in_subnet)| in_subnet)
}

/// Whether the node that reports `seen` probes the port `at`, so that its silence means success.
pub fn can_probe(facts: &Facts, (node, seen): (NodeId, &VipObservation), at: SocketAddr) -> bool {
    let vip = facts
        .config
        .virtual_ips
        .iter()
        .find(|vip| vip.address == at.ip());
    let knows_kind = |(vip, member): (&VirtualIp, &Member)| {
        let has_port = |f: &&Frontend| {
            f.listeners
                .iter()
                .any(|p| p.contains(Protocol::Tcp, at.port()))
                && f.virtual_ips.contains(&vip.name)
        };
        match facts.config.frontends.iter().find(has_port) {
            Some(frontend) => !frontend.is_direct() || is_known_to_owner(facts, member, vip),
            None => !seen.is_proxy_only,
        }
    };
    seen.watched.contains(&at.ip()) && vip.zip(facts.members.get(&node)).is_none_or(knows_kind)
}

/// The TCP ports of `vip` that `member` can probe.
pub fn ports(facts: &Facts, member: &Member, vip: &VirtualIp) -> BTreeMap<u16, PortKind> {
    let is_known = is_known_to_owner(facts, member, vip);
    let mut ports = BTreeMap::new();
    let frontends = facts.config.frontends.iter();
    for frontend in frontends.filter(|f| f.virtual_ips.contains(&vip.name)) {
        let kind = match frontend.is_direct() {
            true if is_known => PortKind::Direct,
            true => continue,
            false => PortKind::Proxied,
        };
        let sampled = frontend.listeners.iter().flat_map(sample_ports);
        ports.extend(sampled.map(|port| (port, kind)));
    }
    if let LocalPorts::Listed(ranges) = &vip.floating.local_ports {
        for range in ranges {
            let kind = match range.first == range.last {
                true => PortKind::Local,
                false => PortKind::LocalRange,
            };
            ports.extend(sample_ports(range).into_iter().map(|port| (port, kind)));
        }
    }
    ports
}

/// The TCP ports that stand for a range.
pub fn sample_ports(range: &PortRange) -> Vec<u16> {
    match range.protocol {
        Protocol::Udp => Vec::new(),
        Protocol::Tcp if range.last - range.first < RANGE_MAX => {
            (range.first..=range.last).collect()
        }
        Protocol::Tcp => vec![range.first, range.last],
    }
}
