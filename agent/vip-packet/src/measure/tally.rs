//! Counts what a [`Meter`](super::Meter) observes. Does no I/O.

use crate::engine::ipv4::{Header, ICMP, TCP, UDP};
use crate::engine::{self, ETHERNET, IPV4};
use ha_vip::frames::{self, Mac};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

pub(super) const DISCARD_PORT: u16 = 9;
const SOURCES_MAX: usize = 16;
const RST: u8 = 0x04;

/// A reply to an ARP request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Neighbour {
    /// The address in the reply.
    pub mac: Mac,
    /// The time since the request.
    pub round_trip: Duration,
    /// A VLAN tag that the device has not removed. The agent ignores such frames.
    pub foreign_vlan: Option<u16>,
}

/// The TCP packets from the peer to the spare address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inbound {
    /// Their number.
    pub frames: u64,
    /// The largest frame, in bytes.
    pub largest: usize,
    /// The frames' source addresses.
    pub sources: BTreeSet<Mac>,
}

/// What this machine has sent about the spare address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Outbound {
    /// TCP segments to the peer.
    pub segments: u64,
    /// The resets among them.
    pub resets: u64,
    /// ICMP errors and redirects to the peer.
    pub icmp_errors: u64,
    /// ARP replies to other machines, less their requests. The agent answers each at most once.
    pub surplus_arp: i64,
}

pub(super) struct Tally {
    spare: Ipv4Addr,
    own: Mac,
    peer: Option<Ipv4Addr>,
    asked: Option<Ipv4Addr>,
    pub(super) asked_at: Duration,
    pub(super) reply: Option<Neighbour>,
    /// The MAC address in the first ARP frame whose sender is the spare address.
    pub(super) user: Option<Mac>,
    pub(super) longest_wait: Option<Duration>,
    pub(super) inbound: Inbound,
    pub(super) outbound: Outbound,
}

impl Tally {
    pub(super) fn new(spare: Ipv4Addr, own: Mac, peer: Option<Ipv4Addr>) -> Tally {
        Tally {
            spare,
            own,
            peer,
            asked: None,
            asked_at: Duration::ZERO,
            reply: None,
            user: None,
            longest_wait: None,
            inbound: Inbound::default(),
            outbound: Outbound::default(),
        }
    }

    pub(super) fn await_reply(&mut self, host: Ipv4Addr) {
        (self.asked, self.reply) = (Some(host), None);
    }

    /// Counts an ARP frame, or a packet to the spare address.
    pub(super) fn received(&mut self, frame: &[u8], age: Duration, now: Duration) {
        let (frame, vlan) = untagged(frame);
        match packet(&frame) {
            None => self.arp(&frame, vlan, now),
            Some((header, _)) if Some(header.from) == self.peer && header.protocol == TCP => {
                let inbound = &mut self.inbound;
                inbound.frames += 1;
                inbound.largest = inbound.largest.max(frame.len());
                if inbound.sources.len() < SOURCES_MAX {
                    inbound.sources.extend(frames::source(&frame));
                }
            }
            Some((header, message)) => {
                if header.protocol == UDP && message.get(2..4) == Some(&DISCARD_PORT.to_be_bytes())
                {
                    self.longest_wait = self.longest_wait.max(Some(age));
                }
            }
        }
    }

    fn arp(&mut self, frame: &[u8], foreign_vlan: Option<u16>, now: Duration) {
        let request = frames::read_arp_request(frame);
        if request.is_some_and(|r| r.about == self.spare && r.from_mac != self.own) {
            self.outbound.surplus_arp -= 1;
        }
        let Some(claim) = frames::read_arp(frame) else {
            return;
        };
        if claim.address == self.spare {
            self.user.get_or_insert(claim.mac);
            let is_to_other = frame[0] & 1 == 0 && !frame.starts_with(&self.own);
            self.outbound.surplus_arp +=
                i64::from(request.is_none() && claim.mac == self.own && is_to_other);
        } else if self.asked.is_some_and(|host| host == claim.address)
            && frames::is_reply_to(frame, self.own)
        {
            self.reply.get_or_insert(Neighbour {
                mac: claim.mac,
                round_trip: now.saturating_sub(self.asked_at),
                foreign_vlan,
            });
        }
    }

