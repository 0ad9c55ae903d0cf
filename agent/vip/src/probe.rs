//! Finds the other machines that use an address. Every function blocks.

use crate::frames::{self, Mac, probe, read_advertisement, read_arp, read_arp_request};
use crate::io::{FrameIo, Nic, next};
use crate::types::{ARP_WATCH_INTERVAL, ArpAnswer};
use ha_core::base::network::Network;
use ha_core::control::revert_guard::SegmentProbe;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// How long to wait for a conflicting host before an address is added to the configuration.
pub const CONFIG_PROBE: Duration = Duration::from_millis(300);
/// How long to wait for a host that uses a configured VIP.
pub const VIP_PROBE: Duration = Duration::from_millis(250);
/// How long to wait for a balancer. Missing a slow one would let the router learn the owner's address.
const BALANCER_PROBE: Duration = Duration::from_secs(1);
/// The entries of the neighbour cache that a probe addresses.
pub const NEIGHBOURS_MAX: usize = 16;
/// Longer than the interval at which a waiting client repeats its ARP request.
const LISTEN: Duration = Duration::from_millis(1200);
/// How long a survey waits for one host before it asks the next.
const HOST_WAIT: Duration = Duration::from_millis(20);
/// The number of probes for each address, because frames can be lost.
const PROBES: u32 = 3;

/// An address to probe, and the interface on which to do it.
pub type Target = (Nic, IpAddr);

/// An address of this machine that is not a VIP.
#[derive(Clone, Copy, Debug)]
pub struct Source {
    /// That of its interface.
    pub mac: Mac,
    pub address: IpAddr,
    pub prefix: u8,
}

impl Source {
    fn is_near(&self, (nic, target): Target) -> bool {
        self.mac == nic.mac && Network::of(self.address, self.prefix).contains(target)
    }
}

/// Asks from an address in the target's subnet. A probe without a sender is the last resort, because
/// a host that is starting takes it for a conflict and gives up its address.
fn request((nic, target): Target, sources: &[Source]) -> Vec<u8> {
    let request = sources
        .iter()
        .find(|s| s.is_near((nic, target)))
        .and_then(|s| frames::gateway_request(s.address, nic.mac, target));
    request.unwrap_or_else(|| probe(target, nic.mac))
}

/// Returns the other machines that answer for the targets within `wait`. A search for a conflict
/// has no `sources`.
pub fn answers(
    io: &dyn FrameIo,
    targets: &[Target],
    sources: &[Source],
    wait: Duration,
) -> io::Result<BTreeMap<IpAddr, Mac>> {
    answers_except(io, targets, sources, wait, &[])
}

fn answers_except(
    io: &dyn FrameIo,
    targets: &[Target],
    sources: &[Source],
    wait: Duration,
    ignored: &[Mac],
) -> io::Result<BTreeMap<IpAddr, Mac>> {
    let mut found = BTreeMap::new();
    for _ in 0..PROBES {
        for (nic, address) in targets.iter().filter(|(_, a)| !found.contains_key(a)) {
            io.send(*nic, &request((*nic, *address), sources))?;
        }
        let end = io.now() + wait / PROBES;
        while found.len() < targets.len()
            && let Some((index, frame)) = next(io, end)?
        {
            let claim = frames::read_claim(&frame).filter(|claim| {
                let is_target = |(nic, a): &Target| nic.index == index && *a == claim.address;
                targets.iter().any(is_target)
                    && !io.is_own(claim.mac)
                    && !ignored.contains(&claim.mac)
            });
            if let Some(claim) = claim {
                found.entry(claim.address).or_insert(claim.mac);
            }
        }
    }
    Ok(found)
}

/// Whether another machine answers for a routed VIP in this machine's subnet. For any other address,
/// the answer could come from a router with proxy ARP, whose route still leads to the former owner.
///
/// The MAC addresses that the `neighbours` cache has for `members` do not count, because a switch
/// with ARP suppression may still answer with the former owner's.
pub fn has_balancer(
    io: &dyn FrameIo,
    vip: Target,
    sources: &[Source],
    members: &[IpAddr],
    neighbours: &[(IpAddr, Mac)],
) -> io::Result<bool> {
    let of_members = neighbours.iter().filter(|(host, _)| members.contains(host));
    let ignored = Vec::from_iter(of_members.map(|(_, mac)| *mac));
    let is_in_subnet = sources.iter().any(|source| source.is_near(vip));
    Ok(is_in_subnet && !answers_except(io, &[vip], sources, BALANCER_PROBE, &ignored)?.is_empty())
}

