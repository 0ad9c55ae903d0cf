//! This machine's interfaces and addresses, as far as the rules depend on them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ha_core::base::network::Network;
use ha_core::state::direct::{Link, Mac};
use ha_vip::InstallError;

use crate::linux::address::plan::VipPlan;
use crate::linux::netlink::addresses::{self, KernelAddress};
use crate::linux::netlink::{Netlink, links};

pub(super) const LOOPBACK: u32 = 1;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Site {
    pub(super) segments: BTreeMap<IpAddr, Segment>,
    /// The machine's addresses, without the virtual IPs.
    pub(super) addresses: BTreeSet<IpAddr>,
}

/// The interface of one virtual IP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Segment {
    pub(super) index: u32,
    pub(super) name: String,
    pub(super) mac: Mac,
    pub(super) carrier: bool,
    /// The interface's own address in the family of the virtual IP.
    pub(super) address: Option<IpAddr>,
    /// The subnet of the virtual IP, if the interface has no address there.
    pub(super) unrouted: Option<Network>,
    pub(super) others: Vec<OtherAdapter>,
}

/// A further interface that may be on the segment of a virtual IP.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct OtherAdapter {
    pub(super) index: u32,
    pub(super) name: String,
    /// Its subnets in the family of the virtual IP, except those of that segment.
    pub(super) subnets: BTreeSet<Network>,
}

impl Site {
    pub(super) fn read(
        route: &mut Netlink,
        placed: &VipPlan,
        vips: impl Iterator<Item = IpAddr>,
    ) -> Result<Site, InstallError> {
        let links = links::list(route).map_err(InstallError::ListInterfaces)?;
        let mut own = addresses::list(route).map_err(InstallError::ListAddresses)?;
        own.retain(|a| placed.find(a.address).is_none());
        let segment = |vip| {
            let index = placed.find(vip).map(|p| p.index);
            let link = links.iter().find(|l| Some(l.index) == index);
            let link = link.ok_or(InstallError::NoInterface(vip))?;
            let mac = link.mac.ok_or_else(|| InstallError::NotEthernet {
                interface: link.name.clone(),
                vip,
            })?;
            let segment = Segment {
                index: link.index,
                name: link.name.clone(),
                mac,
                carrier: link.carrier,
                address: own_address(&own, link.index, vip),
                unrouted: placed.unrouted.get(&vip).copied(),
                others: other_adapters(&links, &own, link.index, vip),
            };
            Ok((vip, segment))
        };
        Ok(Site {
            segments: vips.map(segment).collect::<Result<_, InstallError>>()?,
            addresses: own.iter().map(|a| a.address).collect(),
        })
    }

    /// Servers return packets only to the VIP owner, so the virtual IP can stand in for a missing
    /// address.
    pub(super) fn links(&self) -> Vec<Link> {
        let link = |(&vip, segment): (&IpAddr, &Segment)| Link {
            vip,
            mac: segment.mac,
            address: segment.address.unwrap_or(vip),
        };
        self.segments.iter().map(link).collect()
    }

    /// Whether the packets from this interface are steered.
    pub(super) fn has_interface(&self, index: u32) -> bool {
        let has = |s: &Segment| s.index == index || s.others.iter().any(|a| a.index == index);
        index == LOOPBACK || self.segments.values().any(has)
    }
}

/// Leaves out bridges, their ports and virtual interfaces without an address. Those of containers
/// come and go, and each change rewrites the steering chains.
fn other_adapters(
    links: &[links::Link],
    own: &[KernelAddress],
    index: u32,
    vip: IpAddr,
) -> Vec<OtherAdapter> {
    let of = |index: u32| {
        let addresses = own.iter().filter(move |a| a.index == index);
        addresses.filter(|a| !is_link_local(a.address))
    };
    let is_elsewhere = |subnet: &Network| {
        subnet.address.is_ipv4() == vip.is_ipv4()
            && !subnet.contains(vip)
            && !of(index).any(|a| subnet.contains(a.address))
    };
    let links = links.iter().filter(|link| {
        let is_used = link.kind.is_empty() || of(link.index).next().is_some();
        link.index != index
            && link.mac.is_some()
            && !link.is_port
            && link.kind != "bridge"
            && is_used
    });
    let adapter = |link: &links::Link| {
        let subnets = of(link.index).map(|a| Network::of(a.address, a.prefix));
        OtherAdapter {
            index: link.index,
            name: link.name.clone(),
            subnets: subnets.filter(is_elsewhere).collect(),
        }
    };
    links.map(adapter).collect()
}

pub(super) fn is_link_local(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.is_unicast_link_local())
}

/// Chooses the address that other nodes are most likely to reach without a router.
fn own_address(own: &[KernelAddress], index: u32, vip: IpAddr) -> Option<IpAddr> {
    let candidates = own
        .iter()
        .filter(|a| a.index == index && a.address.is_ipv4() == vip.is_ipv4());
    let best = candidates.min_by_key(|a| {
        let shares_subnet = Network::of(a.address, a.prefix).contains(vip);
        (!shares_subnet, !is_link_local(a.address), a.is_secondary)
    });
    best.map(|a| a.address)
}
