//! The state of one session: its addresses, idle timers and byte counts.
//!
//! Only the session's worker writes it. The API reads it.

mod byte_counts;
mod carried;
mod document;
mod history;
mod job;
mod reply;
mod side;
mod timers;

pub(crate) use reply::REPLY_INTERVAL;
pub(crate) use side::Side;
pub(crate) use timers::SocketWatch;

use crate::stats::{FrontendStats, ServerStats};
use crate::timer_wheel::HORIZON;
use byte_counts::ByteCounts;
use carried::LastReview;
use document::Document;
use ha_core::base::hash::mix;
use ha_core::base::id::ServerId;
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::tickle::ClientConnection;
use ha_core::model::proxy_header::ProxiedAddresses;
use ha_core::model::{Mode, Protocol};
use ha_core::routing::close::CloseReason;
use ha_core::routing::counters::SumCounter;
use ha_core::routing::dispatch::Forward;
use ha_core::routing::jobs::REVIEW_EVERY;
use ha_core::routing::journal::{JournalEntry, SessionEnd};
use ha_core::routing::proxy_stats::{SessionFilter, SessionInfo};
use ha_core::routing::view::{FrontendView, Routes};
use history::History;
use job::{Departure, Job};
use reply::{Reply, ReplyHints};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use timers::{IdleTimers, Sockets};
use tokio::task::AbortHandle;

const NO_SERVER: u64 = u64::MAX;
/// Flags a server ID as one that the session is not using yet.
const WAITED_FOR: u64 = 1 << 32;

/// The state of one session. Only its worker writes, so plain loads and stores are enough.
#[derive(Debug)]
pub(super) struct SessionEntry {
    id: u64,
    protocol: Protocol,
    /// The TCP peer: the client, or a proxy in front of it.
    peer: SocketAddr,
    /// The addresses from the PROXY header.
    proxied: OnceLock<ProxiedAddresses>,
    local: SocketAddr,
    frontend: Arc<FrontendStats>,
    started: Timestamp,
    /// `started` on the boot-time clock.
    began: Instant,
    server: AtomicU64,
    cut: AtomicU8,
    /// The session's position in its worker's table.
    index: AtomicU32,
    timers: IdleTimers,
    bytes: ByteCounts,
    history: History,
    departure: Departure,
    reply: ReplyHints,
    document: Document,
    /// The worker's sweep will add the new bytes to the shared counters.
    awaits_flush: AtomicBool,
    is_dispatching: AtomicBool,
    last_review: LastReview,
    /// Set once the session has a server. From then on idle timers run and bytes count towards it.
    link: Mutex<Option<ServerLink>>,
}

/// The server and sockets of a connected session.
#[derive(Debug)]
struct ServerLink {
    stats: Arc<ServerStats>,
    sockets: Sockets,
    job: Job,
    reply: Option<Reply>,
}

impl SessionEntry {
    pub(super) fn new(
        id: u64,
        protocol: Protocol,
        peer: SocketAddr,
        local: SocketAddr,
        frontend: Arc<FrontendStats>,
        (began, started): (Instant, Timestamp),
    ) -> SessionEntry {
        SessionEntry {
            id,
            protocol,
            peer,
            proxied: OnceLock::new(),
            local,
            frontend,
            started,
            began,
            server: AtomicU64::new(NO_SERVER),
            cut: AtomicU8::new(0),
            index: AtomicU32::new(0),
            timers: IdleTimers::default(),
            bytes: ByteCounts::default(),
            history: History::new(started),
            departure: Departure::default(),
            reply: ReplyHints::default(),
            document: Document::default(),
            awaits_flush: AtomicBool::new(false),
            is_dispatching: AtomicBool::new(false),
            last_review: LastReview::default(),
            link: Mutex::default(),
        }
    }

    pub(super) fn id(&self) -> u64 {
        self.id
    }

    pub(super) fn protocol(&self) -> Protocol {
        self.protocol
    }

    pub(super) fn local(&self) -> SocketAddr {
        self.local
    }

    pub(super) fn frontend(&self) -> &FrontendStats {
        &self.frontend
    }

    pub(super) fn began(&self) -> Instant {
        self.began
    }

    pub(super) fn timers(&self) -> &IdleTimers {
        &self.timers
    }

    pub(super) fn history(&self) -> &History {
        &self.history
    }

    pub(super) fn departure(&self) -> &Departure {
        &self.departure
    }

    pub(super) fn index(&self) -> u32 {
        self.index.load(Relaxed)
    }

    pub(super) fn set_index(&self, index: usize) {
        // The index fits, because there are fewer sessions than descriptors.
        self.index.store(index as u32, Relaxed);
    }

