//! Queries the state of a TCP connection, whether the kernel or packet mode implements it.

use crate::platform::handle::{AsSocket, SocketHandle};
use crate::platform::{sockets as sys, tcp_state};
use ha_vip_packet_tcp::SendQueue;
use std::time::Duration;

/// Refers to a connection without borrowing it, so that timer checks can query the connections of
/// a session whose task owns them. A kernel socket must be open whenever its handle is used.
#[derive(Clone, Debug)]
pub(crate) enum StreamHandle {
    Kernel(SocketHandle),
    Packet(ha_vip_packet_tcp::Handle),
}

impl StreamHandle {
    pub(crate) fn of_socket(socket: &impl AsSocket) -> StreamHandle {
        StreamHandle::Kernel(SocketHandle::of(socket))
    }

    /// For a Windows socket, only a length of zero is exact.
    pub(crate) fn send_queue(&self) -> SendQueue {
        match self {
            StreamHandle::Kernel(socket) => tcp_state::send_queue(*socket),
            StreamHandle::Packet(connection) => connection.send_queue(),
        }
    }

    /// Whether the send queue can look empty although it is not, until a FIN is sent.
    pub(crate) fn hides_queued_bytes(&self) -> bool {
        tcp_state::HIDES_QUEUED_BYTES && matches!(self, StreamHandle::Kernel(_))
    }

    /// The length of the send queue. A queued FIN counts as one byte.
    pub(crate) fn unacknowledged(&self) -> u32 {
        match self {
            StreamHandle::Kernel(socket) => tcp_state::unacknowledged(*socket),
            StreamHandle::Packet(connection) => connection.unacknowledged(),
        }
    }

    /// The length of the receive queue.
    pub(crate) fn unread(&self) -> u32 {
        match self {
            StreamHandle::Kernel(socket) => tcp_state::unread(*socket),
            StreamHandle::Packet(connection) => connection.unread(),
        }
    }

    /// Ensures that the window does not close while only a few bytes are [unread](Self::unread).
    pub(crate) fn make_room_to_receive(&self) {
        if let StreamHandle::Kernel(socket) = self {
            tcp_state::make_room_to_receive(*socket);
        }
    }

    /// Whether everything that the peer will ever send has been received.
    pub(crate) fn peer_is_done(&self) -> bool {
        match self {
            StreamHandle::Kernel(socket) => tcp_state::peer_is_done(*socket),
            StreamHandle::Packet(connection) => connection.peer_is_done(),
        }
    }

    /// How long the peer has left data or window probes unanswered. `None`: nothing is outstanding.
    pub(crate) fn silent_for(&self) -> Option<Duration> {
        match self {
            StreamHandle::Kernel(socket) => tcp_state::silent_for(*socket),
            StreamHandle::Packet(connection) => connection.silent_for(),
        }
    }

    /// The time since the peer's last packet, if the kernel reports it.
    pub(crate) fn heard_ago(&self) -> Option<Duration> {
        match self {
            StreamHandle::Kernel(socket) => tcp_state::heard_ago(*socket),
            StreamHandle::Packet(_) => None,
        }
    }

    /// Enables keepalive probes after an idle time of `every`. Zero has no effect.
    pub(crate) fn keep_alive(&self, every: Duration) {
        match self {
            StreamHandle::Kernel(socket) => sys::keep_alive(*socket, every),
            StreamHandle::Packet(connection) => connection.keep_alive(every),
        }
    }
}

/// Whether the queue has bytes that can still arrive.
pub(crate) const fn is_draining(queue: SendQueue) -> bool {
    queue.bytes > 0 && !queue.closed
}
