//! Aborts the connections of local programs whose own end is a virtual IP that has left this node.
//!
//! These are local clients, which use the virtual IP as their source, and services on local ports.
//! No reset can reach such a socket, and an IPv6 socket would send from the address again once a
//! stopping agent has removed the fence. This module closes the socket in the kernel, as
//! `ss --kill` does, and the program gets `ECONNABORTED`. See sock_diag(7) for the formats.
//!
//! The filters run in the kernel, so that it does not report every session of a busy proxy.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::service_ports::ServicePorts;
use crate::linux::netlink::Netlink;
use crate::linux::netlink::addresses::{full_prefix, ip, with_bytes};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const INET_DIAG_REQ_BYTECODE: u16 = 1;
const INET_DIAG_BC_JMP: u8 = 1;
const INET_DIAG_BC_S_GE: u8 = 2;
const INET_DIAG_BC_S_LE: u8 = 3;
const INET_DIAG_BC_S_COND: u8 = 7;
const INET_DIAG_BC_D_COND: u8 = 8;
/// ESTABLISHED, SYN_SENT, FIN_WAIT1, FIN_WAIT2 and CLOSE_WAIT: a program can block in these.
const OPEN_STATES: u32 = (1 << 1) | (1 << 2) | (1 << 4) | (1 << 5) | (1 << 8);
/// Also SYN_RECV, LAST_ACK and CLOSING: the kernel retransmits in these.
const SENDING_STATES: u32 = OPEN_STATES | (1 << 3) | (1 << 9) | (1 << 11);
/// Position of `idiag_inode` in `struct inet_diag_msg`.
const INODE: std::ops::Range<usize> = 68..72;
const TIMEOUT: Duration = Duration::from_millis(500);
/// Alternatives per request. The limit keeps the filter's 16-bit jump offsets in range.
const BATCH: usize = 256;

/// `struct inet_diag_sockid`: two ports, two addresses, the interface and the socket's cookie.
type SocketId = [u8; 48];
/// A bytecode operation that compares, and its operand.
type Comparison = (u8, Vec<u8>);

/// Aborts every TCP connection that has one of `addresses` at both ends, or that has one of them
/// with a port of `services` at this end.
///
/// The proxy resets its own sessions. Connections from this node's own address to another active
/// node are not affected.
pub(crate) fn abort(addresses: &BTreeSet<IpAddr>, services: &ServicePorts) -> io::Result<()> {
    let to = |address: &IpAddr| vec![is_address(INET_DIAG_BC_D_COND, *address)];
    let clients: Vec<_> = addresses.iter().map(to).collect();
    let clients = abort_matching(&clients, OPEN_STATES, |source, has_owner| {
        has_owner && addresses.contains(&source)
    });
    let ports = addresses.iter().flat_map(|&address| {
        let ranges = services.of(address).iter();
        ranges.map(move |ports| is_service(address, ports))
    });
    // A socket that its program has closed, or has not accepted yet, can still send.
    let services = abort_matching(&ports.collect::<Vec<_>>(), SENDING_STATES, |_, _| true);
    clients.and(services).map_err(|error| {
        io::Error::other(format!(
            "cannot close local connections to the virtual IP: {error}. Programs on this node \
             may hang until they reconnect. The kernel needs CONFIG_INET_DIAG_DESTROY"
        ))
    })
}

/// Aborts the sockets that match one of `alternatives` and are `wanted`, given their local address
/// and whether a program has them open.
fn abort_matching(
    alternatives: &[Vec<Comparison>],
    states: u32,
    wanted: impl Fn(IpAddr, bool) -> bool,
) -> io::Result<()> {
    for batch in alternatives.chunks(BATCH) {
        let mut netlink = Netlink::open(libc::NETLINK_SOCK_DIAG as isize, TIMEOUT)?;
        let filter = filter(batch);
        // An IPv6 socket can be connected to an IPv4 address, so both families are always searched.
        for (family, length) in [(libc::AF_INET as u8, 4), (libc::AF_INET6 as u8, 16)] {
            let sockets = netlink.dump(
                SOCK_DIAG_BY_FAMILY,
                &request(family, states, &[0; 48]),
                |out| out.put(INET_DIAG_REQ_BYTECODE, &filter),
                |message| {
                    let id: &SocketId = message.payload.get(4..)?.first_chunk()?;
                    let source = ip(&id[4..4 + length])?.to_canonical();
                    let has_owner = message.payload.get(INODE)? != [0; 4];
                    wanted(source, has_owner).then_some((*id, has_owner))
                },
            )?;
            for (id, has_owner) in sockets {
                match netlink.request(SOCK_DESTROY, 0, &request(family, states, &id), |_| {}) {
                    // The socket was closed after the dump.
                    Err(e) if matches!(e.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => {}
                    // Older kernels refuse to destroy some sockets that belong to no program.
                    Err(e) if !has_owner && e.raw_os_error() == Some(libc::EOPNOTSUPP) => {}
                    result => result?,
                }
            }
        }
    }
    Ok(())
}

/// Builds a `struct inet_diag_req_v2`.
fn request(family: u8, states: u32, id: &SocketId) -> Vec<u8> {
    let mut request = vec![family, libc::IPPROTO_TCP as u8, 0, 0];
    request.extend(states.to_ne_bytes());
    request.extend(id);
    request
}

fn is_address(code: u8, address: IpAddr) -> Comparison {
    let family = if address.is_ipv4() {
        libc::AF_INET
    } else {
        libc::AF_INET6
    };
    // `struct inet_diag_hostcond`, with port -1 for any port.
    let mut condition = vec![family as u8, full_prefix(address), 0, 0];
    condition.extend((-1_i32).to_ne_bytes());
    with_bytes(address, |bytes| condition.extend(bytes));
    (code, condition)
}

fn is_service(address: IpAddr, ports: &RangeInclusive<u16>) -> Vec<Comparison> {
    let port = |code, port: &u16| (code, [[0, 0], port.to_ne_bytes()].concat());
    vec![
        is_address(INET_DIAG_BC_S_COND, address),
        port(INET_DIAG_BC_S_GE, ports.start()),
        port(INET_DIAG_BC_S_LE, ports.end()),
    ]
}

/// Builds bytecode that selects the sockets for which all comparisons of one alternative hold. A
/// jump to the end accepts a socket; a jump past the end rejects it.
fn filter(alternatives: &[Vec<Comparison>]) -> Vec<u8> {
    let operation = |code: u8, if_true: usize, if_false: usize| {
        [[code, if_true as u8], (if_false as u16).to_ne_bytes()].concat()
    };
    // The program is built from its end, so that each jump knows the remaining length.
    let mut program = operation(INET_DIAG_BC_JMP, 4, 8);
    for comparisons in alternatives {
        let mut block = operation(INET_DIAG_BC_JMP, 4, 4 + program.len());
        for (code, operand) in comparisons.iter().rev() {
            let length = 4 + operand.len();
            let compare = operation(*code, length, length + block.len());
            block = [compare, operand.clone(), block].concat();
        }
        program = [block, program].concat();
    }
    program
}
