//! IPv4 headers and the Internet checksum (RFC 791, RFC 1071).

use ha_vip_packet_tcp::wire::Ipv4Packet;
use std::net::Ipv4Addr;

pub(crate) const ICMP: u8 = 1;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
/// The length of a header without options.
pub(crate) const HEADER: usize = 20;
pub(crate) const PAYLOAD_MAX: usize = u16::MAX as usize - HEADER;
const TTL: u8 = 64;

/// The fields of a header that matter here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) from: Ipv4Addr,
    pub(crate) to: Ipv4Addr,
    pub(crate) protocol: u8,
    pub(crate) id: u16,
    /// The position of this fragment in bytes.
    pub(crate) offset: usize,
    pub(crate) more: bool,
}

impl Header {
    /// Returns the header and its length. Checks neither the checksum nor the total length.
    pub(crate) fn read(packet: &[u8]) -> Option<(Header, usize)> {
        // `new_checked` would reject the shortened packets that ICMP errors quote, and the large
        // sends whose total length is zero.
        let ip = Ipv4Packet::new_unchecked(packet.get(..HEADER)?);
        let length = usize::from(ip.header_len());
        let header = Header {
            from: ip.src_addr(),
            to: ip.dst_addr(),
            protocol: ip.next_header().into(),
            id: ip.ident(),
            offset: ip.frag_offset().into(),
            more: ip.more_frags(),
        };
        (ip.version() == 4 && (HEADER..=packet.len()).contains(&length)).then_some((header, length))
    }

    pub(crate) fn is_fragment(&self) -> bool {
        self.more || self.offset != 0
    }

    /// Builds a packet whose payload is `parts`, of at most [`PAYLOAD_MAX`] bytes together.
    pub(crate) fn packet(&self, parts: &[&[u8]]) -> Vec<u8> {
        let length = HEADER + parts.iter().map(|part| part.len()).sum::<usize>();
        let mut ip = Ipv4Packet::new_unchecked([0; HEADER]);
        ip.set_version(4);
        ip.set_header_len(HEADER as u8);
        ip.set_total_len(length as u16);
        ip.set_ident(self.id);
        ip.set_more_frags(self.more);
        ip.set_frag_offset(self.offset as u16);
        ip.set_hop_limit(TTL);
        ip.set_next_header(self.protocol.into());
        ip.set_src_addr(self.from);
        ip.set_dst_addr(self.to);
        ip.fill_checksum();
        let mut packet = Vec::with_capacity(length);
        packet.extend(ip.into_inner());
        for part in parts {
            packet.extend_from_slice(part);
        }
        packet
    }

    /// The checksum of a TCP or UDP message. It is zero if the message contains a valid one.
    pub(crate) fn transport_checksum(&self, message: &[u8]) -> [u8; 2] {
        self.checksum_with_length(message.len(), message)
    }

    /// Whether the sender left the checksum of `message` to an adapter that the frame never passed,
    /// as between guests of one hypervisor. The field then holds the sum of the pseudo-header,
    /// which for a large send may omit the length. Damage produces one of these two values about as
    /// rarely as it produces a valid checksum.
    pub(crate) fn has_unfinished_checksum(&self, message: &[u8]) -> bool {
        let field = match self.protocol {
            TCP => message.get(16..18),
            UDP => message.get(6..8),
            _ => None,
        };
        let is_sum = |length| field.is_some_and(|f| f == self.unfinished_checksum(length));
        !self.is_fragment() && (is_sum(message.len()) || self.protocol == TCP && is_sum(0))
    }

    /// The sum of the pseudo-header of a message with this length.
    pub(crate) fn unfinished_checksum(&self, length: usize) -> [u8; 2] {
        self.checksum_with_length(length, &[]).map(|byte| !byte)
    }

    fn checksum_with_length(&self, length: usize, message: &[u8]) -> [u8; 2] {
        let [high, low] = (length as u16).to_be_bytes();
        let rest = [0, self.protocol, high, low];
        checksum(&[&self.from.octets(), &self.to.octets(), &rest, message])
    }
}

/// The checksum of `parts`, of which only the last may have an odd length.
pub(crate) fn checksum(parts: &[&[u8]]) -> [u8; 2] {
    // The sum does not depend on the byte order. The compiler vectorises this form, which is twice
    // as fast as `etherparse` for a full frame.
    let mut sum = 0u64;
    for part in parts {
        let (words, rest) = part.as_chunks::<4>();
        let mut last = [0; 4];
        last[..rest.len()].copy_from_slice(rest);
        let value = |word: &[u8; 4]| u64::from(u32::from_ne_bytes(*word));
        sum += words.iter().map(value).sum::<u64>() + value(&last);
    }
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    (!(sum as u16)).to_ne_bytes()
}

/// The big-endian number at `at`, which the caller has checked to exist.
pub(crate) fn number(bytes: &[u8], at: usize) -> u16 {
    u16::from_be_bytes([bytes[at], bytes[at + 1]])
}
