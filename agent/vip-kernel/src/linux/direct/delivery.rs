//! Maintains the `ha_direct` tables, which connect forwarded packets with this node's servers.
//!
//! The tables outlive the agent. Their [`rules`] are constant, so the next agent adopts them by
//! writing the same rules and changing only the set elements that differ.

pub(super) mod arp;
pub(super) mod rules;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

use ha_core::model::{PortRange, Protocol};
use ha_core::routing::direct::DirectPlan;

use super::ports::DirectPorts;
use super::site::Site;
use crate::linux::netlink::Netlink;
use crate::linux::netlink::addresses::{ip, with_bytes};
use crate::linux::nftables::elements::{self, NFPROTO_ARP};
use crate::linux::nftables::family::{FAMILIES, Family};
use crate::linux::nftables::nft::{self, Nft, NftObject};
use crate::linux::nftables::sets::{self, Element, SetContents, SetName, of_address, of_ports};
use crate::types::VipError;

pub(super) const TABLE: &str = "ha_direct";
/// The number and the name of each table's family, and the addresses that need the table.
const TABLES: [(u8, &str, &Family); 3] = [
    (FAMILIES[0].number, FAMILIES[0].ip, &FAMILIES[0]),
    (FAMILIES[1].number, FAMILIES[1].ip, &FAMILIES[1]),
    (NFPROTO_ARP, "arp", &FAMILIES[0]),
];
const PROTOCOLS: [Protocol; 2] = [Protocol::Tcp, Protocol::Udp];

/// Which ports of the tables to read.
#[derive(Clone, Copy)]
pub(crate) enum PortKind {
    /// The ports of all direct frontends.
    Direct,
    /// Those that have a server on this node.
    Served,
}

impl PortKind {
    fn set(self, family: &Family, protocol: Protocol) -> SetName {
        let kind = match self {
            PortKind::Direct => "direct",
            PortKind::Served => "served",
        };
        set(family, &format!("{kind}_{}", protocol.word()))
    }
}

/// The chains and rules of each of the [`TABLES`] after the last write.
#[derive(Default)]
pub(super) struct Delivery([Vec<NftObject>; 3]);

impl Delivery {
    /// Reconciles the tables with the plan. Returns whether another program had changed the rules.
    pub(super) fn apply(
        &mut self,
        nft: &Nft,
        netfilter: &mut Netlink,
        plan: &DirectPlan,
        site: &Site,
        proxy_port: u16,
    ) -> Result<bool, VipError> {
        let mut was_damaged = false;
        for ((number, name, family), written) in TABLES.into_iter().zip(&mut self.0) {
            let found = objects(netfilter, number)?;
            if !site.segments.keys().any(|vip| family.has(*vip)) {
                written.clear();
                if !found.is_empty() {
                    nft.run(&delete(name))?;
                }
                continue;
            }
            if found.is_empty() || found != *written {
                was_damaged |= !written.is_empty();
                let script = match number {
                    NFPROTO_ARP => arp::script(),
                    _ => rules::script(family, proxy_port),
                };
                if let Err(error) = nft.run(&script) {
                    if found.is_empty() {
                        return Err(error);
                    }
                    tracing::warn!(%error, "cannot update the table of direct mode; recreating it");
                    nft.run(&format!("{}{script}", delete(name)))?;
                }
                *written = objects(netfilter, number)?;
            }
            let wanted = match number {
                NFPROTO_ARP => arp::contents(contents(family, plan, site)),
                _ => contents(family, plan, site),
            };
            let have = sets::read(netfilter, &wanted)
                .map_err(VipError::kernel("list the nftables sets"))?;
            elements::change(netfilter, &sets::changes(&have, &wanted))
                .map_err(VipError::kernel("update the nftables sets"))?;
        }
        Ok(was_damaged)
    }
}

/// Whether this or an earlier agent has left a table. A kernel without netfilter has none.
pub(super) fn exists(netfilter: &mut Netlink) -> bool {
    let mut exists = |number| objects(netfilter, number).is_ok_and(|found| !found.is_empty());
    TABLES.into_iter().any(|(number, ..)| exists(number))
}

