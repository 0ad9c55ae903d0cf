//! IPv4 headers and the Internet checksum (RFC 791, RFC 1071).

use std::net::Ipv4Addr;

pub(crate) const ICMP: u8 = 1;
pub(crate) const TCP: u8 = 6;
pub(crate) const UDP: u8 = 17;
/// The length of a header without options.
pub(crate) const HEADER: usize = 20;
pub(crate) const PAYLOAD_MAX: usize = u16::MAX as usize - HEADER;
const MORE_FRAGMENTS: u16 = 0x2000;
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
        let h: &[u8; HEADER] = packet.first_chunk()?;
        let length = usize::from(h[0] & 0xf) * 4;
        let fragment = u16::from_be_bytes([h[6], h[7]]);
        let header = Header {
            from: Ipv4Addr::new(h[12], h[13], h[14], h[15]),
            to: Ipv4Addr::new(h[16], h[17], h[18], h[19]),
            protocol: h[9],
            id: u16::from_be_bytes([h[4], h[5]]),
            offset: usize::from(fragment & 0x1fff) * 8,
            more: fragment & MORE_FRAGMENTS != 0,
        };
        (h[0] >> 4 == 4 && (HEADER..=packet.len()).contains(&length)).then_some((header, length))
    }

    pub(crate) fn is_fragment(&self) -> bool {
        self.more || self.offset != 0
    }

    /// Builds a packet whose payload is `parts`, of at most [`PAYLOAD_MAX`] bytes together.
    pub(crate) fn packet(&self, parts: &[&[u8]]) -> Vec<u8> {
        let length = HEADER + parts.iter().map(|part| part.len()).sum::<usize>();
        let fragment = (self.offset / 8) as u16 | if self.more { MORE_FRAGMENTS } else { 0 };
        let mut packet = Vec::with_capacity(length);
        for word in [0x4500, length as u16, self.id, fragment] {
            packet.extend(word.to_be_bytes());
        }
        packet.extend([TTL, self.protocol, 0, 0]);
        packet.extend(self.from.octets());
        packet.extend(self.to.octets());
        let sum = checksum(&[&packet]);
        packet[10..12].copy_from_slice(&sum);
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
        let is_sum = |length| {
            field.is_some_and(|f| self.checksum_with_length(length, &[]) == [!f[0], !f[1]])
        };
        !self.is_fragment() && (is_sum(message.len()) || self.protocol == TCP && is_sum(0))
    }

    fn checksum_with_length(&self, length: usize, message: &[u8]) -> [u8; 2] {
        let [high, low] = (length as u16).to_be_bytes();
        let rest = [0, self.protocol, high, low];
        checksum(&[&self.from.octets(), &self.to.octets(), &rest, message])
    }
}

/// The checksum of `parts`, of which only the last may have an odd length.
pub(crate) fn checksum(parts: &[&[u8]]) -> [u8; 2] {
    // The sum does not depend on the byte order, and the compiler vectorises this form.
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
