//! Joins consecutive TCP segments into one large send, which the kernel or the adapter divides into
//! the same frames again (GSO). Does no I/O.
//!
//! The kernel then does its work once for the whole run, as it does for its own sockets.

use crate::engine::ipv4::{HEADER, Header, TCP, number};
use crate::engine::{ACK, ETHERNET, IPV4, SEGMENT, TCP_HEADER};
use ha_vip_packet_tcp::wire::Ipv4Packet;

/// The size of a `virtio_net_hdr`.
const OFFLOAD: usize = 10;
/// The headers of a frame without IP or TCP options.
const HEADERS: usize = SEGMENT + TCP_HEADER;
/// Hyper-V's adapter takes only 62,780 bytes, and older kernels pass a larger packet to it unchecked.
const SIZE_MAX: usize = 60 * 1024;
const TCP_CHECKSUM: usize = 16;
const PSH: u8 = 0x08;
/// `VIRTIO_NET_HDR_F_NEEDS_CSUM` and `VIRTIO_NET_HDR_GSO_TCPV4`.
const DIVIDE_TCP: [u8; 2] = [1, 1];

/// Two or more frames that leave as one packet.
pub(super) struct LargeSend<'a> {
    pub(super) frames: &'a [&'a [u8]],
    head: [u8; OFFLOAD + HEADERS],
}

impl<'a> LargeSend<'a> {
    /// The first run of frames that can be joined, and the index of its first frame.
    pub(super) fn find(frames: &'a [&'a [u8]]) -> Option<(usize, Self)> {
        (0..frames.len()).find_map(|start| Some((start, Self::starting(&frames[start..])?)))
    }

    fn starting(frames: &'a [&'a [u8]]) -> Option<Self> {
        let first = frames[0];
        let size = payload(first)?.len();
        let (mut count, mut total) = (1, size);
        // The kernel gives all segments but the last the same size, and no PSH flag.
        while total == count * size
            && frames[count - 1][SEGMENT + 13] == ACK
            && let Some(next) = frames.get(count)
            && let Some(data) = payload(next).filter(|data| data.len() <= size)
            && HEADERS + total + data.len() <= SIZE_MAX
            && continues(first, total, next)
        {
            (count, total) = (count + 1, total + data.len());
        }
        let (header, _) = Header::read(&first[ETHERNET..]).filter(|_| count > 1)?;

        let mut head = [0; OFFLOAD + HEADERS];
        let (offload, frame) = head.split_at_mut(OFFLOAD);
        // These are `hdr_len`, `gso_size`, `csum_start` and `csum_offset`.
        let fields = [HEADERS, size, SEGMENT, TCP_CHECKSUM].map(|n| (n as u16).to_ne_bytes());
        offload[..2].copy_from_slice(&DIVIDE_TCP);
        offload[2..].copy_from_slice(fields.as_flattened());
        frame.copy_from_slice(&first[..HEADERS]);
        frame[SEGMENT + 13] = frames[count - 1][SEGMENT + 13];
        frame[SEGMENT + TCP_CHECKSUM..][..2]
            .copy_from_slice(&header.unfinished_checksum(TCP_HEADER + total));
        let mut ip = Ipv4Packet::new_unchecked(&mut frame[ETHERNET..]);
        ip.set_total_len((HEADER + TCP_HEADER + total) as u16);
        ip.fill_checksum();
        let frames = &frames[..count];
        Some(LargeSend { frames, head })
    }

    /// The `virtio_net_hdr` with the packet's headers, and then the data of each frame.
    pub(super) fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let data = self.frames.iter().filter_map(|frame| payload(frame));
        std::iter::once(&self.head[..]).chain(data)
    }
}