/// Reads ports from the kernel's tables. There are none without the tables.
pub(crate) fn installed(netfilter: &mut Netlink, kind: PortKind) -> io::Result<DirectPorts> {
    let mut ports = DirectPorts::default();
    for (family, protocol) in FAMILIES.iter().flat_map(|f| PROTOCOLS.map(|p| (f, p))) {
        let wanted = SetContents::from([(kind.set(family, protocol), BTreeSet::new())]);
        let found = sets::read(netfilter, &wanted)?;
        for (key, range) in found.values().flatten().filter_map(Element::range) {
            let Some(vip) = ip(key) else { continue };
            ports.0.entry(vip).or_default().push(PortRange {
                protocol,
                first: *range.start(),
                last: *range.end(),
            });
        }
    }
    Ok(ports)
}

/// The ports of the backends that have a server on this node.
pub(super) fn served(plan: &DirectPlan) -> DirectPorts {
    DirectPorts::of(plan.backends.iter().filter(|b| !b.local.is_empty()))
}

fn contents(family: &Family, plan: &DirectPlan, site: &Site) -> SetContents {
    let mut contents = SetContents::new();
    let (direct, served) = (DirectPorts::of(&plan.backends), served(plan));
    let ours = |address: &IpAddr| family.has(*address);
    for (kind, ports) in [(PortKind::Direct, &direct), (PortKind::Served, &served)] {
        for protocol in PROTOCOLS {
            let on = |vip| {
                ports
                    .on(vip, protocol)
                    .into_iter()
                    .map(move |r| of_ports(vip, r))
            };
            let elements = ports.vips().filter(ours).flat_map(on);
            contents.insert(kind.set(family, protocol), elements.collect());
        }
    }
    for (name, addresses) in [
        ("vips", direct.vips().collect()),
        ("served", served.vips().collect()),
        ("own", site.addresses.clone()),
    ] {
        let elements = addresses.into_iter().filter(ours).map(of_address);
        contents.insert(set(family, name), elements.collect());
    }
    let to = |key: Vec<u8>, address| Element {
        key,
        last: None,
        data: Some(of_address(address).key),
    };
    let peers = plan
        .peers
        .iter()
        .filter(|l| ours(&l.vip) && ours(&l.address));
    let mut peers: Vec<Element> = peers
        .map(|link| {
            // Each field of a concatenated key is padded to 4 bytes.
            let key = with_bytes(link.vip, |vip| [vip, &link.mac, &[0, 0]].concat());
            to(key, link.address)
        })
        .collect();
    // Cloned machines may share a MAC address, and the kernel refuses two values for one key.
    peers.sort();
    peers.dedup_by(|a, b| a.key == b.key);
    let key_only = |key| Element {
        key,
        last: None,
        data: None,
    };
    let members = peers.iter().map(|peer| key_only(peer.key.clone()));
    contents.insert(set(family, "members"), members.collect());
    let interfaces = site.segments.iter().filter(|(vip, _)| ours(vip));
    let interfaces = interfaces.map(|(vip, segment)| {
        key_only(with_bytes(*vip, |vip| {
            [vip, &segment.index.to_ne_bytes()].concat()
        }))
    });
    contents.insert(set(family, "interfaces"), interfaces.collect());
    contents.insert(set(family, "peers"), peers.into_iter().collect());
    let sources = site.segments.iter().filter(|(vip, _)| ours(vip));
    let sources = sources.filter_map(|(vip, s)| Some(to(of_address(*vip).key, s.address?)));
    contents.insert(set(family, "sources"), sources.collect());
    contents
}

fn set(family: &Family, name: &str) -> SetName {
    SetName {
        family: family.number,
        table: TABLE,
        set: name.to_owned(),
    }
}

fn objects(netfilter: &mut Netlink, family: u8) -> Result<Vec<NftObject>, VipError> {
    nft::objects_of(netfilter, &[(family, TABLE)])
        .map_err(VipError::kernel("read the nftables tables"))
}

fn delete(family: &str) -> String {
    format!("add table {family} {TABLE}\ndelete table {family} {TABLE}\n")
}
