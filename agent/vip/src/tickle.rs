//! Builds tickle ACKs, which make a client reveal its sequence numbers.

use etherparse::PacketBuilder;
use ha_core::base::hash::mix;
use ha_core::base::time::Instant;
use ha_core::control::tickle::ClientConnection;
use std::net::IpAddr;

/// The window of CTDB's tickle ACKs, by which administrators recognise them in a capture.
pub const WINDOW: u16 = 1234;
/// Half of the sequence space. A NAT router discards a segment if its sequence number or its
/// acknowledgement number is ahead of the connection's, so a tickle has each in both halves.
const HALF: u32 = 1 << 31;
/// Neither is 0. A client that is opening a new connection on the same ports answers with a reset
/// that has this sequence number, and Linux connection tracking accepts 0 outside its window.
const ACKNOWLEDGEMENTS: [u32; 2] = [1, HALF + 1];
/// The packets of one tickle.
pub const PACKETS: usize = 2 * ACKNOWLEDGEMENTS.len();
const HOP_LIMIT: u8 = 64;

/// Returns the IP packets of one tickle. There are none if the addresses differ in their family.
///
/// The segments have no data, so they cannot alter a stream. Their sequence number depends on
/// `now`, because a client may ignore one that happens to lie in its window.
pub fn packets(connection: &ClientConnection, now: Instant) -> impl Iterator<Item = Vec<u8>> {
    let sequence = mix(now.0) as u32;
    let numbers = [sequence, sequence ^ HALF].map(|s| ACKNOWLEDGEMENTS.map(|a| (s, a)));
    numbers
        .into_iter()
        .flatten()
        .filter_map(|numbers| packet(connection, numbers))
}

fn packet(
    connection: &ClientConnection,
    (sequence, acknowledgement): (u32, u32),
) -> Option<Vec<u8>> {
    let ClientConnection { vip, client } = connection;
    let ip = match (vip.ip(), client.ip()) {
        (IpAddr::V4(from), IpAddr::V4(to)) => {
            PacketBuilder::ipv4(from.octets(), to.octets(), HOP_LIMIT)
        }
        (IpAddr::V6(from), IpAddr::V6(to)) => {
            PacketBuilder::ipv6(from.octets(), to.octets(), HOP_LIMIT)
        }
        _ => return None,
    };
    let tcp = ip.tcp(vip.port(), client.port(), sequence, WINDOW);
    let tcp = tcp.ack(acknowledgement);
    let mut packet = vec![0; tcp.size(0)];
    tcp.write_to_slice(&mut packet, &[]).ok()?;
    Some(packet)
}

#[cfg(test)]
mod tests {
    use super::super::frames::reference_checksum;
    use super::*;

    fn tickle(vip: &str, client: &str, now: u64) -> Option<Vec<u8>> {
        let parse = |text: &str| text.parse().expect("a valid address");
        packets(
            &ClientConnection::new(parse(vip), parse(client)),
            Instant(now),
        )
        .next()
    }

    #[test]
    fn a_tickle_is_an_empty_ack_with_a_changing_sequence_number() {
        for (vip, client, addresses) in [
            ("10.0.0.100:515", "10.0.0.1:721", 12..20),
            ("[fd00::100]:515", "[fd00::1]:721", 8..40),
        ] {
            let packet = tickle(vip, client, 1).expect("one family");
            let tcp = &packet[addresses.end..];
            assert_eq!((tcp.len(), &tcp[..4]), (20, &[2, 3, 2, 209][..]));
            assert_eq!(tcp[12..14], [0x50, 0x10]);
            let later = tickle(vip, client, 2).expect("one family");
            assert_ne!(tcp[4..8], later[addresses.end..][4..8]);
            let pseudo = packet[addresses].iter().chain(&[0, 6, 0, 20]);
            assert_eq!(reference_checksum(pseudo.chain(tcp)), 0);
        }
        assert_eq!(tickle("10.0.0.100:515", "[fd00::1]:721", 1), None);
    }
}
