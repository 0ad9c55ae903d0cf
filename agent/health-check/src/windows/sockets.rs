//! The errors and options of a probe's socket on Windows.

use ha_core::model::check::Shortage;
use socket2::Socket;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use tokio::net::TcpSocket;
use windows_sys::Win32::Networking::WinSock::{WSAEMFILE, WSAENOBUFS};

/// Windows always completes the handshake, so the server's application sees the connection.
pub(crate) const fn delay_handshake(_: &TcpSocket) {}

pub(crate) fn shortage_of(error: &io::Error) -> Option<Shortage> {
    match (error.kind(), error.raw_os_error()) {
        (_, Some(WSAEMFILE)) => Some(Shortage::Descriptors),
        (ErrorKind::AddrInUse | ErrorKind::OutOfMemory, _) | (_, Some(WSAENOBUFS)) => {
            Some(Shortage::PortsOrBuffers)
        }
        _ => None,
    }
}

/// Whether a TCP connect failed because no source port is left towards that address.
pub(crate) fn lacks_port_towards(_: SocketAddr, error: &io::Error) -> bool {
    error.kind() == ErrorKind::AddrInUse
}

/// By default, each connection needs a source port of its own.
pub(crate) const fn can_share_port(_: &Socket) -> bool {
    false
}
