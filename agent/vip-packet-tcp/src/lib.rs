//! TCP in user space: the server side of IPv4 connections, for packet mode.
//!
//! The crate makes no system calls and has no thread or clock of its own. One thread feeds a
//! [`Stack`] with packets and runs its timers. Any thread may use a [`Connection`].
//!
//! smoltcp moves the data: it segments, reassembles, retransmits and controls congestion. Its
//! sockets have buffers of a fixed size, so a connection has a socket only while data is moving,
//! and this crate handles the segments that need no buffer: SYN, FIN, reset and probes.

mod budget;
mod connection;
mod engine;
mod environment;
mod flow;
mod handshake;
mod recovery;
mod sack;
mod segment;
mod shared;
mod stack;
#[cfg(test)]
mod tests;

pub use connection::{Connection, Handle, SendQueue};
pub use smoltcp::wire;
pub use stack::Stack;

use std::sync::Arc;
use std::time::Duration;

/// The neighbour through which a peer is reached. The stack only stores it and hands it back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Hop {
    /// The caller's number for the adapter.
    pub adapter: u16,
    /// The MAC address of the peer or its router.
    pub mac: [u8; 6],
    /// The adapter's MTU: the largest IP packet, in bytes.
    pub mtu: u16,
}

/// Sends the stack's packets. Every thread that uses the stack calls it, possibly while a
/// connection is locked, so it must not call back into the stack.
pub trait Wire: Send + Sync {
    /// Sends, queues or drops one whole IPv4 packet with valid checksums.
    fn send(&self, hop: Hop, packet: &[u8]);
    /// Sends what [`Wire::send`] has queued. [`Stack::receive`] leaves this to [`Stack::poll`].
    /// ACKs without data may leave after the call has returned.
    fn flush(&self);
    /// Asks for a call of [`Stack::poll`] earlier than its last result did.
    fn wake(&self);
}

/// A monotonic clock with any origin.
pub type Clock = Arc<dyn Fn() -> Duration + Send + Sync>;

/// The limits and inputs of a [`Stack`].
#[derive(Clone)]
pub struct Settings {
    /// The only source of time.
    pub clock: Clock,
    /// Random bytes that make initial sequence numbers unpredictable.
    pub secret: [u8; 16],
    /// The most connections, including those that are closing.
    pub max_connections: usize,
    /// The most connections that wait for [`Stack::accept`].
    pub backlog: usize,
    /// The memory in bytes that all connections share for buffers above their guaranteed minimum.
    pub buffer_budget: usize,
}

impl Settings {
    /// The default limits.
    pub fn new(clock: Clock, secret: [u8; 16]) -> Self {
        Self {
            clock,
            secret,
            max_connections: 65_536,
            backlog: 4096,
            buffer_budget: 64 << 20,
        }
    }
}

/// Gauges and totals of a [`Stack`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// Current connections, including those that are closing.
    pub connections: u64,
    /// Bytes of [`Settings::buffer_budget`] in use.
    pub buffer_bytes: u64,
    /// Completed handshakes.
    pub accepted: u64,
    /// Handshakes that were turned away at a limit.
    pub refused: u64,
    /// SYNs that were answered with a cookie, because too many connections were half open.
    pub syn_cookies: u64,
    /// Segments that were sent again.
    pub retransmissions: u64,
    /// Packets that were malformed or did not match the sequence numbers of their connection.
    pub invalid: u64,
    /// Connections that were reset because the TCP library panicked.
    pub panics: u64,
}
