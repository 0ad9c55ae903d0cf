//! Builds the packets of a probe, and parses the untrusted answers.

use std::net::{IpAddr, SocketAddr};

use etherparse::{
    Icmpv4Type, Icmpv6Type, NetSlice, PacketBuilder, PacketBuilderStep, SlicedPacket,
    TransportSlice,
};

use crate::linux::direct::marker;
use crate::linux::packet::frames::Mac;

const WINDOW: u16 = 1024;
/// The Ethernet, IPv6 and TCP headers.
const LONGEST: usize = 14 + 40 + 20;

/// One test of whether a server accepts a virtual IP.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) own_mac: Mac,
    /// The port is also the identifier of an echo request.
    pub(super) own: SocketAddr,
    pub(super) server_mac: Mac,
    pub(super) vip: IpAddr,
    /// `None` for an echo request.
    pub(super) port: Option<u16>,
    pub(super) sequence: u32,
}

/// What a received frame says about an [`Attempt`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    /// A SYN-ACK, which leaves a half-open connection on the server.
    HalfOpen,
    /// A reset or an echo reply.
    Accepted,
    /// The request itself, which the server has routed to the VIP owner.
    Returned,
}

impl Attempt {
    /// The SYN or the echo request.
    pub(super) fn request(&self) -> Vec<u8> {
        let (id, number) = (self.own.port(), self.sequence as u16);
        let (ip, mut frame) = (self.headers(), [0; LONGEST]);
        let length = match (self.port, self.vip) {
            (Some(port), _) => {
                let syn = ip.tcp(id, port, self.sequence, WINDOW).syn();
                syn.write_to_slice(&mut frame, &[])
            }
            (None, IpAddr::V4(_)) => {
                let echo = ip.icmpv4_echo_request(id, number);
                echo.write_to_slice(&mut frame, &[])
            }
            (None, IpAddr::V6(_)) => {
                let echo = ip.icmpv6_echo_request(id, number);
                echo.write_to_slice(&mut frame, &[])
            }
        };
        frame[..length.expect("the buffer holds all headers")].to_vec()
    }

    /// The segment that ends a half-open connection.
    pub(super) fn reset(&self) -> Option<Vec<u8>> {
        let (mut frame, next) = ([0; LONGEST], self.sequence.wrapping_add(1));
        let reset = self
            .headers()
            .tcp(self.own.port(), self.port?, next, 0)
            .rst();
        let length = reset.write_to_slice(&mut frame, &[]).ok()?;
        Some(frame[..length].to_vec())
    }

    fn headers(&self) -> PacketBuilderStep<etherparse::IpHeaders> {
        let ethernet = PacketBuilder::ethernet2(self.own_mac, self.server_mac);
        match (self.own.ip(), self.vip) {
            (IpAddr::V4(from), IpAddr::V4(to)) => {
                ethernet.ipv4(from.octets(), to.octets(), marker::FIRST)
            }
            (from, to) => {
                let octets = |address| match address {
                    IpAddr::V4(v4) => v4.to_ipv6_mapped().octets(),
                    IpAddr::V6(v6) => v6.octets(),
                };
                ethernet.ipv6(octets(from), octets(to), marker::FIRST)
            }
        }
    }

    /// An answer may come from any MAC address, because a team of adapters sends with several.
    pub(super) fn read(&self, frame: &[u8]) -> Option<Answer> {
        let packet = SlicedPacket::from_ethernet(frame).ok()?;
        let ends: (IpAddr, IpAddr) = match packet.net? {
            NetSlice::Ipv4(ip) => (
                ip.header().source_addr().into(),
                ip.header().destination_addr().into(),
            ),
            NetSlice::Ipv6(ip) => (
                ip.header().source_addr().into(),
                ip.header().destination_addr().into(),
            ),
            NetSlice::Arp(_) => return None,
        };
        let is_reply = ends == (self.vip, self.own.ip());
        // A switch can flood the request to another adapter of this node.
        let is_own_frame = frame.get(6..12) == Some(&self.own_mac);
        if is_own_frame || (!is_reply && ends != (self.own.ip(), self.vip)) {
            return None;
        }
        let id = self.own.port();
        let echo = match (packet.transport?, self.port) {
            (TransportSlice::Tcp(tcp), Some(port)) => {
                let ports = (tcp.source_port(), tcp.destination_port());
                if !is_reply {
                    let is_request = ports == (id, port) && tcp.sequence_number() == self.sequence;
                    return is_request.then_some(Answer::Returned);
                }
                let is_ours = ports == (port, id)
                    && tcp.ack()
                    && tcp.acknowledgment_number() == self.sequence.wrapping_add(1);
                return match (is_ours, tcp.rst(), tcp.syn()) {
                    (true, true, _) => Some(Answer::Accepted),
                    (true, false, true) => Some(Answer::HalfOpen),
                    _ => None,
                };
            }
            (TransportSlice::Icmpv4(icmp), None) => match icmp.icmp_type() {
                Icmpv4Type::EchoReply(echo) | Icmpv4Type::EchoRequest(echo) => echo,
                _ => return None,
            },
            (TransportSlice::Icmpv6(icmp), None) => match icmp.icmp_type() {
                Icmpv6Type::EchoReply(echo) | Icmpv6Type::EchoRequest(echo) => echo,
                _ => return None,
            },
            _ => return None,
        };
        let answer = if is_reply {
            Answer::Accepted
        } else {
            Answer::Returned
        };
        ((echo.id, echo.seq) == (id, self.sequence as u16)).then_some(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_frames_of_the_same_attempt_count() {
        for (own, vip) in [
            ("10.0.0.1:40000", "10.0.0.100"),
            ("[fd00::1]:40000", "fd00::64"),
        ] {
            for port in [Some(515), None] {
                let attempt = Attempt {
                    own_mac: [2, 0, 0, 0, 0, 1],
                    own: own.parse().unwrap(),
                    server_mac: [2, 0, 0, 0, 0, 2],
                    vip: vip.parse().unwrap(),
                    port,
                    sequence: u32::MAX,
                };
                assert_eq!(attempt.read(&attempt.request()), None);
                let routed = Attempt {
                    own_mac: attempt.server_mac,
                    ..attempt
                };
                let request = routed.request();
                assert_eq!(attempt.read(&request), Some(Answer::Returned));
                let earlier = Attempt {
                    sequence: 7,
                    ..routed
                };
                assert_eq!(attempt.read(&earlier.request()), None);
                assert_eq!(routed.reset().and_then(|reset| attempt.read(&reset)), None);
                for cut in 0..request.len() {
                    assert_eq!(attempt.read(&request[..cut]), None);
                }
            }
        }
    }
}
