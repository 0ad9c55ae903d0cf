//! The socket types that portable code uses in place of file descriptors.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd, RawFd};
use std::sync::Arc;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Any open socket, from `std` or from tokio.
pub(crate) use std::os::fd::AsFd as AsSocket;

/// Refers to a socket without owning or borrowing it, so that timer checks can query the sockets
/// of a session whose task owns them. The socket must be open whenever the handle is used.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SocketHandle(RawFd);

impl SocketHandle {
    pub(crate) fn of(socket: &impl AsSocket) -> SocketHandle {
        SocketHandle(socket.as_fd().as_raw_fd())
    }

    pub(super) const fn raw(self) -> RawFd {
        self.0
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        // SAFETY: users of a handle keep its socket open for the duration of each call.
        unsafe { BorrowedFd::borrow_raw(self.0) }
    }
}

/// A socket that is registered with this thread's runtime.
pub(crate) type Registered<S> = AsyncFd<Arc<S>>;

/// Registers a socket for readability and errors.
pub(crate) fn register<S: StdSocket>(socket: Arc<S>) -> io::Result<Registered<S>> {
    // SAFETY: a `StdSocket` owns one descriptor for its whole life, and the `Arc` keeps it open
    // until the registration is dropped.
    Ok(unsafe { AsyncFd::register_with_interest(socket, Interest::READABLE) }?)
}

/// The socket types that can be registered.
pub(crate) trait StdSocket: AsRawFd {}

impl StdSocket for std::net::TcpListener {}
impl StdSocket for std::net::UdpSocket {}
