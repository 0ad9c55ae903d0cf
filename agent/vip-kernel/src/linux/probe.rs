//! Runs the probes of `ha-vip` on packet sockets, and sends beacons.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use ha_core::control::revert_guard::SegmentProbe;
use ha_core::control::survivor::{SegmentAnswer, SegmentQuery};
use ha_vip::frames::{self, Mac};
use ha_vip::probe::{self, NEIGHBOURS_MAX, Source, Target};
use ha_vip::query::{Attachment, LiveHost, Querier, QueryBeacons, QueryError, Slots, Tables};
use ha_vip::{FrameIo, Nic};

use super::address::plan::{PlacedVip, VipPlan};
use super::clock::boot_now;
use super::netlink::links::{self, Link};
use super::netlink::{Netlink, addresses, neighbours};
use super::packet::{PacketFilter, PacketSocket, wait_readable};
use super::shared::Shared;
use crate::types::{ArpAnswer, Vip, VipSettings};

/// More frames than a socket's buffer holds.
const BUFFERED_MAX: usize = 1 << 16;

struct Wire<'a> {
    socket: Arc<PacketSocket>,
    links: &'a [Link],
}

impl Wire<'_> {
    fn open(filter: PacketFilter, links: &[Link]) -> io::Result<Wire<'_>> {
        let socket = Arc::new(PacketSocket::open(filter, None)?);
        Ok(Wire { socket, links })
    }
}

impl FrameIo for Wire<'_> {
    fn now(&self) -> Duration {
        boot_now()
    }

    fn is_own(&self, mac: Mac) -> bool {
        self.links.iter().any(|link| link.mac == Some(mac))
    }

    fn send(&self, nic: Nic, frame: &[u8]) -> io::Result<()> {
        self.socket.send(nic.index, frame)
    }

    fn receive(&self, timeout: Duration) -> io::Result<Option<(u32, Vec<u8>)>> {
        wait_readable(&[self.socket.fd()], timeout);
        match self.socket.receive(&mut [0; 256]) {
            Ok((index, frame)) => Ok(Some((index, frame.to_vec()))),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            Err(error) => Err(error),
        }
    }
}

fn rtnetlink() -> io::Result<Netlink> {
    Netlink::open(libc::NETLINK_ROUTE, Duration::from_millis(500))
}

/// `None` unless the VIP's interface is Ethernet.
fn target(vip: &PlacedVip, links: &[Link]) -> Option<Target> {
    let mac = links.iter().find(|link| link.index == vip.index)?.mac?;
    Some((
        Nic {
            index: vip.index,
            mac,
        },
        vip.address,
    ))
}

/// One VIP of each Ethernet interface. Routed VIPs count only if there are no others.
fn segments(plan: &VipPlan, links: &[Link]) -> Vec<Target> {
    let mut seen = BTreeSet::new();
    let mut vips = Vec::from_iter(plan.on_segment());
    if vips.is_empty() {
        vips.extend(&plan.placed);
    }
    let first = vips.into_iter().filter(|vip| seen.insert(vip.index));
    first.filter_map(|vip| target(vip, links)).collect()
}

/// The interface that has all of `vips`.
fn only_nic(plan: &VipPlan, vips: &[Vip], links: &[Link]) -> Result<Nic, QueryError> {
    let mut nics = vips
        .iter()
        .map(|vip| Some(target(plan.find(vip.address)?, links)?.0));
    let first = nics.next().flatten();
    first
        .filter(|_| nics.all(|nic| nic == first))
        .ok_or(QueryError::NotOnOneInterface)
}

fn tables(settings: &VipSettings, nic: Nic) -> io::Result<Tables> {
    let route = &mut rtnetlink()?;
    let own = addresses::list(route)?
        .into_iter()
        .filter(|a| a.index == nic.index);
    Ok(Tables {
        addresses: own.map(|a| (a.address, a.prefix)).collect(),
        gateways: [
            settings.gateways.clone(),
            addresses::gateways(route, nic.index),
        ]
        .concat(),
        neighbours: neighbours::list(route, Some(nic.index)).unwrap_or_default(),
    })
}

/// The machine's addresses that are not VIPs.
pub(crate) fn sources(shared: &Shared, links: &[Link]) -> io::Result<Vec<Source>> {
    let (all, plan) = (addresses::list(&mut rtnetlink()?)?, shared.plan());
    let own = all
        .iter()
        .filter(|a| a.mark != Some(shared.settings.mark) && plan.find(a.address).is_none());
    // A VIP without the mark is deprecated, or secondary if another program has added it.
    let own = own.filter(|a| a.is_preferred_source());
    let sources = own.filter_map(|a| {
        Some(Source {
            mac: links.iter().find(|link| link.index == a.index)?.mac?,
            address: a.address,
            prefix: a.prefix,
        })
    });
    Ok(sources.collect())
}

/// Returns the other machines that answer for `vips` within `wait`.
pub(crate) fn answers(
    vips: &[&PlacedVip],
    links: &[Link],
    sources: &[Source],
    wait: Duration,
) -> io::Result<BTreeMap<IpAddr, Mac>> {
    let targets: Vec<_> = vips.iter().filter_map(|vip| target(vip, links)).collect();
    if targets.is_empty() {
        return Ok(BTreeMap::new());
    }
    probe::answers(
        &Wire::open(PacketFilter::Answers, links)?,
        &targets,
        sources,
        wait,
    )
}

