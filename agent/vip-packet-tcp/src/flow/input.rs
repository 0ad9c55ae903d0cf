//! Checks what arrives for a connection, and passes the valid parts to its engine.
//!
//! The peer's FIN never reaches smoltcp. That would accept it after cutting the segment to the
//! window, ignore window updates in LAST-ACK, and discard unread bytes at the end of TIME-WAIT.

use super::{Fin, Flow};
use crate::Hop;
use crate::budget::LARGEST;
use crate::engine::Output;
use crate::recovery::Action;
use crate::segment::{MIN_MTU, number};
use smoltcp::wire::{TcpControl, TcpRepr};
use std::io::ErrorKind;
use std::sync::atomic::Ordering::Relaxed;

/// Within a batch of packets, an ACK follows this many segments. Fewer ACKs save system calls, but
/// the loss of one then stops the peer for longer.
const SEGMENTS_PER_ACK: u32 = 8;

impl Flow {
    /// The way by which the peer's last valid segment came.
    pub(crate) const fn hop(&self) -> Hop {
        self.hop
    }

    pub(crate) fn receive(&mut self, hop: Hop, segment: &TcpRepr<'_>) {
        if self.ended {
            return;
        }
        let start = self.start_of(segment);
        let expected = self.received + i64::from(self.received_fin());
        if segment.control == TcpControl::Rst {
            // RFC 5961: a peer that really has lost the connection answers the ACK with an exact
            // reset. After its FIN, a peer may use the number of that FIN.
            if start == expected || start == self.received {
                self.abort(ErrorKind::ConnectionReset, false);
            } else {
                self.ack_due |= (expected..=self.limit()).contains(&start);
                self.environment.invalid.fetch_add(1, Relaxed);
            }
            return;
        }
        let Some(ack) = self.valid_ack(segment) else {
            self.environment.invalid.fetch_add(1, Relaxed);
            return self.challenge();
        };

        self.hop = hop;
        self.timers.hear(self.now);
        if ack >= self.acked {
            self.take_ack(ack, segment);
        }
        self.lower_mtu(hop.mtu);
        if segment.segment_len() > 0 {
            self.take_data(start, segment);
        } else if start < expected {
            // This is a keepalive or window probe.
            self.challenge();
        }
    }

    /// Whether the segment has the sequence numbers of this connection, and not only its ports.
    pub(crate) fn recognises(&self, segment: &TcpRepr<'_>) -> bool {
        match segment.control {
            TcpControl::Rst => self.has_valid_start(segment),
            _ => self.valid_ack(segment).is_some(),
        }
    }

    /// The position that the segment acknowledges, if both of its numbers are in range.
    fn valid_ack(&self, segment: &TcpRepr<'_>) -> Option<i64> {
        let ack = number(segment.ack_number?);
        let ack = self.agreement.outgoing.position(ack, self.acked);
        let acks = self.acked - LARGEST as i64..=self.sent_with_fin();
        let is_valid = segment.control != TcpControl::Syn && self.has_valid_start(segment);
        (is_valid && acks.contains(&ack)).then_some(ack)
    }

    fn has_valid_start(&self, segment: &TcpRepr<'_>) -> bool {
        let starts = self.received - self.receive_size as i64..=self.limit().max(self.edge + 1);
        starts.contains(&self.start_of(segment))
    }

    fn start_of(&self, segment: &TcpRepr<'_>) -> i64 {
        let seq = number(segment.seq_number);
        self.agreement.incoming.position(seq, self.received)
    }

    /// The last position that the peer may use. A window probe or a FIN may lie beyond the buffer.
    const fn limit(&self) -> i64 {
        self.read + self.receive_size as i64 + 1
    }

