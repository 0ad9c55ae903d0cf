//! Lists and destroys TCP sockets. See sock_diag(7) for the formats.
//!
//! The filters run in the kernel, so that it does not report every session of a busy machine.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::ops::RangeInclusive;
use std::time::Duration;

use super::Netlink;
use super::addresses::{full_prefix, ip, with_bytes};
use super::message::attributes;

pub(crate) const ESTABLISHED: u32 = 1 << 1;
pub(crate) const SYN_SENT: u32 = 1 << 2;
pub(crate) const SYN_RECV: u32 = 1 << 3;
pub(crate) const FIN_WAIT1: u32 = 1 << 4;
pub(crate) const FIN_WAIT2: u32 = 1 << 5;
pub(crate) const CLOSE_WAIT: u32 = 1 << 8;
pub(crate) const LAST_ACK: u32 = 1 << 9;
pub(crate) const LISTEN: u32 = 1 << 10;
pub(crate) const CLOSING: u32 = 1 << 11;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const SOCK_DESTROY: u16 = 21;
const INET_DIAG_REQ_BYTECODE: u16 = 1;
const INET_DIAG_INFO: u16 = 2;
const INET_DIAG_SKV6ONLY: u16 = 11;
const INET_DIAG_SOCKOPT: u16 = 22;
/// The bit field `transparent` in the first byte of `struct inet_diag_sockopt`.
const TRANSPARENT: u8 = if cfg!(target_endian = "little") {
    1 << 5
} else {
    1 << 2
};
const INET_DIAG_BC_JMP: u8 = 1;
const INET_DIAG_BC_S_GE: u8 = 2;
const INET_DIAG_BC_S_LE: u8 = 3;
const INET_DIAG_BC_S_COND: u8 = 7;
const INET_DIAG_BC_D_COND: u8 = 8;
/// The size of `struct inet_diag_msg`, whose last field is the inode.
const HEAD: usize = 72;
const TIMEOUT: Duration = Duration::from_millis(500);
/// Alternatives per request. The limit keeps the filter's 16-bit jump offsets in range.
const BATCH: usize = 256;

/// A bytecode operation that compares, and its operand.
pub(crate) type Comparison = (u8, Vec<u8>);

/// Identifies a socket for [`destroy`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct SocketId {
    family: u8,
    /// `struct inet_diag_sockid`: two ports, two addresses, the interface and the cookie.
    bytes: [u8; 48],
}

/// A socket in a dump. IPv4-mapped addresses appear as IPv4 addresses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TcpSocket<'a> {
    pub(crate) id: SocketId,
    pub(crate) cookie: u64,
    /// One of the state constants.
    pub(crate) state: u32,
    pub(crate) local: SocketAddr,
    pub(crate) peer: SocketAddr,
    /// False if no program has accepted it yet, or its program has closed it.
    pub(crate) has_owner: bool,
    /// The user who created it. Meaningful only if it `has_owner`.
    pub(crate) user: u32,
    attributes: &'a [u8],
}

impl<'a> TcpSocket<'a> {
    fn read(payload: &'a [u8]) -> Option<Self> {
        let (head, attributes) = payload.split_first_chunk::<HEAD>()?;
        let (family, bytes): (u8, [u8; 48]) = (head[0], *head[4..].first_chunk()?);
        let length = if family == libc::AF_INET as u8 { 4 } else { 16 };
        let end = |port: usize, address: usize| {
            let address = ip(&bytes[address..address + length])?.to_canonical();
            let port = u16::from_be_bytes([bytes[port], bytes[port + 1]]);
            Some(SocketAddr::new(address, port))
        };
        let word = |at: usize| Some(u64::from(u32::from_ne_bytes(*bytes[at..].first_chunk()?)));
        Some(TcpSocket {
            id: SocketId { family, bytes },
            cookie: word(40)? | (word(44)? << 32),
            state: 1_u32.checked_shl(head[1].into())?,
            local: end(0, 4)?,
            peer: end(2, 20)?,
            has_owner: head[HEAD - 4..] != [0; 4],
            user: u32::from_ne_bytes(*head[HEAD - 8..].first_chunk()?),
            attributes,
        })
    }