    /// Converts boot time to wall time without reading the wall clock.
    pub(super) fn wall_time(&self, at: Instant) -> Timestamp {
        self.started + (at - self.began)
    }

    /// The frontend that has the session's address in `routes`.
    pub(super) fn frontend_in<'r>(&self, routes: &'r Routes) -> Option<&'r FrontendView> {
        routes.frontend_at(self.protocol, self.local)
    }

    /// Sets the addresses from a trusted PROXY header. Call once, before dispatching the session.
    pub(super) fn announce(&self, ends: ProxiedAddresses) {
        // The first value wins.
        let _ = self.proxied.set(ends);
    }

    /// The client's address, from the PROXY header if there is one.
    pub(super) fn client(&self) -> SocketAddr {
        self.proxied.get().map_or(self.peer, |ends| ends.source)
    }

    /// The client's TCP connection. `None` for a UDP flow.
    pub(super) fn connection(&self) -> Option<ClientConnection> {
        (self.protocol == Protocol::Tcp).then(|| ClientConnection::new(self.local, self.peer))
    }

    /// The source and destination to report to servers.
    pub(super) fn ends(&self) -> ProxiedAddresses {
        let (source, destination) = (self.peer, self.local);
        self.proxied.get().copied().unwrap_or(ProxiedAddresses {
            source,
            destination,
        })
    }

    /// The server that the session uses, is queued for, or is connecting to.
    pub(super) fn server(&self) -> Option<ServerId> {
        let number = self.server.load(Relaxed);
        let known = number != NO_SERVER;
        known.then_some(ServerId((number & u64::from(u32::MAX)) as u32))
    }

    /// The server to which the session is connected, and on which it occupies a slot.
    pub(super) fn held_server(&self) -> Option<ServerId> {
        u32::try_from(self.server.load(Relaxed)).ok().map(ServerId)
    }

    pub(super) fn set_server(&self, server: ServerId) {
        self.server.store(u64::from(server.0), Relaxed);
    }

    /// Marks the session as queued for or connecting to `server`, or as queued for any server.
    pub(super) fn wait_for(&self, server: Option<ServerId>) {
        let number = server.map_or(NO_SERVER, |s| u64::from(s.0) | WAITED_FOR);
        self.server.store(number, Relaxed);
        // The session chooses its server again, by the current view.
        self.departure.clear();
    }

    /// Why the session was aborted from outside, if it was.
    pub(super) fn cut(&self) -> Option<CloseReason> {
        CloseReason::from_number(self.cut.load(Relaxed))
    }

    pub(super) fn end(&self, reason: CloseReason, task: &AbortHandle) {
        let first = self.cut.compare_exchange(0, reason as u8, Relaxed, Relaxed);
        if first.is_ok() {
            task.abort();
        }
    }

    /// Attaches the server and starts the idle timers. A timeout of zero never expires.
    pub(super) fn attach_server(
        &self,
        stats: Arc<ServerStats>,
        forward: &Forward,
        ends: [SocketWatch; 2],
        now: u32,
    ) {
        self.timers.start_both(forward, now);
        self.document.set_server(forward.server);
        // Bytes so far belong to the previous server.
        self.flush_bytes();
        let mut link = self.link();
        // In HTTP mode, an upload begins before its server connection.
        let job = link.take().map(|earlier| earlier.job.for_next_server());
        *link = Some(ServerLink {
            stats,
            sockets: Sockets::new(ends),
            job: job.unwrap_or_default(),
            reply: self.reply.begin(forward, now),
        });
    }

    /// Records that the server's socket is closed while the session continues.
    pub(super) fn detach_server(&self) {
        self.flush_bytes();
        self.timers.stop(Side::Server);
        if let Some(link) = &mut *self.link() {
            link.sockets.forget_server();
        }
        self.wait_for(None);
    }

    /// Only the session's worker takes this lock, so it is never contended.
    fn link(&self) -> MutexGuard<'_, Option<ServerLink>> {
        lock(&self.link)
    }

    /// Counts bytes received from a side. Returns whether the caller must schedule a flush.
    pub(super) fn count(&self, from: Side, bytes: usize, now: u32) -> bool {
        self.bytes.add(from, bytes);
        self.timers.touch(from, now);
        let is_first = !self.awaits_flush.load(Relaxed);
        if is_first {
            self.awaits_flush.store(true, Relaxed);
        }
        is_first
    }

    /// Performs the flush that [`SessionEntry::count`] asked for.
    pub(super) fn flush_scheduled(&self, at: Instant) {
        self.awaits_flush.store(false, Relaxed);
        self.flush_bytes();
        if let Some(link) = &mut *self.link() {
            self.record_traffic(link, at);
        }
    }

    fn record_traffic(&self, link: &mut ServerLink, at: Instant) {
        link.job
            .record(at, self.bytes.totals(), self.bytes.last_sender());
    }

    pub(super) fn bytes(&self, from: Side) -> u64 {
        self.bytes.total(from)
    }

    /// Adds the bytes since the last call to the frontend, backend and server counters.
    pub(super) fn flush_bytes(&self) {
        let link = self.link();
        let Some(ServerLink { stats, .. }) = &*link else {
            return;
        };
        for (side, sum) in [
            (Side::Client, SumCounter::BytesIn),
            (Side::Server, SumCounter::BytesOut),
        ] {
            let new = self.bytes.take_unflushed(side);
            if new > 0 {
                stats.add(sum, new);
                self.frontend.counts().add(sum, new);
            }
        }
    }

    /// Checks the timers of both sides. Returns the milliseconds until the next check and whether
    /// to write a progress entry to the connection history, or the reason to end the session.
    /// `at` is `now` on the boot-time clock.
    pub(super) fn check_timers(
        &self,
        routes: &Routes,
        now: u32,
        at: Instant,
    ) -> Result<(u32, bool), CloseReason> {
        let mut link = self.link();
        let Some(link) = &mut *link else {
            return Ok((HORIZON, false));
        };
        let first = !link.sockets.were_checked();
        self.record_traffic(link, at);
        // An HTTP client gets its error page, and knows that its request has failed.
        let is_raw = || {
            self.frontend_in(routes)
                .is_some_and(|f| f.spec.mode == Mode::Tcp)
        };
        let may_hide_upload = link.job.is_unanswered() && is_raw();
        let mut next = self
            .timers
            .check(self.protocol, &mut link.sockets, may_hide_upload, now)?;
        if !self.continues(link, now, at) {
            return Err(CloseReason::ServerDown);
        }
        if self.departure.occasion().is_some() {
            next = next.min(REVIEW_EVERY.as_millis() as u32);
        }
        Ok((
            next.min(self.spread()).max(1),
            self.history.is_progress_due(first, now),
        ))
    }

    /// The time since the last packet of the server, if that is known.
    pub(super) fn server_heard_ago(&self, now: u32) -> Option<Duration> {
        if self.protocol != Protocol::Tcp {
            return None;
        }
        let link = self.link();
        let by_kernel = link.as_ref()?.sockets.socket(Side::Server)?.heard_ago();
        // Otherwise the client's bytes or its close may have restarted the idle timer.
        let has_sent_last =
            self.bytes.last_sender() == Side::Server && !self.timers.is_half_closed(Side::Server);
        by_kernel.or_else(|| has_sent_last.then(|| self.timers.idle_for(Side::Server, now)))
    }

    /// A per-session interval, so that sessions that start together are not always checked
    /// together.
    fn spread(&self) -> u32 {
        HORIZON / 2 + mix(self.id) as u32 % (HORIZON / 2)
    }

    pub(super) fn matches(&self, filter: &SessionFilter) -> bool {
        filter
            .client
            .is_none_or(|c| c.to_canonical() == self.client().ip())
            && (filter.server.is_none() || filter.server == self.server())
    }

    /// Whether the session has this ID and server. `None` matches any.
    pub(super) fn is(&self, id: Option<u64>, server: Option<ServerId>) -> bool {
        id.is_none_or(|id| id == self.id) && (server.is_none() || server == self.server())
    }

    pub(super) fn info(&self) -> SessionInfo {
        SessionInfo {
            id: self.id,
            protocol: self.protocol,
            client: self.client(),
            local: self.local,
            frontend: self.frontend.name().to_string(),
            server: self.server(),
            started: self.started,
            bytes_in: self.bytes(Side::Client),
            bytes_out: self.bytes(Side::Server),
        }
    }

    /// The history entry of a session that continues.
    pub(super) fn progress_record(&self) -> JournalEntry {
        let server = self.link().as_ref().map(|link| link.stats.path());
        self.record(server, None, self.history.unrecorded(self.bytes.totals()))
    }

    /// The history entry for leaving `server`. Later entries omit its bytes.
    pub(super) fn end_record(&self, server: Option<Arc<str>>, end: SessionEnd) -> JournalEntry {
        self.record(
            server,
            Some(end),
            self.history.take_unrecorded(self.bytes.totals()),
        )
    }

    fn record(
        &self,
        server: Option<Arc<str>>,
        end: Option<SessionEnd>,
        [bytes_in, bytes_out]: [u64; 2],
    ) -> JournalEntry {
        JournalEntry {
            session: self.id,
            protocol: self.protocol,
            client: self.client().ip(),
            port: self.local.port(),
            frontend: self.frontend.name().clone(),
            server,
            began: self.history.server_since(),
            end,
            bytes_in,
            bytes_out,
        }
    }
}
