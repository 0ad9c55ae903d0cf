//! Builds outgoing UDP and ICMP packets, and fragments them to fit the path.

use super::ipv4::{HEADER, Header, PAYLOAD_MAX, UDP};
use ha_vip_packet_tcp::wire::UdpPacket;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::Duration;

/// A forged ICMP message cannot lower a path's MTU below this.
pub(crate) const MTU_MIN: u16 = 576;
/// RFC 1191 recommends trying the full size again after ten minutes.
const PATH_LIFETIME: Duration = Duration::from_secs(600);
const PATHS_MAX: usize = 1024;
pub(crate) const UDP_HEADER: usize = 8;

/// An IP payload with its addresses.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Message {
    pub(crate) from: Ipv4Addr,
    pub(crate) to: Ipv4Addr,
    pub(crate) protocol: u8,
    pub(crate) bytes: Vec<u8>,
}

impl Message {
    /// Returns `None` if the payload does not fit into an IPv4 packet.
    pub(crate) fn udp(from: SocketAddrV4, to: SocketAddrV4, payload: &[u8]) -> Option<Message> {
        let length = Some(UDP_HEADER + payload.len()).filter(|length| *length <= PAYLOAD_MAX)?;
        let mut udp = UdpPacket::new_unchecked([&[0; UDP_HEADER], payload].concat());
        udp.set_src_port(from.port());
        udp.set_dst_port(to.port());
        udp.set_len(length as u16);
        let (from, to) = (*from.ip(), *to.ip());
        udp.fill_checksum(&from.into(), &to.into());
        Some(Message {
            from,
            to,
            protocol: UDP,
            bytes: udp.into_inner(),
        })
    }

    fn header(&self, id: u16) -> Header {
        Header {
            from: self.from,
            to: self.to,
            protocol: self.protocol,
            id,
            offset: 0,
            more: false,
        }
    }
}

/// The identifiers and path MTUs of outgoing packets other than TCP.
#[derive(Debug, Default)]
pub(crate) struct Fragmenter {
    id: u16,
    /// The MTU towards each client, and when it expires.
    paths: BTreeMap<Ipv4Addr, (u16, Duration)>,
}

impl Fragmenter {
    /// Successive owners of a VIP should start with different values of `id`.
    pub(crate) fn new(id: u16) -> Self {
        let paths = BTreeMap::new();
        Fragmenter { id, paths }
    }

    /// Records the MTU from an ICMP "fragmentation needed" message.
    pub(crate) fn lower_mtu(&mut self, client: Ipv4Addr, mtu: u16, now: Duration) {
        if mtu < self.path_mtu(client, now) {
            if self.paths.len() == PATHS_MAX {
                self.paths.pop_first();
            }
            self.paths.insert(client, (mtu, now + PATH_LIFETIME));
        }
    }

    fn path_mtu(&self, client: Ipv4Addr, now: Duration) -> u16 {
        let known = self.paths.get(&client).filter(|(_, end)| now < *end);
        known.map_or(u16::MAX, |(mtu, _)| *mtu)
    }

    /// Splits a message into packets. Routers may split them further, so none is lost to a path
    /// whose MTU is still unknown.
    pub(crate) fn packets(&mut self, message: &Message, mtu: u16, now: Duration) -> Vec<Vec<u8>> {
        // A raw socket would replace the identifier 0 with a different one in each fragment.
        self.id = self.id.checked_add(1).unwrap_or(1);
        let mtu = mtu.min(self.path_mtu(message.to, now)).max(MTU_MIN);
        let (room, length) = (usize::from(mtu) - HEADER, message.bytes.len());
        let size = if length <= room { room } else { room & !7 };
        let packet = |(number, piece): (usize, &[u8])| {
            let header = Header {
                offset: number * size,
                more: (number + 1) * size < length,
                ..message.header(self.id)
            };
            header.packet(&[piece])
        };
        message.bytes.chunks(size).enumerate().map(packet).collect()
    }
}
