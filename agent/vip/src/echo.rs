//! ICMP echo frames, with which the selftest checks that replies reach an address.

use crate::frames::AddressClaim;
use etherparse::PacketBuilder;
use std::net::IpAddr;

/// Tells the agent's echoes from those of other programs.
const PAYLOAD: &[u8] = b"ha-agent return path";
const IDENTIFIER: u16 = 0x4841;
const HOP_LIMIT: u8 = 64;

/// Builds an echo request. There is none if the addresses differ in their family.
pub fn request(from: AddressClaim, to: AddressClaim, sequence: u16) -> Option<Vec<u8>> {
    let (ethernet, mut frame) = (PacketBuilder::ethernet2(from.mac, to.mac), [0; 128]);
    let length = match (from.address, to.address) {
        (IpAddr::V4(from), IpAddr::V4(to)) => ethernet
            .ipv4(from.octets(), to.octets(), HOP_LIMIT)
            .icmpv4_echo_request(IDENTIFIER, sequence)
            .write_to_slice(&mut frame, PAYLOAD),
        (IpAddr::V6(from), IpAddr::V6(to)) => ethernet
            .ipv6(from.octets(), to.octets(), HOP_LIMIT)
            .icmpv6_echo_request(IDENTIFIER, sequence)
            .write_to_slice(&mut frame, PAYLOAD),
        _ => return None,
    };
    Some(frame[..length.ok()?].to_vec())
}

/// Returns the sequence number if the frame replies to an agent's echo request.
pub fn read_reply(frame: &[u8]) -> Option<u16> {
    let (start, kind) = match frame.get(12..24)? {
        [0x08, 0x00, 0x45, .., 1] => (34, 0),
        [0x86, 0xdd, .., 58, _, _, _] => (54, 129),
        _ => return None,
    };
    let (header, payload) = frame.get(start..)?.split_first_chunk::<8>()?;
    (header[0] == kind && payload.starts_with(PAYLOAD))
        .then(|| u16::from_be_bytes([header[6], header[7]]))
}
