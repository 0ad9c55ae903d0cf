//! Runs the probes of `ha-vip` on the adapters. They block the calling thread.

use crate::adapter::{self, Adapter};
use crate::error::DeviceError;
use crate::link::{Heard, Ignore, Link};
use crate::platform;
use ha_core::base::sync::lock;
use ha_core::control::revert_guard::SegmentProbe;
use ha_core::control::survivor::SegmentQuery;
use ha_os::boot_now;
use ha_vip::frames::Mac;
use ha_vip::probe::{self, CONFIG_PROBE, NEIGHBOURS_MAX, Source};
use ha_vip::query::{Attachment, LiveHost, Querier, QueryError, Tables};
use ha_vip::{AddressInUse, ArpAnswer, FrameIo, Nic, Vip, VipSettings};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::time::Duration;

const HEARD_MAX: usize = 1024;

/// An address to probe, and the adapter on which to do it.
pub(crate) type Target = (Arc<Link>, IpAddr);

/// Access to some open adapters, beside their reader threads.
struct Tap<'a> {
    links: BTreeMap<u32, &'a Arc<Link>>,
    adapters: &'a [Adapter],
    heard: Receiver<Heard>,
    opened: Duration,
}

impl<'a> Tap<'a> {
    fn open(links: impl IntoIterator<Item = &'a Arc<Link>>, adapters: &'a [Adapter]) -> Tap<'a> {
        let (listener, heard) = mpsc::sync_channel(HEARD_MAX);
        let links: BTreeMap<_, _> = links
            .into_iter()
            .map(|link| (link.nic().index, link))
            .collect();
        for link in links.values() {
            link.listen(listener.clone());
        }
        Tap {
            links,
            adapters,

            heard,
            opened: boot_now().since_boot(),
        }
    }
}

impl FrameIo for Tap<'_> {
    fn now(&self) -> Duration {
        boot_now().since_boot()
    }

    fn is_own(&self, mac: Mac) -> bool {
        self.adapters.iter().any(|adapter| adapter.mac == Some(mac))
    }

    fn send(&self, nic: Nic, frame: &[u8]) -> io::Result<()> {
        self.links[&nic.index]
            .send_unfenced(frame)
            .map_err(io::Error::other)
    }

    fn receive(&self, timeout: Duration) -> io::Result<Option<(u32, Vec<u8>)>> {
        let is_working = |link: &&Arc<Link>| !link.is_closed() && link.failure().is_none();
        match self.heard.recv_timeout(timeout) {
            Ok(Heard { adapter, frame, at }) => {
                Ok((at >= self.opened).then_some((adapter.into(), frame)))
            }
            Err(RecvTimeoutError::Timeout) if self.links.values().all(is_working) => Ok(None),
            // A link that was replaced hears nothing, which must not pass for a silent segment.
            Err(_) => Err(io::Error::other("the interface was reset")),
        }
    }
}

/// Returns the other machines that answer for the targets within `wait`.
pub(crate) fn answers(
    targets: &[Target],
    adapters: &[Adapter],
    sources: &[Source],
    wait: Duration,
) -> io::Result<BTreeMap<IpAddr, Mac>> {
    let has_carrier = |(link, _): &&Target| adapters.iter().any(|a| link.is_for(a) && a.carrier);
    let targets = targets.iter().filter(has_carrier);
    let tap = Tap::open(targets.clone().map(|(link, _)| link), adapters);
    let targets: Vec<_> = targets
        .map(|(link, address)| (link.nic(), *address))
        .collect();
    probe::answers(&tap, &targets, sources, wait)
}

/// See [`VirtualIps::watch_arp`](ha_vip::VirtualIps::watch_arp).
pub(crate) fn watch(
    links: &[Arc<Link>],
    address: IpAddr,
    report: &mut dyn FnMut(&[ArpAnswer]) -> bool,
) -> io::Result<()> {
    let link = link_of(links, address)?;
    let adapters = platform::adapters().map_err(io::Error::other)?;
    probe::watch(&Tap::open([link], &adapters), (link.nic(), address), report)
}

