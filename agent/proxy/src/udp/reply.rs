//! Sends replies to UDP clients from the address and port that they used. Nothing is sent without
//! the lease.

use super::datagram::Envelope;
use crate::platform::datagrams;
use crate::platform::udp_sockets::{self, RawSocket};
use crate::worker::Worker;
use ha_vip_packet::Hop;
use std::io;
use std::net::UdpSocket;
use std::sync::Weak;

/// A worker's raw sockets for replies to intercepted flows.
pub(super) struct ReplySockets {
    v4: Option<RawSocket>,
    /// Also `None` if this machine has no IPv6.
    v6: Option<RawSocket>,
}

/// What carries a flow's replies.
#[derive(Clone, Debug)]
pub(crate) enum ReplyPath {
    /// The worker's raw socket.
    Raw,
    /// The listener that received the flow, while it is open.
    Listener(Weak<UdpSocket>),
    /// In packet mode: the neighbour from which the latest datagram came.
    Packet(Hop),
}

/// The lease has ended, so sending stopped.
#[derive(Debug)]
pub(super) struct LeaseExpired;

impl ReplySockets {
    /// Opens no socket unless traffic is intercepted.
    ///
    /// # Errors
    /// The IPv4 socket cannot be opened, usually for lack of `CAP_NET_RAW`.
    pub(super) fn open(intercepts: bool) -> io::Result<ReplySockets> {
        let one = |v4| intercepts.then(|| udp_sockets::raw_socket(v4)).transpose();
        Ok(ReplySockets {
            v4: one(true)?,
            v6: one(false).ok().flatten(),
        })
    }

    /// Sends the datagrams. Those that fail are dropped and counted.
    pub(super) fn answer(
        &self,
        worker: &Worker,
        reply_path: &ReplyPath,
        envelope: Envelope,
        datagrams: &[&[u8]],
    ) -> Result<(), LeaseExpired> {
        let mut rest = datagrams;
        while !rest.is_empty() {
            // Check right before each call, so that a worker that was paused in between sends no
            // more.
            if !worker.has_lease() {
                return Err(LeaseExpired);
            }
            let (sent, error) = self.send(worker, reply_path, envelope, rest);
            rest = &rest[sent..];
            match error.map(|e| e.kind()) {
                None | Some(io::ErrorKind::Interrupted) => {}
                // The buffer is full, or the datagram is too long, unroutable or fenced. Try the
                // next.
                Some(_) => {
                    rest = rest.get(1..).unwrap_or_default();
                    worker.shared().stats().count_dropped(1);
                }
            }
        }
        Ok(())
    }

    fn send(
        &self,
        worker: &Worker,
        reply_path: &ReplyPath,
        envelope: Envelope,
        datagrams: &[&[u8]],
    ) -> (usize, Option<io::Error>) {
        let closed = || (0, Some(io::ErrorKind::NotConnected.into()));
        match reply_path {
            ReplyPath::Listener(socket) => match socket.upgrade() {
                Some(socket) => datagrams::send_to(&socket, envelope.to, datagrams),
                None => closed(),
            },
            ReplyPath::Packet(hop) => match (worker.shared().packets(), datagrams.first()) {
                (Some(clients), Some(bytes)) => {
                    let error = clients
                        .send_datagram(envelope.from, envelope.to, *hop, bytes)
                        .err();
                    (usize::from(error.is_none()), error)
                }
                _ => closed(),
            },
            ReplyPath::Raw => {
                let v4 = envelope.from.is_ipv4();
                match if v4 { &self.v4 } else { &self.v6 } {
                    Some(socket) => datagrams::send_raw(socket, envelope, datagrams),
                    None => closed(),
                }
            }
        }
    }
}
