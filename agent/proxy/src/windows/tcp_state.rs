//! Finds out whether the bytes written to a TCP connection have arrived, and how it ended.
//!
//! Windows does not report the length of the send queue. However, a peer acknowledges a FIN only
//! after everything before it, so the connection's state shows whether a finished stream has
//! arrived. The state comes from `SIO_TCP_INFO`, or from `tcp_table` where that fails, as it does
//! on Server 2016.
//!
//! | connection | its queue counts as |
//! |---|---|
//! | aborted | lost, because nothing shows what had arrived |
//! | finished | waiting until the FIN is acknowledged |
//! | open | waiting while the send buffer is full, or `SIO_TCP_INFO` reports bytes in flight |
//!
//! The caller keeps each socket open for the duration of the call.

use super::handle::{AsSocket, SocketHandle};
use super::{sockets, tcp_table};
use ha_vip_packet_tcp::SendQueue;
use socket2::SockRef;
use std::io::ErrorKind;
use std::ptr::null_mut;
use std::time::Duration;
use windows_sys::Win32::Networking::WinSock::{
    FIONREAD, POLLERR, POLLHUP, POLLWRNORM, SIO_TCP_INFO, TCP_INFO_v0, TCPSTATE_CLOSE_WAIT,
    TCPSTATE_CLOSED, TCPSTATE_FIN_WAIT_2, TCPSTATE_TIME_WAIT, WSAIoctl, WSAPOLLFD, WSAPoll,
    ioctlsocket,
};

/// Whether every EOF needs [`received_fin`]. Wine reads a reset as an EOF, and one more call per
/// stream is a small price for never forwarding a cut job as complete.
pub(crate) const VERIFY_EVERY_EOF: bool = true;
/// Whether the send queue of an open connection can look empty although it is not. Bytes that wait
/// for the peer's window are not in flight.
pub(crate) const HIDES_QUEUED_BYTES: bool = true;
/// Stands for a queue of unknown length. It exceeds every loss that the relay tolerates.
const UNKNOWN_LENGTH: u32 = u32::MAX;
/// A send timeout has no effect on a non-blocking socket, so it can mark a finished one. Winsock
/// has no way to ask whether `shutdown` was called.
const FINISHED_MARK: Duration = Duration::from_secs(3600);

/// Only a length of zero is exact. Windows does not record when data last moved, so `moved_ago`
/// counts from the creation of the handle.
pub(crate) fn send_queue(socket: SocketHandle) -> SendQueue {
    let info = tcp_info(socket);
    let bytes = if is_finished(socket) {
        let arrived = match info {
            Some(info) => matches!(
                info.State,
                TCPSTATE_FIN_WAIT_2 | TCPSTATE_TIME_WAIT | TCPSTATE_CLOSED
            ),
            None => tcp_table::has_stopped_sending(socket),
        };
        if arrived { 0 } else { UNKNOWN_LENGTH }
    } else if poll(socket) & POLLWRNORM == 0 {
        UNKNOWN_LENGTH
    } else {
        info.map_or(0, |info| info.BytesInFlight)
    };
    // This comes last, because a reset also closes the connection and removes it from the table.
    let closed = is_aborted(socket);
    SendQueue {
        bytes: if closed { UNKNOWN_LENGTH } else { bytes },
        closed,
        moved_ago: u32::try_from(socket.created.elapsed().as_millis()).unwrap_or(u32::MAX),
    }
}

/// Zero if no written bytes are known to be outstanding.
pub(crate) fn unacknowledged(socket: SocketHandle) -> u32 {
    send_queue(socket).bytes
}

/// The length of the receive queue.
pub(crate) fn unread(socket: SocketHandle) -> u32 {
    let mut bytes = 0;
    // SAFETY: the request writes one `u32`. On failure it writes nothing.
    unsafe { ioctlsocket(socket.raw(), FIONREAD, &raw mut bytes) };
    bytes
}

/// Does nothing: Windows closes the window by the number of unread bytes.
pub(crate) const fn make_room_to_receive(_: SocketHandle) {}

/// Whether Windows has received everything that the peer will ever send.
pub(crate) fn peer_is_done(socket: SocketHandle) -> bool {
    // Wine reports no `POLLHUP` while unread bytes precede the FIN.
    poll(socket) & (POLLHUP | POLLERR) != 0 || (unread(socket) > 0 && is_in_close_wait(socket))
}

fn is_in_close_wait(socket: SocketHandle) -> bool {
    tcp_info(socket).map_or_else(
        || tcp_table::is_in_close_wait(socket),
        |info| info.State == TCPSTATE_CLOSE_WAIT,
    )
}

/// Always `None`: Windows does not report the time of the last acknowledgement. It aborts the
/// connection itself when its retransmissions go unanswered.
pub(crate) const fn silent_for(_: SocketHandle) -> Option<Duration> {
    None
}

/// Always `None`, as for [`silent_for`].
pub(crate) const fn heard_ago(_: SocketHandle) -> Option<Duration> {
    None
}

/// After a read has returned 0: whether the peer really sent a FIN.
pub(crate) fn received_fin(socket: SocketHandle) -> bool {
    !is_aborted(socket)
}

/// Whether the connection was reset or has timed out. Unlike Linux, Windows keeps reporting that.
pub(super) fn is_aborted(socket: SocketHandle) -> bool {
    poll(socket) & POLLERR != 0
        || sockets::peek(&socket, &mut [0]).is_err_and(|e| e.kind() != ErrorKind::WouldBlock)
}

/// Records that the stream towards the peer ends here.
pub(super) fn mark_finished(socket: &impl AsSocket) {
    // This fails only if the connection has already ended.
    let _ = SockRef::from(socket).set_write_timeout(Some(FINISHED_MARK));
}

fn is_finished(socket: SocketHandle) -> bool {
    matches!(SockRef::from(&socket).write_timeout(), Ok(Some(_)))
}

/// Returns `POLLWRNORM`, `POLLHUP` and `POLLERR` as they apply now.
fn poll(socket: SocketHandle) -> i16 {
    let mut entry = WSAPOLLFD {
        fd: socket.raw(),
        events: POLLWRNORM,
        revents: 0,
    };
    // SAFETY: the array has one entry, as stated, and a timeout of zero returns at once.
    unsafe { WSAPoll(&raw mut entry, 1, 0) };
    entry.revents
}

fn tcp_info(socket: SocketHandle) -> Option<TCP_INFO_v0> {
    let (version, mut written) = (0_u32, 0);
    let mut info = TCP_INFO_v0::default();
    // SAFETY: both buffers have their stated sizes, and without an `OVERLAPPED` the call has
    // finished with them when it returns.
    let rc = unsafe {
        WSAIoctl(
            socket.raw(),
            SIO_TCP_INFO,
            (&raw const version).cast(),
            size_of_val(&version) as u32,
            (&raw mut info).cast(),
            size_of_val(&info) as u32,
            &raw mut written,
            null_mut(),
            None,
        )
    };
    (rc == 0).then_some(info)
}