    /// Handles ICMP "fragmentation needed" for the segment that starts at `seq`.
    pub(crate) fn packet_too_big(&mut self, seq: u32, mtu: u16) {
        let position = self.agreement.outgoing.position(seq, self.acked);
        if !self.ended && (self.acked..self.sent).contains(&position) {
            self.lower_mtu(mtu);
        } else {
            self.environment.invalid.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn lower_mtu(&mut self, mtu: u16) {
        if mtu.max(MIN_MTU) < self.mtu {
            self.mtu = mtu.max(MIN_MTU);
            if let Some(engine) = &mut self.engine {
                engine.set_mtu(self.mtu);
            }
            self.act(Action::Rewind);
        }
    }

    fn take_ack(&mut self, ack: i64, segment: &TcpRepr<'_>) {
        if ack > self.written && self.fin == Fin::Sent {
            self.fin = Fin::Acked;
            self.timers.moved = self.now;
        }
        let (ack, window) = (ack.min(self.written), segment.window_len);
        let beyond = self.selectively_acked(ack, segment);
        let progress = ack > self.acked;
        // Peers change the window in duplicate ACKs, so SACK is the better sign.
        let duplicate = !progress
            && ack < self.sent
            && window > 0
            && match self.agreement.options.sack {
                true => beyond > 0,
                false => segment.segment_len() == 0 && window == self.window,
            };
        if self.window == 0 && window > 0 {
            self.timers.probe_at(self.now);
        }
        if progress {
            self.timers.restart();
            (self.timers.moved, self.timers.used) = (self.now, self.now);
        }
        // A new window would restart smoltcp's count of duplicates, and so repeat the repair.
        if !(duplicate && self.recovery.is_active() && self.window > 0) {
            (self.acked, self.window) = (ack, window);
            if let Some(engine) = &mut self.engine {
                engine.acknowledge(ack, window);
            }
        }
        let action = if progress {
            let gap = beyond > 0 || !self.agreement.options.sack;
            self.recovery.progress(self.flight(), gap, self.now)
        } else if duplicate {
            self.recovery.duplicate(self.flight(), beyond, self.now)
        } else {
            Action::Nothing
        };
        self.act(action);
    }

    /// The number of bytes beyond `ack` that the segment reports as received.
    fn selectively_acked(&self, ack: i64, segment: &TcpRepr<'_>) -> i64 {
        let position = |seq| self.agreement.outgoing.position(seq, ack);
        let ranges = segment.sack_ranges.iter().flatten();
        ranges
            .map(|&(from, to)| (position(from), position(to)))
            .filter(|&(from, to)| ack < from && from < to && to <= self.sent_with_fin())
            .map(|(from, to)| to - from)
            .sum()
    }

    fn take_data(&mut self, start: i64, segment: &TcpRepr<'_>) {
        let end = start + segment.payload.len() as i64;
        if self.orphan && end > self.received && !segment.payload.is_empty() && !self.received_fin()
        {
            return self.abort(ErrorKind::ConnectionAborted, true);
        }
        self.ack_due = true;
        let mut from = start.max(self.received);
        if from < end && !self.received_fin() {
            // The window of a new socket is too large, so it relies on this limit.
            let limit = self.engine().sizes().receive as i64 + self.read;
            let to = end.min(limit).min(self.peer_fin.unwrap_or(i64::MAX));
            if from < to {
                let payload = &segment.payload[(from - start) as usize..(to - start) as usize];
                self.furthest = self.furthest.max(to);
                for part in payload.chunks(self.hop.mtu.max(MIN_MTU).into()) {
                    let engine = self.engine();
                    let answer = engine.receive(from, part);
                    self.received = engine.received();
                    from += part.len() as i64;
                    self.unacked_segments += 1;
                    if let Some(answer) = answer {
                        self.answer_out_of_order(answer);
                    }
                }
            }
        }
        if segment.control == TcpControl::Fin && end >= self.furthest {
            self.peer_fin.get_or_insert(end);
            self.ack_due = true;
        }
        if self.unacked_segments >= SEGMENTS_PER_ACK {
            self.transmit();
            self.send_due_ack();
        }
    }

    /// Answers a segment that lies beyond a gap or fills one. With SACK, one ACK can report many
    /// segments, so it may wait for [`SEGMENTS_PER_ACK`] or for the end of the batch.
    fn answer_out_of_order(&mut self, answer: Output) {
        let block = self.engine().reported_block();
        let may_wait = block.is_some_and(|block| self.sack.note(block, self.received));
        self.advertise(answer.window);
        self.ack_due = true;
        if !may_wait {
            self.send_ack();
        }
    }
}