/// See [`Querier::find_host`].
pub(crate) fn find_host(
    settings: &VipSettings,
    plan: &VipPlan,
    vips: &[Vip],
    query: &SegmentQuery,
) -> Result<Option<LiveHost>, QueryError> {
    let links = links::list(&mut rtnetlink()?)?;
    let nic = only_nic(plan, vips, &links)?;
    let io = &Wire::open(PacketFilter::Answers, &links)?;
    let read_tables = &|| tables(settings, nic);
    Querier::find_host(
        &Attachment {
            io,
            nic,
            vips,
            read_tables,
        },
        query,
    )
}

/// The probes for the managed VIPs. The sockets of those that run several times a second stay open,
/// because closing a packet socket takes milliseconds.
pub(crate) struct Prober {
    shared: Arc<Shared>,
    beacons: PacketSocket,
    queries: Slots<(Querier, Option<Arc<PacketSocket>>)>,
}

impl Prober {
    pub(crate) fn new(shared: Arc<Shared>) -> io::Result<Prober> {
        Ok(Prober {
            shared,
            beacons: PacketSocket::open(PacketFilter::Nothing, None)?,
            queries: Slots::default(),
        })
    }

    /// See [`probe::survey`].
    pub(crate) fn survey(&self, neighbours: &[IpAddr]) -> io::Result<SegmentProbe> {
        let links = links::list(&mut rtnetlink()?)?;
        let plan = self.shared.plan();
        let vips = segments(&plan, &links);
        let mut hosts = BTreeSet::from_iter(neighbours.iter().copied());
        for (nic, _) in &vips {
            let known = tables(&self.shared.settings, *nic)?;
            hosts.extend(known.gateways);
            // A host that is starting gives up an IPv6 address for which it receives a probe.
            let cached = known.neighbours.iter().map(|(host, _)| *host);
            hosts.extend(cached.filter(IpAddr::is_ipv4).take(NEIGHBOURS_MAX));
        }
        let listener = Wire::open(PacketFilter::Everything, &links)?;
        probe::survey(
            listener,
            || Wire::open(PacketFilter::Answers, &links),
            &vips,
            !plan.has_vip_on_segment(),
            &hosts,
            &sources(&self.shared, &links)?,
        )
    }

    /// See [`crate::VirtualIps::watch_arp`].
    pub(crate) fn watch(
        &self,
        address: IpAddr,
        report: &mut dyn FnMut(&[ArpAnswer]) -> bool,
    ) -> io::Result<()> {
        let (plan, links) = (self.shared.plan(), links::list(&mut rtnetlink()?)?);
        let target = plan.find(address).and_then(|vip| target(vip, &links));
        let target =
            target.ok_or_else(|| io::Error::other("no Ethernet interface has its subnet"))?;
        probe::watch(&Wire::open(PacketFilter::Answers, &links)?, target, report)
    }

    /// See [`probe::has_balancer`].
    pub(crate) fn has_balancer(&self, vip: IpAddr, members: &[IpAddr]) -> io::Result<bool> {
        let plan = self.shared.plan();
        let placed = plan
            .find(vip)
            .ok_or_else(|| io::Error::other("the address has no interface"))?;
        let links = links::list(&mut rtnetlink()?)?;
        let Some(target) = target(placed, &links) else {
            return Ok(false);
        };
        let sources = sources(&self.shared, &links)?;
        probe::has_balancer(
            &Wire::open(PacketFilter::Answers, &links)?,
            target,
            &sources,
            members,
            &neighbours::list(&mut rtnetlink()?, None).unwrap_or_default(),
        )
    }

    /// Broadcasts `payload` on every segment that has a virtual IP.
    pub(crate) fn broadcast(&self, payload: &[u8]) {
        for (nic, _) in segments(&self.shared.plan(), &self.shared.links.read(Arc::clone)) {
            if let Err(error) = self
                .beacons
                .send(nic.index, &frames::beacon(nic.mac, payload))
            {
                tracing::debug!(%error, "cannot send a beacon");
            }
        }
    }

    /// See [`crate::VirtualIps::query_segment`].
    pub(crate) fn query(
        &self,
        vips: &[Vip],
        query: &SegmentQuery,
        beacons: &QueryBeacons,
    ) -> Result<SegmentAnswer, QueryError> {
        let (querier, socket) = &mut *self.queries.take()?;
        let links = &self.shared.links.read(Arc::clone);
        let nic = only_nic(&self.shared.plan(), vips, links)?;
        let socket = match socket {
            Some(socket) => socket,
            None => socket.insert(Arc::new(PacketSocket::open(PacketFilter::Answers, None)?)),
        };
        if (0..BUFFERED_MAX).all(|_| socket.receive(&mut [0]).is_ok()) {
            return Err(io::Error::other("the segment is flooded").into());
        }
        let io = &Wire {
            socket: socket.clone(),
            links,
        };
        let read_tables = &|| tables(&self.shared.settings, nic);
        self.shared.conflicts().has_steady_gateway = querier.has_steady_gateway();
        querier.query(
            &Attachment {
                io,
                nic,
                vips,
                read_tables,
            },
            query,
            beacons,
        )
    }
}
