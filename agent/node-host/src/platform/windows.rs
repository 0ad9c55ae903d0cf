//! Windows has no kernel mode, so everything that would manage an address there is an error.

pub use ha_os::machine::tcp_listeners;

use ha_core::control::repair::LocalSocket;
use ha_core::control::survivor::SegmentQuery;
use ha_core::control::tickle::ClientConnection;
use ha_core::model::{PortRange, Protocol};
use ha_core::routing::jobs::LocalTraffic;
use ha_vip::query::{LiveHost, QueryError};
use ha_vip_kernel::{ActiveFence, Traffic, Vip, VipError, VipEvent, VipSettings, VirtualIps};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::windows::io::AsRawSocket as _;
use std::ptr::null_mut;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;
use windows_sys::Win32::Networking::WinSock::{
    SIO_TCP_INITIAL_RTO, SO_EXCLUSIVEADDRUSE, SOCKET, SOL_SOCKET, TCP_INITIAL_RTO_PARAMETERS,
    WSAIoctl, setsockopt,
};

/// Whether this system supports `vip = "kernel"`.
pub const HAS_KERNEL_MODE: bool = false;

/// The TCP connections to these ports of these virtual IPs, with their traffic if it is known.
pub fn connections_to(
    ports: &[(IpAddr, Vec<PortRange>)],
) -> io::Result<Vec<(ClientConnection, Option<LocalTraffic>)>> {
    let is_listed = |at: &SocketAddr| {
        let mut ranges = ports
            .iter()
            .filter(|(vip, _)| *vip == at.ip())
            .flat_map(|(_, ranges)| ranges);
        ranges.any(|range| range.contains(Protocol::Tcp, at.port()))
    };
    Ok(ha_os::machine::tcp_connections_v4()?
        .into_iter()
        .filter(|[local, _]| is_listed(local))
        .map(|[local, client]| (ClientConnection::new(local, client), None))
        .collect())
}

/// The TCP connections to these ports, on any address.
pub fn sockets_on(ports: &[PortRange]) -> io::Result<Vec<LocalSocket>> {
    let mut found = ha_os::machine::tcp_receivers()?;
    found.retain(|([local, _], _)| {
        ports
            .iter()
            .any(|p| p.contains(Protocol::Tcp, local.port()))
    });
    let sockets = found
        .into_iter()
        .map(|([local, client], has_client_closed)| LocalSocket {
            connection: ClientConnection::new(local, client),
            bytes_in: None,
            has_client_closed,
        });
    Ok(sockets.collect())
}

const BACKLOG: u32 = 1024;
/// `TCP_INITIAL_RTO_UNSPECIFIED_RTT`, which `windows-sys` lacks.
const UNCHANGED_RTT: u16 = u16::MAX;

/// Listens on a port that no other process can take over with `SO_REUSEADDR`.
///
/// Only a wildcard address needs `SO_EXCLUSIVEADDRUSE` for that. With the option, Windows refuses
/// the port after a restart until the old connections have ended. The service's recovery actions
/// try again.
///
/// # Errors
/// The port is in use, or this machine lacks the address.
pub async fn listen(at: SocketAddr) -> io::Result<TcpListener> {
    let socket = match at {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    let on = 1_i32.to_ne_bytes();
    let raw = socket.as_raw_socket() as SOCKET;
    // SAFETY: the socket is open, and `on` is a BOOL of the stated length.
    let reserve = || unsafe { setsockopt(raw, SOL_SOCKET, SO_EXCLUSIVEADDRUSE, on.as_ptr(), 4) };
    if at.ip().is_unspecified() && reserve() != 0 {
        return Err(io::Error::last_os_error());
    }
    socket.bind(at)?;
    socket.listen(BACKLOG)
}

fn unsupported() -> VipError {
    VipError::Invalid("the agent adds no virtual IP to Windows, which has no kernel mode".into())
}

/// # Errors
/// Always.
pub fn run_warden(_: u8, _: io::Stdin) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, unsupported()))
}

pub fn start_vips(
    _: VipSettings,
    _: Arc<dyn Traffic>,
    _: mpsc::Sender<VipEvent>,
) -> Result<(Arc<dyn VirtualIps>, ActiveFence), VipError> {
    Err(unsupported())
}

pub fn find_host(
    _: &VipSettings,
    _: &[Vip],
    _: &SegmentQuery,
) -> Result<Option<LiveHost>, QueryError> {
    Err(io::Error::other(unsupported()).into())
}

pub fn remove_addresses(_: &VipSettings, _: &[IpAddr]) -> Result<Vec<IpAddr>, VipError> {
    Err(unsupported())
}

pub fn remove_clientip_rules(_: &VipSettings) -> Result<bool, VipError> {
    Err(unsupported())
}

pub fn remove_direct_rules(_: &VipSettings) -> Result<bool, VipError> {
    Err(unsupported())
}

pub fn dead_host_responder(_: VipSettings) -> Result<fn(Vec<Ipv4Addr>) -> bool, VipError> {
    Err(unsupported())
}

/// Windows reports a reset only after it has repeated the SYN, which by default outlasts the probe.
/// One repetition takes 500 ms. The handshake cannot be left incomplete.
pub fn prepare_handshake_probe(
    socket: &TcpSocket,
    _: SocketAddr,
    ttl: Option<u8>,
) -> io::Result<()> {
    if ttl.is_some() {
        return Err(io::ErrorKind::Unsupported.into());
    }
    let limits = TCP_INITIAL_RTO_PARAMETERS {
        Rtt: UNCHANGED_RTT,
        MaxSynRetransmissions: 1,
    };
    let (raw, mut returned) = (socket.as_raw_socket() as SOCKET, 0);
    let (input, length) = ((&raw const limits).cast(), size_of_val(&limits) as u32);
    // If the call fails, a closed port counts as one that does not answer.
    // SAFETY: the socket is open, `input` has the stated length, and the call is synchronous.
    unsafe {
        WSAIoctl(
            raw,
            SIO_TCP_INITIAL_RTO,
            input,
            length,
            null_mut(),
            0,
            &raw mut returned,
            null_mut(),
            None,
        )
    };
    Ok(())
}

pub async fn connect_noting_icmp(
    socket: tokio::net::TcpSocket,
    to: SocketAddr,
) -> io::Result<tokio::net::TcpStream> {
    socket.connect(to).await
}