/// See [`crate::VirtualIps::watch_arp`].
pub fn watch(
    io: &dyn FrameIo,
    (nic, address): Target,
    report: &mut dyn FnMut(&[ArpAnswer]) -> bool,
) -> io::Result<()> {
    const ANSWERS_MAX: usize = 4096;
    loop {
        io.send(nic, &probe(address, nic.mac))?;
        let (end, mut answers) = (io.now() + ARP_WATCH_INTERVAL, Vec::new());
        while answers.len() < ANSWERS_MAX
            && let Some((index, frame)) = next(io, end)?
        {
            let answer = read_answer(&frame, address);
            answers.extend(answer.filter(|a| index == nic.index && !io.is_own(a.mac)));
        }
        if !report(&answers) {
            return Ok(());
        }
    }
}

/// Finds out within 1.5 s whether the segment is live and the VIPs are free on it. `vips` has one
/// VIP of each interface. `hosts` are probed to provoke traffic, which `listener` receives.
///
/// A switch port that does not forward yet has carrier and swallows every probe. An unanswered
/// probe therefore counts only after a frame from another host has arrived.
///
/// ARP says nothing about VIPs that `are_routed`, so they count as free once the segment is live.
pub fn survey<Io: FrameIo>(
    listener: Io,
    open_prober: impl FnOnce() -> io::Result<Io>,
    vips: &[Target],
    are_routed: bool,
    hosts: &BTreeSet<IpAddr>,
    sources: &[Source],
) -> io::Result<SegmentProbe> {
    if vips.is_empty() {
        return Ok(SegmentProbe::NoSegment);
    }
    for (nic, vip) in vips.iter().filter(|_| !are_routed) {
        // A link that is down refuses the frame, and then stays silent.
        listener.send(*nic, &probe(*vip, nic.mac)).ok();
    }
    let Some(live) = find_live(&listener, vips, hosts, sources)? else {
        return Ok(SegmentProbe::Silent);
    };
    drop(listener);
    // One node owns all VIPs, so one address on one live segment reveals it.
    let is_free = are_routed || answers(&open_prober()?, &[live], &[], VIP_PROBE)?.is_empty();
    Ok(if is_free {
        SegmentProbe::Free
    } else {
        SegmentProbe::Claimed
    })
}

/// Returns the VIP of the first interface that receives a host's frame. The hosts are asked in turn
/// until then, because a request for each can exceed the rate limit of a switch's ARP inspection.
fn find_live(
    io: &dyn FrameIo,
    vips: &[Target],
    hosts: &BTreeSet<IpAddr>,
    sources: &[Source],
) -> io::Result<Option<Target>> {
    let listen = |until| -> io::Result<Option<Target>> {
        while let Some((index, frame)) = next(io, until)? {
            let live = vips.iter().find(|(nic, _)| nic.index == index);
            if live.is_some() && is_from_a_host(&frame) {
                return Ok(live.copied());
            }
        }
        Ok(None)
    };
    let start = io.now();
    for host in hosts {
        for (nic, _) in vips.iter().filter(|(_, vip)| vip != host) {
            io.send(*nic, &request((*nic, *host), sources)).ok();
        }
        // The last host has at least half of the time to answer.
        if let Some(live) = listen((io.now() + HOST_WAIT).min(start + LISTEN / 2))? {
            return Ok(Some(live));
        }
    }
    listen(start + LISTEN)
}

fn read_answer(frame: &[u8], address: IpAddr) -> Option<ArpAnswer> {
    let (claim, is_announcement) = match address {
        IpAddr::V4(v4) => {
            // The request of a host that resolves a neighbour has another target than its sender.
            let is_gratuitous = frame.get(38..42) == Some(&v4.octets());
            if !is_gratuitous && read_arp_request(frame).is_some() {
                return None;
            }
            (read_arp(frame)?, is_gratuitous)
        }
        // The answer to a probe goes to all nodes, like an unsolicited advertisement.
        IpAddr::V6(_) => (read_advertisement(frame)?, true),
    };
    (claim.address == address).then_some(ArpAnswer {
        mac: claim.mac,
        is_announcement,
    })
}

