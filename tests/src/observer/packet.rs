//! Recognises frames in which a machine answers for a virtual IP.

use std::collections::BTreeMap;
use std::net::IpAddr;

const TCP: u8 = 6;
const SYN: u8 = 0x02;
const RST: u8 = 0x04;
const ACK: u8 = 0x10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sign {
    pub address: IpAddr,
    pub mac: [u8; 6],
    /// True for ARP and neighbour advertisements, false for traffic.
    pub claim: bool,
    pub kind: &'static str,
}

/// Reads an Ethernet frame (its first 128 bytes are enough).
pub fn sign(frame: &[u8], addresses: &[IpAddr]) -> Option<Sign> {
    let mac = frame.get(6..12)?.try_into().ok()?;
    let body = frame.get(14..)?;
    let (address, claim, kind) = match frame.get(12..14)? {
        [0x08, 0x06] => (ipv4(body.get(14..18)?)?, true, arp_kind(body)),
        [0x08, 0x00] => (ipv4(body.get(12..16)?)?, false, "ip packet"),
        [0x86, 0xdd] => six(body)?,
        _ => return None,
    };
    addresses.contains(&address).then_some(Sign {
        address,
        mac,
        claim,
        kind,
    })
}

/// Whether a frame is TCP or UDP from one of these ports. A later fragment has no port, and counts
/// if it is UDP and there is any direct port.
pub fn is_direct_reply(frame: &[u8], ports: &[u16]) -> bool {
    const UDP: u8 = 17;
    match transport(frame) {
        Some((TCP | UDP, Some([high, low, ..]))) => {
            ports.contains(&u16::from_be_bytes([*high, *low]))
        }
        Some((UDP, None)) => !ports.is_empty(),
        _ => false,
    }
}

/// The machine that sent the latest SYN-ACK of each connection.
#[derive(Default)]
pub(super) struct Handshakes(BTreeMap<Vec<u8>, [u8; 6]>);

impl Handshakes {
    /// Returns whether a frame from a VIP continues a TCP connection that no other machine has
    /// accepted. The connection may be older than the observer.
    pub(super) fn observe(&mut self, frame: &[u8], sender: [u8; 6]) -> bool {
        let Some((connection, flags)) = segment(frame) else {
            return false;
        };
        if flags & SYN != 0 {
            self.0.insert(connection, sender);
            return false;
        }
        flags & (ACK | RST) != 0 && self.0.get(&connection).is_none_or(|mac| *mac == sender)
    }
}

/// The addresses and ports of a TCP segment, and its flags.
fn segment(frame: &[u8]) -> Option<(Vec<u8>, u8)> {
    let (TCP, Some(header)) = transport(frame)? else {
        return None;
    };
    let addresses = match frame.get(12..14)? {
        [0x08, 0x00] => frame.get(26..34)?,
        _ => frame.get(22..54)?,
    };
    Some(([addresses, header.get(..4)?].concat(), *header.get(13)?))
}

/// The protocol of an IP packet, and its transport header unless it is a later fragment.
fn transport(frame: &[u8]) -> Option<(u8, Option<&[u8]>)> {
    const FRAGMENT_HEADER: u8 = 44;
    let body = frame.get(14..)?;
    let word = |at: usize| Some(u16::from_be_bytes([*body.get(at)?, *body.get(at + 1)?]));
    let (protocol, offset, length) = match (frame.get(12..14)?, *body.get(6)?) {
        ([0x08, 0x00], _) => (*body.get(9)?, word(6)? & 0x1fff, (body[0] & 0x0f) * 4),
        ([0x86, 0xdd], FRAGMENT_HEADER) => (*body.get(40)?, word(42)? >> 3, 48),
        ([0x86, 0xdd], next) => (next, 0, 40),
        _ => return None,
    };
    let header = body.get(usize::from(length)..)?;
    Some((protocol, (offset == 0).then_some(header)))
}

fn six(body: &[u8]) -> Option<(IpAddr, bool, &'static str)> {
    let advertisement = body.get(6) == Some(&58) && body.get(40) == Some(&136);
    match advertisement {
        true => Some((ipv6(body.get(48..64)?)?, true, "neighbour advertisement")),
        false => Some((ipv6(body.get(8..24)?)?, false, "ipv6 packet")),
    }
}

fn arp_kind(body: &[u8]) -> &'static str {
    let announcement = body.get(14..18) == body.get(24..28);
    match (body.get(7), announcement) {
        (Some(1), true) => "arp announcement",
        (Some(1), false) => "arp request from the address",
        _ => "arp reply",
    }
}

fn ipv4(bytes: &[u8]) -> Option<IpAddr> {
    Some(IpAddr::from(<[u8; 4]>::try_from(bytes).ok()?))
}

