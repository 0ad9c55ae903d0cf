//! Decides which segments the VIP owner passes to a former owner, and rebuilds them. Does no I/O.

use super::ipv4::{HEADER, Header, number};
use super::{FIN, SYN, TCP_HEADER};
use ha_core::control::tickle::ClientConnection;
use ha_vip::frames::Mac;
use ha_vip::handover::PASSED_TTL;
use ha_vip_packet_tcp::wire::Ipv4Packet;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddrV4;

/// The former owner's adapter may not take jumbo frames.
const MTU_MAX: u16 = 1500;
const CHECKSUM: std::ops::Range<usize> = 16..18;

/// The connections of former owners.
#[derive(Debug, Default)]
pub(crate) struct PassedTable {
    pub(crate) macs: BTreeMap<ClientConnection, Mac>,
    /// Those that were tickled while resets are withheld.
    pub(crate) tickled: BTreeSet<ClientConnection>,
}

impl PassedTable {
    pub(crate) fn is_tickled(&self, packet: &[u8]) -> bool {
        read(packet).is_some_and(|(vip, client, _)| {
            self.tickled
                .contains(&ClientConnection::new(vip.into(), client.into()))
        })
    }

    /// The former owner that lists the ports of this TCP packet. A SYN always belongs to this node.
    pub(crate) fn former_owner(&self, packet: &[u8]) -> Option<Mac> {
        if self.macs.is_empty() {
            return None;
        }
        let (vip, client, flags) = read(packet)?;
        let connection = ClientConnection::new(vip.into(), client.into());
        let mac = *self.macs.get(&connection)?;
        (flags & SYN == 0).then_some(mac)
    }
}

/// The destination, the source and the flags of a TCP packet.
pub(crate) fn read(packet: &[u8]) -> Option<(SocketAddrV4, SocketAddrV4, u8)> {
    let (header, start) =
        Header::read(packet).filter(|(header, _)| header.protocol == super::TCP)?;
    let tcp = packet.get(start..start + TCP_HEADER)?;
    let to = SocketAddrV4::new(header.to, number(tcp, 2));
    Some((to, SocketAddrV4::new(header.from, number(tcp, 0)), tcp[13]))
}

/// Whether a former owner may take or send this frame: only a segment of an open connection.
pub(crate) fn continues_connection(frame: &[u8]) -> bool {
    matches!(super::ethernet(frame), Some((_, _, super::IPV4)))
        && read(&frame[super::ETHERNET..]).is_some_and(|(_, _, flags)| flags & SYN == 0)
}

/// The packets that carry a verified segment to the former owner. The adapter may have joined several
/// segments, or left their checksums unfinished. `None`: the packet has been passed on before.
pub(crate) fn packets(packet: &[u8], mtu: u16) -> Option<Vec<Vec<u8>>> {
    let (header, start) = Header::read(packet)?;
    if Ipv4Packet::new_unchecked(packet).hop_limit() <= PASSED_TTL {
        return None;
    }
    let mut packets = split(header, &packet[start..], mtu.min(MTU_MAX).into())?;
    for packet in &mut packets {
        let segment = &mut packet[HEADER..];
        segment[CHECKSUM].fill(0);
        let sum = header.transport_checksum(segment);
        segment[CHECKSUM].copy_from_slice(&sum);
        let mut ip = Ipv4Packet::new_unchecked(packet);
        ip.set_hop_limit(PASSED_TTL);
        ip.fill_checksum();
    }
    Some(packets)
}

/// Divides a TCP segment into packets of at most `size` bytes, without TCP checksums.
pub(super) fn split(header: Header, segment: &[u8], size: usize) -> Option<Vec<Vec<u8>>> {
    let length = usize::from(segment.get(12)? >> 4) * 4;
    let (tcp, data) = segment.split_at_checked(length.max(TCP_HEADER))?;
    let sequence = u32::from_be_bytes(*tcp[4..].first_chunk()?);
    let room = size
        .checked_sub(HEADER + tcp.len())
        .filter(|room| *room > 0)?;
    let piece = |offset: usize| {
        let end = data.len().min(offset + room);
        let mut tcp = tcp.to_vec();
        tcp[4..8].copy_from_slice(&sequence.wrapping_add(offset as u32).to_be_bytes());
        if end < data.len() {
            tcp[13] &= !FIN;
        }
        header.packet(&[&tcp, &data[offset..end]])
    };
    Some((0..data.len().max(1)).step_by(room).map(piece).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::tcp_frame;
    use crate::engine::{ACK, ETHERNET};
    use ha_vip_packet_tcp::wire::TcpPacket;

    #[test]
    fn a_joined_segment_is_divided_and_is_never_passed_twice() {
        let frame = tcp_frame(u32::MAX, 3000, ACK | FIN);
        let sent = packets(&frame[ETHERNET..], 9000).unwrap();
        let read = |packet: &Vec<u8>| {
            assert_eq!(packets(packet, 1500), None);
            let ip = Ipv4Packet::new_checked(packet).unwrap();
            let tcp = TcpPacket::new_checked(ip.payload()).unwrap();
            assert!(ip.verify_checksum());
            assert!(tcp.verify_checksum(&ip.src_addr().into(), &ip.dst_addr().into()));
            (tcp.seq_number().0, tcp.payload().len(), tcp.fin())
        };
        assert_eq!(
            Vec::from_iter(sent.iter().map(read)),
            [(-1, 1460, false), (1459, 1460, false), (2919, 80, true)]
        );
    }

    #[test]
    fn a_syn_is_not_passed_on_although_a_former_owner_lists_its_ports() {
        let [ack, syn] = [ACK, SYN].map(|flags| tcp_frame(1, 0, flags).split_off(ETHERNET));
        let (vip, client, _) = read(&ack).unwrap();
        let connection = ClientConnection::new(vip.into(), client.into());
        let mut table = PassedTable::default();
        table.macs.insert(connection, [2; 6]);
        assert_eq!(table.former_owner(&ack), Some([2; 6]));
        assert_eq!(table.former_owner(&syn), None);
    }

    #[test]
    fn a_former_owner_sends_no_syn_ack_and_no_arp() {
        assert!(continues_connection(&tcp_frame(1, 10, ACK)));
        assert!(!continues_connection(&tcp_frame(1, 0, SYN | ACK)));
        let request =
            ha_vip::frames::arp_request([2; 6], [10, 0, 0, 100].into(), [10, 0, 0, 1].into());
        assert!(!continues_connection(&request));
    }
}