/// The data of a TCP segment that has no options, and no flags except ACK and PSH.
fn payload(frame: &[u8]) -> Option<&[u8]> {
    let headers: &[u8; HEADERS] = frame.first_chunk()?;
    let (ip, length) = Header::read(&headers[ETHERNET..])?;
    let is_plain = headers[12..ETHERNET] == IPV4
        && (ip.protocol, length, ip.is_fragment()) == (TCP, HEADER, false)
        && usize::from(headers[SEGMENT + 12] >> 4) * 4 == TCP_HEADER
        && headers[SEGMENT + 13] & !PSH == ACK;
    let data = frame.get(HEADERS..ETHERNET + usize::from(number(frame, ETHERNET + 2)))?;
    (is_plain && !data.is_empty()).then_some(data)
}

/// Whether `next` begins `offset` bytes after `first`, with the same MAC addresses, IP addresses,
/// ports, acknowledgement and window.
fn continues(first: &[u8], offset: usize, next: &[u8]) -> bool {
    let sequence = |frame| [4, 6].map(|at| u32::from(number(frame, SEGMENT + at)));
    let [start, position] = [first, next]
        .map(sequence)
        .map(|[high, low]| high << 16 | low);
    let same = [
        0..12,
        ETHERNET + 12..SEGMENT + 4,
        SEGMENT + 8..SEGMENT + 12,
        SEGMENT + 14..SEGMENT + 16,
    ];
    position == start.wrapping_add(offset as u32)
        && same.into_iter().all(|at| first[at.clone()] == next[at])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::testing::tcp_frame as frame;

    fn joined(frames: &[Vec<u8>]) -> usize {
        let frames = Vec::from_iter(frames.iter().map(Vec::as_slice));
        LargeSend::starting(&frames).map_or(1, |large| large.frames.len())
    }

    #[test]
    fn a_run_ends_where_the_kernel_would_divide_it_differently() {
        const FIN: u8 = 1;
        let start = u32::MAX - 150;
        for (count, segments) in [
            (3, [(0, 100, ACK), (100, 100, ACK), (200, 1, ACK | PSH)]),
            (2, [(0, 100, ACK), (100, 50, ACK), (150, 50, ACK)]),
            (2, [(0, 100, ACK), (100, 100, ACK | PSH), (200, 100, ACK)]),
            (2, [(0, 100, ACK), (100, 100, ACK), (200, 100, ACK | FIN)]),
            (2, [(0, 100, ACK), (100, 100, ACK), (0, 100, ACK)]),
            (1, [(0, 50, ACK), (50, 100, ACK), (150, 100, ACK)]),
            (1, [(0, 0, ACK), (0, 0, ACK), (0, 0, ACK)]),
        ] {
            let frames =
                segments.map(|(at, size, flags)| frame(start.wrapping_add(at), size, flags));
            assert_eq!(joined(&frames), count, "{segments:?}");
        }
        let full = Vec::from_iter((0..64).map(|number| frame(number * 1460, 1460, ACK)));
        assert_eq!(joined(&full), 42);
    }

    #[test]
    fn segments_with_different_headers_stay_apart() {
        let addresses = (0..ETHERNET).chain(ETHERNET + 12..SEGMENT);
        for at in addresses.chain(SEGMENT..SEGMENT + TCP_CHECKSUM) {
            let mut frames = [frame(0, 100, ACK), frame(100, 100, ACK)];
            frames[1][at] ^= 0x20;
            assert_eq!(joined(&frames), 1, "byte {at}");
        }
    }

    #[test]
    fn padding_is_not_sent_as_data() {
        let frames = [frame(0, 0, ACK), frame(0, 100, ACK), frame(100, 1, ACK)];
        let frames = frames.each_ref().map(Vec::as_slice);
        let (start, large) = LargeSend::find(&frames).unwrap();
        let lengths = Vec::from_iter(large.parts().map(<[u8]>::len));
        assert_eq!((start, frames[2].len()), (1, 60));
        assert_eq!(lengths, [OFFLOAD + HEADERS, 100, 1]);
        assert_eq!(number(&large.head, OFFLOAD + ETHERNET + 2), 141);
    }
}