fn ipv6(bytes: &[u8]) -> Option<IpAddr> {
    Some(IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    const VIP: [u8; 4] = [10, 77, 0, 100];

    #[test]
    fn replies_announcements_and_traffic_show_ownership_but_probes_do_not() {
        let rows = [
            (2, VIP, [10, 77, 0, 201], Some("arp reply")),
            (1, VIP, VIP, Some("arp announcement")),
            (1, [0; 4], VIP, None),
            (1, [10, 77, 0, 201], VIP, None),
        ];
        for (operation, sender, target, expected) in rows {
            let seen = sign(&arp(operation, sender, target), &[IpAddr::from(VIP)]);
            assert_eq!(
                seen.map(|sign| sign.kind),
                expected,
                "{operation} {sender:?} {target:?}"
            );
        }
    }

    #[test]
    fn an_advertisement_counts_for_its_target_not_for_its_sender() {
        let vip: IpAddr = "fd77::100".parse().unwrap();
        let IpAddr::V6(six) = vip else { unreachable!() };
        let mut frame = vec![0; 14 + 64];
        frame[12..14].copy_from_slice(&[0x86, 0xdd]);
        frame[14 + 6] = 58;
        frame[14 + 40] = 136;
        frame[14 + 48..].copy_from_slice(&six.octets());
        assert_eq!(sign(&frame, &[vip]).map(|sign| sign.claim), Some(true));
    }

    #[test]
    fn only_the_traffic_of_direct_ports_is_exempt() {
        let four = |protocol: u8, offset: u8, port: u16| {
            let mut frame = vec![0; 14 + 20];
            frame[12..15].copy_from_slice(&[0x08, 0x00, 0x45]);
            (frame[14 + 7], frame[14 + 9]) = (offset, protocol);
            frame.extend(port.to_be_bytes());
            frame
        };
        let six = |protocol: u8, payload: &[u8]| {
            let mut frame = vec![0; 14 + 40];
            frame[12..14].copy_from_slice(&[0x86, 0xdd]);
            frame[14 + 6] = protocol;
            frame.extend(payload);
            frame
        };
        let rows = [
            (four(6, 0, 80), true),
            (four(17, 0, 80), true),
            (four(17, 185, 81), true),
            (four(6, 0, 81), false),
            (four(1, 0, 80), false),
            (six(6, &[0, 80]), true),
            (six(6, &[0, 81]), false),
            (six(44, &[17, 0, 0, 1, 0, 0, 0, 0, 0, 80]), true),
            (six(44, &[17, 0, 0, 1, 0, 0, 0, 0, 0, 81]), false),
            (six(44, &[17, 0, 5, 168, 0, 0, 0, 0, 0, 81]), true),
            (six(58, &[136, 0]), false),
            (arp(2, VIP, VIP), false),
        ];
        for (frame, is_exempt) in rows {
            assert_eq!(is_direct_reply(&frame, &[80]), is_exempt, "{frame:?}");
            assert!(!is_direct_reply(&frame, &[]), "{frame:?}");
        }
    }

    #[test]
    fn only_the_machine_that_accepted_a_connection_continues_it() {
        let mut handshakes = Handshakes::default();
        for (node, port, flags, continues) in [
            (1, 7, ACK, true),
            (2, 7, SYN | ACK, false),
            (2, 7, ACK, true),
            (1, 7, ACK, false),
            (1, 7, RST, false),
            (1, 8, RST, true),
        ] {
            let mut frame = [0_u8; 14 + 20 + 20];
            frame[12..15].copy_from_slice(&[0x08, 0x00, 0x45]);
            frame[14 + 9] = TCP;
            frame[34 + 3] = port;
            frame[34 + 13] = flags;
            let seen = handshakes.observe(&frame, [node; 6]);
            assert_eq!(seen, continues, "{node} {port} {flags:#x}");
        }
        assert!(!handshakes.observe(&arp(2, VIP, VIP), [1; 6]));
    }

    #[test]
    fn a_truncated_frame_is_ignored() {
        let whole = arp(2, VIP, VIP);
        for length in 0..whole.len() - 10 {
            assert_eq!(
                sign(&whole[..length], &[IpAddr::from(VIP)]),
                None,
                "length {length}"
            );
        }
    }

    fn arp(operation: u8, sender: [u8; 4], target: [u8; 4]) -> Vec<u8> {
        let mut frame = vec![0xff; 12];
        frame.extend([0x08, 0x06, 0, 1, 8, 0, 6, 4, 0, operation]);
        frame.extend([2, 0x77, 0, 0, 1, 1]);
        frame.extend(sender);
        frame.extend([0; 6]);
        frame.extend(target);
        frame
    }
}
