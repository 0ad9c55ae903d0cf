//! A TCP connection of either kind: a kernel socket, or a client's connection in packet mode.
//!
//! Sessions use only this type, so both kinds follow the same delivery rules. Servers are always
//! reached through kernel sockets.

use super::state::StreamHandle;
use crate::platform::handle::SocketHandle;
use crate::platform::{sockets as sys, tcp_state};
use ha_vip_packet_tcp::Connection;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::task::coop;

/// Dropping a session's stream sends a reset, unless [`Stream::fin_on_close`] was called.
#[derive(Debug)]
pub(crate) enum Stream {
    Kernel(TcpStream),
    Packet(Connection),
}

impl Stream {
    pub(crate) fn handle(&self) -> StreamHandle {
        match self {
            Stream::Kernel(socket) => StreamHandle::of_socket(socket),
            Stream::Packet(connection) => StreamHandle::Packet(connection.handle()),
        }
    }

    /// Returns `Pending` also when the task has used up its budget, so that other sessions run.
    pub(crate) fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Stream::Kernel(socket) => socket.poll_read_ready(cx),
            Stream::Packet(connection) => {
                let budget = ready!(coop::poll_proceed(cx));
                ready!(connection.poll_read_ready(cx));
                budget.made_progress();
                Poll::Ready(Ok(()))
            }
        }
    }

    pub(crate) fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self {
            Stream::Kernel(socket) => socket.poll_write_ready(cx),
            Stream::Packet(connection) => connection.poll_write_ready(cx).map(Ok),
        }
    }

    /// Waits for received bytes and copies them without consuming them. Returns 0 at EOF.
    pub(crate) fn poll_peek(
        &self,
        cx: &mut Context<'_>,
        room: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        match self {
            Stream::Kernel(socket) => socket.poll_peek(cx, &mut ReadBuf::new(room)),
            Stream::Packet(connection) => {
                ready!(connection.poll_read_ready(cx));
                Poll::Ready(connection.try_peek(room))
            }
        }
    }

    /// Like [`Stream::poll_peek`], but fails with `WouldBlock`. It also sees what the runtime has
    /// not reported yet.
    pub(crate) fn peek_now(&self, room: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Kernel(socket) => sys::peek(socket, room),
            Stream::Packet(connection) => connection.try_peek(room),
        }
    }

    /// Like [`Stream::peek_now`], but asks the kernel only if the runtime has reported an event.
    pub(crate) fn try_peek(&self, room: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Kernel(socket) => socket.try_io(Interest::READABLE, || sys::peek(socket, room)),
            Stream::Packet(connection) => connection.try_peek(room),
        }
    }

    /// Reads into the spare capacity of `input`, or fails with `WouldBlock`. Returns 0 at EOF.
    pub(crate) fn try_append(&self, input: &mut Vec<u8>) -> io::Result<usize> {
        match self {
            Stream::Kernel(socket) => {
                let length = socket.try_read_buf(input)?;
                if length > 0 && input.len() < input.capacity() {
                    // The socket is drained. Clearing its readiness saves a system call.
                    let drained = || Err::<(), _>(ErrorKind::WouldBlock.into());
                    let _ = socket.try_io(Interest::READABLE, drained);
                }
                Ok(length)
            }
            Stream::Packet(connection) => {
                let start = input.len();
                // A read without room could not tell an empty queue from an EOF.
                let room = (connection.unread() as usize).min(input.capacity() - start);
                input.resize(start + room.max(1), 0);
                let read = connection.try_read(&mut input[start..]);
                input.truncate(start + read.as_ref().map_or(0, |length| *length));
                read
            }
        }
    }

    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Kernel(socket) => socket.try_write(bytes),
            Stream::Packet(connection) => connection.try_write(bytes),
        }
    }

    /// Like [`Stream::try_write`], for bytes that [`Stream::finish_writing`] follows at once. They
    /// may then share a packet with the FIN.
    pub(crate) fn try_write_last(&self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Kernel(socket) => sys::write_last(socket, bytes),
            Stream::Packet(connection) => connection.try_write(bytes),
        }
    }

    /// [`Stream::try_write_last`] that waits for room.
    pub(crate) fn poll_write_last(
        &self,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        loop {
            match self.try_write_last(bytes) {
                Err(e) if e.kind() == ErrorKind::WouldBlock => ready!(self.poll_write_ready(cx))?,
                written => return Poll::Ready(written),
            }
        }
    }

    /// After a read that did not fill its buffer: reads again if the peer is known to have closed
    /// or aborted. Otherwise it fails with `WouldBlock`, without a system call.
    pub(crate) fn read_ahead(&self, room: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Kernel(socket) if !room.is_empty() && sys::is_closing(socket) => {
                socket.try_read(room)
            }
            _ => Err(ErrorKind::WouldBlock.into()),
        }
    }

    /// Sends a delayed ACK at once. A kernel socket starts with its ACKs delayed, so that a reply
    /// can carry them, but a peer that uses Nagle's algorithm sends no more until it has the ACK.
    pub(crate) fn acknowledge(&self) {
        match self {
            Stream::Kernel(socket) => sys::acknowledge(socket),
            Stream::Packet(_) => {}
        }
    }

    /// After a read has returned 0: whether that was a reset and not a FIN. `after_error`: an
    /// earlier call may have consumed the error, which a kernel reports only once.
    pub(crate) fn is_false_eof(&self, after_error: bool) -> bool {
        match self {
            Stream::Kernel(socket) => {
                (after_error || tcp_state::VERIFY_EVERY_EOF)
                    && !tcp_state::received_fin(SocketHandle::of(socket))
            }
            Stream::Packet(connection) => !connection.received_fin(),
        }
    }

    /// Completes when the peer aborts. A half-close is not an abort.
    pub(crate) async fn aborted(&self) {
        match self {
            Stream::Kernel(socket) => sys::aborted(socket).await,
            Stream::Packet(connection) => poll_fn(|cx| connection.poll_aborted(cx)).await,
        }
    }

    /// Disables Nagle's algorithm, which packet mode never uses.
    pub(crate) fn set_nodelay(&self) -> io::Result<()> {
        match self {
            Stream::Kernel(socket) => socket.set_nodelay(true),
            Stream::Packet(_) => Ok(()),
        }
    }

    /// Sends a FIN after the queued bytes.
    pub(crate) fn finish_writing(&self) {
        match self {
            Stream::Kernel(socket) => sys::finish_writing(socket),
            Stream::Packet(connection) => connection.finish_writing(),
        }
    }

    /// Makes closing send the queued bytes and then a FIN. Call it only when the complete stream
    /// has been written.
    pub(crate) fn fin_on_close(&self) {
        match self {
            Stream::Kernel(socket) => sys::fin_on_close(socket),
            Stream::Packet(connection) => connection.fin_on_close(),
        }
    }

    /// Undoes [`Stream::fin_on_close`].
    pub(crate) fn reset_on_close(&self) {
        match self {
            Stream::Kernel(socket) => sys::reset_on_close(socket),
            Stream::Packet(connection) => connection.reset_on_close(),
        }
    }
}

