//! The state of one established connection, and what the application does with it.
//!
//! Positions count the data bytes of one direction from 0, and do not include the FIN.

mod input;
mod output;
mod timers;

use crate::budget::{self, SMALLEST, Sizes};
use crate::engine::{Engine, Start};
use crate::environment::Environment;
use crate::handshake::Agreement;
use crate::recovery::{Flight, Recovery};
use crate::sack::Sack;
use crate::segment::{HEADERS, MIN_MTU};
use crate::{Hop, SendQueue};
use std::io::{self, ErrorKind, IoSlice};
use std::sync::Arc;
use std::time::Duration;

/// The progress of this side's FIN.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fin {
    Unwanted,
    Queued,
    Sent,
    Acked,
}

/// What dropping the connection does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnClose {
    Reset,
    Fin,
    Silence,
}

pub(crate) struct Flow {
    environment: Arc<Environment>,
    agreement: Agreement,
    hop: Hop,
    mtu: u16,
    /// Absent while no data is queued or moving.
    engine: Option<Box<Engine>>,
    recovery: Recovery,
    timers: timers::Timers,
    /// The time of the current operation.
    now: Duration,

    acked: i64,
    sent: i64,
    written: i64,
    /// The peer's window, not yet scaled.
    window: u16,
    fin: Fin,

    read: i64,
    received: i64,
    /// The end of the furthest bytes received, which lies beyond `received` if there is a gap.
    furthest: i64,
    sack: Sack,
    /// The end of the window that was last advertised.
    edge: i64,
    /// Where the peer's FIN is. It counts only when all bytes before it have arrived.
    peer_fin: Option<i64>,
    /// The size of the receive buffer. It outlasts the engine, as the peer knows the window.
    receive_size: usize,
    /// `read` when the engine was created.
    read_at_start: i64,
    /// Segments received since the last ACK.
    unacked_segments: u32,
    ack_due: bool,

    /// Whether this side was the first to send a FIN, and so has to stay in TIME-WAIT.
    closed_first: bool,
    /// The application has dropped the connection.
    orphan: bool,
    /// Nothing is sent or received any more.
    ended: bool,
    error: Option<ErrorKind>,
    pub(crate) on_close: OnClose,
    /// Packets were sent since the caller last cleared this.
    pub(crate) needs_flush: bool,
}

impl Flow {
    pub(crate) fn new(
        environment: Arc<Environment>,
        agreement: Agreement,
        hop: Hop,
        round_trip: Option<Duration>,
        now: Duration,
    ) -> Self {
        Self {
            environment,
            agreement,
            hop,
            mtu: hop.mtu.max(MIN_MTU),
            engine: None,
            recovery: Recovery::new(round_trip),
            timers: timers::Timers::new(now),
            now,
            acked: 0,
            sent: 0,
            written: 0,
            window: 0,
            fin: Fin::Unwanted,
            read: 0,
            received: 0,
            furthest: 0,
            sack: Sack::default(),
            edge: SMALLEST as i64 - output::WINDOW_RESERVE,
            peer_fin: None,
            receive_size: SMALLEST,
            read_at_start: 0,
            unacked_segments: 0,
            ack_due: false,
            closed_first: false,
            orphan: false,
            ended: false,
            error: None,
            on_close: OnClose::Reset,
            needs_flush: false,
        }
    }

    /// Begins an operation at the time `now`.
    pub(crate) fn advance(&mut self, now: Duration) {
        // Another thread may have read the clock later and taken the lock earlier.
        self.now = self.now.max(now);
        // smoltcp's window probes can be empty, which no peer answers, so its timers rest here.
        let paused = self.is_blocked();
        if let Some(engine) = &mut self.engine {
            engine.advance(self.now, paused);
        }
    }

    pub(crate) fn read(&mut self, room: &mut [u8], consume: bool) -> io::Result<usize> {
        let unread = self.unread() > 0;
        match &mut self.engine {
            Some(engine) if unread && consume => {
                let len = engine.read(room);
                self.read += len as i64;
                self.timers.used = self.now;
                Ok(len)
            }
            Some(engine) if unread => Ok(engine.peek(room)),
            // Bytes that were discarded must not be followed by a clean end.
            _ if self.peer_fin == Some(self.read) => Ok(0),
            _ if self.ended || self.orphan => {
                Err(self.error.unwrap_or(ErrorKind::ConnectionAborted).into())
            }
            _ => Err(ErrorKind::WouldBlock.into()),
        }
    }

    pub(crate) fn write(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        if self.ended || self.fin != Fin::Unwanted {
            return Err(self.error.unwrap_or(ErrorKind::BrokenPipe).into());
        }
        if slices.iter().all(|slice| slice.is_empty()) {
            return Ok(0);
        }
        self.start_waiting();
        let engine = self.engine();
        let len: usize = slices.iter().map(|slice| engine.write(slice)).sum();
        self.written += len as i64;
        match len {
            0 => Err(ErrorKind::WouldBlock.into()),
            len => Ok(len),
        }
    }

    pub(crate) fn finish_writing(&mut self) {
        if self.fin == Fin::Unwanted && !self.ended {
            self.start_waiting();
            self.fin = Fin::Queued;
        }
    }

