//! The clients and servers of the job delivery tests.

pub mod differential;

use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::fd::AsRawFd;
use std::time::Duration;

use crate::{sys, wait};

pub const BOUND: Duration = Duration::from_secs(60);

pub fn listen_like_a_printer(at: (&str, u16)) -> TcpListener {
    let server = TcpListener::bind(at).unwrap();
    server.set_nonblocking(true).unwrap();
    shrink_receive_buffer(&server);
    server
}

pub fn accept(server: &TcpListener) -> TcpStream {
    let accept = || server.accept().map_err(|e| e.to_string());
    with_timeouts(wait::until("a connection at the server", BOUND, accept).0)
}

pub fn connect(to: SocketAddr) -> TcpStream {
    let connect = || TcpStream::connect(to).map_err(|e| e.to_string());
    let client = wait::until("the listener to open", BOUND, connect);
    shrink_receive_buffer(&client);
    with_timeouts(client)
}

pub fn with_timeouts(stream: TcpStream) -> TcpStream {
    stream.set_read_timeout(Some(BOUND)).unwrap();
    stream.set_write_timeout(Some(BOUND)).unwrap();
    stream
}

/// Gives the socket a small fixed buffer, as a printer has.
fn shrink_receive_buffer(socket: &impl AsRawFd) {
    let (fd, size) = (socket.as_raw_fd(), 64 * 1024_i32);
    // SAFETY: the socket is open, and the option takes an int of four bytes.
    let rc = unsafe {
        libc::setsockopt(
            fd,
            libc::SOL_SOCKET,
            libc::SO_RCVBUF,
            (&raw const size).cast(),
            4,
        )
    };
    sys::check(rc).unwrap();
}

pub fn is_acknowledged(stream: &TcpStream) -> bool {
    let mut queued: libc::c_int = 0;
    // SAFETY: the socket is open, and the request writes one int.
    sys::check(unsafe { libc::ioctl(stream.as_raw_fd(), libc::TIOCOUTQ, &raw mut queued) })
        .unwrap();
    queued == 0
}
