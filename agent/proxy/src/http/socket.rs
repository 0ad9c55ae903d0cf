//! Reads and writes one side of an HTTP session, counts the bytes and keeps the timers informed.

use super::HEADERS_MAX;
use super::syntax::{InvalidHttp, Parsed, skip_empty_lines};
use super::timers::HttpTimers;
use crate::entry::Side;
use crate::tcp::delivery::{DeliveryError, delivered};
use crate::tcp::stream::Stream;
use crate::worker::BUFFER;
use ha_core::routing::close::CloseReason;
use std::cell::Cell;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::time::Duration;

/// The size of a read while headers are expected.
const HEAD_READ: usize = 8 * 1024;

/// Why no header section was read.
pub(super) enum HeadError {
    Invalid(InvalidHttp),
    Eof,
    Aborted(CloseReason),
}

pub(super) struct Socket<'a> {
    stream: &'a Stream,
    timers: &'a HttpTimers,
    side: Side,
    /// The kernel reports a reset only once. After that, a read returns what looks like an EOF.
    had_error: Cell<bool>,
    /// The kernel delays its ACKs on a new connection, and again after each write.
    delays_acks: Cell<bool>,
}

impl<'a> Socket<'a> {
    pub(super) fn new(side: Side, stream: &'a Stream, timers: &'a HttpTimers) -> Socket<'a> {
        Socket {
            stream,
            timers,
            side,
            had_error: Cell::new(false),
            delays_acks: Cell::new(true),
        }
    }

    fn aborted(&self) -> CloseReason {
        self.had_error.set(true);
        match self.side {
            Side::Client => CloseReason::ClientAbort,
            Side::Server => CloseReason::ServerAbort,
        }
    }

    /// Call before waiting for the rest of a message. A peer that uses Nagle's algorithm does not
    /// send the rest until the first part is acknowledged.
    pub(super) fn acknowledge(&self) {
        if self.delays_acks.take() {
            self.stream.acknowledge();
        }
    }

    /// Appends to `input` and returns the number of bytes, or 0 at a clean EOF. Cancel-safe.
    pub(super) async fn read(&self, input: &mut Vec<u8>) -> Result<usize, CloseReason> {
        self.read_with_room(input, BUFFER).await
    }

    async fn read_with_room(&self, input: &mut Vec<u8>, room: usize) -> Result<usize, CloseReason> {
        loop {
            // Unlike `readable`, this yields to other sessions when the task's budget is spent.
            poll_fn(|cx| self.stream.poll_read_ready(cx))
                .await
                .map_err(|_| self.aborted())?;
            input.reserve_exact(room.saturating_sub(input.len()).max(HEAD_READ));
            match self.stream.try_append(input) {
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                Err(_) => return Err(self.aborted()),
                Ok(0) if self.stream.is_false_eof(self.had_error.get()) => {
                    return Err(self.aborted());
                }
                Ok(0) => return Ok(0),
                Ok(length) => {
                    let worker = self.timers.worker();
                    worker.note_received(self.timers.entry(), self.side, length);
                    return Ok(length);
                }
            }
        }
    }

    /// Reads a header section and leaves what follows it in `input`. Cancel-safe.
    pub(super) async fn read_head<T>(
        &self,
        input: &mut Vec<u8>,
        parse: fn(&[u8]) -> Parsed<T>,
    ) -> Result<T, HeadError> {
        let (mut seen, mut has_read) = (0, false);
        loop {
            skip_empty_lines(input);
            // Headers that trickle in are parsed once per line, not once per byte.
            let is_due = seen == 0 || input.len() >= HEADERS_MAX || input[seen..].contains(&b'\n');
            if is_due && !input.is_empty() {
                if self.side == Side::Client {
                    self.timers.note_request_bytes();
                }
                if let Some((head, length)) = parse(input).map_err(HeadError::Invalid)? {
                    input.drain(..length);
                    return Ok(head);
                }
            }
            seen = input.len();
            if std::mem::replace(&mut has_read, true) || seen > 0 {
                self.acknowledge();
            }
            if self
                .read_with_room(input, HEAD_READ)
                .await
                .map_err(HeadError::Aborted)?
                == 0
            {
                return Err(HeadError::Eof);
            }
        }
    }

    /// Puts all of `bytes` in the send queue.
    pub(super) async fn write(&self, bytes: &[u8]) -> Result<(), CloseReason> {
        self.write_with(Stream::try_write, bytes).await
    }

    /// Like [`Socket::write`], for bytes that [`Socket::finish_writing`] follows at once.
    pub(super) async fn write_last(&self, bytes: &[u8]) -> Result<(), CloseReason> {
        self.write_with(Stream::try_write_last, bytes).await
    }

    async fn write_with(
        &self,
        try_write: impl Fn(&Stream, &[u8]) -> io::Result<usize>,
        mut bytes: &[u8],
    ) -> Result<(), CloseReason> {
        let timers = self.timers;
        while !bytes.is_empty() {
            poll_fn(|cx| timers.worker().poll_serving(timers.entry().id(), cx)).await;
            match try_write(self.stream, bytes) {
                Ok(length) => {
                    self.delays_acks.set(true);
                    bytes = &bytes[length..];
                    timers.worker().note_sent(timers.entry(), self.side);
                }
                Err(e) if e.kind() == ErrorKind::WouldBlock => {
                    timers.set_blocked(self.side, true);
                    let ready = poll_fn(|cx| self.stream.poll_write_ready(cx)).await;
                    timers.set_blocked(self.side, false);
                    ready.map_err(|_| self.aborted())?;
                }
                Err(_) => return Err(self.aborted()),
            }
        }
        Ok(())
    }

    pub(super) fn finish_writing(&self) {
        self.stream.finish_writing();
    }

    /// Whether the peer has acknowledged everything that was written.
    pub(super) fn is_delivered(&self) -> bool {
        self.stream.handle().unacknowledged() == 0
    }

    /// Waits until the peer has acknowledged everything that was written.
    pub(super) async fn delivered(&self) -> Result<(), CloseReason> {
        let stall_limit = match self.side {
            Side::Client => self.timers.client_timeout(),
            // The server's idle timer runs for the whole exchange.
            Side::Server => Duration::ZERO,
        };
        match delivered(&self.stream.handle(), stall_limit).await {
            Ok(()) => Ok(()),
            Err(DeliveryError::Stalled) => Err(CloseReason::ClientTimeout),
            Err(DeliveryError::Lost(_)) => Err(self.aborted()),
        }
    }

    /// Like [`Socket::delivered`], but the kernel continues the delivery if the agent stops
    /// meanwhile. This is for a complete upload whose client already has its response.
    pub(super) async fn deliver_upload(&self) -> Result<(), CloseReason> {
        self.stream.fin_on_close();
        let result = self.delivered().await;
        self.stream.reset_on_close();
        result
    }
}
