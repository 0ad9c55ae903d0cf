//! Parses untrusted TCP frames, forwards SYNs and builds resets.

use std::net::{IpAddr, Ipv4Addr};
use std::ops::Range;

use etherparse::checksum::Sum16BitWords;
use etherparse::{
    EtherType, Ethernet2Header, IpNumber, Ipv4Header, Ipv4HeaderSlice, Ipv6HeaderSlice, TcpHeader,
    TcpHeaderSlice,
};

use crate::frames::Mac;

/// Position of the checksum in a TCP header.
const CHECKSUM: Range<usize> = 16..18;

/// A connection attempt: a TCP SYN without ACK.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Syn {
    pub from: IpAddr,
    pub to: IpAddr,
    pub from_mac: Mac,
    pub sequence: u32,
}

/// Parses a SYN. Rejects fragments and segments behind IPv6 extension headers.
pub fn read_syn(frame: &[u8]) -> Option<Syn> {
    let segment = find_segment(frame)?;
    let tcp = TcpHeaderSlice::from_slice(&frame[segment.tcp]).ok()?;
    // The two ECN flags are allowed.
    (tcp.syn() && !tcp.fin() && !tcp.rst() && !tcp.ack()).then_some(Syn {
        from: segment.from,
        to: segment.to,
        from_mac: segment.ethernet.source,
        sequence: tcp.sequence_number(),
    })
}

/// Readdresses a frame to `mac`, with its original destination as the Ethernet source.
///
/// A sender on the same machine offloads the TCP checksum, so the field covers only the pseudo
/// header. Such a checksum is completed. A wrong checksum is left unchanged.
pub fn forwarded(frame: &[u8], mac: Mac) -> Option<Vec<u8>> {
    let Segment {
        ethernet,
        from,
        to,
        tcp,
    } = find_segment(frame)?;
    let header = Ethernet2Header {
        source: ethernet.destination,
        destination: mac,
        ..ethernet
    };
    let mut frame = [&header.to_bytes()[..], &frame[Ethernet2Header::LEN..]].concat();
    let pseudo = [from, to]
        .into_iter()
        .fold(Sum16BitWords::new(), |sum, address| match address {
            IpAddr::V4(v4) => sum.add_slice(&v4.octets()),
            IpAddr::V6(v6) => sum.add_slice(&v6.octets()),
        })
        .add_2bytes(u16::try_from(tcp.len()).ok()?.to_be_bytes())
        .add_2bytes([0, IpNumber::TCP.0]);
    let segment = &mut frame[tcp];
    // `Sum16BitWords` adds words in memory order, so its native bytes are the wire bytes.
    if segment[CHECKSUM] == (!pseudo.ones_complement()).to_ne_bytes() {
        segment[CHECKSUM].fill(0);
        let sum = pseudo.add_slice(segment).ones_complement();
        segment[CHECKSUM].copy_from_slice(&sum.to_ne_bytes());
    }
    Some(frame)
}

/// A frame that contains a complete TCP segment.
struct Segment {
    ethernet: Ethernet2Header,
    from: IpAddr,
    to: IpAddr,
    /// Position of the segment: within the frame, and at least as long as a TCP header.
    tcp: Range<usize>,
}

fn find_segment(frame: &[u8]) -> Option<Segment> {
    let (ethernet, packet) = Ethernet2Header::from_slice(frame).ok()?;
    let (from, to, header_len, length) = match ethernet.ether_type {
        EtherType::IPV4 => {
            let ip = Ipv4HeaderSlice::from_slice(packet)
                .ok()
                .filter(|ip| ip.protocol() == IpNumber::TCP && !ip.is_fragmenting_payload())?;
            let (from, to) = (ip.source_addr().into(), ip.destination_addr().into());
            (from, to, ip.slice().len(), ip.payload_len().ok()?)
        }
        EtherType::IPV6 => {
            let ip = Ipv6HeaderSlice::from_slice(packet)
                .ok()
                .filter(|ip| ip.next_header() == IpNumber::TCP)?;
            let (from, to) = (ip.source_addr().into(), ip.destination_addr().into());
            (from, to, ip.header_len(), ip.payload_length())
        }
        _ => return None,
    };
    let start = Ethernet2Header::LEN + header_len;
    let tcp = start..start + usize::from(length);
    (tcp.len() >= TcpHeader::MIN_LEN && tcp.end <= frame.len()).then_some(Segment {
        ethernet,
        from,
        to,
        tcp,
    })
}

