//! ARP probes for address conflicts, gateways and signs of life. They block the calling thread.

use crate::adapter::{self, Adapter};
use crate::engine::Frame;
use crate::link::{Heard, Link, Sink};
use crate::platform;
use ha_core::control::history::SegmentProbe;
use ha_os::boot_now;
use ha_segment::frames::{self, Mac};
use ha_segment::{ARP_WATCH_INTERVAL, AddressInUse, ArpAnswer, Vip, VipSettings};
use ha_tcp::Hop;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::Duration;

/// How long to wait for a conflicting host before an address is added to the configuration.
const CONFIG_PROBE: Duration = Duration::from_millis(300);
/// How long to wait for a host that uses a configured VIP.
pub(crate) const VIP_PROBE: Duration = Duration::from_millis(250);
/// Longer than the interval at which a waiting client repeats its ARP request.
const LISTEN: Duration = Duration::from_millis(1200);
/// The number of probes for each address, because frames can be lost.
const PROBES: u32 = 3;
const HEARD_MAX: usize = 1024;

/// An address to probe, and the adapter on which to do it.
pub(crate) type Target = (Arc<Link>, IpAddr);

/// The ARP frames that other machines send to some adapters.
struct Hearing {
    heard: Receiver<Heard>,
    own_macs: Vec<Mac>,
}

impl Hearing {
    fn start<'a>(links: impl Iterator<Item = &'a Arc<Link>>, adapters: &[Adapter]) -> Hearing {
        let (listener, heard) = mpsc::sync_channel(HEARD_MAX);
        let links: BTreeMap<_, _> = links.map(|link| (link.own.adapter, link)).collect();
        for link in links.values() {
            link.listen(listener.clone());
        }
        let own_macs = adapters.iter().filter_map(|a| a.mac).collect();
        Hearing { heard, own_macs }
    }

    /// `end` is a time since boot.
    fn next(&self, end: Duration) -> Option<Heard> {
        loop {
            let left = end.checked_sub(boot_now().since_boot())?;
            let heard = self.heard.recv_timeout(left).ok()?;
            if !self.own_macs.contains(&heard.source) {
                return Some(heard);
            }
        }
    }
}

/// Returns the other machines that answer for the targets within `wait`.
pub(crate) fn answers(
    targets: &[Target],
    adapters: &[Adapter],
    wait: Duration,
) -> BTreeMap<IpAddr, Mac> {
    let hearing = Hearing::start(targets.iter().map(|(link, _)| link), adapters);
    let (start, mut found) = (boot_now().since_boot(), BTreeMap::new());
    for round in 1..=PROBES {
        for (link, address) in targets.iter().filter(|(_, a)| !found.contains_key(a)) {
            link.send_anonymous([frames::probe(*address, link.own.mac)]);
        }
        while found.len() < targets.len()
            && let Some(Heard { adapter, claim, .. }) = hearing.next(start + wait * round / PROBES)
        {
            let claim = claim.filter(|claim| {
                let is_target = |(l, a): &Target| l.own.adapter == adapter && *a == claim.address;
                targets.iter().any(is_target) && !hearing.own_macs.contains(&claim.mac)
            });
            found.extend(claim.map(|claim| (claim.address, claim.mac)));
        }
    }
    found
}

/// See [`VirtualIps::watch_arp`](ha_segment::VirtualIps::watch_arp).
pub(crate) fn watch(
    links: &[Arc<Link>],
    address: IpAddr,
    report: &mut dyn FnMut(&[ArpAnswer]) -> bool,
) -> io::Result<()> {
    let link = links
        .iter()
        .find(|l| l.vips.iter().any(|vip| *vip == address));
    let link = link.ok_or_else(|| io::Error::other("the address's interface is not open"))?;
    let adapters = platform::adapters().map_err(io::Error::other)?;
    let hearing = Hearing::start([link].into_iter(), &adapters);
    let answer = |heard: Heard| {
        Some(ArpAnswer {
            mac: heard.claim.filter(|claim| claim.address == address)?.mac,
            is_announcement: heard.is_announcement,
        })
    };
    // A link that was replaced hears nothing, which must not pass for a silent segment.
    while !link.is_closed() && link.failure().is_none() {
        link.send_anonymous([frames::probe(address, link.own.mac)]);
        let end = boot_now().since_boot() + ARP_WATCH_INTERVAL;
        let heard = std::iter::from_fn(|| hearing.next(end));
        if !report(&heard.filter_map(answer).collect::<Vec<_>>()) {
            return Ok(());
        }
    }
    Err(io::Error::other("the interface was reset"))
}

