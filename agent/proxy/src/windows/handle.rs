//! The socket types that portable code uses in place of Winsock handles.

use socket2::SockRef;
use std::io;
use std::os::windows::io::{AsRawSocket, BorrowedSocket, RawSocket};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::Interest;
use tokio::net::UdpSocket;
use tokio::time::Instant;
use windows_sys::Win32::Networking::WinSock::SOCKET;

/// Any open socket, from `std` or from tokio.
pub(crate) use std::os::windows::io::AsSocket;

/// The polling interval of a socket that has reported a failure. Tokio treats it as always ready.
const FAILED_PAUSE: Duration = Duration::from_millis(10);

/// Refers to a socket without owning or borrowing it, so that timer checks can query the sockets
/// of a session whose task owns them. The socket must be open whenever the handle is used.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SocketHandle {
    raw: RawSocket,
    /// The connection existed at this time, so a later connection table is valid for it.
    pub(super) created: Instant,
}

impl SocketHandle {
    pub(crate) fn of(socket: &impl AsSocket) -> SocketHandle {
        SocketHandle {
            raw: socket.as_socket().as_raw_socket(),
            created: Instant::now(),
        }
    }

    pub(super) const fn raw(self) -> SOCKET {
        self.raw as SOCKET
    }
}

impl AsSocket for SocketHandle {
    fn as_socket(&self) -> BorrowedSocket<'_> {
        // SAFETY: users of a handle keep its socket open for the duration of each call.
        unsafe { BorrowedSocket::borrow_raw(self.raw) }
    }
}

/// A socket that is registered with this thread's runtime.
pub(crate) struct Registered<S> {
    socket: Arc<S>,
    /// A duplicate that only reports readiness. Tokio has no type for an arbitrary Windows socket,
    /// but polls all sockets alike, and reports a waiting connection as readable.
    watcher: UdpSocket,
}

/// Registers a socket for readability and errors.
pub(crate) fn register<S: AsSocket>(socket: Arc<S>) -> io::Result<Registered<S>> {
    let duplicate = SockRef::from(&*socket).try_clone()?;
    // A duplicate is inheritable, and a child process would keep the port open.
    duplicate.set_no_inherit(true)?;
    duplicate.set_nonblocking(true)?;
    let watcher = UdpSocket::from_std(duplicate.into())?;
    Ok(Registered { socket, watcher })
}

impl<S> Registered<S> {
    pub(crate) const fn get_ref(&self) -> &Arc<S> {
        &self.socket
    }

    pub(crate) async fn readable(&self) -> io::Result<Readiness<'_>> {
        self.ready(Interest::READABLE).await
    }

    pub(crate) async fn ready(&self, interest: Interest) -> io::Result<Readiness<'_>> {
        let ready = self.watcher.ready(interest).await?;
        if ready.is_read_closed() || ready.is_error() {
            tokio::time::sleep(FAILED_PAUSE).await;
        }
        Ok(Readiness(&self.watcher))
    }
}

/// A socket that was reported as ready.
pub(crate) struct Readiness<'a>(&'a UdpSocket);

impl Readiness<'_> {
    /// Makes the next wait poll the socket again. Data that has arrived meanwhile is reported.
    pub(crate) fn clear_ready(&mut self) {
        let drained = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
        let _ = self.0.try_io(Interest::READABLE, drained);
    }
}
