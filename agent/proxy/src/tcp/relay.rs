//! Relays the bytes of a TCP session in both directions, until both sides finish or one aborts.
//!
//! ```text
//!   client --read--> worker's buffer --write--> server     unsent bytes wait in `pending`,
//!   client <-write-- worker's buffer <--read--- server     and reading pauses meanwhile
//!          \-- between kernel sockets, a bulk transfer is spliced --/
//! ```
//!
//! An EOF is forwarded as a half-close, and the other direction continues. The session ends when
//! both peers have acknowledged everything. The worker runs the timers and counters.
//!
//! Packets cost more than system calls. The client's first bytes therefore carry the last ACK of
//! the server's handshake, and bytes that arrive with an EOF leave in one packet with the FIN.

use super::delivery::{ABORT_GRACE, DeliveryError, deadlocked, delivered, wait_for_hidden_bytes};
use super::raw_client::EarlyBytes;
use super::stream::Stream;
use crate::entry::{SessionEntry, Side};
use crate::platform::splice::Pipe;
use crate::worker::{BUFFER, Worker};
use ha_core::routing::close::CloseReason;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// A read of at least this many bytes suggests a bulk transfer.
const LARGE: usize = BUFFER / 2;
/// Consecutive large or small reads needed to switch between copying and splicing.
const STREAK: u8 = 4;
/// A splice of fewer bytes suggests that the bulk transfer has ended.
const SMALL: usize = 4 * 1024;
/// A first write of up to this many bytes is one segment, which Nagle's algorithm never delays.
const ONE_SEGMENT: usize = 512;
/// Reads per direction before yielding to other sessions.
const ROUNDS: usize = 8;
/// Peers commonly close without waiting for a last message such as the TLS `close_notify`. Once
/// both sides have closed, losing up to this many bytes does not count as an abort.
pub(crate) const TRAILER: u32 = 128;

/// How to close the sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CloseMode {
    /// All data was forwarded.
    Close,
    /// The stream was truncated, and both sides must see that.
    Reset,
}

/// A side that aborted.
struct BrokenSide {
    side: Side,
    /// A read reported the error, so this side has no more data.
    reading: bool,
}

struct Direction {
    from: Side,
    pending: Vec<u8>,
    sent: usize,
    eof: bool,
    /// The source aborted after the bytes that were read last. They are written first.
    aborted: bool,
    done: bool,
    /// The EOF is forwarded as soon as it is read, so the last bytes may wait for it.
    fin_follows: bool,
    /// The source still delays its ACKs, as it has since it was connected.
    delays_acks: bool,
    /// This direction has used splice, which swallows the destination's error after a partial
    /// transfer. A reset of the destination then reads like an EOF.
    may_hide_reset: bool,
    streak: u8,
    splicing: bool,
    pipe: Option<Pipe>,
    nagle: Nagle,
}

/// The state of Nagle's algorithm on the destination socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Nagle {
    Off,
    /// Nothing has been written. A session with one small write never needs `TCP_NODELAY`.
    OnAtFirst,
    OnAfterOne,
}

impl Nagle {
    /// Returns the state after a write of `bytes`, and whether to set `TCP_NODELAY` before it.
    fn before(self, bytes: usize) -> (Nagle, bool) {
        match self {
            // An EOF writes nothing.
            same if bytes == 0 => (same, false),
            Nagle::Off => (Nagle::Off, false),
            Nagle::OnAtFirst if bytes <= ONE_SEGMENT => (Nagle::OnAfterOne, false),
            Nagle::OnAtFirst | Nagle::OnAfterOne => (Nagle::Off, true),
        }
    }
}

