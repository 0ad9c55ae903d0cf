//! The fuzz target of the frame engine, and its seed inputs.

use super::ipv4::{HEADER, Header, ICMP, TCP, UDP, checksum, number};
use super::packets::{Fragmenter, Message};
use super::{Action, ETHERNET, Engine, Frame, IPV4, Mode, Service, Setup, icmp};
use ha_vip::frames::{self, Mac};
use ha_vip_packet_tcp::Hop;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

pub(super) const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);
pub(super) const HOST: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 1);
pub(super) const CLIENT: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 7);
pub(super) const ROUTER: Mac = [2, 0, 0, 0, 0, 3];
pub(super) const OWN: Hop = Hop {
    adapter: 0,
    mac: [2, 0, 0, 0, 0, 1],
    mtu: 1500,
};
pub(super) const SERVING: Mode = Mode::Serving {
    owned_for: Duration::from_secs(60),
};

/// The bits of the byte that precedes each frame of an input.
const TRUSTED: u8 = 1;
const FIX_HEADER: u8 = 2;
const STANDBY: u8 = 4;
const DRAINING: u8 = 8;

/// An engine with TCP port 9100 and UDP port 137 on [`VIP`].
pub(super) fn engine() -> Engine {
    let service = Service {
        adapter: OWN.adapter,
        tcp: vec![9100..=9100],
        udp: vec![137..=137],
        is_routed: false,
    };
    Engine {
        setup: Setup {
            vips: [(VIP, service)].into(),
            own_macs: vec![OWN.mac],
            own_addresses: vec![HOST.into()],
            ..Setup::default()
        },
        ..Engine::default()
    }
}

/// A frame from [`VIP`] with `length` bytes of data, as the transmit queue holds it.
#[cfg(test)]
pub(crate) fn tcp_frame(sequence: u32, length: usize, flags: u8) -> Vec<u8> {
    let header = Header {
        from: VIP,
        to: CLIENT,
        protocol: TCP,
        id: 0,
        offset: 0,
        more: false,
    };
    let mut tcp = [1; super::TCP_HEADER];
    tcp[4..8].copy_from_slice(&sequence.to_be_bytes());
    (tcp[12], tcp[13]) = (5 << 4, flags);
    let mut queue = crate::device::Batch::default();
    queue.push(&[
        &ROUTER,
        &OWN.mac,
        &IPV4,
        &header.packet(&[&tcp, &vec![7; length]]),
    ]);
    queue.frames().flatten().copied().collect()
}

/// Passes a sequence of frames to one engine. Each has a byte of flags and a 16-bit length.
///
/// # Panics
/// The engine acts without a lease, or it produces an invalid packet.
pub fn frames(mut input: &[u8]) {
    let (mut engine, mut fragmenter) = (engine(), Fragmenter::default());
    engine.setup.trusts_coalesced = true;
    let mut now = Duration::ZERO;
    while let Some((&[flags, high, low], rest)) = input.split_first_chunk() {
        let length = usize::from(u16::from_be_bytes([high, low])).min(rest.len());
        let mut bytes = rest[..length].to_vec();
        input = &rest[length..];
        now += Duration::from_millis(500) * u32::from(flags >> 4);
        // A mutation rarely keeps the checksum valid, and would then test nothing behind it.
        let packet = bytes.get_mut(ETHERNET..).unwrap_or_default();
        if let Some((_, end)) = Header::read(packet).filter(|_| flags & FIX_HEADER != 0) {
            packet[10..12].fill(0);
            let sum = checksum(&[&packet[..end]]);
            packet[10..12].copy_from_slice(&sum);
        }
        let mode = match flags & (STANDBY | DRAINING) {
            0 => SERVING,
            DRAINING => Mode::Draining,
            _ => Mode::Standby,
        };
        let frame = Frame {
            bytes: &bytes,
            is_trusted: flags & TRUSTED != 0,
            age: Duration::ZERO,
        };
        let _ = engine.receive(OWN, frame, mode, now, &mut |action| {
            assert!(mode != Mode::Standby || matches!(action, Action::Beacon { .. }));
            check(action, &mut fragmenter, now);
        });
    }
}

