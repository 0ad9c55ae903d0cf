//! Sends a connection's segments: those of its engine, translated, and those without data.

use super::{Fin, Flow};
use crate::engine::Output;
use crate::handshake::WINDOW_SHIFT;
use crate::recovery::Action;
use crate::segment::IP_HEADER;
use smoltcp::wire::{TcpControl, TcpPacket, TcpSeqNumber};
use std::sync::atomic::Ordering::Relaxed;

/// Bytes of the receive buffer that are not advertised. smoltcp rounds its scaled window down, and
/// would then drop the last bytes that an earlier window allowed.
pub(super) const WINDOW_RESERVE: i64 = 1 << WINDOW_SHIFT;

impl Flow {
    /// Sends everything that the engine has ready.
    pub(super) fn transmit(&mut self) {
        loop {
            // Without this, smoltcp fills each fraction of its congestion window with a segment.
            let only_full = self.written - self.sent >= self.flight().mss;
            match self.engine.as_mut().and_then(|e| e.transmit(only_full)) {
                Some(output) => self.send_output(output),
                None => return,
            }
        }
    }

    pub(super) fn act(&mut self, action: Action) {
        let flight = self.flight();
        let can_send = self.window > 0 && self.written > self.acked;
        let Some(engine) = self.engine.as_mut().filter(|_| can_send) else {
            return;
        };
        match action {
            Action::Nothing => return,
            Action::Duplicate => engine.repeat_ack(),
            Action::Repair => engine.provoke(),
            Action::Rewind => {
                engine.rewind();
                self.recovery.rewound(flight, false, self.now);
            }
        }
        self.transmit();
    }

    fn send_output(&mut self, output: Output) {
        if output.len == 0 {
            self.advertise(output.window);
            return self.send_ack();
        }
        if self.window == 0 {
            // The timers send window probes that do not add to the bytes in flight.
            return;
        }
        let end = output.position + output.len as i64;
        self.note_data(output.position, end);
        let fin = end == self.written && self.fin != Fin::Unwanted;
        if fin {
            self.note_fin();
        }
        self.advertise(output.window);
        let seq = self.agreement.outgoing.seq(output.position);
        // A segment with data has no room for a SACK.
        let has_gap = self.furthest > self.received;
        let owes_sack = self.ack_due && has_gap && self.agreement.options.sack;
        let (ack, window) = self.acknowledgement();
        self.ack_due = owes_sack;
        let Some(engine) = &mut self.engine else {
            return;
        };
        let packet = engine.packet();
        let mut tcp = TcpPacket::new_unchecked(&mut packet[IP_HEADER..]);
        tcp.set_seq_number(TcpSeqNumber(seq as i32));
        tcp.set_ack_number(TcpSeqNumber(ack as i32));
        tcp.set_window_len(window);
        tcp.set_fin(fin);
        self.agreement.key.seal(packet);
        self.environment.wire.send(self.hop, packet);
    }

    fn note_data(&mut self, start: i64, end: i64) {
        if start < self.sent {
            self.environment.retransmissions.fetch_add(1, Relaxed);
            if self.timers.engine.take_if(|due| *due <= self.now).is_some() {
                self.recovery.rewound(self.flight(), true, self.now);
            }
        }
        if end > self.sent {
            self.recovery.sending(self.flight(), end, self.now);
            self.sent = end;
            self.timers.moved = self.now;
        }
    }

    fn note_fin(&mut self) {
        if self.fin == Fin::Queued {
            (self.fin, self.closed_first) = (Fin::Sent, !self.received_fin());
        }
    }

    pub(super) fn send_fin(&mut self) {
        self.note_fin();
        self.send_empty(TcpControl::Fin, self.written);
    }

    pub(super) fn send_ack(&mut self) {
        self.send_empty(TcpControl::None, self.acceptable_position());
    }

    pub(super) fn send_due_ack(&mut self) {
        if self.ack_due && !self.ended {
            self.send_ack();
        }
    }

    /// Sends an old sequence number, which the peer has to answer with its window.
    pub(super) fn send_probe(&mut self) {
        self.send_empty(TcpControl::None, self.acked_with_fin() - 1);
    }

    /// A peer accepts a reset only at the exact position that it expects, which is most likely one
    /// of the two ends of the bytes in flight. This node may be gone before it can be asked again.
    pub(super) fn send_reset(&mut self) {
        self.send_empty(TcpControl::Rst, self.sent_with_fin());
        if self.acked_with_fin() < self.sent_with_fin() {
            self.send_empty(TcpControl::Rst, self.acked_with_fin());
        }
    }

    fn send_empty(&mut self, control: TcpControl, position: i64) {
        let (key, seq) = (self.agreement.key, self.agreement.outgoing.seq(position));
        let (ack, window) = self.acknowledgement();
        let mut segment = key.segment(control, seq, Some(ack), window);
        if control != TcpControl::Rst {
            segment.sack_ranges = self.sack.ranges(self.received, self.agreement.incoming);
        }
        let packet = key.packet(&segment);
        self.environment.wire.send(self.hop, &packet);
    }

    /// Sets the window from the free bytes in the receive buffer.
    pub(super) fn advertise(&mut self, free: usize) {
        let most = i64::from(u16::MAX) << self.window_shift();
        self.edge = self.received + (free as i64 - WINDOW_RESERVE).min(most);
    }

    /// The acknowledgement number and window field of a segment that is about to be sent.
    fn acknowledgement(&mut self) -> (u32, u16) {
        (self.ack_due, self.unacked_segments, self.needs_flush) = (false, 0, true);
        let position = self.received + i64::from(self.received_fin());
        let window = (self.edge - self.received).max(0) >> self.window_shift();
        (self.agreement.incoming.seq(position), window as u16)
    }

    fn window_shift(&self) -> u8 {
        self.agreement.options.scale.map_or(0, |_| WINDOW_SHIFT)
    }

    /// The position for a segment without data. smoltcp's own lies before the peer's window after
    /// a timeout, and beyond it after the window has shrunk. The peer would ignore the ACK.
    fn acceptable_position(&self) -> i64 {
        let window = i64::from(self.window) << self.agreement.options.scale.unwrap_or(0);
        self.sent_with_fin().min(self.acked_with_fin() + window)
    }

    pub(super) fn sent_with_fin(&self) -> i64 {
        self.sent + i64::from(matches!(self.fin, Fin::Sent | Fin::Acked))
    }

    fn acked_with_fin(&self) -> i64 {
        self.acked + i64::from(self.fin == Fin::Acked)
    }
}