    /// Counts a packet to the peer.
    pub(super) fn sent(&mut self, frame: &[u8]) {
        let (frame, _) = untagged(frame);
        let Some((header, message)) = packet(&frame) else {
            return;
        };
        match (header.protocol, message) {
            (TCP, _) if header.from == self.spare => {
                self.outbound.segments += 1;
                self.outbound.resets +=
                    u64::from(message.get(13).is_some_and(|flags| flags & RST != 0));
            }
            // Unreachable, redirect and time exceeded. The agent sends none of them about TCP.
            (ICMP, [3 | 5 | 11, ..]) => {
                let quoted = message.get(8..).and_then(Header::read);
                self.outbound.icmp_errors +=
                    u64::from(quoted.is_some_and(|(q, _)| q.to == self.spare && q.protocol == TCP));
            }
            _ => {}
        }
    }
}

/// The frame without its 802.1Q tag, and the VLAN that the tag names.
fn untagged(frame: &[u8]) -> (Cow<'_, [u8]>, Option<u16>) {
    let Some(&[0x81, 0, high, low]) = frame.get(12..16) else {
        return (frame.into(), None);
    };
    let id = u16::from_be_bytes([high, low]) & 0xfff;
    (engine::without_tag(frame).into(), (id != 0).then_some(id))
}

fn packet(frame: &[u8]) -> Option<(Header, &[u8])> {
    engine::ethernet(frame).filter(|(_, _, kind)| *kind == IPV4)?;
    let (header, start) = Header::read(&frame[ETHERNET..])?;
    (header.offset == 0).then(|| (header, &frame[ETHERNET + start..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
    const PEER: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 2);
    const SPARE: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 9);

    fn reply(request: &[u8], mac: Mac) -> Vec<u8> {
        frames::arp_reply(frames::read_arp_request(request).unwrap(), mac)
    }

    #[test]
    fn a_tagged_reply_keeps_its_vlan() {
        let mut tally = Tally::new(SPARE, [2; 6], None);
        tally.await_reply(PEER);
        let plain = reply(&frames::arp_request([2; 6], OWN, PEER), [4; 6]);
        let tagged = [&plain[..12], &[0x81, 0, 0x60, 12], &plain[12..]].concat();
        for length in 0..=tagged.len() {
            tally.received(&tagged[..length], Duration::ZERO, Duration::ZERO);
        }
        assert_eq!(tally.reply.unwrap().foreign_vlan, Some(12));
    }

    #[test]
    fn system_replies_are_distinguished_from_other_traffic() {
        let mut tally = Tally::new(SPARE, [2; 6], Some(PEER));
        let ip = |from, to, protocol, parts: &[&[u8]]| {
            Header {
                from,
                to,
                protocol,
                id: 0,
                offset: 0,
                more: false,
            }
            .packet(parts)
        };
        for address in [SPARE, OWN] {
            let reset = ip(address, PEER, TCP, &[&[RST; 20]]);
            let error = ip(OWN, PEER, ICMP, &[&[3; 8], &ip(PEER, address, TCP, &[])]);
            for packet in [reset, error] {
                tally.sent(&[&[2; 12][..], &IPV4, &packet].concat());
            }
            let request = frames::arp_request([4; 6], PEER, address);
            let answer = reply(&request, [2; 6]);
            for frame in [&request, &answer, &answer] {
                tally.received(frame, Duration::ZERO, Duration::ZERO);
            }
        }
        assert_eq!(
            tally.outbound,
            Outbound {
                segments: 1,
                resets: 1,
                icmp_errors: 1,
                surplus_arp: 1
            }
        );
    }
}
