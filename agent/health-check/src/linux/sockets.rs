//! The errors and options of a probe's socket on Linux.

use ha_core::model::check::Shortage;
use socket2::{Domain, SockRef, Socket, Type};
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use tokio::net::TcpSocket;

/// Holds back the last packet of the handshake for 200 ms, or until data is sent, as HAProxy does.
/// If the socket is reset by then, the server's application never sees the connection.
pub(crate) fn delay_handshake(socket: &TcpSocket) {
    // The check also works without the option.
    let _ = SockRef::from(socket).set_tcp_quickack(false);
}

pub(crate) fn shortage_of(error: &io::Error) -> Option<Shortage> {
    match (error.kind(), error.raw_os_error()) {
        (_, Some(libc::EMFILE | libc::ENFILE)) => Some(Shortage::Descriptors),
        (ErrorKind::AddrInUse | ErrorKind::OutOfMemory, _) | (_, Some(libc::ENOBUFS)) => {
            Some(Shortage::PortsOrBuffers)
        }
        _ => None,
    }
}

/// Whether a TCP connect failed because no source port is left towards `to`.
pub(crate) fn lacks_port_towards(to: SocketAddr, error: &io::Error) -> bool {
    let is_unavailable = |error: &io::Error| error.kind() == ErrorKind::AddrNotAvailable;
    // The same error means that this machine has no source address for `to`, which is then
    // unreachable. A UDP connect gives it only in that case, and sends nothing.
    let route = || Socket::new(Domain::for_address(to), Type::DGRAM, None)?.connect(&to.into());
    is_unavailable(error) && !route().is_err_and(|error| is_unavailable(&error))
}

/// Whether a socket that found no free port can still connect. Linux lets connections to different
/// destinations share a source port.
pub(crate) fn can_share_port(socket: &Socket) -> bool {
    // No program can listen on port 0.
    let nobody = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let started = socket
        .set_nonblocking(true)
        .and_then(|()| socket.connect(&nobody.into()));
    !started.is_err_and(|error| lacks_port_towards(nobody, &error) || shortage_of(&error).is_some())
}
