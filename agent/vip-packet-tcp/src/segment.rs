//! Reads and builds the IPv4 packets that carry TCP segments.

use smoltcp::phy::ChecksumCapabilities;
use smoltcp::wire::{
    IpProtocol, Ipv4Packet, Ipv4Repr, TcpControl, TcpPacket, TcpRepr, TcpSeqNumber,
};
use std::net::{Ipv4Addr, SocketAddrV4};

pub(crate) const IP_HEADER: usize = 20;
/// The IP and TCP headers without options.
pub(crate) const HEADERS: usize = 40;
/// Every IPv4 host accepts packets of this size. A lower floor would let a forged ICMP message
/// multiply the number of packets.
pub(crate) const MIN_MTU: u16 = 576;

/// Identifies a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Key {
    pub(crate) local: SocketAddrV4,
    pub(crate) peer: SocketAddrV4,
}

impl Key {
    /// The same connection as the peer sees it.
    pub(crate) const fn reversed(self) -> Self {
        Self {
            local: self.peer,
            peer: self.local,
        }
    }

    /// An empty segment from the local end.
    pub(crate) const fn segment(
        self,
        control: TcpControl,
        seq: u32,
        ack: Option<u32>,
        window: u16,
    ) -> TcpRepr<'static> {
        TcpRepr {
            src_port: self.local.port(),
            dst_port: self.peer.port(),
            control,
            seq_number: TcpSeqNumber(seq as i32),
            ack_number: match ack {
                Some(ack) => Some(TcpSeqNumber(ack as i32)),
                None => None,
            },
            window_len: window,
            window_scale: None,
            max_seg_size: None,
            sack_permitted: false,
            sack_ranges: [None; 3],
            timestamp: None,
            payload: &[],
        }
    }

    /// Replaces `packet` with one that carries `segment` from the local end, without checksums.
    pub(crate) fn build(self, segment: &TcpRepr<'_>, packet: &mut Vec<u8>) {
        let ip = Ipv4Repr {
            src_addr: *self.local.ip(),
            dst_addr: *self.peer.ip(),
            next_header: IpProtocol::Tcp,
            payload_len: segment.buffer_len(),
            hop_limit: 64,
        };
        packet.resize(IP_HEADER + ip.payload_len, 0);
        let unchecked = ChecksumCapabilities::ignored();
        ip.emit(&mut Ipv4Packet::new_unchecked(&mut packet[..]), &unchecked);
        segment.emit(
            &mut TcpPacket::new_unchecked(&mut packet[IP_HEADER..]),
            &ip.src_addr.into(),
            &ip.dst_addr.into(),
            &unchecked,
        );
    }

    /// Fills in both checksums of a packet from the local end.
    pub(crate) fn seal(self, packet: &mut [u8]) {
        Ipv4Packet::new_unchecked(&mut *packet).fill_checksum();
        TcpPacket::new_unchecked(&mut packet[IP_HEADER..])
            .fill_checksum(&(*self.local.ip()).into(), &(*self.peer.ip()).into());
    }

    /// A complete packet that carries `segment` from the local end.
    pub(crate) fn packet(self, segment: &TcpRepr<'_>) -> Vec<u8> {
        let mut packet = Vec::new();
        self.build(segment, &mut packet);
        self.seal(&mut packet);
        packet
    }
}

pub(crate) const fn number(seq: TcpSeqNumber) -> u32 {
    seq.0 as u32
}

/// Returns the segment and its connection as the receiver sees it. Checksums are not verified.
pub(crate) fn parse(packet: &[u8]) -> Option<(Key, TcpRepr<'_>)> {
    let ip = Ipv4Packet::new_checked(packet).ok()?;
    let (from, to) = (ip.src_addr(), ip.dst_addr());
    let whole = !ip.more_frags() && ip.frag_offset() == 0;
    let tcp = ip.version() == 4 && ip.next_header() == IpProtocol::Tcp;
    if !(whole && tcp && usize::from(ip.header_len()) >= IP_HEADER && is_host(from) && is_host(to))
    {
        return None;
    }
    let tcp = TcpPacket::new_checked(ip.payload()).ok()?;
    let unchecked = ChecksumCapabilities::ignored();
    let segment = TcpRepr::parse(&tcp, &from.into(), &to.into(), &unchecked).ok()?;
    let key = Key {
        local: SocketAddrV4::new(to, segment.dst_port),
        peer: SocketAddrV4::new(from, segment.src_port),
    };
    // An answer to a segment from its own destination would come back without end.
    (key.local != key.peer).then_some((key, segment))
}

fn is_host(address: Ipv4Addr) -> bool {
    !(address.is_unspecified() || address.is_broadcast() || address.is_multicast())
}

/// The connection and sequence number of the segment that an ICMP message quotes.
pub(crate) fn parse_quoted(quoted: &[u8]) -> Option<(Key, u32)> {
    let ip = Ipv4Packet::new_unchecked(quoted.get(..IP_HEADER)?);
    let tcp = quoted.get(usize::from(ip.header_len())..)?.get(..8)?;
    let tcp = TcpPacket::new_unchecked(tcp);
    let key = Key {
        local: SocketAddrV4::new(ip.src_addr(), tcp.src_port()),
        peer: SocketAddrV4::new(ip.dst_addr(), tcp.dst_port()),
    };
    (ip.next_header() == IpProtocol::Tcp).then_some((key, number(tcp.seq_number())))
}

/// The answer to a segment that belongs to no connection (RFC 9293, 3.10.7.1).
pub(crate) fn refusal(key: Key, segment: &TcpRepr<'_>) -> Option<Vec<u8>> {
    let end = number(segment.seq_number + segment.segment_len());
    let (seq, ack) = segment
        .ack_number
        .map_or((0, Some(end)), |ack| (number(ack), None));
    (segment.control != TcpControl::Rst)
        .then(|| key.packet(&key.segment(TcpControl::Rst, seq, ack, 0)))
}

/// Maps the positions in one direction's stream, which start at 0 and never wrap, to sequence
/// numbers. It holds the sequence number of position 0.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Origin(pub(crate) u32);

impl Origin {
    pub(crate) const fn seq(self, position: i64) -> u32 {
        self.0.wrapping_add(position as u32)
    }

    /// The position of `seq` that is closest to `near`.
    pub(crate) const fn position(self, seq: u32, near: i64) -> i64 {
        near + seq.wrapping_sub(self.seq(near)) as i32 as i64
    }
}
