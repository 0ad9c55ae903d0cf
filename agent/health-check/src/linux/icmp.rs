//! The `icmp` check: sends an echo request (RFC 792, RFC 4443).
//!
//! It uses a ping socket if `net.ipv4.ping_group_range` allows that, and otherwise a raw socket,
//! which requires `CAP_NET_RAW`.

use crate::shortage::failure;
use etherparse::{IcmpEchoHeader, Icmpv4Header, Icmpv4Type, Icmpv6Header, Icmpv6Type};
use ha_core::model::check::{CheckResult, CheckStatus};
use socket2::{Domain, Protocol, SockAddr, Socket, Type};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use tokio::net::UdpSocket;

static SEQUENCE: AtomicU16 = AtomicU16::new(0);
const PAYLOAD: &[u8] = b"ha-agent";

pub(crate) async fn probe(to: IpAddr, within: Duration) -> CheckResult {
    match tokio::time::timeout(within, echo(to)).await {
        Ok(Ok(())) => CheckResult::connected(),
        Ok(Err(found)) => found,
        Err(_) => CheckResult::timed_out(),
    }
}

async fn echo(to: IpAddr) -> Result<(), CheckResult> {
    let ours = |e: io::Error| failure(CheckStatus::SockErr, &e);
    let far = |e: io::Error| failure(CheckStatus::L4Con, &e);
    let (socket, raw) = open(to).map_err(ours)?;
    let sequence = SEQUENCE.fetch_add(1, Ordering::Relaxed);
    // On a ping socket, the kernel replaces this ID.
    let id = std::process::id() as u16;
    socket
        .connect(&SockAddr::from(SocketAddr::new(to, 0)))
        .map_err(far)?;
    socket.set_nonblocking(true).map_err(ours)?;
    // Tokio's `UdpSocket` works for any datagram socket.
    let socket = UdpSocket::from_std(socket.into()).map_err(ours)?;
    socket.send(&request(to, id, sequence)).await.map_err(far)?;
    let mut answer = [0; 1500];
    loop {
        let length = socket.recv(&mut answer).await.map_err(far)?;
        if is_answer(&answer[..length], to, raw.then_some(id), sequence) {
            return Ok(());
        }
    }
}

fn open(to: IpAddr) -> io::Result<(Socket, bool)> {
    let (domain, protocol) = match to {
        IpAddr::V4(_) => (Domain::IPV4, Protocol::ICMPV4),
        IpAddr::V6(_) => (Domain::IPV6, Protocol::ICMPV6),
    };
    match Socket::new(domain, Type::DGRAM, Some(protocol)) {
        Ok(socket) => Ok((socket, false)),
        Err(_) => Ok((Socket::new(domain, Type::RAW, Some(protocol))?, true)),
    }
}

fn request(to: IpAddr, id: u16, sequence: u16) -> Vec<u8> {
    let echo = IcmpEchoHeader { id, seq: sequence };
    if to.is_ipv4() {
        let header = Icmpv4Header::with_checksum(Icmpv4Type::EchoRequest(echo), PAYLOAD);
        return [&header.to_bytes()[..], PAYLOAD].concat();
    }
    // The kernel computes the ICMPv6 checksum.
    let header = Icmpv6Header::new(Icmpv6Type::EchoRequest(echo));
    [&header.to_bytes()[..], PAYLOAD].concat()
}

/// A raw socket also receives replies to other programs and, for IPv4, the IP header.
fn is_answer(packet: &[u8], from: IpAddr, raw_id: Option<u16>, sequence: u16) -> bool {
    let header = match (raw_id, from, packet.first()) {
        (Some(_), IpAddr::V4(_), Some(first)) => usize::from(first & 0x0f) * 4,
        _ => 0,
    };
    let Some([kind, 0, _, _, id_high, id_low, high, low, rest @ ..]) = packet.get(header..) else {
        return false;
    };
    let reply = if from.is_ipv4() { 0 } else { 129 };
    let id = u16::from_be_bytes([*id_high, *id_low]);
    *kind == reply
        && u16::from_be_bytes([*high, *low]) == sequence
        && raw_id.is_none_or(|own| own == id)
        && rest.starts_with(PAYLOAD)
}

#[cfg(test)]
mod tests {
    use super::*;

    const V4: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const V6: IpAddr = IpAddr::V6(std::net::Ipv6Addr::LOCALHOST);

    #[test]
    fn a_request_has_a_valid_checksum() {
        let packet = request(V4, 0x1234, 7);
        assert_eq!(packet, b"\x08\0\x7a\x28\x12\x34\0\x07ha-agent");
        assert_eq!(request(V6, 1, 2)[..4], [128, 0, 0, 0]);
    }

    #[test]
    fn only_the_answer_to_this_request_counts() {
        let reply = |to: IpAddr, id, sequence| {
            let mut packet = request(to, id, sequence);
            packet[0] = if to.is_ipv4() { 0 } else { 129 };
            packet
        };
        assert!(is_answer(&reply(V4, 9, 7), V4, None, 7));
        assert!(is_answer(&reply(V6, 9, 7), V6, Some(9), 7));
        assert!(!is_answer(&reply(V4, 9, 8), V4, None, 7));
        assert!(!is_answer(&request(V4, 9, 7), V4, None, 7), "a request");
        assert!(!is_answer(&reply(V6, 8, 7), V6, Some(9), 7), "another's");
        let mut with_header = vec![0x45; 20];
        with_header.extend(reply(V4, 9, 7));
        assert!(is_answer(&with_header, V4, Some(9), 7));
        for hostile in [&[][..], &[0x4f], &[0xff; 10], &[0; 7]] {
            assert!(!is_answer(hostile, V4, Some(9), 7));
        }
    }
}