/// Relays until the session ends, starting with the bytes already read from each side.
pub(super) async fn relay(
    worker: &Worker,
    entry: &Arc<SessionEntry>,
    client: &mut Stream,
    server: &mut Stream,
    by_client: EarlyBytes,
    by_server: Vec<u8>,
) -> (CloseReason, CloseMode) {
    let mut inward = Direction::new(Side::Client, by_client.bytes);
    inward.eof = by_client.is_complete;
    let mut outward = Direction::new(Side::Server, by_server);
    let relayed = poll_fn(|cx| {
        for inwards in [true, false] {
            let (this, other, from, to) = if inwards {
                (&mut inward, &outward, &mut *client, &mut *server)
            } else {
                (&mut outward, &inward, &mut *server, &mut *client)
            };
            if this.done {
                continue;
            }
            this.fin_follows = inwards || !other.done;
            match this.pump(cx, worker, entry, from, to, other.may_hide_reset) {
                Poll::Pending => continue,
                Poll::Ready(Err(lost)) => return Poll::Ready(Err(lost)),
                Poll::Ready(Ok(())) => this.done = true,
            }
            if inwards {
                finish_upload(to);
            } else if this.fin_follows {
                to.finish_writing();
            }
            worker.note_half_close(entry, this.to());
        }
        // No bytes have completed the server's handshake, and the server may have to speak first.
        if inward.nagle == Nagle::OnAtFirst {
            outward.acknowledge(server);
        }
        if inward.done && outward.done {
            Poll::Ready(Ok(()))
        } else {
            Poll::Pending
        }
    })
    .await;
    let ended = match relayed {
        Ok(()) => finish(client, server).await,
        Err(lost) => {
            let (rest, from, to) = match lost.side {
                Side::Client => (&mut inward, client, server),
                Side::Server => (&mut outward, server, client),
            };
            let ending = Box::pin(rest.salvage(worker, entry, from, to, lost.reading)).await;
            (reason(lost.side), ending)
        }
    };
    for pipe in [inward.pipe.take(), outward.pipe.take()]
        .into_iter()
        .flatten()
    {
        worker.pipes().give_back(pipe);
    }
    ended
}

/// Forwards the client's EOF. The upload is complete, so the kernel may go on delivering it even
/// if the agent dies: the client may have disconnected and would not see a failure.
fn finish_upload(server: &Stream) {
    server.fin_on_close();
    server.finish_writing();
}

/// Waits for both send queues after both sides have finished sending. The idle timers limit the
/// wait. The upload comes first, because a client takes the EOF as the receipt for its job.
async fn finish(client: &Stream, server: &Stream) -> (CloseReason, CloseMode) {
    let failed = |result| matches!(result, Err(DeliveryError::Lost(bytes)) if bytes > TRAILER);
    let (to_client, to_server) = (&client.handle(), &server.handle());
    // One byte of this queue is the FIN from `finish_upload`.
    if to_server.unacknowledged() > 1 && failed(delivered(to_server, Duration::ZERO).await) {
        // The client is reset whether or not it accepts the rest of the response.
        let _ = delivered(to_client, ABORT_GRACE).await;
        return (CloseReason::ServerAbort, CloseMode::Reset);
    }
    if to_client.unacknowledged() > 0 {
        client.finish_writing();
        if failed(delivered(to_client, Duration::ZERO).await) {
            return (CloseReason::ClientAbort, CloseMode::Reset);
        }
    }
    (CloseReason::Finished, CloseMode::Close)
}

const fn reason(lost: Side) -> CloseReason {
    match lost {
        Side::Client => CloseReason::ClientAbort,
        Side::Server => CloseReason::ServerAbort,
    }
}

impl Direction {
    const fn new(from: Side, pending: Vec<u8>) -> Direction {
        Direction {
            from,
            pending,
            sent: 0,
            eof: false,
            aborted: false,
            done: false,
            fin_follows: false,
            delays_acks: matches!(from, Side::Server),
            may_hide_reset: false,
            streak: 0,
            splicing: false,
            pipe: None,
            // Accepted sockets inherit `TCP_NODELAY` from their listener.
            nagle: match from {
                Side::Client => Nagle::OnAtFirst,
                Side::Server => Nagle::Off,
            },
        }
    }

    const fn to(&self) -> Side {
        match self.from {
            Side::Client => Side::Server,
            Side::Server => Side::Client,
        }
    }

    /// Stops delaying the ACKs to `from`.
    fn acknowledge(&mut self, from: &Stream) {
        if std::mem::take(&mut self.delays_acks) {
            from.acknowledge();
        }
    }

