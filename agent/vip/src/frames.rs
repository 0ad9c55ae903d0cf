//! Builds ARP and neighbour discovery frames, and parses untrusted ones.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use etherparse::icmpv6::NeighborAdvertisementHeader;
use etherparse::{EtherType, Ethernet2Header, Icmpv6Header, Icmpv6Type, IpNumber, Ipv6Header};

pub type Mac = [u8; 6];

const BROADCAST: Mac = [0xff; 6];
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);
const ALL_NODES_MAC: Mac = [0x33, 0x33, 0, 0, 0, 1];
const BEACON_MAGIC: &[u8] = b"ha-agent";
/// The first four bytes of that, for capture filters.
pub const BEACON_MARK: u32 = u32::from_be_bytes(*b"ha-a");
/// The UDP port of relayed beacons. The agents capture them, so no socket listens there.
pub const RELAY_PORT: u16 = 7400;
const ICMPV6: u8 = 58;
const ADVERTISEMENT: u8 = 136;
const SOURCE_LINK_ADDRESS: u8 = 1;
const TARGET_LINK_ADDRESS: u8 = 2;
/// A neighbour discovery option for experiments (RFC 4727), which hosts skip.
const EXPERIMENT: u8 = 253;
/// Where [`BEACON_MARK`] is in the IPv6 form of a [`marked_request`].
pub const SOLICITATION_MARK_AT: usize = 88;

/// A host's statement that `address` is at `mac`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AddressClaim {
    pub address: IpAddr,
    pub mac: Mac,
}

/// An ARP request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeighbourQuery {
    /// Unspecified in a probe from a host that is about to use the address (RFC 5227).
    pub from: Ipv4Addr,
    pub from_mac: Mac,
    pub about: Ipv4Addr,
}

/// Builds the gratuitous ARP or neighbour advertisement frames for `address`.
pub fn announcements(address: IpAddr, mac: Mac) -> Vec<Vec<u8>> {
    match address {
        IpAddr::V4(v4) => vec![
            arp(1, mac, v4, [0; 6], v4).to_vec(),
            // Some neighbours accept only replies. The target MAC must be the sender's. Otherwise
            // Linux treats the frame as an ordinary reply and ignores it for a second after
            // learning the address (RFC 5944, section 4.6).
            arp(2, mac, v4, mac, v4).to_vec(),
        ],
        IpAddr::V6(v6) => vec![advertisement(v6, mac)],
    }
}

/// Builds a request for the MAC address of `gateway`, from `address`. A router that ignores
/// gratuitous ARP still learns the sender of a request for its own address (RFC 826).
pub fn gateway_request(address: IpAddr, mac: Mac, gateway: IpAddr) -> Option<Vec<u8>> {
    match (address, gateway) {
        (IpAddr::V4(from), IpAddr::V4(to)) => Some(arp_request(mac, from, to)),
        (IpAddr::V6(from), IpAddr::V6(to)) => Some(solicitation_from(mac, from, to)),
        _ => None,
    }
}

/// Builds a probe that any host with `address` must answer.
pub fn probe(address: IpAddr, mac: Mac) -> Vec<u8> {
    match address {
        IpAddr::V4(v4) => arp(1, mac, Ipv4Addr::UNSPECIFIED, [0; 6], v4).to_vec(),
        IpAddr::V6(v6) => solicitation(v6, mac),
    }
}

/// Builds a unicast ARP reply that maps the requested address to `mac`.
pub fn arp_reply(request: NeighbourQuery, mac: Mac) -> Vec<u8> {
    let NeighbourQuery {
        from,
        from_mac,
        about,
    } = request;
    let mut frame = arp(2, mac, about, from_mac, from);
    frame[..6].copy_from_slice(&from_mac);
    frame.to_vec()
}

/// Builds a gratuitous ARP that maps `address` to `its`. The Ethernet source is `ours`, because
/// switches learn ports from that field.
pub fn correction(address: Ipv4Addr, its: Mac, ours: Mac) -> Vec<u8> {
    let mut frame = arp(1, its, address, [0; 6], address);
    frame[6..12].copy_from_slice(&ours);
    frame.to_vec()
}

