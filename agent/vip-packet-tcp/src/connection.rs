//! The application's side of a connection.

use crate::environment::lock;
use crate::flow::{Flow, OnClose};
use crate::shared::{Event, Shared};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use std::{fmt, io};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// An established connection. Dropping it sends a reset, unless [`Handle::fin_on_close`] was
/// called or both sides have finished.
///
/// All methods of [`Handle`] are available on it. `&Connection` also reads and writes.
#[derive(Debug)]
pub struct Connection {
    handle: Handle,
}

impl Connection {
    pub(crate) const fn new(shared: Arc<Shared>) -> Self {
        Self {
            handle: Handle(shared),
        }
    }

    /// A handle that may outlive the connection.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.handle.0.run(Flow::close);
    }
}

impl std::ops::Deref for Connection {
    type Target = Handle;
    fn deref(&self) -> &Handle {
        &self.handle
    }
}

/// The send queue of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendQueue {
    /// Bytes that were written and that the peer has not acknowledged.
    pub bytes: u32,
    /// The connection has ended, so these bytes will never arrive.
    pub closed: bool,
    /// Milliseconds since data last moved to the peer. Window probes do not count.
    pub moved_ago: u32,
}

/// Shared access to a connection, as a descriptor gives to a socket. No method blocks.
///
/// Reading, writing and [`Handle::poll_aborted`] each wake the tasks that wait for them.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.key.fmt(f)
    }
}

impl Handle {
    /// The address and port that the peer connected to.
    pub fn local_addr(&self) -> SocketAddr {
        self.0.key.local.into()
    }

    /// The peer's address and port.
    pub fn peer_addr(&self) -> SocketAddr {
        self.0.key.peer.into()
    }

    /// Reads received bytes, or fails with `WouldBlock`. Returns 0 only after the peer's FIN. After
    /// an abort it returns the bytes received so far, and then the error on every call.
    pub fn try_read(&self, room: &mut [u8]) -> io::Result<usize> {
        self.0
            .run(|flow| flow.read(room, true))
            .unwrap_or_else(aborted)
    }

    /// Like [`Handle::try_read`], but leaves the bytes in the queue.
    pub fn try_peek(&self, room: &mut [u8]) -> io::Result<usize> {
        self.0
            .run(|flow| flow.read(room, false))
            .unwrap_or_else(aborted)
    }

    /// Queues and sends as many bytes as fit, or fails with `WouldBlock`.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.try_write_vectored(&[io::IoSlice::new(bytes)])
    }

    /// Like [`Handle::try_write`], for several slices.
    pub fn try_write_vectored(&self, slices: &[io::IoSlice<'_>]) -> io::Result<usize> {
        self.0
            .run(|flow| flow.write(slices))
            .unwrap_or_else(aborted)
    }

    /// Ready when [`Handle::try_read`] would not fail with `WouldBlock`.
    pub fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll(Event::Readable, cx)
    }

    /// Ready when [`Handle::try_write`] would not fail with `WouldBlock`.
    pub fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll(Event::Writable, cx)
    }

    /// Ready when the connection was reset or timed out. A half-close is not an abort.
    pub fn poll_aborted(&self, cx: &mut Context<'_>) -> Poll<()> {
        self.0.poll(Event::Aborted, cx)
    }

    /// Why the connection was aborted: `ConnectionReset` by the peer, `TimedOut`, or
    /// `ConnectionAborted` by this side.
    pub fn error(&self) -> Option<io::ErrorKind> {
        self.0.inspect(Flow::error)
    }

    /// Sends a FIN after the queued bytes.
    pub fn finish_writing(&self) {
        self.0.run(Flow::finish_writing);
    }

    /// Makes dropping the [`Connection`] send a reset, which is the default.
    pub fn reset_on_close(&self) {
        lock(&self.0.state).flow.on_close = OnClose::Reset;
    }

    /// Makes dropping the [`Connection`] send the queued bytes and then a FIN. As in a kernel,
    /// bytes from the peer that nobody will read still cause a reset.
    pub fn fin_on_close(&self) {
        lock(&self.0.state).flow.on_close = OnClose::Fin;
    }

    /// Makes dropping the [`Connection`] send nothing.
    pub fn silent_on_close(&self) {
        lock(&self.0.state).flow.on_close = OnClose::Silence;
    }

    /// Probes the peer after an idle time of `every`, and aborts the connection if four probes go
    /// unanswered for as long again. Zero has no effect.
    pub fn keep_alive(&self, every: Duration) {
        self.0.run(|flow| flow.keep_alive(every));
    }

    /// The state of the send queue.
    pub fn send_queue(&self) -> SendQueue {
        self.0.inspect_now(Flow::send_queue)
    }

    /// The length of the send queue. A queued FIN counts as one byte.
    pub fn unacknowledged(&self) -> u32 {
        self.0.inspect(Flow::unacknowledged)
    }

    /// The length of the receive queue.
    pub fn unread(&self) -> u32 {
        self.0.inspect(Flow::unread)
    }

    /// Whether everything that the peer will ever send has been received.
    pub fn peer_is_done(&self) -> bool {
        self.0
            .inspect(|flow| flow.received_fin() || flow.has_ended())
    }

    /// How long the peer has left data or window probes unanswered. `None`: nothing is outstanding.
    pub fn silent_for(&self) -> Option<Duration> {
        self.0.inspect_now(Flow::silent_for)
    }

    /// Whether the peer's stream has ended with a FIN.
    pub fn received_fin(&self) -> bool {
        self.0.inspect(Flow::received_fin)
    }
}

fn aborted() -> io::Result<usize> {
    Err(io::ErrorKind::ConnectionAborted.into())
}

impl Handle {
    fn poll_io(
        &self,
        event: Event,
        cx: &mut Context<'_>,
        mut attempt: impl FnMut() -> io::Result<usize>,
    ) -> Poll<io::Result<usize>> {
        loop {
            ready!(self.0.poll(event, cx));
            match attempt() {
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
    }
}

macro_rules! stream {
    ($type:ty) => {
        impl AsyncRead for $type {
            fn poll_read(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &mut ReadBuf<'_>,
            ) -> Poll<io::Result<()>> {
                let read = || self.try_read(buf.initialize_unfilled());
                let len = ready!(self.poll_io(Event::Readable, cx, read))?;
                buf.advance(len);
                Poll::Ready(Ok(()))
            }
        }

        impl AsyncWrite for $type {
            fn poll_write(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bytes: &[u8],
            ) -> Poll<io::Result<usize>> {
                self.poll_io(Event::Writable, cx, || self.try_write(bytes))
            }

            fn poll_write_vectored(
                self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                slices: &[io::IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                self.poll_io(Event::Writable, cx, || self.try_write_vectored(slices))
            }

            fn is_write_vectored(&self) -> bool {
                true
            }

            fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
                Poll::Ready(Ok(()))
            }

            fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
                self.finish_writing();
                Poll::Ready(self.error().map_or(Ok(()), |kind| Err(kind.into())))
            }
        }
    };
}
stream!(Connection);
stream!(&Connection);
