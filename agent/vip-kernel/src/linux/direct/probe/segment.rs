//! This node's end of a virtual IP's segment, from which it asks for MAC addresses.

use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ha_core::base::network::Network;

use super::problem::ProbeProblem;
use crate::linux::address::plan::VipPlan;
use crate::linux::clock::boot_now;
use crate::linux::netlink::addresses::{self, KernelAddress};
use crate::linux::netlink::{Netlink, links};
use crate::linux::packet::frames::{self, Mac, read_advertisement, read_arp};
use crate::linux::packet::{PacketSocket, wait_readable};

const NETLINK_TIMEOUT: Duration = Duration::from_millis(200);
/// A request is repeated, because frames can be lost.
const RESOLVE_TRIES: u32 = 3;
const RESOLVE_INTERVAL: Duration = Duration::from_millis(100);

/// The interface of a virtual IP.
#[derive(Debug)]
pub(in crate::linux::direct) struct Segment {
    pub(in crate::linux::direct) vip: IpAddr,
    pub(super) index: u32,
    pub(super) mac: Mac,
    name: String,
    /// The addresses that a probe may use as its source, which excludes all virtual IPs.
    own: Vec<KernelAddress>,
}

/// The interfaces and addresses of this machine.
pub(in crate::linux::direct) struct Host {
    route: Netlink,
    links: Vec<links::Link>,
    addresses: Vec<KernelAddress>,
}

impl Host {
    pub(in crate::linux::direct) fn read() -> io::Result<Host> {
        let mut route = Netlink::open(libc::NETLINK_ROUTE, NETLINK_TIMEOUT)?;
        Ok(Host {
            links: links::list(&mut route)?,
            addresses: addresses::list(&mut route)?,
            route,
        })
    }

    pub(in crate::linux::direct) fn has(&self, address: IpAddr) -> bool {
        self.addresses.iter().any(|a| a.address == address)
    }

    pub(in crate::linux::direct) fn segment(
        &self,
        plan: &VipPlan,
        vip: IpAddr,
    ) -> Result<Segment, ProbeProblem> {
        let find = || {
            let index = plan.find(vip)?.index;
            let link = self.links.iter().find(|link| link.index == index)?;
            let is_own = |a: &&KernelAddress| a.index == index && plan.find(a.address).is_none();
            Some(Segment {
                vip,
                index,
                mac: link.mac?,
                name: link.name.clone(),
                own: self.addresses.iter().filter(is_own).cloned().collect(),
            })
        };
        find().ok_or(ProbeProblem::NoInterface(vip))
    }

    /// Asks `segment` for the MAC address of `address`. Blocks for up to 300 ms.
    ///
    /// The request also tells the server this node's MAC address. A Linux server would otherwise
    /// ask for it to answer the probe, and might name the virtual IP as the sender.
    pub(in crate::linux::direct) fn resolve(
        &mut self,
        socket: &PacketSocket,
        segment: &Segment,
        address: IpAddr,
    ) -> Result<Mac, ProbeProblem> {
        let request = match (segment.source(address), address) {
            (Ok(IpAddr::V4(from)), IpAddr::V4(to)) => frames::arp_request(segment.mac, from, to),
            (Ok(IpAddr::V6(from)), IpAddr::V6(to)) => {
                frames::solicitation_from(segment.mac, from, to)
            }
            (Err(problem), IpAddr::V6(_)) => return Err(problem),
            _ => frames::probe(address, segment.mac),
        };
        for _ in 0..RESOLVE_TRIES {
            socket.send(segment.index, &request)?;
            let mut found = None;
            receive_for(socket, RESOLVE_INTERVAL, |index, frame| {
                let claim = read_arp(frame).or_else(|| read_advertisement(frame));
                found = claim.filter(|c| index == segment.index && c.address == address);
                found.is_some()
            })?;
            if let Some(claim) = found {
                return Ok(claim.mac);
            }
        }
        let interface = segment.name.clone();
        Err(
            match addresses::route_to(&mut self.route, address).and_then(|r| r.gateway) {
                Some(router) => ProbeProblem::Routed {
                    address,
                    interface,
                    router,
                },
                None => ProbeProblem::Absent { address, interface },
            },
        )
    }
}

impl Segment {
    /// This node's address for packets to `address`: in its subnet if possible, and link-local only
    /// if there is no other.
    pub(in crate::linux::direct) fn source(&self, address: IpAddr) -> Result<IpAddr, ProbeProblem> {
        let family = self
            .own
            .iter()
            .filter(|a| a.address.is_ipv4() == address.is_ipv4());
        let best = family.min_by_key(|a| {
            let is_link_local = matches!(a.address, IpAddr::V6(v6) if v6.is_unicast_link_local());
            let is_elsewhere = Network::of(a.address, a.prefix) != Network::of(address, a.prefix);
            (is_elsewhere, is_link_local, a.preferred == 0)
        });
        best.map(|a| a.address)
            .ok_or_else(|| ProbeProblem::NoSource {
                address,
                interface: self.name.clone(),
            })
    }

    /// Asks only `server` whether it has the virtual IP. The answer goes only to this node, so no
    /// other host's cache changes, and the conflict detection ignores it.
    pub(super) fn query_for_vip(&self, server: Mac) -> Result<Vec<u8>, ProbeProblem> {
        let mut frame = match (self.source(self.vip)?, self.vip) {
            // The answer to a solicitation without a source would go to all nodes.
            (IpAddr::V6(from), IpAddr::V6(vip)) => frames::solicitation_from(self.mac, from, vip),
            (_, IpAddr::V4(vip)) => frames::arp_request(self.mac, Ipv4Addr::UNSPECIFIED, vip),
            (IpAddr::V4(_), IpAddr::V6(_)) => return Err(ProbeProblem::NoInterface(self.vip)),
        };
        frame[..6].copy_from_slice(&server);
        Ok(frame)
    }
}

/// Passes each frame and its interface index to `is_done`, until that returns true or `wait` ends.
pub(super) fn receive_for(
    socket: &PacketSocket,
    wait: Duration,
    mut is_done: impl FnMut(u32, &[u8]) -> bool,
) -> io::Result<()> {
    let (end, mut buffer) = (boot_now() + wait, [0; 256]);
    loop {
        let left = end.saturating_sub(boot_now());
        match socket.receive(&mut buffer) {
            Ok((index, frame)) if is_done(index, frame) => return Ok(()),
            // After a pause of this thread, the answer may wait behind other frames.
            Ok(_) if boot_now() < end + wait => {}
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
            Err(_) if !left.is_zero() => wait_readable(&[socket.fd()], left),
            _ => return Ok(()),
        }
    }
}