/// An ARP probe for 0.0.0.0, which hosts ignore, followed by `payload`. ARP passes the filters
/// that block the peer port, on IPv6 segments too.
pub fn beacon(mac: Mac, payload: &[u8]) -> Vec<u8> {
    let probe = probe(Ipv4Addr::UNSPECIFIED.into(), mac);
    [&probe, BEACON_MAGIC, &[payload.len() as u8], payload].concat()
}

/// An ordinary request for `about` that also carries a beacon's `payload`. There is none if the
/// addresses differ in their family.
pub fn marked_request(from: AddressClaim, about: IpAddr, payload: &[u8]) -> Option<Vec<u8>> {
    let mark = [BEACON_MAGIC, &[payload.len() as u8], payload].concat();
    match (from.address, about) {
        (IpAddr::V4(own), IpAddr::V4(about)) => {
            Some([arp_request(from.mac, own, about), mark].concat())
        }
        (IpAddr::V6(own), IpAddr::V6(about)) => {
            let units = (2 + mark.len()).div_ceil(8);
            let mut option = [vec![EXPERIMENT, units as u8], mark].concat();
            option.resize(units * 8, 0);
            Some(solicitation_with(from.mac, own, about, &option))
        }
        _ => None,
    }
}

/// A beacon in a UDP datagram, which the router at `to.mac` forwards to `to.address`. There is none
/// if the addresses differ in their family.
pub fn relayed_beacon(from: AddressClaim, to: AddressClaim, payload: &[u8]) -> Option<Vec<u8>> {
    const HOP_LIMIT: u8 = 64;
    let ethernet = etherparse::PacketBuilder::ethernet2(from.mac, to.mac);
    let ip = match (from.address, to.address) {
        (IpAddr::V4(from), IpAddr::V4(to)) => ethernet.ipv4(from.octets(), to.octets(), HOP_LIMIT),
        (IpAddr::V6(from), IpAddr::V6(to)) => ethernet.ipv6(from.octets(), to.octets(), HOP_LIMIT),
        _ => return None,
    };
    let (body, mut frame) = (
        [BEACON_MAGIC, &[payload.len() as u8], payload].concat(),
        [0; 256],
    );
    let length = ip
        .udp(RELAY_PORT, RELAY_PORT)
        .write_to_slice(&mut frame, &body)
        .ok()?;
    Some(frame[..length].to_vec())
}

/// The payload of a [`beacon`], a [`marked_request`] or a [`relayed_beacon`].
pub fn read_beacon(frame: &[u8]) -> Option<&[u8]> {
    const UDP: u8 = 17;
    let has_port = |at: usize| frame.get(at..at + 2) == Some(&RELAY_PORT.to_be_bytes()[..]);
    let start = match frame.get(12..24)? {
        [0x08, 0x06, ..] => 42,
        [0x08, 0x00, 0x45, .., UDP] if has_port(36) => 42,
        [0x86, 0xdd, .., UDP, _, _, _] if has_port(56) => 62,
        [0x86, 0xdd, .., ICMPV6, _, _, _] => SOLICITATION_MARK_AT,
        _ => return None,
    };
    let (length, rest) = frame
        .get(start..)?
        .strip_prefix(BEACON_MAGIC)?
        .split_first()?;
    rest.get(..usize::from(*length))
}

/// The Ethernet source address.
pub fn source(frame: &[u8]) -> Option<Mac> {
    frame.get(6..)?.first_chunk().copied()
}

/// Parses the sender of an ARP packet, or a neighbour advertisement.
pub fn read_claim(frame: &[u8]) -> Option<AddressClaim> {
    read_arp(frame).or_else(|| read_advertisement(frame))
}

/// Whether the frame answers an ARP request or a neighbour solicitation of the host with `mac`.
pub fn is_reply_to(frame: &[u8], mac: Mac) -> bool {
    match read_arp(frame) {
        Some(_) => frame[20..22] == [0, 2] && frame[32..38] == mac,
        None => is_private_answer(frame, mac),
    }
}