/// See [`probe::has_balancer`].
pub(crate) fn has_balancer(
    links: &[Arc<Link>],
    vip: IpAddr,
    members: &[IpAddr],
) -> io::Result<bool> {
    let link = link_of(links, vip)?;
    let adapters = platform::adapters().map_err(io::Error::other)?;
    let sources = sources(&adapters, links.iter());
    probe::has_balancer(
        &Tap::open([link], &adapters),
        (link.nic(), vip),
        &sources,
        members,
        &platform::neighbours(),
    )
}

fn link_of(links: &[Arc<Link>], address: IpAddr) -> io::Result<&Arc<Link>> {
    let link = links
        .iter()
        .find(|l| l.vips.iter().any(|vip| *vip == address));
    link.ok_or_else(|| io::Error::other("the address's interface is not open"))
}

/// Adapters that are open only for a probe.
struct Temporary(Vec<Arc<Link>>);

impl Drop for Temporary {
    fn drop(&mut self) {
        self.0.iter().for_each(|link| link.close());
    }
}

/// Like [`answers`], for any addresses. Opens the adapters that are not among `open`, and skips
/// addresses that are IPv6, are routed or have no adapter.
pub(crate) fn remote_users(
    settings: &VipSettings,
    vips: &[Vip],
    open: &[Arc<Link>],
    sources: &[Source],
    wait: Duration,
) -> Result<BTreeMap<IpAddr, Mac>, DeviceError> {
    let adapters = platform::adapters()?;
    let (mut temporary, mut targets) = (Temporary(Vec::new()), Vec::new());
    for vip in vips
        .iter()
        .filter(|vip| vip.address.is_ipv4() && !vip.is_routed)
    {
        let chosen = adapter::choose(settings, vip.address, vip.interface.as_ref(), &adapters);
        let Ok(adapter) = chosen else { continue };
        let known = open.iter().chain(&temporary.0).find(|l| l.is_for(adapter));
        let link = match known.cloned() {
            Some(link) => link,
            None => {
                let number = u16::MAX - temporary.0.len() as u16;
                let (link, capture) = Link::open(number, adapter, &[])?;
                link.start(capture, Ignore);
                temporary.0.push(link.clone());
                link
            }
        };
        targets.push((link, vip.address));
    }
    answers(&targets, &adapters, sources, wait).map_err(DeviceError::Io)
}

/// Whether one of `hosts` answers within `wait`.
pub(crate) fn is_any_up(
    settings: &VipSettings,
    hosts: &[Vip],
    open: &[Arc<Link>],
    wait: Duration,
) -> bool {
    let sources = sources(&platform::adapters().unwrap_or_default(), open.iter());
    remote_users(settings, hosts, open, &sources, wait).is_ok_and(|found| !found.is_empty())
}

/// The machine's addresses, without a VIP that somebody has given to the operating system.
fn sources<'a>(adapters: &[Adapter], links: impl Iterator<Item = &'a Arc<Link>>) -> Vec<Source> {
    let vips: Vec<IpAddr> = links
        .flat_map(|link| &link.vips)
        .map(|vip| (*vip).into())
        .collect();
    let all = adapters.iter().flat_map(|adapter| {
        adapter.addresses.iter().filter_map(|&(address, prefix)| {
            Some(Source {
                mac: adapter.mac?,
                address,
                prefix,
            })
        })
    });
    all.filter(|source| !vips.contains(&source.address))
        .collect()
}

/// Returns the addresses that this or another machine uses, and the reason if the search was
/// incomplete.
pub(crate) fn conflicts(
    settings: &VipSettings,
    vips: &[Vip],
    open: &[Arc<Link>],
) -> (Vec<(IpAddr, AddressInUse)>, Option<DeviceError>) {
    let adapters = platform::adapters().unwrap_or_default();
    let local = |vip: &Vip| {
        let used = adapter::local_use(settings, vip.address, &adapters)?;
        Some((vip.address, used))
    };
    let mut found: Vec<_> = vips.iter().filter_map(local).collect();
    let remote = remote_users(settings, vips, open, &[], CONFIG_PROBE);
    let other = |(address, mac): (&IpAddr, &Mac)| (*address, AddressInUse::Other { mac: *mac });
    found.extend(remote.iter().flatten().map(other));
    (found, remote.err())
}