    /// Delivers what `from` sent before it aborted; an immediate reset would discard those bytes.
    /// `exhausted`: a read has already returned the error.
    ///
    /// Only a complete upload ends in an EOF. A client whose server aborted is always reset.
    async fn salvage(
        &mut self,
        worker: &Worker,
        entry: &Arc<SessionEntry>,
        from: &mut Stream,
        to: &mut Stream,
        exhausted: bool,
    ) -> CloseMode {
        self.fin_follows = false;
        let survivor = &to.handle();
        let deliver = async {
            let rest = poll_fn(|cx| {
                if exhausted {
                    return Poll::Ready(false);
                }
                self.pump(cx, worker, entry, from, to, true)
                    .map(|end| end.is_ok())
            });
            let complete = rest.await;
            let is_upload = complete && self.from == Side::Client;
            if is_upload {
                finish_upload(to);
                worker.note_half_close(entry, Side::Server);
            }
            let stall_limit = if complete {
                Duration::ZERO
            } else {
                ABORT_GRACE
            };
            match delivered(survivor, stall_limit).await {
                Ok(()) if is_upload => CloseMode::Close,
                // A client is reset at once, so that it cannot finish a job that is lost.
                Ok(()) if self.from == Side::Client && entry.bytes(self.from) > 0 => {
                    wait_for_hidden_bytes(survivor).await;
                    CloseMode::Reset
                }
                _ => CloseMode::Reset,
            }
        };
        tokio::select! {
            biased;
            ending = deliver => ending,
            () = deadlocked(survivor) => CloseMode::Reset,
        }
    }

