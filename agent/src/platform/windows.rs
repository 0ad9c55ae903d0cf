//! Windows has no kernel mode, so everything that would manage an address there is an error.

pub(crate) use ha_os::machine::tcp_listeners;

use ha_address::{ActiveFence, Traffic, Vip, VipError, VipEvent, VipSettings, VirtualIps};
use ha_core::control::survivor::SegmentQuery;
use ha_segment::query::{LiveHost, QueryError};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::windows::io::AsRawSocket as _;
use std::sync::Arc;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::mpsc;
use windows_sys::Win32::Networking::WinSock::{
    SO_EXCLUSIVEADDRUSE, SOCKET, SOL_SOCKET, setsockopt,
};

/// Whether this system supports `vip = "kernel"`.
pub const HAS_KERNEL_MODE: bool = false;

const BACKLOG: u32 = 1024;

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

pub(crate) fn start_vips(
    _: VipSettings,
    _: Arc<dyn Traffic>,
    _: mpsc::Sender<VipEvent>,
) -> Result<(Arc<dyn VirtualIps>, ActiveFence), VipError> {
    Err(unsupported())
}

pub(crate) fn find_host(
    _: &VipSettings,
    _: &[Vip],
    _: &SegmentQuery,
) -> Result<Option<LiveHost>, QueryError> {
    Err(io::Error::other(unsupported()).into())
}

pub(crate) fn remove_addresses(_: &VipSettings, _: &[IpAddr]) -> Result<Vec<IpAddr>, VipError> {
    Err(unsupported())
}

pub(crate) fn remove_clientip_rules(_: &VipSettings) -> Result<bool, VipError> {
    Err(unsupported())
}

pub(crate) fn remove_direct_rules(_: &VipSettings) -> Result<bool, VipError> {
    Err(unsupported())
}

pub(crate) fn dead_host_responder(_: VipSettings) -> Result<fn(Vec<Ipv4Addr>) -> bool, VipError> {
    Err(unsupported())
}

/// Windows completes every handshake, so a probe would reach the application.
pub(crate) fn delay_handshake(
    _: &tokio::net::TcpSocket,
    _: SocketAddr,
    _: Option<u8>,
) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) async fn connect_noting_icmp(
    socket: tokio::net::TcpSocket,
    to: SocketAddr,
) -> io::Result<tokio::net::TcpStream> {
    socket.connect(to).await
}
