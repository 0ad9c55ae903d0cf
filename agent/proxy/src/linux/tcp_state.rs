//! Reads the kernel's state of a TCP connection: queue lengths, progress and how it ended.
//!
//! The caller keeps each socket open for the duration of the call.

use super::handle::SocketHandle;
use super::sockets::set_int;
use ha_vip_packet_tcp::SendQueue;
use std::time::Duration;

// Values of `tcpi_state`, from `include/net/tcp_states.h`.
const FIN_WAIT1: u8 = 4;
const CLOSE: u8 = 7;
const CLOSE_WAIT: u8 = 8;
const LAST_ACK: u8 = 9;
const CLOSING: u8 = 11;

/// Whether every EOF needs [`received_fin`], and not only one that follows a failed write.
pub(crate) const VERIFY_EVERY_EOF: bool = false;
/// Whether the send queue of an open connection can look empty although it is not.
pub(crate) const HIDES_QUEUED_BYTES: bool = false;

pub(crate) fn send_queue(socket: SocketHandle) -> SendQueue {
    // The state is read first: once it says CLOSE, the length cannot change.
    let info = tcp_info(socket);
    let state = info.map_or(CLOSE, |i| i.tcpi_state);
    let fin = matches!(state, FIN_WAIT1 | LAST_ACK | CLOSING);
    SendQueue {
        bytes: unacknowledged(socket).saturating_sub(fin.into()),
        closed: state == CLOSE,
        moved_ago: info.map_or(u32::MAX, |i| {
            i.tcpi_last_data_sent.max(i.tcpi_last_ack_recv)
        }),
    }
}

/// The length of the send queue, in one system call. A queued FIN counts as one byte.
pub(crate) fn unacknowledged(socket: SocketHandle) -> u32 {
    let mut bytes: libc::c_int = 0;
    // SAFETY: the request writes one int. On failure it writes nothing.
    unsafe { libc::ioctl(socket.raw(), libc::TIOCOUTQ, &raw mut bytes) };
    bytes.unsigned_abs()
}

/// The length of the receive queue.
pub(crate) fn unread(socket: SocketHandle) -> u32 {
    rustix::io::ioctl_fionread(socket.fd()).map_or(0, |bytes| bytes as u32)
}

/// Makes room for at least one more full segment, so that [`unread`] shows a peer that has more
/// to send. A segment that is only partly read keeps all its memory, and can close the window.
pub(crate) fn make_room_to_receive(socket: SocketHandle) {
    /// The kernel doubles this. It is within the default of `net.core.rmem_max`.
    const BYTES: usize = 192 << 10;
    let fd = socket.fd();
    let socket = socket2::SockRef::from(&fd);
    if socket.recv_buffer_size().is_ok_and(|size| size < 2 * BYTES) {
        // After a failure, the idle timeout still ends the session.
        let _ = socket.set_recv_buffer_size(BYTES);
    }
}

/// Whether the kernel has received everything that the peer will ever send.
pub(crate) fn peer_is_done(socket: SocketHandle) -> bool {
    tcp_info(socket).is_none_or(|i| matches!(i.tcpi_state, CLOSE | CLOSE_WAIT | LAST_ACK | CLOSING))
}

/// How long the peer has left data or window probes unanswered. `None`: nothing is outstanding.
/// Zero: the peer answers, but its window is closed.
///
/// `TCP_USER_TIMEOUT` cannot replace this check: it also ends a connection whose peer is alive and
/// keeps its window closed, as a printer without paper does.
pub(crate) fn silent_for(socket: SocketHandle) -> Option<Duration> {
    let info = tcp_info(socket)?;
    // Window probes are up to two minutes apart, so the last answer of a live peer can be that
    // old. One outstanding probe may just be in flight.
    if info.tcpi_unacked > 0 || info.tcpi_probes > 1 {
        return Some(Duration::from_millis(info.tcpi_last_ack_recv.max(1).into()));
    }
    (unacknowledged(socket) > 0).then_some(Duration::ZERO)
}

/// The time since the peer's last data or acknowledgement.
pub(crate) fn heard_ago(socket: SocketHandle) -> Option<Duration> {
    let info = tcp_info(socket)?;
    let ago = info.tcpi_last_ack_recv.min(info.tcpi_last_data_recv);
    Some(Duration::from_millis(ago.into()))
}

/// After a read has returned 0: whether the peer really sent a FIN.
///
/// The kernel reports a reset once. If a write has consumed that error, the next read returns 0
/// as it does after a FIN. The `TCP_INQ` hint (Linux 4.18) is non-zero only after a FIN. Without
/// the hint, only a connection that is still open counts as having received one.
pub(crate) fn received_fin(socket: SocketHandle) -> bool {
    let open = tcp_info(socket).is_some_and(|i| i.tcpi_state != CLOSE);
    open || inq_hint(socket).is_some_and(|hint| hint > 0)
}

fn inq_hint(socket: SocketHandle) -> Option<libc::c_int> {
    // A kernel without the option returns no hint below.
    let _ = set_int(&socket.fd(), libc::IPPROTO_TCP, libc::TCP_INQ, 1);
    let mut control = [0_u64; 8];
    // SAFETY: all zeros are a valid `msghdr`. `control` is aligned for `cmsghdr` and outlives the
    // call, and a message of type `TCP_CM_INQ` holds one int.
    unsafe {
        let mut message: libc::msghdr = std::mem::zeroed();
        message.msg_control = control.as_mut_ptr().cast();
        message.msg_controllen = size_of_val(&control) as _;
        if libc::recvmsg(socket.raw(), &raw mut message, libc::MSG_DONTWAIT) != 0 {
            return None;
        }
        let header = libc::CMSG_FIRSTHDR(&raw const message);
        if header.is_null() || (*header).cmsg_type != libc::TCP_CM_INQ {
            return None;
        }
        Some(
            libc::CMSG_DATA(header)
                .cast::<libc::c_int>()
                .read_unaligned(),
        )
    }
}

fn tcp_info(socket: SocketHandle) -> Option<libc::tcp_info> {
    // SAFETY: all zeros are a valid value of this struct of integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut len = size_of::<libc::tcp_info>() as libc::socklen_t;
    // SAFETY: `info` and `len` are valid for writing, and `len` is the size of `info`.
    let rc = unsafe {
        libc::getsockopt(
            socket.raw(),
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut len,
        )
    };
    (rc == 0).then_some(info)
}
