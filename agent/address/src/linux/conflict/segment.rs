//! Finds out whether the segment is live and the virtual IPs are free on it, and sends beacons.
//!
//! A switch port that does not forward yet has carrier and swallows every probe. An unanswered
//! probe therefore counts only after a frame from another host has arrived.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use ha_core::control::history::SegmentProbe;

use super::duplicate;
use crate::linux::address::plan::VipPlan;
use crate::linux::clock::boot_now;
use crate::linux::netlink::Netlink;
use crate::linux::netlink::links::{self, Link};
use crate::linux::packet::frames::{self, Mac};
use crate::linux::packet::{PacketFilter, PacketSocket};

/// Longer than the interval at which a waiting client repeats its ARP request.
const LISTEN: Duration = Duration::from_millis(1200);
const PROBE: Duration = Duration::from_millis(250);
const POLL: Duration = Duration::from_millis(20);
/// Addresses taken from each kernel table.
const KNOWN_HOSTS_MAX: usize = 16;

/// Blocks for up to 1.5 s. `neighbours` are probed to provoke traffic on a quiet segment.
pub(crate) fn survey(plan: &VipPlan, neighbours: &[IpAddr]) -> io::Result<SegmentProbe> {
    let links = all_links()?;
    let segments = segments(plan, &links);
    if segments.is_empty() {
        return Ok(SegmentProbe::Free);
    }
    let socket = PacketSocket::open(PacketFilter::Everything, Some(POLL))?;
    let hosts: BTreeSet<IpAddr> = neighbours.iter().copied().chain(known_hosts()).collect();
    for (link, mac) in &segments {
        for host in &hosts {
            // A link that is down refuses the frame, and then stays silent.
            socket.send(link.index, &frames::probe(*host, *mac)).ok();
        }
    }
    let (deadline, mut buffer) = (boot_now() + LISTEN, [0; 64]);
    let live = loop {
        if boot_now() >= deadline {
            return Ok(SegmentProbe::Silent);
        }
        let (index, frame) = match socket.receive(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            received => received?,
        };
        let is_own = links
            .iter()
            .filter_map(|l| l.mac)
            .any(|mac| frame.get(6..12) == Some(&mac));
        let segment = segments.iter().find(|(link, _)| link.index == index);
        if let Some((link, _)) = segment.filter(|_| !is_own && is_from_a_host(frame)) {
            break *link;
        }
    };
    drop(socket);
    // One node owns all virtual IPs, so one address on one live segment reveals it.
    let Some(vip) = plan.placed.iter().find(|vip| vip.index == live.index) else {
        return Ok(SegmentProbe::Silent);
    };
    Ok(
        match duplicate::find_conflict(live, &links, vip.address, PROBE)? {
            Some(_) => SegmentProbe::Claimed,
            None => SegmentProbe::Free,
        },
    )
}

/// Broadcasts `payload` on every segment that has a virtual IP.
pub(crate) fn broadcast(plan: &VipPlan, payload: &[u8]) -> io::Result<()> {
    let (links, socket) = (
        all_links()?,
        PacketSocket::open(PacketFilter::Nothing, None)?,
    );
    for (link, mac) in segments(plan, &links)
        .into_iter()
        .filter(|(link, _)| link.carrier)
    {
        socket.send(link.index, &frames::beacon(mac, payload))?;
    }
    Ok(())
}

pub(super) fn all_links() -> io::Result<Vec<Link>> {
    links::list(&mut Netlink::open(
        libc::NETLINK_ROUTE as isize,
        Duration::from_millis(500),
    )?)
}

fn segments<'a>(plan: &VipPlan, links: &'a [Link]) -> Vec<(&'a Link, Mac)> {
    let used = links
        .iter()
        .filter(|link| plan.placed.iter().any(|vip| vip.index == link.index));
    used.filter_map(|link| Some((link, link.mac?))).collect()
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

/// The IPv4 gateways and ARP cache entries of this machine.
pub fn known_hosts() -> Vec<IpAddr> {
    let column = |table: &str, number: usize, parse: fn(&str) -> Option<Ipv4Addr>| {
        let text = std::fs::read_to_string(format!("/proc/thread-self/net/{table}"));
        let text = text.unwrap_or_default();
        let hosts = text
            .lines()
            .filter_map(|line| parse(line.split_whitespace().nth(number)?));
        let hosts = hosts.filter(|host| !host.is_unspecified()).map(IpAddr::V4);
        hosts.take(KNOWN_HOSTS_MAX).collect::<Vec<_>>()
    };
    let gateways = column("route", 2, |hex| {
        Some(u32::from_str_radix(hex, 16).ok()?.to_ne_bytes().into())
    });
    [gateways, column("arp", 0, |text| text.parse().ok())].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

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