/// Builds the reset with which a closed port answers an IPv4 TCP segment (RFC 9293, section
/// 3.10.7.1), and returns it with its source address. `frame` needs to contain only the headers.
/// Resets, later fragments and other packets get no answer.
pub fn reset_for(frame: &[u8]) -> Option<(Ipv4Addr, Vec<u8>)> {
    let (ethernet, packet) = Ethernet2Header::from_slice(frame).ok()?;
    let ip = Ipv4HeaderSlice::from_slice(packet).ok()?;
    if ethernet.ether_type != EtherType::IPV4
        || ip.protocol() != IpNumber::TCP
        || ip.fragments_offset().value() != 0
    {
        return None;
    }
    let tcp = TcpHeaderSlice::from_slice(&packet[ip.slice().len()..])
        .ok()
        .filter(|tcp| !tcp.rst())?;
    let data = usize::from(ip.payload_len().ok()?).checked_sub(tcp.slice().len())?;

    let mut reset = TcpHeader::new(tcp.destination_port(), tcp.source_port(), 0, 0);
    reset.rst = true;
    if tcp.ack() {
        reset.sequence_number = tcp.acknowledgment_number();
    } else {
        let length = data as u32 + u32::from(tcp.syn()) + u32::from(tcp.fin());
        reset.ack = true;
        reset.acknowledgment_number = tcp.sequence_number().wrapping_add(length);
    }
    let (from, to) = (ip.destination(), ip.source());
    let mut header = Ipv4Header::new(reset.header_len_u16(), 64, IpNumber::TCP, from, to).ok()?;
    header.header_checksum = header.calc_header_checksum();
    reset.checksum = reset.calc_checksum_ipv4(&header, &[]).ok()?;
    let ethernet = Ethernet2Header {
        source: ethernet.destination,
        destination: ethernet.source,
        ..ethernet
    };
    let frame = [
        &ethernet.to_bytes()[..],
        &header.to_bytes()[..],
        &reset.to_bytes()[..],
    ];
    Some((from.into(), frame.concat()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frames::reference_checksum as checksum;

    const TCP: u8 = 6;
    const ACK: u8 = 16;
    const MAC: Mac = [2, 0, 0, 0, 0, 9];

    /// A segment with an offloaded checksum, which covers only the pseudo header.
    fn syn(from: &str, to: &str, flags: u8) -> Vec<u8> {
        let (from, to): (IpAddr, IpAddr) = (
            from.parse().expect("valid address"),
            to.parse().expect("valid address"),
        );
        let mut tcp = [
            0x9c, 0x40, 0x13, 0x9e, 1, 2, 3, 4, 0, 0, 0, 0, 0x50, flags, 0xfa, 0xf0, 0, 0, 0, 0,
        ];
        let (mut packet, addresses) = match (from, to) {
            (IpAddr::V4(from), IpAddr::V4(to)) => (
                vec![8, 0, 0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, TCP, 0, 0],
                [from.octets(), to.octets()].concat(),
            ),
            (IpAddr::V6(from), IpAddr::V6(to)) => (
                vec![0x86, 0xdd, 0x60, 0, 0, 0, 0, 20, TCP, 64],
                [from.octets(), to.octets()].concat(),
            ),
            _ => panic!("one family"),
        };
        let sum = !checksum(addresses.iter().chain(&[0, 20, 0, TCP]));
        tcp[16..18].copy_from_slice(&sum.to_be_bytes());
        packet.extend([addresses, tcp.to_vec()].concat());
        [&MAC[..], &[2, 0, 0, 0, 0, 7], &packet].concat()
    }

    const SYNS: [(&str, &str); 2] = [("10.0.0.3", "10.0.0.100"), ("fd00::3", "fd00::64")];

    #[test]
    fn only_a_plain_syn_is_parsed() {
        for (from, to) in SYNS {
            let read = Syn {
                from: from.parse().expect("valid address"),
                to: to.parse().expect("valid address"),
                from_mac: [2, 0, 0, 0, 0, 7],
                sequence: 0x0102_0304,
            };
            for (flags, is_syn) in [
                (0x02, true),
                (0xc2, true),
                (0x12, false),
                (0x10, false),
                (0x03, false),
                (0x06, false),
                (0, false),
            ] {
                assert_eq!(
                    read_syn(&syn(from, to, flags)),
                    is_syn.then_some(read),
                    "{flags:#x}"
                );
            }
        }
        let whole = syn("10.0.0.3", "10.0.0.100", 2);
        for (at, value, why) in [
            (20, 0x20, "more fragments"),
            (21, 1, "a later fragment"),
            (23, 17, "UDP"),
            (14, 0x44, "no header"),
            (14, 0x65, "version"),
            (17, 200, "too short"),
            (46, 0x40, "TCP data offset below 5"),
        ] {
            let mut frame = whole.clone();
            frame[at] = value;
            assert_eq!(read_syn(&frame), None, "{why}");
        }
    }

    #[test]
    fn forwarding_keeps_the_packet_and_completes_the_checksum() {
        let to_mac = [2, 0, 0, 0, 0, 5];
        for (from, to) in SYNS {
            let frame = syn(from, to, 2);
            let sent = forwarded(&frame, to_mac).expect("a SYN");
            assert_eq!((&sent[..6], &sent[6..12]), (&to_mac[..], &MAC[..]));
            let field = frame.len() - 4..frame.len() - 2;
            assert_eq!(
                (&sent[12..field.start], &sent[field.end..]),
                (&frame[12..field.start], &frame[field.end..])
            );
            let addresses = frame.len() - 20 - if from.contains(':') { 32 } else { 8 };
            assert_eq!(
                checksum(sent[addresses..].iter().chain(&[0, 20, 0, TCP])),
                0,
                "right"
            );
            assert_eq!(
                forwarded(&sent, to_mac).expect("a SYN")[12..],
                sent[12..],
                "a right sum stays"
            );
            let mut wrong = frame.clone();
            wrong[field.start] ^= 1;
            assert_eq!(
                forwarded(&wrong, to_mac).expect("a SYN")[12..],
                wrong[12..],
                "a wrong sum stays"
            );
        }
    }

    #[test]
    fn a_segment_is_reset_as_by_a_closed_port() {
        // RFC 9293: use the segment's ACK number, or else acknowledge the whole segment.
        for (flags, sequence, acknowledged, answer) in [
            (0x02, 0, 0x0102_0305, 0x14),
            (0x10, 7, 0, 0x04),
            (0x18, 7, 0, 0x04),
            (0x01, 0, 0x0102_0305, 0x14),
        ] {
            let mut call = syn("10.0.0.9", "10.0.0.3", flags);
            if flags & ACK != 0 {
                call[14 + 20 + 11] = 7;
            }
            let (by, reset) = reset_for(&call).expect("an answer");
            assert_eq!(by, Ipv4Addr::new(10, 0, 0, 3));
            assert_eq!((&reset[..6], &reset[6..12]), (&call[6..12], &call[..6]));
            assert_eq!(
                (&reset[26..30], &reset[30..34]),
                (&call[30..34], &call[26..30])
            );
            assert_eq!(
                (&reset[34..36], &reset[36..38]),
                (&call[36..38], &call[34..36])
            );
            let number =
                |at: usize| u32::from_be_bytes(reset[at..at + 4].try_into().expect("four"));
            assert_eq!(
                (number(38), number(42), reset[47]),
                (sequence, acknowledged, answer)
            );
            assert_eq!(
                reset[12..24],
                [8, 0, 0x45, 0, 0, 40, 0, 0, 0x40, 0, 64, TCP]
            );
            assert_eq!(checksum(reset[14..34].iter()), 0, "the header's sum");
            let segment = reset[26..34]
                .iter()
                .chain(&[0, TCP, 0, 20])
                .chain(&reset[34..]);
            assert_eq!(checksum(segment), 0, "the segment's sum");
            assert_eq!(reset_for(&reset), None, "nobody answers a reset");
            for cut in 0..54 {
                assert_eq!(reset_for(&call[..cut]), None);
            }
        }
        assert_eq!(reset_for(&syn("fd00::3", "fd00::64", 2)), None);
    }

    #[test]
    fn truncated_frames_are_rejected() {
        for (from, to) in SYNS {
            let frame = syn(from, to, 2);
            for cut in 0..frame.len() {
                assert_eq!(
                    (read_syn(&frame[..cut]), forwarded(&frame[..cut], MAC)),
                    (None, None)
                );
            }
        }
    }
}