/// Parses an ARP request.
pub fn read_arp_request(frame: &[u8]) -> Option<NeighbourQuery> {
    let arp: &[u8; 28] = frame.get(14..)?.first_chunk()?;
    let is_request = frame[12..14] == [0x08, 0x06] && arp[..8] == [0, 1, 8, 0, 6, 4, 0, 1];
    is_request.then(|| NeighbourQuery {
        from: Ipv4Addr::new(arp[14], arp[15], arp[16], arp[17]),
        from_mac: [arp[8], arp[9], arp[10], arp[11], arp[12], arp[13]],
        about: Ipv4Addr::new(arp[24], arp[25], arp[26], arp[27]),
    })
}

/// Parses the sender of an ARP packet.
pub fn read_arp(frame: &[u8]) -> Option<AddressClaim> {
    let arp: &[u8; 28] = frame.get(14..)?.first_chunk()?;
    if frame[12..14] != [0x08, 0x06] || arp[..6] != [0, 1, 8, 0, 6, 4] {
        return None;
    }
    let sender = Ipv4Addr::new(arp[14], arp[15], arp[16], arp[17]);
    // A probe has no sender address and claims nothing.
    (!sender.is_unspecified()).then_some(AddressClaim {
        address: IpAddr::V4(sender),
        mac: [arp[8], arp[9], arp[10], arp[11], arp[12], arp[13]],
    })
}

/// Parses a neighbour advertisement.
pub fn read_advertisement(frame: &[u8]) -> Option<AddressClaim> {
    let ip: &[u8; 40] = frame.get(14..)?.first_chunk()?;
    let icmp: &[u8; 24] = frame.get(54..)?.first_chunk()?;
    // A hop limit of 255 proves that the packet was not routed.
    if frame[12..14] != [0x86, 0xdd] || ip[6] != ICMPV6 || ip[7] != 255 || icmp[0] != ADVERTISEMENT
    {
        return None;
    }
    let target: &[u8; 16] = icmp[8..].first_chunk()?;
    let option = frame
        .get(78..86)
        .filter(|o| o[0] == TARGET_LINK_ADDRESS && o[1] == 1);
    let mac = option.map_or(&frame[6..12], |o| &o[2..8]);
    Some(AddressClaim {
        address: IpAddr::V6(Ipv6Addr::from(*target)),
        mac: *mac.first_chunk()?,
    })
}

/// Builds an ARP request for `about` from the host with `mac` and `from`.
pub fn arp_request(mac: Mac, from: Ipv4Addr, about: Ipv4Addr) -> Vec<u8> {
    arp(1, mac, from, [0; 6], about).to_vec()
}

fn arp(operation: u8, mac: Mac, sender: Ipv4Addr, target_mac: Mac, target: Ipv4Addr) -> [u8; 42] {
    let mut frame = [0; 42];
    frame[..6].copy_from_slice(&BROADCAST);
    frame[6..12].copy_from_slice(&mac);
    frame[12..22].copy_from_slice(&[8, 6, 0, 1, 8, 0, 6, 4, 0, operation]);
    frame[22..28].copy_from_slice(&mac);
    frame[28..32].copy_from_slice(&sender.octets());
    frame[32..38].copy_from_slice(&target_mac);
    frame[38..].copy_from_slice(&target.octets());
    frame
}

fn advertisement(address: Ipv6Addr, mac: Mac) -> Vec<u8> {
    let kind = Icmpv6Type::NeighborAdvertisement(NeighborAdvertisementHeader {
        router: false,
        solicited: false,
        r#override: true,
    });
    let body = [&address.octets()[..], &[TARGET_LINK_ADDRESS, 1], &mac].concat();
    discovery(ALL_NODES_MAC, mac, address, ALL_NODES, kind, &body)
}

/// The source is unspecified, as in duplicate address detection, so the reply goes to all nodes.
fn solicitation(target: Ipv6Addr, mac: Mac) -> Vec<u8> {
    solicitation_from(mac, Ipv6Addr::UNSPECIFIED, target)
}

/// Builds a neighbour solicitation for `target` from the host with `mac` and `from`.
pub fn solicitation_from(mac: Mac, from: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
    solicitation_with(mac, from, target, &[])
}

