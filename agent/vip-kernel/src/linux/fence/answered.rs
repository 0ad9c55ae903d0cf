//! Finds the SYNs that this kernel still answered at the start of a handover.
//!
//! A packet socket sees a SYN before the fence does, so it cannot tell whether the fence dropped
//! it. A raw socket gets only the packets that have passed the input chains, just before TCP does.

use std::collections::BTreeSet;
use std::io;
use std::net::UdpSocket;

use etherparse::{Ipv4HeaderSlice, TcpHeaderSlice};
use ha_vip::handover::{MAX_ANSWERED, SynForwarder};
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

    /// Tells `syns` which SYNs have reached TCP since the last call.
    pub(super) fn report_to(&self, syns: &mut SynForwarder) {
        let mut buffer = [0; LONGEST_SYN];
        for socket in &self.0 {
            for _ in 0..MAX_ANSWERED {
                let Ok((length, from)) = socket.recv_from(&mut buffer) else {
                    break;
                };
                if let Some(sequence) = sequence_number(&buffer[..length], from.is_ipv4()) {
                    syns.note_answered(from.ip(), sequence);
                }
            }
        }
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
    for _ in 0..MAX_ANSWERED {
        if socket.recv(&mut []).is_err() {
            break;
        }
    }
    Ok(socket)
}

fn sequence_number(packet: &[u8], is_ipv4: bool) -> Option<u32> {
    let header_length = if is_ipv4 {
        Ipv4HeaderSlice::from_slice(packet).ok()?.slice().len()
    } else {
        0
    };
    let tcp = TcpHeaderSlice::from_slice(packet.get(header_length..)?).ok()?;
    Some(tcp.sequence_number())
}
