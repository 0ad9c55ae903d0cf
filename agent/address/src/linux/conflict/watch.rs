//! Asks repeatedly which machines answer for a virtual IP, for a failover drill.

use std::io;
use std::net::IpAddr;

use super::segment::all_links;
use crate::linux::address::plan::VipPlan;
use crate::linux::clock::boot_now;
use crate::linux::packet::frames::{probe, read_advertisement, read_arp, read_arp_request};
use crate::linux::packet::{PacketFilter, PacketSocket, wait_readable};
use crate::types::{ARP_WATCH_INTERVAL, ArpAnswer};

/// Frames read in one round, so that a flood cannot prolong it.
const FRAMES_MAX: usize = 4096;

/// See [`crate::VirtualIps::watch_arp`].
pub(crate) fn watch(
    plan: &VipPlan,
    address: IpAddr,
    report: &mut dyn FnMut(&[ArpAnswer]) -> bool,
) -> io::Result<()> {
    let links = all_links()?;
    let placed = plan.find(address);
    let link = placed.and_then(|vip| links.iter().find(|link| link.index == vip.index));
    let Some((index, mac)) = link.and_then(|link| Some((link.index, link.mac?))) else {
        return Err(io::Error::other("no Ethernet interface has its subnet"));
    };
    let socket = match address {
        IpAddr::V4(_) => PacketSocket::open(PacketFilter::Arp, None)?,
        IpAddr::V6(_) => PacketSocket::open(PacketFilter::Advertisements, None)?,
    };
    let is_foreign = |answer: &ArpAnswer| !links.iter().any(|link| link.mac == Some(answer.mac));
    let mut buffer = [0; 256];
    loop {
        socket.send(index, &probe(address, mac))?;
        let (end, mut answers) = (boot_now() + ARP_WATCH_INTERVAL, Vec::new());
        for _ in 0..FRAMES_MAX {
            match socket.receive(&mut buffer) {
                Ok((from, frame)) if from == index => {
                    answers.extend(read_answer(frame, address).filter(is_foreign));
                }
                Ok(_) => {}
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                Err(_) if boot_now() >= end => break,
                Err(_) => wait_readable(&[socket.fd()], end.saturating_sub(boot_now())),
            }
        }
        if !report(&answers) {
            return Ok(());
        }
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::linux::packet::frames::{announcements, arp_reply, arp_request};
    use std::net::Ipv4Addr;

    #[test]
    fn replies_and_announcements_are_told_apart() {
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
}
