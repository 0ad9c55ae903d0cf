//! Aborts the connections of local programs whose own end is a virtual IP that has left this node.
//!
//! These are local clients, which use the virtual IP as their source, and services on local ports.
//! No reset can reach such a socket, and an IPv6 socket would send from the address again once a
//! stopping agent has removed the fence. This module closes the socket in the kernel, as
//! `ss --kill` does, and the program gets `ECONNABORTED`. See sock_diag(7) for the formats.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use crate::linux::netlink::Netlink;
use crate::linux::netlink::addresses::{full_prefix, with_bytes};
use crate::linux::netlink::message::attributes;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const INET_DIAG_REQ_BYTECODE: u16 = 1;
const INET_DIAG_BC_JMP: u8 = 1;
const INET_DIAG_BC_S_COND: u8 = 7;
/// The attribute with `struct inet_diag_sockopt` (Linux 5.10), and its bit for `IP_TRANSPARENT`.
const INET_DIAG_SOCKOPT: u16 = 22;
const TRANSPARENT: u8 = 1 << 5;
/// ESTABLISHED, SYN_SENT, FIN_WAIT1, FIN_WAIT2 and CLOSE_WAIT: a program can block in these.
const OPEN_STATES: u32 = (1 << 1) | (1 << 2) | (1 << 4) | (1 << 5) | (1 << 8);
/// Position of `idiag_inode` in `struct inet_diag_msg`.
const INODE: std::ops::Range<usize> = 68..72;
const TIMEOUT: Duration = Duration::from_millis(500);
/// Addresses per request. The limit keeps the filter's 16-bit jump offsets in range.
const BATCH: usize = 256;

/// `struct inet_diag_sockid`: two ports, two addresses, the interface and the socket's cookie.
type SocketId = [u8; 48];

/// Aborts every TCP connection that has one of `addresses` at this end.
///
/// The proxy resets its own sessions. Connections from this node's own address to another active
/// node are not affected.
pub(crate) fn abort(addresses: &BTreeSet<IpAddr>) -> io::Result<()> {
    let addresses: Vec<IpAddr> = addresses.iter().copied().collect();
    addresses
        .chunks(BATCH)
        .try_for_each(abort_batch)
        .map_err(|error| {
            io::Error::other(format!(
                "cannot close local connections to the virtual IP: {error}. Programs on this node \
             may hang until they reconnect. The kernel needs CONFIG_INET_DIAG_DESTROY"
            ))
        })
}

fn abort_batch(addresses: &[IpAddr]) -> io::Result<()> {
    let mut netlink = Netlink::open(libc::NETLINK_SOCK_DIAG as isize, TIMEOUT)?;
    let filter = source_filter(addresses);
    // An IPv6 socket can be connected to an IPv4 address, so both families are always searched.
    for family in [libc::AF_INET as u8, libc::AF_INET6 as u8] {
        let sockets = netlink.dump(
            SOCK_DIAG_BY_FAMILY,
            &request(family, &[0; 48]),
            |out| out.put(INET_DIAG_REQ_BYTECODE, &filter),
            |message| {
                let id: &SocketId = message.payload.get(4..)?.first_chunk()?;
                let is_proxy = attributes(message.payload.get(INODE.end..)?).any(|(kind, bits)| {
                    kind == INET_DIAG_SOCKOPT && bits.first().is_some_and(|b| b & TRANSPARENT != 0)
                });
                // A socket without an inode belongs to no program. Older kernels refuse to destroy
                // some of those.
                let has_owner = message.payload.get(INODE)? != [0; 4];
                (has_owner && !is_proxy).then_some(*id)
            },
        )?;
        for id in sockets {
            match netlink.request(SOCK_DESTROY, 0, &request(family, &id), |_| {}) {
                // The socket was closed after the dump.
                Err(e) if matches!(e.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => {}
                result => result?,
            }
        }
    }
    Ok(())
}

/// Builds a `struct inet_diag_req_v2`.
fn request(family: u8, id: &SocketId) -> Vec<u8> {
    let mut request = vec![family, libc::IPPROTO_TCP as u8, 0, 0];
    request.extend(OPEN_STATES.to_ne_bytes());
    request.extend(id);
    request
}

/// Builds bytecode that selects sockets by their local address. A jump to the end accepts a socket;
/// a jump past the end rejects it.
fn source_filter(addresses: &[IpAddr]) -> Vec<u8> {
    let operation = |code: u8, if_true: usize, if_false: usize| {
        [[code, if_true as u8], (if_false as u16).to_ne_bytes()].concat()
    };
    // The program is built from its end, so that each jump knows the remaining length.
    let mut program = operation(INET_DIAG_BC_JMP, 4, 8);
    for &address in addresses {
        let family = if address.is_ipv4() {
            libc::AF_INET
        } else {
            libc::AF_INET6
        };
        // `struct inet_diag_hostcond`, with port -1 for any port.
        let mut condition = vec![family as u8, full_prefix(address), 0, 0];
        condition.extend((-1_i32).to_ne_bytes());
        with_bytes(address, |bytes| condition.extend(bytes));
        let length = 4 + condition.len();
        let compare = operation(INET_DIAG_BC_S_COND, length, length + 4);
        let accept = operation(INET_DIAG_BC_JMP, 4, 4 + program.len());
        program = [compare, condition, accept, program].concat();
    }
    program
}
