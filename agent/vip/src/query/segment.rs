//! What the system's tables say about the segment, and which hosts are worth asking. Does no I/O.

use crate::frames::{self, AddressClaim, Mac};
use crate::io::Nic;
use crate::probe::NEIGHBOURS_MAX;
use crate::types::Vip;
use ha_core::base::network::Network;
use ha_core::control::survivor::SegmentQuery;
use std::collections::BTreeSet;
use std::net::IpAddr;

/// The servers that a search addresses.
const SERVERS_MAX: usize = 8;
/// The neighbours that it asks before them. A lease lasts for only a few requests.
const RECENT_NEIGHBOURS: usize = 3;

/// The system's tables for one interface.
#[derive(Clone, Debug, Default)]
pub struct Tables {
    /// With their prefix lengths.
    pub addresses: Vec<(IpAddr, u8)>,
    /// Those of agent.toml, then those of the routes, beginning with the default route.
    pub gateways: Vec<IpAddr>,
    /// The most recently active come first.
    pub neighbours: Vec<(IpAddr, Mac)>,
}

/// The segment as one query sees it.
pub(super) struct Segment<'a> {
    pub(super) nic: Nic,
    pub(super) vips: &'a [Vip],
    pub(super) tables: &'a Tables,
    pub(super) query: &'a SegmentQuery,
    pub(super) member_macs: &'a [Mac],
}

impl Segment<'_> {
    pub(super) fn is_vip(&self, address: IpAddr) -> bool {
        self.vips.iter().any(|vip| vip.address == address)
    }

    /// Whether an answer from this host shows that the segment is live.
    pub(super) fn counts(&self, address: IpAddr, mac: Option<Mac>) -> bool {
        let is_own = self.tables.addresses.iter().any(|(own, _)| *own == address);
        !is_own
            && !self.is_vip(address)
            && (self.query.members_count || !self.is_member(address, mac))
    }

    pub(super) fn is_member(&self, address: IpAddr, mac: Option<Mac>) -> bool {
        let (members, neighbours) = (&self.query.members, &self.tables.neighbours);
        // With local proxy ARP, the table has the gateway's MAC address for every member.
        let is_gateway = self.tables.gateways.contains(&address);
        let is_members = |mac: Mac| {
            self.member_macs.contains(&mac)
                || !is_gateway
                    && neighbours
                        .iter()
                        .any(|(a, m)| *m == mac && members.contains(a))
        };
        members.contains(&address) || mac.is_some_and(is_members)
    }

    /// This node's address in the host's subnet.
    fn source_for(&self, host: IpAddr) -> Option<IpAddr> {
        let mut own = self
            .tables
            .addresses
            .iter()
            .filter(|(own, _)| !self.is_vip(*own));
        Some(
            own.find(|(own, prefix)| Network::of(*own, *prefix).contains(host))?
                .0,
        )
    }

    pub(super) fn is_on_link(&self, host: IpAddr) -> bool {
        let has = |vip: &Vip| {
            vip.prefix
                .is_some_and(|p| Network::of(vip.address, p).contains(host))
        };
        self.source_for(host).is_some() || self.vips.iter().any(has)
    }

    /// The gateways that are no part of the cluster.
    pub(super) fn gateways(&self) -> impl Iterator<Item = IpAddr> {
        let gateways = self.tables.gateways.iter().copied();
        gateways.filter(|host| self.counts(*host, None) && !self.is_member(*host, None))
    }

    /// The hosts to ask, beginning with those that are most likely to answer.
    pub(super) fn candidates(&self) -> Vec<IpAddr> {
        let is_useful = |host: &&IpAddr| self.is_on_link(**host) && self.counts(**host, None);
        let gateways = self
            .tables
            .gateways
            .iter()
            .filter(|host| self.counts(**host, None));
        let neighbours = self.tables.neighbours.iter();
        let neighbours = neighbours
            .filter(|(host, mac)| self.is_on_link(*host) && self.counts(*host, Some(*mac)))
            .map(|(host, _)| host)
            .take(NEIGHBOURS_MAX);
        let mut seen = BTreeSet::new();
        gateways
            .chain(self.query.members.iter().filter(is_useful))
            .chain(neighbours.clone().take(RECENT_NEIGHBOURS))
            .chain(
                self.query
                    .servers
                    .iter()
                    .filter(is_useful)
                    .take(SERVERS_MAX),
            )
            .chain(neighbours.skip(RECENT_NEIGHBOURS))
            .copied()
            .filter(|host| seen.insert(*host))
            .collect()
    }

    /// The sender of a request for `host`. A probe from 0.0.0.0 is the last resort, because a host
    /// that is starting takes it for an address conflict.
    pub(super) fn sender_for(&self, host: IpAddr) -> Option<IpAddr> {
        self.source_for(host).or_else(|| match host {
            IpAddr::V4(_) => Some([0; 4].into()),
            IpAddr::V6(_) => self.source_for([0xfe80, 0, 0, 0, 0, 0, 0, 0].into()),
        })
    }

    /// Builds a request for `host`, which is unicast if its `mac` is given.
    pub(super) fn request(&self, host: IpAddr, mac: Option<Mac>) -> Option<Vec<u8>> {
        let from = self.sender_for(host)?;
        let mut frame = frames::gateway_request(from, self.nic.mac, host)?;
        // A solicitation goes to a multicast group that few other hosts have joined.
        if let Some(mac) = mac.filter(|_| host.is_ipv4()) {
            frame[..6].copy_from_slice(&mac);
        }
        Some(frame)
    }

    /// Builds the datagrams that carry `payload` through the gateway to those `hosts` that are in
    /// this node's subnets.
    pub(super) fn relayed(
        &self,
        gateway: Mac,
        hosts: impl IntoIterator<Item = IpAddr>,
        payload: &[u8],
    ) -> Vec<Vec<u8>> {
        let at = |address, mac| AddressClaim { address, mac };
        let frame = |host| {
            frames::relayed_beacon(
                at(self.source_for(host)?, self.nic.mac),
                at(host, gateway),
                payload,
            )
        };
        BTreeSet::from_iter(hosts)
            .into_iter()
            .filter_map(frame)
            .collect()
    }
}