/// A switch sends STP, LLDP and multicast management on a blocked port too, so these do not count.
fn is_from_a_host(frame: &[u8]) -> bool {
    // Router advertisement, neighbour solicitation and neighbour advertisement.
    const DISCOVERY_TYPES: std::ops::RangeInclusive<u8> = 134..=136;
    let unicast = frame.first().is_some_and(|byte| byte & 1 == 0);
    match frame.get(12..14) {
        Some([0x08, 0x06]) => true,
        Some([0x08, 0x00]) => unicast || frame.starts_with(&[0xff; 6]),
        Some([0x86, 0xdd]) => {
            let discovery = frame.get(20) == Some(&58)
                && frame.get(22..38) != Some(&[0; 16])
                && frame
                    .get(54)
                    .is_some_and(|kind| DISCOVERY_TYPES.contains(kind));
            unicast || discovery
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::{announcements, arp_reply, arp_request};
    use std::cell::{Cell, RefCell};
    use std::collections::VecDeque;
    use std::net::Ipv4Addr;

    /// Machines that answer every ARP request, in order.
    #[derive(Default)]
    struct Responders {
        macs: Vec<Mac>,
        replies: RefCell<VecDeque<(u32, Vec<u8>)>>,
        now: Cell<Duration>,
    }

    impl FrameIo for Responders {
        fn now(&self) -> Duration {
            self.now.get()
        }

        fn is_own(&self, _: Mac) -> bool {
            false
        }

        fn send(&self, nic: Nic, frame: &[u8]) -> io::Result<()> {
            for mac in &self.macs {
                let reply = arp_reply(read_arp_request(frame).unwrap(), *mac);
                self.replies.borrow_mut().push_back((nic.index, reply));
            }
            Ok(())
        }

        fn receive(&self, timeout: Duration) -> io::Result<Option<(u32, Vec<u8>)>> {
            self.now.set(self.now() + timeout);
            Ok(self.replies.borrow_mut().pop_front())
        }
    }

    #[test]
    fn a_member_is_no_balancer_and_hides_none() {
        let ip = |host: u8| IpAddr::from([10, 0, 0, host]);
        let mac = |host: u8| [2, 0, 0, 0, 0, host];
        let nic = Nic {
            index: 1,
            mac: mac(1),
        };
        let source = Source {
            mac: mac(1),
            address: ip(1),
            prefix: 24,
        };
        let neighbours = [2, 3].map(|host| (ip(host), mac(host)));
        for (macs, expected) in [(vec![mac(2)], false), (vec![mac(2), mac(3)], true)] {
            let io = Responders {
                macs,
                ..Responders::default()
            };
            let found = has_balancer(&io, (nic, ip(100)), &[source], &[ip(2)], &neighbours);
            assert_eq!(found.unwrap(), expected);
        }
    }

    #[test]
    fn replies_and_announcements_are_distinguished() {
        let (vip, mac) = (Ipv4Addr::new(10, 0, 0, 100), [2, 0, 0, 0, 0, 1]);
        let announces = |frame: &[u8]| read_answer(frame, vip.into()).map(|a| a.is_announcement);
        let asked = probe(vip.into(), [2, 0, 0, 0, 0, 2]);
        let reply = arp_reply(read_arp_request(&asked).unwrap(), mac);
        assert_eq!(announces(&reply), Some(false));
        for frame in announcements(vip.into(), mac) {
            assert_eq!(announces(&frame), Some(true));
        }
        let other = Ipv4Addr::new(10, 0, 0, 1);
        assert_eq!(announces(&asked), None);
        assert_eq!(announces(&arp_request(mac, vip, other)), None);
        assert_eq!(announces(&announcements(other.into(), mac)[0]), None);
    }

    #[test]
    fn frames_that_a_blocked_switch_port_sends_are_no_evidence() {
        let mac = [2, 0, 0, 0, 0, 1];
        let frame = |to: [u8; 6], kind: [u8; 2]| [&to[..], &mac, &kind, &[0; 46]].concat();
        let v6: IpAddr = "fd00::1".parse().unwrap();
        for (case, frame, counts) in [
            ("ARP", frames::probe([10, 0, 0, 1].into(), mac), true),
            ("IPv4 unicast", frame([2, 0, 0, 0, 0, 2], [8, 0]), true),
            (
                "neighbour advertisement",
                frames::announcements(v6, mac).remove(0),
                true,
            ),
            ("duplicate address detection", frames::probe(v6, mac), false),
            ("STP", frame([1, 0x80, 0xc2, 0, 0, 0], [0, 38]), false),
            (
                "LLDP",
                frame([1, 0x80, 0xc2, 0, 0, 0x0e], [0x88, 0xcc]),
                false,
            ),
            ("IGMP", frame([1, 0, 0x5e, 0, 0, 1], [8, 0]), false),
            ("truncated", vec![2; 5], false),
        ] {
            assert_eq!(is_from_a_host(&frame), counts, "{case}");
        }
    }
}
