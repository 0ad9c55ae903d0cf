//! Finds the SYNs that this kernel still answered at the start of a handover.
//!
//! A packet socket sees a SYN before the fence does, so it cannot tell whether the fence dropped
//! it. A raw socket gets only the packets that have passed the input chains, just before TCP does.

use std::collections::BTreeSet;
use std::io;
use std::net::{SocketAddr, UdpSocket};

use etherparse::Ipv4HeaderSlice;
use ha_vip::handover::MAX_BUFFERED;
use rustix::net::sockopt::set_socket_recv_buffer_size_force;
use socket2::{Domain, Protocol, Socket, Type};

use crate::linux::address::plan::VipPlan;
use crate::linux::packet::{EQUAL, LONGEST_SYN, SYN_BUFFER, op};

/// A raw socket for each address family of the VIPs. `UdpSocket` only supplies `recv_from`.
pub(super) struct AnsweredSyns(Vec<UdpSocket>);

impl AnsweredSyns {
    pub(super) fn watch(plan: &VipPlan) -> io::Result<Self> {
        let families = BTreeSet::from_iter(plan.placed.iter().map(|vip| vip.address.is_ipv4()));
        let sockets: io::Result<_> = families.into_iter().map(open).collect();
        sockets.map(Self)
    }

    /// The senders of the SYNs that have reached TCP since [`AnsweredSyns::watch`].
    pub(super) fn into_clients(self) -> BTreeSet<SocketAddr> {
        let mut clients = BTreeSet::new();
        let mut buffer = [0; LONGEST_SYN];
        for socket in &self.0 {
            // SYNs to the machine's own addresses are in the queue too.
            for _ in 0..2 * MAX_BUFFERED {
                let Ok((length, from)) = socket.recv_from(&mut buffer) else {
                    break;
                };
                let port = source_port(&buffer[..length], from.is_ipv4());
                clients.extend(port.map(|port| SocketAddr::new(from.ip(), port)));
            }
        }
        clients
    }
}

/// A raw socket and its filter see the header of IPv4, but not that of IPv6.
fn open(is_ipv4: bool) -> io::Result<UdpSocket> {
    let (domain, header_length) = if is_ipv4 {
        (Domain::IPV4, libc::BPF_B | libc::BPF_MSH)
    } else {
        (Domain::IPV6, libc::BPF_IMM)
    };
    let socket = Socket::new(domain, Type::RAW.nonblocking(), Some(Protocol::TCP))?;
    socket.attach_filter(&[
        op(libc::BPF_LDX | header_length, 0, 0, 0),
        // The flags must have SYN, and none of FIN, RST and ACK.
        op(libc::BPF_LD | libc::BPF_B | libc::BPF_IND, 0, 0, 13),
        op(libc::BPF_ALU | libc::BPF_AND | libc::BPF_K, 0, 0, 0x17),
        op(EQUAL, 0, 1, 0x02),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, u32::MAX),
        op(libc::BPF_RET | libc::BPF_K, 0, 0, 0),
    ])?;
    set_socket_recv_buffer_size_force(&socket, SYN_BUFFER)?;
    let socket = UdpSocket::from(socket);
    // The socket received all of TCP until it had its filter.
    for _ in 0..2 * MAX_BUFFERED {
        if socket.recv(&mut []).is_err() {
            break;
        }
    }
    Ok(socket)
}

fn source_port(packet: &[u8], is_ipv4: bool) -> Option<u16> {
    let header_length = if is_ipv4 {
        Ipv4HeaderSlice::from_slice(packet).ok()?.slice().len()
    } else {
        0
    };
    let port = packet.get(header_length..)?.first_chunk()?;
    Some(u16::from_be_bytes(*port))
}
