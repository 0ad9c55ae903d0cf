//! Decides what to do with each received frame. Does no I/O and reads no clock.

pub(crate) mod ipv4;
pub(crate) mod packets;
pub(crate) mod passing;
mod reassembly;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(test)]
mod tests;

use crate::backlog::Backlog;
use ha_vip::beacons::{BEACON_AGE_MAX, BeaconLimit};
use ha_vip::frames::{self, AddressClaim, Mac};
use ha_vip_packet_tcp::Hop;
use ha_vip_packet_tcp::wire::UdpPacket;
use ipv4::{Header, ICMP, TCP, UDP, checksum, number};
use packets::{MTU_MIN, Message, UDP_HEADER};
use reassembly::Reassembly;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::ops::RangeInclusive;
use std::time::Duration;

pub(crate) const ETHERNET: usize = 14;
/// Where the TCP or UDP header begins in a frame without IP options.
pub(crate) const SEGMENT: usize = ETHERNET + ipv4::HEADER;
pub(crate) const IPV4: [u8; 2] = [0x08, 0x00];
pub(crate) const ARP: [u8; 2] = [0x08, 0x06];
const VLAN: [u8; 2] = [0x81, 0x00];
pub(crate) const TCP_HEADER: usize = 20;
const FIN: u8 = 0x01;
const SYN: u8 = 0x02;
pub(crate) const ACK: u8 = 0x10;
const ICMP_HEADER: usize = 8;
/// The limits per second. A flood gets few replies.
const ERRORS_PER_SECOND: u32 = 100;
const PINGS_PER_SECOND: u32 = 1000;
/// The size of the pieces into which a large-send frame is split.
const PIECE: usize = ipv4::HEADER + TCP_HEADER + 32 * 1024;

/// A frame as a device delivers it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Frame<'a> {
    pub(crate) bytes: &'a [u8],
    /// The system has verified the transport checksum, or the frame has not crossed a wire and its
    /// checksum was never computed.
    pub(crate) is_trusted: bool,
    /// How long the frame waited in the system's queue.
    pub(crate) age: Duration,
}

/// What the node may do for its VIPs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Standby,
    /// `owned_for` is the time since the node acquired the VIPs.
    Serving {
        owned_for: Duration,
    },
    /// A handover has begun. A new client gets no answer, and its SYN goes to the next owner.
    Draining,
    /// Another node owns the VIPs, and passes on the segments of the open connections.
    Finishing,
}

/// The adapter and the open ports of one VIP.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Service {
    pub(crate) adapter: u16,
    pub(crate) tcp: Vec<RangeInclusive<u16>>,
    pub(crate) udp: Vec<RangeInclusive<u16>>,
    /// See [`ha_vip::Vip::is_routed`].
    pub(crate) is_routed: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Setup {
    pub(crate) vips: BTreeMap<Ipv4Addr, Service>,
    /// See [`ha_vip::VirtualIps::allow_in_arp`].
    pub(crate) allowed_in_arp: BTreeSet<IpAddr>,
    /// The addresses of all adapters of this machine.
    pub(crate) own_macs: Vec<Mac>,
    pub(crate) own_addresses: Vec<IpAddr>,
    /// Whether a TCP packet above the MTU counts as verified. An adapter coalesces only segments that
    /// it has verified and may leave the checksums stale, and Npcap does not pass its verdict on.
    pub(crate) trusts_coalesced: bool,
}

/// A decision about a frame.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action<'a> {
    /// Send this frame on the same adapter.
    Arp(Vec<u8>),
    Send(Hop, Message),
    Tcp {
        hop: Hop,
        packet: &'a [u8],
        local: SocketAddrV4,
        listens: bool,
        is_syn: bool,
    },
    Udp {
        hop: Hop,
        client: SocketAddrV4,
        local: SocketAddrV4,
        payload: &'a [u8],
    },
    TooBig {
        client: Ipv4Addr,
        mtu: u16,
        /// The start of the packet that was too big.
        quoted: &'a [u8],
    },
    /// Another machine uses a VIP that this node owns.
    Conflict(AddressClaim),
    Beacon {
        payload: &'a [u8],
        source: Mac,
        /// When it arrived.
        at: Duration,
    },
}

/// Why a frame for a VIP was dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Dropped {
    Malformed,
    BadChecksum,
    OtherVlan,
    /// It arrived before the node acquired the VIPs, or it is an old beacon.
    Stale,
    RateLimited,
}