fn solicitation_with(mac: Mac, from: Ipv6Addr, target: Ipv6Addr, option: &[u8]) -> Vec<u8> {
    let [.., a, b, c] = target.octets();
    let group = Ipv6Addr::from([0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff, a, b, c]);
    let mut body = target.octets().to_vec();
    if !from.is_unspecified() {
        body.extend([SOURCE_LINK_ADDRESS, 1]);
        body.extend(mac);
    }
    body.extend(option);
    let kind = Icmpv6Type::NeighborSolicitation;
    discovery([0x33, 0x33, 0xff, a, b, c], mac, from, group, kind, &body)
}

/// Whether the frame answers an ARP probe or a neighbour solicitation of the host with `mac`, and
/// goes to that host only.
pub fn is_private_answer(frame: &[u8], mac: Mac) -> bool {
    const SOLICITED: u8 = 0x40;
    let is_answer = match frame.get(12..14) {
        Some([0x08, 0x06]) => frame.get(21) == Some(&2) && frame.get(38..42) == Some(&[0; 4]),
        _ => read_advertisement(frame).is_some() && frame[58] & SOLICITED != 0,
    };
    is_answer && frame.starts_with(&mac)
}

fn discovery(
    to_mac: Mac,
    from_mac: Mac,
    from: Ipv6Addr,
    to: Ipv6Addr,
    kind: Icmpv6Type,
    body: &[u8],
) -> Vec<u8> {
    let ethernet = Ethernet2Header {
        source: from_mac,
        destination: to_mac,
        ether_type: EtherType::IPV6,
    };
    let icmp = Icmpv6Header::with_checksum(kind, from.octets(), to.octets(), body)
        .expect("a neighbour discovery message is shorter than 4 GiB");
    let ip = Ipv6Header {
        payload_length: (icmp.header_len() + body.len()) as u16,
        next_header: IpNumber::IPV6_ICMP,
        hop_limit: 255,
        source: from.octets(),
        destination: to.octets(),
        ..Ipv6Header::default()
    };
    [
        &ethernet.to_bytes()[..],
        &ip.to_bytes()[..],
        &icmp.to_bytes()[..],
        body,
    ]
    .concat()
}

/// The Internet checksum (RFC 1071), computed without `etherparse` so that tests can verify it.
#[cfg(test)]
pub(crate) fn reference_checksum<'a>(bytes: impl Iterator<Item = &'a u8>) -> u16 {
    let mut sum: u32 = 0;
    for (at, byte) in bytes.enumerate() {
        sum += u32::from(*byte) << if at % 2 == 0 { 8 } else { 0 };
    }
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: Mac = [2, 0, 0, 0, 0, 9];

    #[test]
    fn announcements_are_claims() {
        for address in ["10.0.0.100", "fd00::64"] {
            let address: IpAddr = address.parse().expect("valid address");
            for frame in announcements(address, MAC) {
                let read = read_arp(&frame).or_else(|| read_advertisement(&frame));
                assert_eq!(read, Some(AddressClaim { address, mac: MAC }));
            }
        }
    }

    #[test]
    fn discovery_frames_have_the_expected_headers_and_checksum() {
        let address = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 0x64);
        for (frame, length, kind, flags) in [
            (advertisement(address, MAC), 32, 136, 0x20),
            (solicitation(address, MAC), 24, 135, 0),
        ] {
            assert_eq!(
                frame[12..22],
                [0x86, 0xdd, 0x60, 0, 0, 0, 0, length, 58, 255]
            );
            assert_eq!([frame[54], frame[55], frame[58]], [kind, 0, flags]);
            let pseudo = [0, length, 0, ICMPV6];
            assert_eq!(reference_checksum(frame[22..].iter().chain(&pseudo)), 0);
        }
    }

    #[test]
    fn probes_are_not_claims() {
        for address in ["10.0.0.100", "fd00::64"] {
            let frame = probe(address.parse().expect("valid address"), MAC);
            assert_eq!((read_arp(&frame), read_advertisement(&frame)), (None, None));
        }
    }

    #[test]
    fn truncated_frames_do_not_panic() {
        for address in ["10.0.0.100", "fd00::64"] {
            for frame in announcements(address.parse().expect("valid address"), MAC) {
                for cut in 0..frame.len() {
                    let _ = (read_arp(&frame[..cut]), read_advertisement(&frame[..cut]));
                }
            }
        }
    }
}
