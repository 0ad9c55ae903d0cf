//! Windows chooses the port in `bind`, before any packet leaves.

use std::io;
use std::net::SocketAddr;
use tokio::net::{TcpSocket, TcpStream};

pub(super) fn take_port(socket: &TcpSocket, to: SocketAddr) -> io::Result<()> {
    socket.bind(super::any_address(to))
}

pub(super) async fn finish_connect(socket: TcpSocket, to: SocketAddr) -> io::Result<TcpStream> {
    socket.connect(to).await
}
