//! Forwards SYNs from the old VIP owner to the new one in a handover. Does no I/O.
//!
//! No node answers for about 30 ms of a handover, and a client retransmits a lost SYN only after 1
//! s. The old owner therefore buffers the SYNs that still reach it and forwards them to the node
//! that announces the address:
//!
//! ```text
//!  released          announcement               500 ms                  1 s
//!  |--- buffering ---|--- buffer flushed, later SYNs forwarded directly -|
//!  |--- buffering, no announcement -------------| buffer discarded; later SYNs forwarded
//!                                                 directly after an announcement
//! ```
//!
//! A node that is finishing its connections forwards for as long as it does. It forwards no SYN
//! that it has answered itself, because a second SYN-ACK would break that connection.
//!
//! Forwarding stops when this node owns the VIP again or shuts down. Once 512 frames are buffered,
//! new ones are dropped, so a flood cannot evict the clients that have waited longest. A client
//! whose SYN is dropped retransmits as usual.
//!
//! This cannot cause a split brain, because:
//! 1. the node sends no replies, only the client's own packet with new MAC addresses, like a
//!    router;
//! 2. packets whose source is a VIP are not buffered;
//! 3. the receiver's fence drops the packet unless the receiver has a lease;
//! 4. the Ethernet source is this node's own MAC address, so no switch learns a wrong port.
//!
//! Frames cannot loop: none is sent back to its sender, and a handover forwards at most 4096 frames
//! for each second. Nothing is buffered if the lease had already expired.

use crate::frames::Mac;
use crate::tcp::{Syn, forwarded};
use ha_core::control::carry_over::MisdirectedClients;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

/// The TTL of a segment that the VIP owner passes to a former owner. No segment with this TTL or a
/// lower one is passed on, so none can circulate. With 1, a former owner whose system routes packets
/// would send the client an ICMP error.
pub const PASSED_TTL: u8 = 2;
/// How long after the release a frame may wait for an announcement.
const BUFFER_TIME: Duration = Duration::from_millis(500);
/// How long after the release frames are forwarded.
const FORWARD_TIME: Duration = Duration::from_secs(1);
pub const MAX_BUFFERED: usize = 512;
/// Leaves room for SYNs to the machine's own addresses.
pub const MAX_ANSWERED: usize = 4 * MAX_BUFFERED;
const MAX_FORWARDED: usize = 4096;
/// Retry delay when the interface's transmit queue is full.
const QUEUE_FULL: Duration = Duration::from_millis(1);

/// What became of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SendOutcome {
    Sent,
    QueueFull,
    Dropped,
}

/// The SYNs of one handover. Times count from boot.
#[derive(Debug, Default)]
pub struct SynForwarder {
    released: Duration,
    /// Each with its interface and its frame.
    buffered: Vec<(u32, Syn, Vec<u8>)>,
    /// The sender and the sequence number of each SYN that this node has answered.
    answered: BTreeSet<(IpAddr, u32)>,
    owners: BTreeMap<IpAddr, Mac>,
    pub received: usize,
    pub forwarded: usize,
    /// Set by the caller while the node is finishing its connections.
    pub is_finishing: bool,
    /// The clients that sent a SYN although their VIP had a new owner.
    pub misdirected: MisdirectedClients,
}

impl SynForwarder {
    pub fn new(released: Duration) -> SynForwarder {
        SynForwarder {
            released,
            ..SynForwarder::default()
        }
    }

    pub fn is_over(&self, now: Duration) -> bool {
        now >= self.released + FORWARD_TIME && !self.is_finishing
    }

    /// Whether SYNs still wait for an announcement.
    pub fn is_buffering(&self, now: Duration) -> bool {
        now < self.released + BUFFER_TIME
    }

    /// How long the caller may wait before it calls [`SynForwarder::forward`] again.
    pub fn timeout(&self, now: Duration) -> Duration {
        if self
            .buffered
            .iter()
            .any(|(_, syn, _)| self.owners.contains_key(&syn.to))
        {
            return QUEUE_FULL;
        }
        // The answered SYNs must be forgotten before their retransmissions arrive.
        if self.is_buffering(now) {
            return self.released + BUFFER_TIME - now;
        }
        if self.is_finishing {
            return FORWARD_TIME;
        }
        (self.released + FORWARD_TIME).saturating_sub(now)
    }