    /// Its `struct tcp_info`. Empty during the handshake.
    pub(crate) fn tcp_info(&self) -> &'a [u8] {
        self.attribute(INET_DIAG_INFO).unwrap_or_default()
    }

    /// Whether a listener has `IPV6_V6ONLY`.
    pub(crate) fn is_v6_only(&self) -> bool {
        self.attribute(INET_DIAG_SKV6ONLY) == Some(&[1][..])
    }

    /// Whether it has `IP_TRANSPARENT`, as the proxy's sockets do. Linux 5.10 and later say so.
    pub(crate) fn is_transparent(&self) -> bool {
        let options = self.attribute(INET_DIAG_SOCKOPT).and_then(<[u8]>::first);
        options.is_some_and(|options| options & TRANSPARENT != 0)
    }

    /// Whether the socket belongs to this agent's proxy, or waits to be accepted by it.
    pub(crate) fn is_proxied(&self) -> bool {
        let is_agents = !self.has_owner || self.user == rustix::process::geteuid().as_raw();
        self.is_transparent() && is_agents
    }

    fn attribute(&self, wanted: u16) -> Option<&'a [u8]> {
        attributes(self.attributes).find_map(|(kind, value)| (kind == wanted).then_some(value))
    }
}

pub(crate) fn open() -> io::Result<Netlink> {
    Netlink::open(libc::NETLINK_SOCK_DIAG, TIMEOUT)
}

/// Applies `read` to the sockets in `states` for which all comparisons of one alternative hold. A
/// socket can appear more than once.
pub(crate) fn list<T>(
    netlink: &mut Netlink,
    states: u32,
    alternatives: &[Vec<Comparison>],
    read: impl Fn(TcpSocket<'_>) -> Option<T>,
) -> io::Result<Vec<T>> {
    let mut found = Vec::new();
    for batch in alternatives.chunks(BATCH) {
        let filter = filter(batch);
        // An IPv6 socket can be connected to an IPv4 address, so both families are always searched.
        for family in [libc::AF_INET as u8, libc::AF_INET6 as u8] {
            let bytes = [0; 48];
            found.extend(netlink.dump(
                SOCK_DIAG_BY_FAMILY,
                &request(states, &SocketId { family, bytes }),
                |out| out.put(INET_DIAG_REQ_BYTECODE, &filter),
                |message| read(TcpSocket::read(message.payload)?),
            )?);
        }
    }
    Ok(found)
}

/// Closes a socket as `ss --kill` does: the peer gets a reset, and the program `ECONNABORTED`.
/// Returns whether the socket still existed.
///
/// # Errors
/// `EOPNOTSUPP` if the kernel lacks `CONFIG_INET_DIAG_DESTROY`.
pub(crate) fn destroy(netlink: &mut Netlink, id: &SocketId) -> io::Result<bool> {
    match try_destroy(netlink, id) {
        // Older kernels refuse to destroy a socket that only waits for its timer.
        Err(error) if error.raw_os_error() == Some(libc::EOPNOTSUPP) => {
            check_destroy(netlink).map(|()| false)
        }
        result => result,
    }
}

/// Fails if [`destroy`] cannot work. It names a socket that cannot exist, so nothing is closed.
pub(crate) fn check_destroy(netlink: &mut Netlink) -> io::Result<()> {
    let (family, bytes) = (libc::AF_INET as u8, [0; 48]);
    try_destroy(netlink, &SocketId { family, bytes }).map(drop)
}

fn try_destroy(netlink: &mut Netlink, id: &SocketId) -> io::Result<bool> {
    match netlink.request(SOCK_DESTROY, 0, &request(u32::MAX, id), |_| {}) {
        Err(e) if matches!(e.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => Ok(false),
        result => result.map(|()| true),
    }
}

/// Builds a `struct inet_diag_req_v2`.
fn request(states: u32, id: &SocketId) -> Vec<u8> {
    let extensions = 1 << (INET_DIAG_INFO - 1);
    let mut request = vec![id.family, libc::IPPROTO_TCP as u8, extensions, 0];
    request.extend(states.to_ne_bytes());
    request.extend(id.bytes);
    request
}

/// Selects the sockets that are connected to `address`.
pub(crate) fn has_peer(address: IpAddr) -> Vec<Comparison> {
    vec![is_address(INET_DIAG_BC_D_COND, address)]
}

/// Selects the sockets whose own end is `address` with one of `ports`.
pub(crate) fn is_service(address: IpAddr, ports: &RangeInclusive<u16>) -> Vec<Comparison> {
    let mut comparisons = has_port(ports);
    if !address.is_unspecified() {
        comparisons.insert(0, is_address(INET_DIAG_BC_S_COND, address));
    }
    comparisons
}

/// Selects the sockets whose own port is one of `ports`.
pub(crate) fn has_port(ports: &RangeInclusive<u16>) -> Vec<Comparison> {
    let port = |code, port: &u16| (code, [[0, 0], port.to_ne_bytes()].concat());
    vec![
        port(INET_DIAG_BC_S_GE, ports.start()),
        port(INET_DIAG_BC_S_LE, ports.end()),
    ]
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