    /// Moves what can be moved now. Ready when everything up to the EOF has been written.
    /// `verify_eof`: a write may have consumed the error of `from`.
    fn pump(
        &mut self,
        cx: &mut Context<'_>,
        worker: &Worker,
        entry: &Arc<SessionEntry>,
        from: &mut Stream,
        to: &mut Stream,
        verify_eof: bool,
    ) -> Poll<Result<(), BrokenSide>> {
        for round in 0..=ROUNDS {
            match ready!(self.flush(cx, worker, entry, to)) {
                Ok(()) => {}
                Err(_) => {
                    return Poll::Ready(Err(BrokenSide {
                        side: self.to(),
                        reading: false,
                    }));
                }
            }
            if self.eof {
                return Poll::Ready(Ok(()));
            }
            if self.aborted {
                return Poll::Ready(Err(BrokenSide {
                    side: self.from,
                    reading: true,
                }));
            }
            if round == ROUNDS {
                break;
            }
            let read = match (&*from, &*to) {
                (Stream::Kernel(from), Stream::Kernel(_)) if self.uses_pipe(worker) => {
                    ready!(self.fill_pipe(cx, from))
                }
                _ => ready!(self.copy(cx, worker, entry, from, to, verify_eof)),
            };
            match read {
                Ok(0) => self.note_end(from, verify_eof),
                Ok(n) => {
                    worker.note_received(entry, self.from, n);
                    self.learn(n);
                }
                Err(lost) => return Poll::Ready(Err(lost)),
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }

    /// Records that a read has returned 0.
    fn note_end(&mut self, from: &Stream, verify_eof: bool) {
        self.aborted = from.is_false_eof(verify_eof);
        self.eof = !self.aborted;
    }

    /// Writes the bytes left over from earlier reads.
    fn flush(
        &mut self,
        cx: &mut Context<'_>,
        worker: &Worker,
        entry: &SessionEntry,
        to: &mut Stream,
    ) -> Poll<io::Result<()>> {
        let to_side = self.to();
        if let (Some(pipe), Stream::Kernel(to)) = (&mut self.pipe, &*to) {
            while pipe.held() > 0 {
                ready!(to.poll_write_ready(cx))?;
                match to.try_io(Interest::WRITABLE, || pipe.drain(to)) {
                    Ok(_) => worker.note_sent(entry, to_side),
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                    Err(e) => return Poll::Ready(Err(e)),
                }
            }
        }
        if !self.splicing
            && let Some(pipe) = self.pipe.take()
        {
            worker.pipes().give_back(pipe);
        }
        while self.sent < self.pending.len() {
            self.sent += ready!(Pin::new(&mut *to).poll_write(cx, &self.pending[self.sent..]))?;
            if to_side == Side::Server {
                entry.document().set_unsent(self.pending.len() - self.sent);
            }
            worker.note_sent(entry, to_side);
        }
        if self.sent > 0 {
            (self.pending, self.sent) = (Vec::new(), 0);
        }
        Poll::Ready(Ok(()))
    }

    /// Does one read into the worker's buffer and one write. Unsent bytes become `pending`.
    fn copy(
        &mut self,
        cx: &mut Context<'_>,
        worker: &Worker,
        entry: &Arc<SessionEntry>,
        from: &mut Stream,
        to: &mut Stream,
        verify_eof: bool,
    ) -> Poll<Result<usize, BrokenSide>> {
        let mut buffer = worker.buffer();
        let mut read = ReadBuf::new(&mut buffer);
        if ready!(Pin::new(&mut *from).poll_read(cx, &mut read)).is_err() {
            return Poll::Ready(Err(BrokenSide {
                side: self.from,
                reading: true,
            }));
        }
        let mut length = read.filled().len();
        if length == 0 {
            return Poll::Ready(Ok(0));
        }
        match from.read_ahead(&mut buffer[length..]) {
            Ok(0) => self.note_end(from, verify_eof),
            Ok(more) => length += more,
            Err(e) => self.aborted = e.kind() != io::ErrorKind::WouldBlock,
        }
        let bytes = &buffer[..length];
        let (nagle, switch_off) = self.nagle.before(bytes.len());
        self.nagle = nagle;
        if switch_off {
            // A failure here would also show in the write.
            let _ = to.set_nodelay();
        }
        let mut sent = 0;
        while sent < bytes.len() {
            let written = if self.eof && self.fin_follows {
                to.poll_write_last(cx, &bytes[sent..])
            } else {
                Pin::new(&mut *to).poll_write(cx, &bytes[sent..])
            };
            match written {
                Poll::Ready(Ok(n)) => {
                    sent += n;
                    worker.note_sent(entry, self.to());
                }
                Poll::Ready(Err(_)) => {
                    return Poll::Ready(Err(BrokenSide {
                        side: self.to(),
                        reading: false,
                    }));
                }
                Poll::Pending => {
                    self.pending = bytes[sent..].to_vec();
                    break;
                }
            }
        }
        if !self.eof {
            self.acknowledge(from);
        }
        Poll::Ready(Ok(length))
    }

    fn fill_pipe(
        &mut self,
        cx: &mut Context<'_>,
        from: &TcpStream,
    ) -> Poll<Result<usize, BrokenSide>> {
        let lost = Err(BrokenSide {
            side: self.from,
            reading: true,
        });
        // `uses_pipe` guarantees a pipe. If it were missing, only this session would fail.
        let Some(pipe) = &mut self.pipe else {
            return Poll::Ready(lost);
        };
        loop {
            if ready!(from.poll_read_ready(cx)).is_err() {
                return Poll::Ready(lost);
            }
            match from.try_io(Interest::READABLE, || pipe.fill(from)) {
                Ok(n) => return Poll::Ready(Ok(n)),
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                Err(_) => return Poll::Ready(lost),
            }
        }
    }

    /// Whether the next read is spliced. Takes a pipe if one is needed.
    fn uses_pipe(&mut self, worker: &Worker) -> bool {
        if self.splicing && self.pipe.is_none() {
            self.pipe = worker.pipes().take();
            // Without a pipe, copy until the next streak of large reads.
            self.splicing = self.pipe.is_some();
            self.may_hide_reset |= self.splicing;
        }
        self.splicing
    }

    /// Switches between copying and splicing based on the size of recent reads.
    fn learn(&mut self, n: usize) {
        let suggests_switch = if self.splicing { n < SMALL } else { n >= LARGE };
        self.streak = if suggests_switch { self.streak + 1 } else { 0 };
        if self.streak < STREAK {
            return;
        }
        self.streak = 0;
        // After a switch to copying, the next `flush` drains the pipe and returns it.
        self.splicing = !self.splicing;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_write_of_one_segment_goes_without_switching_nagle_off() {
        let rows: [(&[usize], &[bool]); 4] = [
            (&[64], &[false]),
            (&[64, 64, 64], &[false, true, false]),
            (&[ONE_SEGMENT + 1, 1], &[true, false]),
            (&[ONE_SEGMENT, 0, 1], &[false, false, true]),
        ];
        for (writes, wanted) in rows {
            let mut nagle = Direction::new(Side::Client, Vec::new()).nagle;
            let switched = writes.iter().map(|bytes| {
                let (next, off) = nagle.before(*bytes);
                nagle = next;
                off
            });
            assert_eq!(switched.collect::<Vec<_>>(), wanted, "{writes:?}");
        }
        assert_eq!(Direction::new(Side::Server, Vec::new()).nagle, Nagle::Off);
    }
}