type Act<'a> = &'a mut dyn FnMut(Action<'_>);

#[derive(Debug, Default)]
pub(crate) struct Engine {
    pub(crate) setup: Setup,
    /// See [`PacketVips::never_defend`](crate::PacketVips::never_defend).
    pub(crate) never_defends: bool,
    reassembly: Reassembly,
    errors: RateLimit,
    pings: RateLimit,
    beacons: BeaconLimit,
    backlog: Backlog,
}

/// The circumstances of one packet.
#[derive(Clone, Copy)]
struct Arrival {
    hop: Hop,
    mode: Mode,
    now: Duration,
    is_trusted: bool,
    is_reassembled: bool,
}

impl Engine {
    /// Handles a frame from the adapter whose number, MAC address and MTU are `own`.
    pub(crate) fn receive(
        &mut self,
        own: Hop,
        frame: Frame<'_>,
        mode: Mode,
        now: Duration,
        act: Act<'_>,
    ) -> Result<(), Dropped> {
        let bytes = without_priority_tag(frame.bytes);
        let Some((to, from, kind)) = ethernet(&bytes) else {
            return Err(Dropped::Malformed);
        };
        if let Some(payload) = frames::read_beacon(&bytes) {
            if !self.setup.own_macs.contains(&from) {
                let delay = self.backlog.delay(frame.age, now);
                if delay >= BEACON_AGE_MAX {
                    return Err(Dropped::Stale);
                }
                if !self.beacons.admit(from, now) {
                    return Err(Dropped::RateLimited);
                }
                act(Action::Beacon {
                    payload,
                    source: from,
                    at: now.saturating_sub(delay),
                });
            }
            // A marked request needs its reply, like any other.
            if frames::read_arp_request(&bytes).is_none_or(|r| r.about.is_unspecified()) {
                return Ok(());
            }
        }
        if mode == Mode::Standby || is_group(from) {
            return Ok(());
        }
        if mode == Mode::Finishing && !passing::continues_connection(&bytes) {
            return Ok(());
        }
        if is_stale(frame.age, mode) {
            return Err(Dropped::Stale);
        }
        match kind {
            ARP => self.arp(own, to, &bytes, act),
            VLAN if self.is_for_vip(own, &without_tag(&bytes)) => return Err(Dropped::OtherVlan),
            IPV4 if to == own.mac => {
                let arrival = Arrival {
                    hop: Hop { mac: from, ..own },
                    mode,
                    now,
                    is_trusted: frame.is_trusted,
                    is_reassembled: false,
                };
                return self.ipv4(arrival, from == own.mac, &bytes[ETHERNET..], act);
            }
            _ => {}
        }
        Ok(())
    }

    /// Whether the frame is an ARP request or a packet for a VIP on this adapter.
    pub(crate) fn is_for_vip(&self, own: Hop, frame: &[u8]) -> bool {
        let target = match ethernet(frame) {
            Some((to, _, IPV4)) if to == own.mac => {
                Header::read(&frame[ETHERNET..]).map(|(header, _)| header.to)
            }
            _ => frames::read_arp_request(frame).map(|request| request.about),
        };
        target.is_some_and(|address| self.service(own.adapter, address).is_some())
    }

    pub(crate) fn service(&self, adapter: u16, address: Ipv4Addr) -> Option<&Service> {
        let service = self.setup.vips.get(&address);
        service.filter(|service| service.adapter == adapter)
    }

    fn arp(&self, own: Hop, to: Mac, frame: &[u8], act: Act<'_>) {
        if to != own.mac && !is_group(to) {
            return;
        }
        let answers_for = |address: Ipv4Addr| {
            let is_allowed = self.setup.allowed_in_arp.contains(&address.into());
            self.service(own.adapter, address)
                .is_some_and(|service| !service.is_routed || is_allowed)
        };
        let is_own = |mac| self.setup.own_macs.contains(&mac);
        if let Some(claim) = frames::read_arp(frame)
            && let IpAddr::V4(address) = claim.address
            && let Some(service) = self.service(own.adapter, address)
        {
            if !is_own(claim.mac) && !service.is_routed {
                act(Action::Conflict(claim));
            }
        } else if let Some(request) = frames::read_arp_request(frame) {
            let is_ignored_probe =
                request.from.is_unspecified() && (self.never_defends || is_own(request.from_mac));
            if answers_for(request.about) && !is_ignored_probe && !is_group(request.from_mac) {
                act(Action::Arp(frames::arp_reply(request, own.mac)));
            }
        }
    }

    /// A frame that `is_local` comes from this machine. It is captured before the adapter has
    /// computed its checksums or split it into segments.
    fn ipv4(
        &mut self,
        mut arrival: Arrival,
        is_local: bool,
        bytes: &[u8],
        act: Act<'_>,
    ) -> Result<(), Dropped> {
        let (header, start) = Header::read(bytes).ok_or(Dropped::Malformed)?;
        let from = header.from;
        let is_forwarded = is_local && !self.setup.own_addresses.contains(&from.into());
        if is_forwarded || self.service(arrival.hop.adapter, header.to).is_none() {
            return Ok(());
        }
        let length = usize::from(number(bytes, 2));
        let message = bytes.get(start..length).unwrap_or(&bytes[start..]);
        let is_unfinished = header.has_unfinished_checksum(message);
        let is_coalesced = self.setup.trusts_coalesced
            && header.protocol == TCP
            && !header.is_fragment()
            && length > usize::from(arrival.hop.mtu);
        // Windows leaves the header's checksum to the adapter as well.
        let lacks_header_checksum =
            is_local || is_coalesced || is_unfinished && number(bytes, 10) == 0;
        if !lacks_header_checksum && checksum(&[&bytes[..start]]) != [0, 0] {
            return Err(Dropped::BadChecksum);
        }
        let is_host = !matches!(from.octets()[0], 0 | 127 | 224..);
        if !is_host || self.setup.vips.contains_key(&from) {
            return Err(Dropped::Malformed);
        }
        arrival.is_trusted |= is_local || is_coalesced || is_unfinished;
        if length == 0 && arrival.is_trusted && header.protocol == TCP && !header.is_fragment() {
            // Windows (large send offload) and Linux (BIG TCP) leave the total length at zero if a
            // segment may exceed 64 KiB.
            let pieces =
                passing::split(header, &bytes[start..], PIECE).ok_or(Dropped::Malformed)?;
            let mut pieces = pieces.iter();
            return pieces.try_for_each(|piece| self.transport(arrival, piece, act));
        }
        let payload = bytes.get(start..length).ok_or(Dropped::Malformed)?;
        if !header.is_fragment() {
            return self.transport(arrival, &bytes[..length], act);
        }
        let Some(whole) = self.reassembly.add(header, payload, arrival.now) else {
            return Ok(());
        };
        // An adapter cannot verify the checksum of a fragmented packet.
        (arrival.is_trusted, arrival.is_reassembled) = (is_local, true);
        self.transport(arrival, &whole, act)
    }

    /// Handles a whole packet without padding.
    fn transport(&mut self, arrival: Arrival, packet: &[u8], act: Act<'_>) -> Result<(), Dropped> {
        let (header, start) = Header::read(packet).ok_or(Dropped::Malformed)?;
        let (hop, message) = (arrival.hop, &packet[start..]);
        let Some(service) = self.service(hop.adapter, header.to) else {
            return Ok(());
        };
        let verify = |message: &[u8]| {
            let is_valid = arrival.is_trusted || header.transport_checksum(message) == [0, 0];
            is_valid.then_some(()).ok_or(Dropped::BadChecksum)
        };
        let has = |ports: &[RangeInclusive<u16>], port| ports.iter().any(|r| r.contains(&port));
        match header.protocol {
            TCP if message.len() >= TCP_HEADER => {
                verify(message)?;
                let local = SocketAddrV4::new(header.to, number(message, 2));
                let is_syn = message[13] & (SYN | ACK) == SYN;
                if !(is_syn && arrival.mode == Mode::Draining) {
                    let listens = has(&service.tcp, local.port());
                    act(Action::Tcp {
                        hop,
                        packet,
                        local,
                        listens,
                        is_syn,
                    });
                }
                Ok(())
            }
            UDP if message.len() >= UDP_HEADER => {
                // Segmentation offload has joined several datagrams, and their size is unknown.
                let is_joined = !arrival.is_reassembled && packet.len() > usize::from(hop.mtu);
                let udp = UdpPacket::new_checked(message).ok().filter(|_| !is_joined);
                let udp = udp.ok_or(Dropped::Malformed)?;
                if udp.checksum() != 0 {
                    verify(&message[..udp.len().into()])?;
                }
                let client = SocketAddrV4::new(header.from, udp.src_port());
                let local = SocketAddrV4::new(header.to, udp.dst_port());
                if has(&service.udp, local.port()) {
                    let payload = udp.payload();
                    act(Action::Udp {
                        hop,
                        client,
                        local,
                        payload,
                    });
                } else {
                    self.errors.admit(arrival.now, ERRORS_PER_SECOND)?;
                    let quoted = &packet[..start + UDP_HEADER];
                    let port_unreachable = icmp(header, [3, 3], &[&[0; 4], quoted]);
                    act(Action::Send(hop, port_unreachable));
                }
                Ok(())
            }
            ICMP if message.len() >= ICMP_HEADER => self.icmp(arrival, header, message, act),
            TCP | UDP | ICMP => Err(Dropped::Malformed),
            _ => Ok(()),
        }
    }

    fn icmp(
        &mut self,
        arrival: Arrival,
        header: Header,
        message: &[u8],
        act: Act<'_>,
    ) -> Result<(), Dropped> {
        if !arrival.is_trusted && checksum(&[message]) != [0, 0] {
            return Err(Dropped::BadChecksum);
        }
        match message[..2] {
            // Echo request.
            [8, 0] => {
                self.pings.admit(arrival.now, PINGS_PER_SECOND)?;
                let reply = icmp(header, [0, 0], &[&message[4..]]);
                act(Action::Send(arrival.hop, reply));
            }
            // Fragmentation needed.
            [3, 4] => {
                let quoted = &message[ICMP_HEADER..];
                let sent = Header::read(quoted).filter(|(sent, _)| sent.from == header.to);
                let client = sent.ok_or(Dropped::Malformed)?.0.to;
                let mtu = number(message, 6).max(MTU_MIN);
                act(Action::TooBig {
                    client,
                    mtu,
                    quoted,
                });
            }
            _ => {}
        }
        Ok(())
    }
}

/// Whether a frame arrived before the VIPs were acquired. After a suspension, the queue holds
/// requests that another owner has answered, and announcements that would look like a conflict.
pub(crate) fn is_stale(age: Duration, mode: Mode) -> bool {
    // The resolution of the coarsest timestamps.
    const TOLERANCE: Duration = Duration::from_millis(20);
    // Timestamps use the wall clock. If it is wrong, it must not silence the owner for long.
    const LIMIT: Duration = Duration::from_millis(500);
    matches!(mode, Mode::Serving { owned_for } if owned_for < LIMIT && age > owned_for + TOLERANCE)
}

/// The destination, the source and the type of a frame.
pub(crate) fn ethernet(frame: &[u8]) -> Option<(Mac, Mac, [u8; 2])> {
    let (to, rest) = frame.split_first_chunk()?;
    let (from, rest) = rest.split_first_chunk()?;
    Some((*to, *from, *rest.first_chunk()?))
}

/// Removes an 802.1Q tag with VLAN 0, which carries only a priority. Any other tag stays.
pub(crate) fn without_priority_tag(frame: &[u8]) -> Cow<'_, [u8]> {
    match frame.get(12..16) {
        Some(tag) if tag[..2] == VLAN && number(tag, 2) & 0xfff == 0 => without_tag(frame).into(),
        _ => frame.into(),
    }
}

pub(crate) fn without_tag(frame: &[u8]) -> Vec<u8> {
    [&frame[..12], frame.get(16..).unwrap_or_default()].concat()
}

pub(crate) fn is_group(mac: Mac) -> bool {
    mac[0] & 1 == 1
}

/// Builds the ICMP answer to `request`. `rest` follows the type, the code and the checksum.
fn icmp(request: Header, [kind, code]: [u8; 2], rest: &[&[u8]]) -> Message {
    let mut bytes = vec![kind, code, 0, 0];
    bytes.extend(rest.concat());
    let sum = checksum(&[&bytes]);
    bytes[2..4].copy_from_slice(&sum);
    Message {
        from: request.to,
        to: request.from,
        protocol: ICMP,
        bytes,
    }
}

/// Counts events in the current second.
#[derive(Debug, Default)]
struct RateLimit {
    second: u64,
    count: u32,
}

impl RateLimit {
    fn admit(&mut self, now: Duration, limit: u32) -> Result<(), Dropped> {
        if self.second != now.as_secs() {
            (self.second, self.count) = (now.as_secs(), 0);
        }
        if self.count == limit {
            return Err(Dropped::RateLimited);
        }
        self.count += 1;
        Ok(())
    }
}
