//! Why a server fails the probe, and the remedy. Each text is one line of less than 300 bytes.

use std::io;
use std::net::{IpAddr, SocketAddr};

use crate::linux::packet::frames::Mac;
use crate::types::format_mac;

const MANUAL: &str = "See docs/advanced/direct-mode.md";

#[derive(Debug, thiserror::Error)]
pub(in crate::linux::direct) enum ProbeProblem {
    #[error(
        "the server is not on the VIP's network segment ({interface}): {address} is behind the router {router}. Direct mode cannot cross a router: move the server to that segment, or use `forward = \"proxy\"`"
    )]
    Routed {
        address: IpAddr,
        interface: String,
        router: IpAddr,
    },
    #[error(
        "{address} does not answer {} on the VIP's network segment ({interface}): check that the server is running, and that it has this address in the same VLAN as the VIP",
        discovery(*.address)
    )]
    Absent { address: IpAddr, interface: String },
    #[error(
        "the server does not answer on {0}. Windows: add the VIP to a loopback adapter, enable weak host receive and send, and allow the port in the firewall. Linux: add it to `lo`. Check that the service is running. {MANUAL}"
    )]
    NoAnswer(SocketAddr),
    #[error(
        "the server does not answer a ping to {0}. Windows: add the VIP to a loopback adapter, enable weak host receive and send, and allow echo requests in the firewall. Linux: add it to `lo`. {MANUAL}"
    )]
    NoEcho(IpAddr),
    #[error(
        "the server routes packets for {0} instead of accepting them. Windows: add the VIP to a loopback adapter and enable weak host receive. Linux: add it to `lo`. Check that no router answers for the server (proxy ARP). {MANUAL}"
    )]
    Routes(IpAddr),
    #[error(
        "the server ({}) answers {} for {vip}, which is an IP address conflict. Windows: move the VIP from the network adapter to a loopback adapter. Linux: {}. {MANUAL}",
        format_mac(*.mac),
        discovery(*.vip),
        if .vip.is_ipv4() { "keep it on `lo` only, and set arp_ignore=1 and arp_announce=2" } else { "keep it on `lo` only" }
    )]
    ClaimsVip { vip: IpAddr, mac: Mac },
    #[error(
        "the server's node does not accept packets for {0}: check that it is running `ha-agent`, and that it is on the VIP's network segment"
    )]
    NodeRefuses(IpAddr),
    #[error(
        "the server's node does not answer the VIP owner on {0}: check that it runs `ha-agent` on the VIP's network segment, and that its firewall lets the nodes reach that port, without a rate limit. Or set `probe_vip = false`"
    )]
    NodeBlocks(SocketAddr),
    #[error(
        "the server's node ({}) answers {} for {vip}, which is an IP address conflict: start `ha-agent` on it, or remove the address from it",
        format_mac(*.mac),
        discovery(*.vip)
    )]
    NodeClaimsVip { vip: IpAddr, mac: Mac },
    #[error(
        "the server has different MAC addresses on the segments of {0} and {1}, but a receive-only server can use only one: give each segment its own backend"
    )]
    SeveralAdapters(IpAddr, IpAddr),
    #[error(
        "{0} is an address of the VIP owner itself, so it cannot be a receive-only server: name the server's node with `node`, or correct the address"
    )]
    OwnAddress(IpAddr),
    #[error(
        "the VIP owner cannot probe the server, because no Ethernet interface has the VIP {0}: set `interface` in its agent.toml"
    )]
    NoInterface(IpAddr),
    #[error(
        "the VIP owner cannot probe {address}, because {interface} has no address of its own in that address family: add one"
    )]
    NoSource { address: IpAddr, interface: String },
    #[error("the VIP owner cannot probe the server, because no direct frontend has a VIP for it")]
    NoTargets,
    #[error(
        "the VIP owner cannot probe the server: {0}. Run `ha-agent preflight` on the VIP owner"
    )]
    Io(#[from] io::Error),
}

impl ProbeProblem {
    /// Whether the VIP owner could not send the probe.
    pub(super) const fn is_local(&self) -> bool {
        matches!(
            self,
            Self::NoInterface(_) | Self::NoSource { .. } | Self::NoTargets | Self::Io(_)
        )
    }
}

fn discovery(address: IpAddr) -> &'static str {
    match address {
        IpAddr::V4(_) => "ARP",
        IpAddr::V6(_) => "neighbour discovery",
    }
}

#[cfg(test)]
mod tests {
    use super::ProbeProblem::*;
    use super::*;

    #[test]
    fn texts_fit_with_the_longest_addresses() {
        for address in [IpAddr::from([255_u8; 4]), IpAddr::from([255_u8; 16])] {
            let (vip, router, mac, name) = (address, address, [0; 6], || "x".repeat(15));
            for problem in [
                Routed {
                    address,
                    interface: name(),
                    router,
                },
                Absent {
                    address,
                    interface: name(),
                },
                NoAnswer(SocketAddr::new(vip, u16::MAX)),
                NoEcho(vip),
                Routes(vip),
                ClaimsVip { vip, mac },
                NodeRefuses(vip),
                NodeBlocks(SocketAddr::new(vip, u16::MAX)),
                NodeClaimsVip { vip, mac },
                SeveralAdapters(vip, vip),
                OwnAddress(address),
                NoInterface(vip),
                NoSource {
                    address,
                    interface: name(),
                },
            ] {
                let text = problem.to_string();
                assert!(text.len() < 300 && !text.contains('\n'), "{text}");
            }
        }
    }
}