fn check(action: Action<'_>, fragmenter: &mut Fragmenter, now: Duration) {
    match action {
        Action::Arp(frame) => {
            let claim = frames::read_arp(&frame).map(|claim| (claim.address, claim.mac));
            assert_eq!(claim, Some((VIP.into(), OWN.mac)));
        }
        Action::Send(hop, message) => {
            assert_eq!((message.from, checksum(&[&message.bytes])), (VIP, [0, 0]));
            for packet in fragmenter.packets(&message, hop.mtu, now) {
                assert!(packet.len() <= usize::from(hop.mtu));
                assert_eq!(checksum(&[&packet[..HEADER]]), [0, 0]);
            }
        }
        Action::Tcp { packet, .. } => {
            assert_eq!(usize::from(number(packet, 2)), packet.len());
            assert!(Header::read(packet).is_some_and(|(h, _)| h.to == VIP && !h.is_fragment()));
        }
        Action::Udp { local, .. } => assert_eq!(local, SocketAddrV4::new(VIP, 137)),
        Action::TooBig { client, mtu, .. } => fragmenter.lower_mtu(client, mtu, now),
        Action::Conflict(claim) => assert_ne!(claim.mac, OWN.mac),
        Action::Beacon { .. } => {}
    }
}

pub(super) fn frame(from: Mac, packet: &[u8]) -> Vec<u8> {
    [&OWN.mac[..], &from, &IPV4, packet].concat()
}

pub(super) fn header(from: Ipv4Addr, to: Ipv4Addr, protocol: u8) -> Header {
    Header {
        from,
        to,
        protocol,
        id: 1,
        offset: 0,
        more: false,
    }
}

/// The frames in which the router delivers a message.
pub(super) fn routed(message: &Message) -> Vec<Vec<u8>> {
    let packets = Fragmenter::default().packets(message, OWN.mtu, Duration::ZERO);
    packets.iter().map(|packet| frame(ROUTER, packet)).collect()
}

pub(super) fn datagram(port: u16, payload: &[u8]) -> Vec<Vec<u8>> {
    let (from, to) = (
        SocketAddrV4::new(CLIENT, 5000),
        SocketAddrV4::new(VIP, port),
    );
    Message::udp(from, to, payload).map_or_else(Vec::new, |message| routed(&message))
}

pub(super) fn icmp_from_client(kind: [u8; 2], rest: &[&[u8]]) -> Vec<Vec<u8>> {
    routed(&icmp(header(VIP, CLIENT, ICMP), kind, rest))
}

/// A packet of TCP with the sequence number 1.
pub(super) fn segment(from: Ipv4Addr, port: u16, flags: u8, data: &[u8]) -> Vec<u8> {
    let (header, [high, low]) = (header(from, VIP, TCP), port.to_be_bytes());
    let mut tcp = vec![0x13, 0x88, high, low, 0, 0, 0, 1, 0, 0, 0, 0, 0x50, flags];
    tcp.extend([0xff, 0xff, 0, 0, 0, 0].iter().chain(data));
    let sum = header.transport_checksum(&tcp);
    tcp[16..18].copy_from_slice(&sum);
    header.packet(&[&tcp])
}

/// Valid inputs for [`frames()`], one for each kind of traffic.
pub fn samples() -> Vec<Vec<u8>> {
    let request = frames::arp_request(ROUTER, CLIENT, VIP);
    let mut large_send = segment(HOST, 9100, 0x11, &[7; 100]);
    large_send[2..4].fill(0);
    let too_big = header(VIP, CLIENT, UDP).packet(&[&[0; 8]]);
    let sequences = [
        vec![[&request[..12], &[0x81, 0, 0x60, 0], &request[12..]].concat()],
        vec![request, frames::beacon(ROUTER, b"beacon")],
        frames::announcements(VIP.into(), ROUTER),
        vec![frame(ROUTER, &segment(CLIENT, 9100, 0x02, &[]))],
        vec![frame(OWN.mac, &large_send)],
        datagram(137, b"name"),
        datagram(138, b"closed"),
        datagram(137, &[1; 1600]),
        [
            icmp_from_client([3, 4], &[&[0, 0, 3, 0], &too_big]),
            icmp_from_client([8, 0], &[&[1; 1600]]),
        ]
        .concat(),
    ];
    let record = |frame: &Vec<u8>| {
        let length = (frame.len() as u16).to_be_bytes();
        [&[TRUSTED | FIX_HEADER][..], &length, frame].concat()
    };
    let encode = |frames: Vec<Vec<u8>>| frames.iter().flat_map(record).collect();
    sequences.into_iter().map(encode).collect()
}