/// The sink of an adapter that is open only for a probe.
struct Ignore;

impl Sink for Ignore {
    fn frame(&self, _: Hop, _: Frame<'_>) {}
    fn end_of_batch(&self) {}
    fn link_failed(&self) {}
}

/// Adapters that are open only for a probe.
struct Temporary(Vec<Arc<Link>>);

impl Drop for Temporary {
    fn drop(&mut self) {
        self.0.iter().for_each(|link| link.close());
    }
}

/// Like [`answers`], for any addresses. Opens the adapters that are not among `open`, and skips
/// addresses that are IPv6 or have no adapter.
pub(crate) fn remote_users(
    settings: &VipSettings,
    vips: &[Vip],
    open: &[Arc<Link>],
    wait: Duration,
) -> Result<BTreeMap<IpAddr, Mac>, String> {
    let adapters = platform::adapters()?;
    let (mut temporary, mut targets) = (Temporary(Vec::new()), Vec::new());
    for vip in vips.iter().filter(|vip| vip.address.is_ipv4()) {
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
    Ok(answers(&targets, &adapters, wait))
}

/// Returns the addresses that this or another machine uses, and the reason if the search was
/// incomplete.
pub(crate) fn conflicts(
    settings: &VipSettings,
    vips: &[Vip],
    open: &[Arc<Link>],
) -> (Vec<(IpAddr, AddressInUse)>, Option<String>) {
    let adapters = platform::adapters().unwrap_or_default();
    let local = |vip: &Vip| {
        let used = adapter::local_use(settings, vip.address, &adapters)?;
        Some((vip.address, used))
    };
    let mut found: Vec<_> = vips.iter().filter_map(local).collect();
    let remote = remote_users(settings, vips, open, CONFIG_PROBE);
    let other = |(address, mac): (&IpAddr, &Mac)| (*address, AddressInUse::Other { mac: *mac });
    found.extend(remote.iter().flatten().map(other));
    (found, remote.err())
}

/// Finds out whether the segment is live and the VIPs are free on it.
///
/// A switch port that does not forward yet has carrier and swallows every probe. An unanswered
/// probe therefore counts only after an ARP frame from another host has arrived.
pub(crate) fn survey(links: &[Arc<Link>], neighbours: &[IpAddr]) -> Result<SegmentProbe, String> {
    let links: Vec<_> = links.iter().filter(|link| !link.vips.is_empty()).collect();
    if links.is_empty() {
        return Ok(SegmentProbe::Free);
    }
    let adapters = platform::adapters()?;
    let hearing = Hearing::start(links.iter().copied(), &adapters);
    let hosts = neighbours.iter().copied().chain(platform::known_hosts());
    let hosts: BTreeSet<IpAddr> = hosts.filter(IpAddr::is_ipv4).collect();
    for link in &links {
        let all = hosts.iter().copied().chain([link.vips[0].into()]);
        link.send_anonymous(all.map(|host| frames::probe(host, link.own.mac)));
    }
    let heard = hearing.next(boot_now().since_boot() + LISTEN);
    let live = heard.and_then(|heard| links.iter().find(|l| l.own.adapter == heard.adapter));
    let Some(&live) = live else {
        return Ok(SegmentProbe::Silent);
    };
    // One node owns all VIPs, so one address on one live segment reveals it.
    let target = (live.clone(), live.vips[0].into());
    Ok(if answers(&[target], &adapters, VIP_PROBE).is_empty() {
        SegmentProbe::Free
    } else {
        SegmentProbe::Claimed
    })
}