    /// Records that another machine has announced a VIP.
    pub fn claimed(&mut self, vip: IpAddr, mac: Mac, now: Duration) {
        self.expire(now);
        // Multicast and all-zero MAC addresses do not identify a host.
        if mac[0] & 1 == 0 && mac != [0; 6] {
            self.owners.insert(vip, mac);
        }
    }

    /// Buffers a SYN that is for a VIP on this interface, and not from a VIP.
    pub fn add(&mut self, interface: u32, syn: Syn, frame: &[u8], now: Duration) {
        self.expire(now);
        self.received += 1;
        if self.answered.contains(&(syn.from, syn.sequence)) {
            return;
        }
        // A SYN from the owner itself says nothing about the network.
        if self
            .owners
            .get(&syn.to)
            .is_some_and(|owner| *owner != syn.from_mac)
        {
            self.misdirected.record(now.into(), syn.from);
        }
        if self.buffered.len() < MAX_BUFFERED {
            self.buffered.push((interface, syn, frame.to_vec()));
        }
    }

    /// Records that this node has answered a SYN, before or after [`SynForwarder::add`] gets it.
    pub fn note_answered(&mut self, from: IpAddr, sequence: u32) {
        if self.answered.len() < MAX_ANSWERED {
            self.answered.insert((from, sequence));
            self.buffered
                .retain(|(_, syn, _)| (syn.from, syn.sequence) != (from, sequence));
        }
    }

    fn expire(&mut self, now: Duration) {
        if !self.is_buffering(now) {
            self.buffered
                .retain(|(_, syn, _)| self.owners.contains_key(&syn.to));
        }
    }

    /// Sends the SYNs whose VIP has a new owner.
    pub fn forward(&mut self, now: Duration, mut send: impl FnMut(u32, &[u8]) -> SendOutcome) {
        // A later copy is a retransmission, which shows that its client got no answer.
        if !self.is_buffering(now) {
            self.answered.clear();
        }
        if self.is_over(now) || self.owners.is_empty() {
            return;
        }
        let limit = MAX_FORWARDED * (now.saturating_sub(self.released).as_secs() as usize + 1);
        self.buffered.retain(|(interface, syn, frame)| {
            let Some(mac) = self.owners.get(&syn.to) else {
                return true;
            };
            let may_send = *mac != syn.from_mac && self.forwarded < limit;
            let frame = forwarded(frame, *mac).filter(|_| may_send);
            let outcome = frame.map_or(SendOutcome::Dropped, |frame| send(*interface, &frame));
            self.forwarded += usize::from(outcome == SendOutcome::Sent);
            outcome == SendOutcome::QueueFull
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answered_syn_is_not_buffered_in_either_order() {
        let from = IpAddr::from([10, 0, 0, 3]);
        let syn = |sequence| Syn {
            from,
            to: IpAddr::from([10, 0, 0, 100]),
            from_mac: [2; 6],
            sequence,
        };
        let mut syns = SynForwarder::default();
        syns.note_answered(from, 1);
        for sequence in 1..=3 {
            syns.add(0, syn(sequence), &[], Duration::ZERO);
        }
        syns.note_answered(from, 2);
        syns.note_answered(IpAddr::from([10, 0, 0, 4]), 3);
        assert_eq!(syns.buffered, [(0, syn(3), vec![])]);

        syns.is_finishing = true;
        let woken = syns.timeout(Duration::ZERO);
        assert!(
            woken < Duration::from_secs(1),
            "a client retransmits after 1 s"
        );
        syns.forward(woken, |_, _| SendOutcome::Sent);
        syns.add(0, syn(1), &[], woken);
        assert_eq!(syns.buffered, [(0, syn(1), vec![])], "a retransmission");
    }
}