/// A client's connection during admission. A kernel socket is registered with the runtime only
/// when it is admitted, which saves two system calls for each rejected one.
pub(crate) trait Accepted: Send + 'static {
    /// # Errors
    /// The runtime lacks the memory to register the socket, and has closed it.
    fn into_stream(self) -> io::Result<Stream>;

    /// Makes closing the connection send nothing.
    fn silent_on_close(&self);
}

impl Accepted for std::net::TcpStream {
    fn into_stream(self) -> io::Result<Stream> {
        TcpStream::from_std(self).map(Stream::Kernel)
    }

    fn silent_on_close(&self) {
        sys::silent_on_close(self);
    }
}

impl Accepted for Stream {
    fn into_stream(self) -> io::Result<Stream> {
        Ok(self)
    }

    fn silent_on_close(&self) {
        match self {
            Stream::Kernel(socket) => sys::silent_on_close(socket),
            Stream::Packet(connection) => connection.silent_on_close(),
        }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        room: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Kernel(socket) => Pin::new(socket).poll_read(cx, room),
            Stream::Packet(connection) => Pin::new(connection).poll_read(cx, room),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Kernel(socket) => Pin::new(socket).poll_write(cx, bytes),
            Stream::Packet(connection) => Pin::new(connection).poll_write(cx, bytes),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.finish_writing();
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_is_no_larger_than_a_kernel_socket() {
        assert_eq!(size_of::<Stream>(), size_of::<TcpStream>());
    }
}
