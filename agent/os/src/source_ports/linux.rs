//! Linux chooses the port in `connect`. A port from `bind` could not be shared between destinations.

use rustix::io::Errno;
use std::io;
use std::net::SocketAddr;
use std::os::fd::{FromRawFd, IntoRawFd};
use tokio::io::Interest;
use tokio::net::{TcpSocket, TcpStream};

pub(super) fn take_port(socket: &TcpSocket, to: SocketAddr) -> io::Result<()> {
    match rustix::net::connect(socket, &to) {
        Ok(()) | Err(Errno::INPROGRESS) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

/// Unlike tokio's own connect, it reads the socket's error only after a failure.
pub(super) async fn finish_connect(socket: TcpSocket, _: SocketAddr) -> io::Result<TcpStream> {
    // SAFETY: `socket` gives up its open descriptor.
    let stream = unsafe { std::net::TcpStream::from_raw_fd(socket.into_raw_fd()) };
    let stream = TcpStream::from_std(stream)?;
    if stream.ready(Interest::WRITABLE).await?.is_write_closed()
        && let Some(error) = stream.take_error()?
    {
        return Err(error);
    }
    Ok(stream)
}
