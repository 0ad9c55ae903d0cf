//! Sends and receives datagrams in batches, with one system call for each.

use super::udp_sockets::RawSocket;
use crate::udp::datagram::{Datagram, Envelope};
use std::io;
use std::net::{SocketAddr, UdpSocket};
use windows_sys::Win32::Networking::WinSock::{WSAECONNRESET, WSAENETRESET};

/// Maximum datagrams per batch.
pub(crate) const AT_ONCE: usize = 32;
/// The buffer size per datagram in bytes. It exceeds the largest datagram.
const DATAGRAM_MAX: usize = 64 * 1024;

/// The buffers and results of one batch.
pub(crate) struct RecvBatch {
    bytes: Box<[u8]>,
    /// The length and sender of each datagram.
    received: Vec<(usize, SocketAddr)>,
}

impl RecvBatch {
    pub(crate) fn new() -> RecvBatch {
        RecvBatch {
            bytes: vec![0; AT_ONCE * DATAGRAM_MAX].into_boxed_slice(),
            received: Vec::with_capacity(AT_ONCE),
        }
    }

    /// Receives up to [`AT_ONCE`] datagrams and returns their number. If it returns fewer and the
    /// socket is not drained, the socket is reported as readable again.
    ///
    /// # Errors
    /// No datagram was received: `WouldBlock`, or the error of a connected socket.
    pub(crate) fn receive(&mut self, socket: &UdpSocket) -> io::Result<usize> {
        self.received.clear();
        for _ in 0..AT_ONCE {
            let start = self.received.len() * DATAGRAM_MAX;
            match socket.recv_from(&mut self.bytes[start..start + DATAGRAM_MAX]) {
                Ok(datagram) => self.received.push(datagram),
                // On a listener this concerns an earlier reply to one client, not the socket.
                Err(e) if is_icmp_error(&e) && socket.peer_addr().is_err() => {}
                Err(e) if self.received.is_empty() => return Err(e),
                // The next datagram to a closed port causes the error again.
                Err(_) => break,
            }
        }
        match self.received.len() {
            0 => Err(io::ErrorKind::WouldBlock.into()),
            count => Ok(count),
        }
    }

    /// The last received batch, in order.
    pub(crate) fn datagrams(&self) -> impl Iterator<Item = Datagram<'_>> {
        let (rooms, _) = self.bytes.as_chunks::<DATAGRAM_MAX>();
        let received = self.received.iter().zip(rooms);
        received.map(|((length, from), room)| Datagram {
            bytes: &room[..*length],
            from: Some(*from),
            to: None,
        })
    }
}

/// Whether a receive reports "port unreachable" or "time exceeded" for an earlier send.
fn is_icmp_error(e: &io::Error) -> bool {
    matches!(e.raw_os_error(), Some(WSAECONNRESET | WSAENETRESET))
}

/// Sends up to [`AT_ONCE`] datagrams on a connected socket. Returns the number sent, and the error
/// of the next datagram.
pub(crate) fn send(socket: &UdpSocket, datagrams: &[&[u8]]) -> (usize, Option<io::Error>) {
    send_each(datagrams, |bytes| socket.send(bytes))
}

/// Like [`send`], on an unconnected socket that is bound to the reply's source address.
pub(crate) fn send_to(
    socket: &UdpSocket,
    to: SocketAddr,
    datagrams: &[&[u8]],
) -> (usize, Option<io::Error>) {
    send_each(datagrams, |bytes| socket.send_to(bytes, to))
}

pub(crate) fn send_raw(socket: &RawSocket, _: Envelope, _: &[&[u8]]) -> (usize, Option<io::Error>) {
    match *socket {}
}

fn send_each(
    datagrams: &[&[u8]],
    send: impl Fn(&[u8]) -> io::Result<usize>,
) -> (usize, Option<io::Error>) {
    let batch = &datagrams[..datagrams.len().min(AT_ONCE)];
    for (sent, bytes) in batch.iter().enumerate() {
        if let Err(error) = send(bytes) {
            return (sent, Some(error));
        }
    }
    (batch.len(), None)
}
