//! Lists and resets the connections of the local servers on the direct ports.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

use ha_core::control::vip_probe::SOURCE_PORTS;
use ha_core::model::{PortRange, Protocol};
use ha_core::routing::direct::DirectConnection;

use crate::linux::netlink::sock_diag::{
    self, CLOSE_WAIT, CLOSING, ESTABLISHED, FIN_WAIT1, FIN_WAIT2, LAST_ACK, SYN_RECV, TcpSocket,
    is_service,
};

/// The states in which the client's FIN has arrived.
const FIN_RECEIVED: u32 = CLOSE_WAIT | LAST_ACK | CLOSING;
const STATES: u32 = SYN_RECV | ESTABLISHED | FIN_WAIT1 | FIN_WAIT2 | FIN_RECEIVED;

// Offsets in `struct tcp_info`. The times are in milliseconds.
const LAST_DATA_SENT: usize = 44;
const LAST_DATA_RECV: usize = 52;
const BYTES_ACKED: usize = 120;
const BYTES_RECEIVED: usize = 128;

/// Lists the TCP connections to these ports of these virtual IPs, ordered by cookie. Handshakes
/// count, except those of probes. The proxy's sockets and those that only wait for their timers do
/// not. An unspecified address stands for all addresses of both families.
///
/// # Errors
/// The kernel lacks `CONFIG_INET_TCP_DIAG`, or the request failed.
pub fn connections(ports: &[(IpAddr, Vec<PortRange>)]) -> io::Result<Vec<DirectConnection>> {
    in_states(ports, STATES)
}

/// Those of the [`connections`] whose client has closed its side.
///
/// # Errors
/// See [`connections`].
pub fn closed_connections(ports: &[(IpAddr, Vec<PortRange>)]) -> io::Result<Vec<DirectConnection>> {
    in_states(ports, FIN_RECEIVED)
}

fn in_states(ports: &[(IpAddr, Vec<PortRange>)], states: u32) -> io::Result<Vec<DirectConnection>> {
    let services = ports.iter().flat_map(|(vip, ranges)| {
        let tcp = ranges.iter().filter(|r| r.protocol == Protocol::Tcp);
        tcp.map(|r| is_service(*vip, &(r.first..=r.last)))
    });
    let services: Vec<_> = services.collect();
    if services.is_empty() {
        return Ok(Vec::new());
    }
    let list = || sock_diag::list(&mut sock_diag::open()?, states, &services, connection);
    let mut found = list().map_err(|error| explain("list", error))?;
    found.sort_unstable_by_key(|c| c.cookie);
    found.dedup_by_key(|c| c.cookie);
    Ok(found)
}

/// Resets connections at both ends, and returns how many still existed. A later connection with
/// the same addresses has another cookie and is left alone.
///
/// # Errors
/// The kernel lacks `CONFIG_INET_DIAG_DESTROY`, or a request failed.
pub fn reset(connections: &[DirectConnection]) -> io::Result<usize> {
    if connections.is_empty() {
        return Ok(0);
    }
    destroy_all(connections).map_err(|error| explain("reset", error))
}

/// Checks that [`connections`] and [`reset`] can work, without touching a connection.
pub(super) fn check_support() -> io::Result<()> {
    connections(&[(IpAddr::from([0; 4]), vec![PortRange::tcp(1)])])?;
    let check = || sock_diag::check_destroy(&mut sock_diag::open()?);
    check().map_err(|error| explain("reset", error))
}

fn destroy_all(connections: &[DirectConnection]) -> io::Result<usize> {
    let cookies: BTreeSet<u64> = connections.iter().map(|c| c.cookie).collect();
    let ends: BTreeSet<_> = connections.iter().map(|c| c.local).collect();
    let services = ends
        .iter()
        .map(|e| is_service(e.ip(), &(e.port()..=e.port())));
    let mut netlink = sock_diag::open()?;
    // The kernel finds a socket that is bound to an interface only by the id from a dump.
    let found = sock_diag::list(&mut netlink, STATES, &services.collect::<Vec<_>>(), |s| {
        (cookies.contains(&s.cookie) && !only_waits(&s)).then_some((s.cookie, s.id))
    })?;
    let mut count = 0;
    for id in BTreeMap::from_iter(found).values() {
        count += usize::from(sock_diag::destroy(&mut netlink, id)?);
    }
    Ok(count)
}

/// Whether the server has closed the socket and the client has acknowledged everything.
fn only_waits(socket: &TcpSocket<'_>) -> bool {
    socket.state == FIN_WAIT2 && !socket.has_owner
}

fn connection(socket: TcpSocket<'_>) -> Option<DirectConnection> {
    let info = socket.tcp_info();
    let field = |at: usize| info.get(at..).unwrap_or_default();
    let ms = |at| {
        field(at)
            .first_chunk()
            .map_or(0, |b| u32::from_ne_bytes(*b))
    };
    // The kernel counts a FIN as one byte.
    let bytes = |at, states_with_fin: u32| {
        let count = field(at)
            .first_chunk()
            .map_or(0, |b| u64::from_ne_bytes(*b));
        count.saturating_sub(u64::from(socket.state & states_with_fin != 0))
    };
    let is_probe = socket.state == SYN_RECV && SOURCE_PORTS.contains(&socket.peer.port());
    (!only_waits(&socket) && !is_probe && !socket.is_proxied()).then(|| DirectConnection {
        cookie: socket.cookie,
        client: socket.peer,
        local: socket.local,
        bytes_in: bytes(BYTES_RECEIVED, FIN_RECEIVED),
        bytes_out: bytes(BYTES_ACKED, FIN_WAIT2),
        idle: Duration::from_millis(ms(LAST_DATA_SENT).min(ms(LAST_DATA_RECV)).into()),
    })
}

fn explain(action: &str, error: io::Error) -> io::Error {
    let why = match error.raw_os_error() {
        Some(libc::EOPNOTSUPP) => "the kernel lacks CONFIG_INET_DIAG_DESTROY".to_owned(),
        Some(libc::ENOENT | libc::EPROTONOSUPPORT) => {
            "the kernel lacks the modules inet_diag and tcp_diag".to_owned()
        }
        Some(libc::EPERM) => "the agent lacks CAP_NET_ADMIN".to_owned(),
        _ => error.to_string(),
    };
    let text = format!("cannot {action} the connections of direct mode: {why}");
    io::Error::new(error.kind(), text)
}

#[cfg(test)]
mod tests;
