//! The client of a session in TCP mode, until it has a server.
//!
//! A job that must wait is read into memory. Its client may count it as printed and leave, and the
//! client's machine would then discard what it could not send, or reset the connection.

use super::connect::connect;
use super::stream::Stream;
use crate::dispatch::{ConnectError, Connector};
use crate::entry::{SessionEntry, Side};
use crate::worker::{BUFFER, Worker};
use ha_core::routing::close::CloseReason;
use ha_core::routing::jobs::{JOB_SHOWS_WITHIN, SessionEvidence};
use std::cell::RefCell;
use std::future::{pending, poll_fn};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The interval at which the upload of a client without a server is measured.
const NEXT_BYTES_WITHIN: Duration = Duration::from_millis(250);

/// What the proxy has read before the relay begins.
#[derive(Default)]
pub(super) struct EarlyBytes {
    pub bytes: Vec<u8>,
    /// The client's FIN follows them.
    pub is_complete: bool,
    has_aborted: bool,
}

impl From<Vec<u8>> for EarlyBytes {
    fn from(bytes: Vec<u8>) -> EarlyBytes {
        EarlyBytes {
            bytes,
            ..EarlyBytes::default()
        }
    }
}

pub(super) struct RawClient<'a> {
    worker: &'a Worker,
    entry: &'a Arc<SessionEntry>,
    stream: &'a Stream,
    early: RefCell<EarlyBytes>,
}

impl<'a> RawClient<'a> {
    pub(super) fn new(
        worker: &'a Worker,
        entry: &'a Arc<SessionEntry>,
        stream: &'a Stream,
    ) -> Self {
        RawClient {
            worker,
            entry,
            stream,
            early: RefCell::default(),
        }
    }

    pub(super) fn into_early_bytes(self) -> EarlyBytes {
        self.early.into_inner()
    }

    /// Reads once. Returns whether more may be there.
    fn read(&self) -> bool {
        let early = &mut *self.early.borrow_mut();
        if early.is_complete || early.has_aborted {
            return false;
        }
        let unread = self.stream.handle().unread() as usize;
        early.bytes.reserve(unread.min(BUFFER) + 1);
        match self.stream.try_append(&mut early.bytes) {
            Ok(0) if self.stream.is_false_eof(true) => early.has_aborted = true,
            Ok(0) => early.is_complete = true,
            Ok(length) => {
                self.worker.note_received(self.entry, Side::Client, length);
                self.entry.document().set_unsent(early.bytes.len());
                return true;
            }
            Err(error) => early.has_aborted = error.kind() != ErrorKind::WouldBlock,
        }
        false
    }

    fn is_whole_job(&self) -> bool {
        let early = self.early.borrow();
        early.is_complete && !early.bytes.is_empty()
    }

    fn list(&self) {
        let (worker, unread) = (self.worker, self.stream.handle().unread());
        self.entry
            .list_waiting(worker.shared(), unread, worker.coarse(), worker.now());
    }

    /// Reads for as long as the port's share of the memory lasts. Completes when the client aborts.
    async fn read_ahead(&self) {
        let jobs = self.worker.shared().open_jobs();
        while !self.early.borrow().is_complete && jobs.shares().has_memory(self.entry.local()) {
            if poll_fn(|cx| self.stream.poll_read_ready(cx)).await.is_err() {
                return;
            }
            self.read();
            if self.early.borrow().has_aborted {
                return;
            }
            self.list();
        }
        self.gone().await;
    }
}

impl Connector for RawClient<'_> {
    type Server = Stream;
    const PROVES_LIVENESS: bool = true;

    async fn connect(
        &self,
        address: SocketAddr,
        source: Option<IpAddr>,
        within: Duration,
    ) -> Result<Stream, ConnectError> {
        connect(address, source, within, self.gone()).await
    }

    /// A reset that follows a whole job is no abort.
    async fn gone(&self) {
        if !self.is_whole_job() {
            self.stream.aborted().await;
            while self.read() {}
        }
        if self.is_whole_job() {
            pending().await
        }
    }

    async fn has_job(&self, began: Instant) -> bool {
        if self.is_whole_job() {
            return true;
        }
        let socket = self.stream.handle();
        let watched_since = Instant::now();
        let mut earlier = None;
        loop {
            // Every byte has arrived before the end of the stream, so the end is read first.
            let is_finished = socket.peer_is_done();
            let bytes = socket.unread();
            let seen = SessionEvidence {
                is_backed_up: earlier.is_some_and(|earlier| (1..bytes).contains(&earlier)),
                ..SessionEvidence::without_server(bytes, is_finished)
            };
            let is_job = seen.is_job_without_server();
            // Bytes that arrived during the retries may have done so at any time.
            let silent_since = if bytes == 0 { began } else { watched_since };
            let is_late = earlier == Some(bytes) && silent_since.elapsed() >= JOB_SHOWS_WITHIN;
            if is_job || is_finished || is_late {
                return is_job;
            }
            earlier = Some(bytes);
            sleep(NEXT_BYTES_WITHIN).await;
        }
    }

    async fn keep_job(&self, pause: Duration) -> Result<(), CloseReason> {
        let jobs = self.worker.shared().open_jobs();
        let is_admitted =
            self.entry.document().is_listed() || jobs.shares().admits(self.entry.local());
        self.list();
        if !is_admitted {
            return Err(CloseReason::QueueFull);
        }
        // Boxed, because few sessions ever wait.
        match Box::pin(timeout(pause, self.read_ahead())).await {
            Ok(()) => Err(CloseReason::ClientGone),
            Err(_) => Ok(()),
        }
    }
}