/// See [`probe::survey`].
pub(crate) fn survey(
    settings: &VipSettings,
    links: &[Arc<Link>],
    neighbours: &[IpAddr],
) -> io::Result<SegmentProbe> {
    let links = links.iter().filter(|link| !link.vips.is_empty());
    let on_segment =
        |link: &Arc<Link>| Some((link.nic(), IpAddr::V4(*link.vips_on_segment().first()?)));
    let mut vips = Vec::from_iter(links.clone().filter_map(on_segment));
    let are_routed = vips.is_empty();
    if are_routed {
        vips.extend(
            links
                .clone()
                .map(|link| (link.nic(), IpAddr::V4(link.vips[0]))),
        );
    }
    let adapters = platform::adapters().map_err(io::Error::other)?;
    let mut hosts = BTreeSet::from_iter(neighbours.iter().copied().filter(IpAddr::is_ipv4));
    for link in links.clone() {
        let known = tables(settings, link, &adapters);
        hosts.extend(known.gateways);
        hosts.extend(
            known
                .neighbours
                .iter()
                .map(|(host, _)| host)
                .take(NEIGHBOURS_MAX),
        );
    }
    let open = || Tap::open(links.clone(), &adapters);
    probe::survey(
        open(),
        || Ok(open()),
        &vips,
        are_routed,
        &hosts,
        &sources(&adapters, links.clone()),
    )
}

/// Leaves out IPv6, which the adapters do not capture.
fn tables(settings: &VipSettings, link: &Link, adapters: &[Adapter]) -> Tables {
    let mut routes = platform::routes(&link.name).unwrap_or_default();
    routes.sort_by_key(|route| (route.to.prefix, route.metric));
    let of_routes = routes.iter().map(|route| route.gateway.into());
    let gateways = settings.gateways.iter().copied().chain(of_routes);
    let own = adapters
        .iter()
        .filter(|a| link.is_for(a))
        .flat_map(|a| &a.addresses);
    // The system does not see the clients of the VIPs.
    let clients = lock(&link.neighbours).recent();
    Tables {
        addresses: own
            .filter(|(address, _)| address.is_ipv4())
            .copied()
            .collect(),
        gateways: gateways
            .filter(|g| g.is_ipv4() && !g.is_unspecified())
            .collect(),
        neighbours: [clients, platform::neighbours()].concat(),
    }
}

/// Calls `ask` with the link that has all of `vips`.
pub(crate) fn attach<T>(
    settings: &VipSettings,
    vips: &[Vip],
    (links, adapters): (&[Arc<Link>], &[Adapter]),
    ask: impl FnOnce(&Attachment<'_>) -> Result<T, QueryError>,
) -> Result<T, QueryError> {
    let has_all = |link: &&Arc<Link>| {
        vips.iter()
            .all(|vip| link.vips.iter().any(|v| *v == vip.address))
    };
    let link = links
        .iter()
        .find(has_all)
        .ok_or(QueryError::NotOnOneInterface)?;
    // Without a second handle, a query still works unless the link is busy.
    let adapter = adapters.iter().find(|adapter| link.is_for(adapter));
    let control = adapter.and_then(|adapter| link.control(adapter).ok());
    ask(&Attachment {
        io: &Tap::open([control.as_ref().unwrap_or(link)], adapters),
        nic: link.nic(),
        vips,
        read_tables: &|| Ok(tables(settings, link, adapters)),
    })
}

/// Finds a host that answers on the segment of `vips`. Blocks for a few times `query.within`.
pub fn find_host(
    settings: &VipSettings,
    vips: &[Vip],
    query: &SegmentQuery,
) -> Result<Option<LiveHost>, QueryError> {
    let adapters = platform::adapters().map_err(io::Error::other)?;
    let [(adapter, placed)] = &adapter::plan(settings, vips, &adapters).adapters[..] else {
        return Err(QueryError::NotOnOneInterface);
    };
    let (link, capture) = Link::open(0, adapter, placed).map_err(io::Error::other)?;
    link.start(capture, Ignore);
    let open = Temporary(vec![link]);
    attach(settings, vips, (&open.0, &adapters), |at| {
        Querier::find_host(at, query)
    })
}