    /// The application drops the connection.
    pub(crate) fn close(&mut self) {
        let delivered = self.fin != Fin::Unwanted && self.acked == self.written;
        let finished = delivered && self.received_fin();
        if self.on_close == OnClose::Silence {
            self.abort(ErrorKind::ConnectionAborted, false);
        } else if self.unread() == 0 && (finished || self.on_close == OnClose::Fin) {
            self.finish_writing();
        } else {
            self.abort(ErrorKind::ConnectionAborted, true);
        }
        self.orphan = true;
        self.timers.moved = self.now;
        if self.ended {
            self.engine = None;
        }
    }

    /// Ends the connection, with a reset if `notify_peer`. Received bytes stay readable.
    pub(crate) fn abort(&mut self, error: ErrorKind, notify_peer: bool) {
        if std::mem::replace(&mut self.ended, true) || self.is_complete() {
            return;
        }
        self.error = Some(error);
        if notify_peer {
            self.send_reset();
        }
    }

    /// Ends the connection after a panic, which may have left the engine in any state.
    pub(crate) fn abandon(&mut self) {
        self.engine = None;
        self.abort(ErrorKind::ConnectionAborted, true);
    }

    pub(crate) const fn now(&self) -> Duration {
        self.now
    }

    pub(crate) const fn has_ended(&self) -> bool {
        self.ended
    }

    /// Whether both streams have ended with a FIN and this side's FIN is acknowledged.
    pub(crate) fn is_complete(&self) -> bool {
        self.fin == Fin::Acked && self.received_fin()
    }

    pub(crate) const fn error(&self) -> Option<ErrorKind> {
        self.error
    }

    pub(crate) fn received_fin(&self) -> bool {
        self.peer_fin == Some(self.received)
    }

    pub(crate) fn unread(&self) -> u32 {
        self.engine
            .as_ref()
            .map_or(0, |_| (self.received - self.read) as u32)
    }

    pub(crate) fn unacknowledged(&self) -> u32 {
        (self.written - self.acked) as u32 + u32::from(matches!(self.fin, Fin::Queued | Fin::Sent))
    }

    pub(crate) fn send_queue(&self) -> SendQueue {
        let moved_ago = self.now.saturating_sub(self.timers.moved).as_millis();
        SendQueue {
            bytes: (self.written - self.acked) as u32,
            closed: self.ended || self.is_complete(),
            moved_ago: moved_ago.try_into().unwrap_or(u32::MAX),
        }
    }

    pub(crate) fn is_readable(&self) -> bool {
        self.unread() > 0 || self.received_fin() || self.ended || self.orphan
    }

    /// Whether a write would fail, or would find more than `1 / share` of the buffer free.
    pub(crate) fn is_writable(&self, share: usize) -> bool {
        let size = self.engine.as_ref().map_or(SMALLEST, |e| e.sizes().send);
        let free = size.saturating_sub((self.written - self.acked) as usize);
        self.ended || self.fin != Fin::Unwanted || free > size / share
    }

    /// Whether the peer's closed window holds up queued bytes.
    const fn is_blocked(&self) -> bool {
        self.window == 0 && self.written > self.acked
    }

    fn flight(&self) -> Flight {
        Flight {
            acked: self.acked,
            sent: self.sent,
            mss: (self.mtu - HEADERS as u16)
                .min(self.agreement.options.mss)
                .into(),
        }
    }

    /// The engine, which is created if the connection was idle.
    fn engine(&mut self) -> &mut Engine {
        self.timers.used = self.now;
        let engine = self.engine.take().unwrap_or_else(|| {
            let grant = self.environment.budget.grant(Sizes {
                receive: self.receive_size,
                send: SMALLEST,
            });
            self.adopt(grant.sizes);
            Engine::new(&self.start(), grant)
        });
        self.engine.insert(engine)
    }

    /// Enlarges a buffer that limits the transfer, if the budget allows it.
    fn grow(&mut self) {
        let Some(sizes) = self.engine.as_ref().map(|engine| engine.sizes()) else {
            return;
        };
        let mut wanted = sizes;
        // Without scaling, the window cannot exceed 64 KiB.
        let usable = self.agreement.options.scale.is_some() || sizes.receive == SMALLEST;
        if usable
            && !self.received_fin()
            && self.read - self.read_at_start >= sizes.receive as i64 / 2
        {
            wanted.receive = budget::grown(sizes.receive);
        }
        let full = self.written - self.acked == sizes.send as i64;
        if full && self.sent - self.acked > sizes.send as i64 * 3 / 4 {
            wanted.send = budget::grown(sizes.send);
        }
        if wanted == sizes || self.furthest > self.received || self.recovery.is_active() {
            return;
        }
        let grant = self.environment.budget.grant(wanted);
        if let Some(engine) = self.engine.take_if(|_| grant.sizes == wanted) {
            self.adopt(wanted);
            self.ack_due |= wanted.receive > sizes.receive;
            self.engine = Some(engine.resized(&self.start(), grant, self.sent));
        }
    }

    /// Prepares for a new engine, which accepts bytes up to the end of its buffer.
    fn adopt(&mut self, sizes: Sizes) {
        (self.receive_size, self.read_at_start) = (sizes.receive, self.read);
        let free = self.read + sizes.receive as i64 - self.received;
        self.advertise(free as usize);
    }

    fn start(&self) -> Start {
        Start {
            agreement: self.agreement,
            mtu: self.mtu,
            acked: self.acked,
            read: self.read,
            window: self.window,
            round_trip: self.recovery.round_trip(),
            now: self.now,
        }
    }
}
