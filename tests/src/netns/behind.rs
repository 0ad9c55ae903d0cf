//! Moves client machines off the switch: behind a router, or into a container on a node.

use std::net::IpAddr;

use super::{Family, Machine, Topology};

/// The bridge of a node's containers.
pub const CONTAINER_BRIDGE: &str = "docker0";

impl Topology {
    /// Makes `client-1` the default gateway of the nodes, and puts `far` behind it. Returns the
    /// address of `far`.
    pub fn put_behind_router(&self, far: &Machine) -> IpAddr {
        let router = self.client(1);
        for node in self.nodes() {
            node.sh(&format!("ip route add default via {}", router.ip()));
        }
        link(router, far, 1, "")
    }

    /// Connects `container` to a bridge of `node` and masquerades it, as Docker does.
    pub fn put_in_container(&self, container: &Machine, node: &Machine) {
        node.sh(&format!("ip link add {CONTAINER_BRIDGE} up type bridge"));
        link(node, container, 17, CONTAINER_BRIDGE);
        node.sh(&format!(
            "nft 'add table inet containers
            add chain inet containers nat {{ type nat hook postrouting priority 100; }}
            add rule inet containers nat iifname {CONTAINER_BRIDGE} oifname != {CONTAINER_BRIDGE} masquerade'"
        ));
    }
}

/// Makes `near` the router of `far` on the subnet with this number, through `bridge` if one is
/// named. Returns the address of `far`.
fn link(near: &Machine, far: &Machine, subnet: u8, bridge: &str) -> IpAddr {
    let ([ours, theirs], length) = match near.family {
        Family::Four => ([1, 2].map(|host| IpAddr::from([10, 79, subnet, host])), 24),
        Family::Six => (
            [1, 2].map(|host| IpAddr::from([0xfd79, subnet.into(), 0, 0, 0, 0, 0, host])),
            64,
        ),
    };
    let (device, master) = match bridge {
        "" => ("outward", String::new()),
        bridge => (bridge, format!("master {bridge}")),
    };
    near.sh(&format!(
        "ip link add outward type veth peer name inward netns {}
        ip link set outward {master} up
        ip address add {ours}/{length} dev {device}",
        far.namespace()
    ));
    far.sh(&format!(
        "ip link set eth0 down
        ip address add {theirs}/{length} dev inward
        ip link set inward up
        ip route add default via {ours}"
    ));
    near.sysctl("net/ipv4/ip_forward", "1");
    near.sysctl("net/ipv6/conf/all/forwarding", "1");
    theirs
}
