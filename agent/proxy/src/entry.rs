//! The state of one session: its addresses, idle timers and byte counts.
//!
//! Only the session's worker writes it. The API reads it.

use crate::stats::{FrontendStats, ServerStats};
use crate::tcp::state::{StreamHandle, is_draining};
use crate::timer_wheel::HORIZON;
use ha_core::base::hash::mix;
use ha_core::base::id::ServerId;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::tickle::ClientConnection;
use ha_core::model::Protocol;
use ha_core::model::proxy_header::ProxiedAddresses;
use ha_core::routing::close::CloseReason;
use ha_core::routing::counters::SumCounter;
use ha_core::routing::dispatch::Forward;
use ha_core::routing::proxy_stats::{SessionFilter, SessionInfo};
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU32, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;
use tokio::task::AbortHandle;

/// One side of a session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    Client,
    Server,
}

/// Milliseconds between checks of a session whose timers depend on its send queues.
const RECHECK: u32 = 1000;
const NO_SERVER: u64 = u64::MAX;
/// Flags a server ID as one that the session is not using yet.
const WAITED_FOR: u64 = 1 << 32;

/// The state of one session. Only its worker writes, so plain loads and stores are enough.
#[derive(Debug)]
pub(super) struct SessionEntry {
    pub(super) id: u64,
    pub(super) protocol: Protocol,
    /// The TCP peer: the client, or a proxy in front of it.
    peer: SocketAddr,
    /// The addresses from the PROXY header.
    proxied: OnceLock<ProxiedAddresses>,
    pub(super) local: SocketAddr,
    pub(super) frontend: Arc<FrontendStats>,
    pub(super) started: Timestamp,
    /// `started` on the boot-time clock.
    pub(super) began: Instant,
    server: AtomicU64,
    cut: AtomicU8,
    unrecorded: JournalState,
    ends: [SideState; 2],
    /// When the timers are checked next; see [`super::timer_wheel`].
    next_check: AtomicU32,
    /// Some bytes have not been added to the shared counters yet.
    pub(super) unflushed: AtomicBool,
    /// Set once the session has a server. From then on idle timers run and bytes count towards it.
    link: Mutex<Option<ServerLink>>,
}

/// The server and sockets of a connected session.
#[derive(Debug)]
struct ServerLink {
    stats: Arc<ServerStats>,
    ends: [SocketWatch; 2],
    keepalive_set: bool,
    /// False after [`SessionEntry::detach_server`]: the descriptor may belong to another session.
    server_open: bool,
}

impl ServerLink {
    fn socket(&self, side: Side) -> Option<&StreamHandle> {
        (side == Side::Client || self.server_open).then_some(&self.ends[side as usize].socket)
    }

    /// Whether `side` has sent everything and the other side is still receiving it. The delivery
    /// does not need the sender any more.
    fn outlives(&self, side: Side) -> bool {
        let other = self.socket(match side {
            Side::Client => Side::Server,
            Side::Server => Side::Client,
        });
        self.socket(side).is_some_and(StreamHandle::peer_is_done)
            && other.is_some_and(|other| is_draining(other.send_queue()))
    }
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
            unrecorded: JournalState::since(started),
            ends: Default::default(),
            next_check: AtomicU32::new(0),
            unflushed: AtomicBool::new(false),
            link: Mutex::default(),
        }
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
        let client = (forward.client_timeout, forward.client_fin_timeout);
        let server = (forward.server_timeout, forward.server_fin_timeout);
        for (side, (timeout, fin_timeout)) in [(Side::Client, client), (Side::Server, server)] {
            let end = self.side(side);
            end.timeout.store(in_ms(timeout), Relaxed);
            end.fin_timeout.store(in_ms(fin_timeout), Relaxed);
            end.clear_at.store(now, Relaxed);
            self.touch(side, now);
        }
        // Bytes so far belong to the previous server.
        self.flush_bytes();
        *self.link() = Some(ServerLink {
            stats,
            ends,
            keepalive_set: false,
            server_open: true,
        });
    }

    /// Records that everything for that side has been written. Returns its half-close timeout.
    pub(super) fn half_closed(&self, towards: Side, now: u32) -> Option<u32> {
        let end = self.side(towards);
        end.half_closed.store(true, Relaxed);
        self.touch(towards, now);
        Some(end.fin_timeout.load(Relaxed)).filter(|timeout| *timeout > 0)
    }

    /// Starts the idle timer of `side`. Returns the timeout in milliseconds, or 0 for none.
    pub(super) fn run(&self, side: Side, timeout: Duration, now: u32) -> u32 {
        let timeout = in_ms(timeout);
        self.side(side).timeout.store(timeout, Relaxed);
        self.touch(side, now);
        timeout
    }

    /// Stops the idle timer of `side`.
    pub(super) fn stop(&self, side: Side) {
        self.side(side).timeout.store(0, Relaxed);
    }

    /// Records that the server's socket is closed while the session continues.
    pub(super) fn detach_server(&self) {
        self.flush_bytes();
        self.stop(Side::Server);
        if let Some(link) = &mut *self.link() {
            link.ends[Side::Server as usize].keepalive = 0;
            link.server_open = false;
        }
        self.wait_for(None);
    }

    /// Only the session's worker takes this lock, so it is never contended.
    fn link(&self) -> MutexGuard<'_, Option<ServerLink>> {
        self.link.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records activity on `side`.
    pub(super) fn touch(&self, side: Side, now: u32) {
        self.side(side).active_at.store(now, Relaxed);
    }

    /// Counts bytes received from a side.
    pub(super) fn count(&self, from: Side, bytes: usize, now: u32) {
        let end = self.side(from);
        end.bytes
            .store(end.bytes.load(Relaxed) + bytes as u64, Relaxed);
        end.active_at.store(now, Relaxed);
    }

    pub(super) fn bytes(&self, from: Side) -> u64 {
        self.side(from).bytes.load(Relaxed)
    }

    /// Adds the bytes since the last call to the frontend, backend and server counters.
    pub(super) fn flush_bytes(&self) {
        let link = self.link();
        let Some(ServerLink { stats, .. }) = &*link else {
            return;
        };
        let all_counts = [&stats.counts, &stats.backend.counts, &self.frontend.counts];
        for (side, sum) in [
            (Side::Client, SumCounter::BytesIn),
            (Side::Server, SumCounter::BytesOut),
        ] {
            let new = self.side(side).uncounted();
            if new > 0 {
                all_counts.iter().for_each(|counts| counts.add(sum, new));
            }
        }
    }

    /// The shortest of its timeouts, in milliseconds.
    pub(super) fn shortest_timeout(&self) -> u32 {
        let timeouts = self.ends.iter().map(|end| end.timeout.load(Relaxed));
        timeouts.filter(|t| *t > 0).min().unwrap_or(u32::MAX)
    }

    /// Sets the next timer check, which invalidates any other entry in the timer wheel.
    pub(super) fn schedule_check(&self, due: u32) {
        self.next_check.store(due, Relaxed);
    }

    pub(super) fn next_check(&self) -> u32 {
        self.next_check.load(Relaxed)
    }

    /// Whether a wheel entry for `due` is still valid.
    pub(super) fn is_scheduled_for(&self, due: u32) -> bool {
        self.next_check.load(Relaxed) == due
    }

    /// Checks the timers of both sides. Returns the milliseconds until the next check and whether
    /// to write a progress entry to the connection history, or the reason to end the session.
    ///
    /// TCP keepalive is enabled at the first check instead of at connect time: it takes eight
    /// system calls, and most sessions end earlier.
    pub(super) fn check_timers(&self, now: u32) -> Result<(u32, bool), CloseReason> {
        let mut link = self.link();
        let Some(link) = &mut *link else {
            return Ok((HORIZON, false));
        };
        let mut next = self.check_timeouts(link, now)?.min(self.spread());
        let first = !std::mem::replace(&mut link.keepalive_set, true);
        for side in [Side::Client, Side::Server] {
            let (end, watched) = (self.side(side), &link.ends[side as usize]);
            if first {
                watched.socket.keep_alive(watched.keepalive());
            }
            if watched.keepalive > 0 {
                next = next.min(watched.keepalive);
                let outstanding = match (end.has_unacknowledged(watched, now), side) {
                    (Ok(outstanding), _) => outstanding,
                    (Err(DeadPeer), _) if link.outlives(side) => true,
                    (Err(DeadPeer), Side::Client) => return Err(CloseReason::ClientAbort),
                    (Err(DeadPeer), Side::Server) => return Err(CloseReason::ServerAbort),
                };
                if outstanding {
                    next = next.min(watched.keepalive / 2);
                }
            }
        }
        Ok((next.max(1), self.is_progress_due(first, now)))
    }

    /// A per-session interval, so that sessions that start together are not always checked
    /// together.
    fn spread(&self) -> u32 {
        HORIZON / 2 + mix(self.id) as u32 % (HORIZON / 2)
    }

    /// Returns the milliseconds until the next check, or the timeout that ends the session. The
    /// send queues are read only when a timer appears to have expired.
    fn check_timeouts(&self, link: &ServerLink, now: u32) -> Result<u32, CloseReason> {
        match self.ends.iter().filter_map(|end| end.left(now)).min() {
            Some(0) if self.protocol == Protocol::Udp => return Err(CloseReason::Idle),
            Some(0) => {}
            left => return Ok(left.unwrap_or(HORIZON)),
        }
        let [client, server] = [Side::Client, Side::Server]
            .map(|side| self.side(side).activity(link.socket(side), now));
        match [client.time_left(&server), server.time_left(&client)] {
            [Some(0), _] => Err(CloseReason::ClientTimeout),
            [_, Some(0)] => Err(CloseReason::ServerTimeout),
            left => Ok(left.into_iter().flatten().fold(RECHECK, u32::min)),
        }
    }

    const fn side(&self, side: Side) -> &SideState {
        &self.ends[side as usize]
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
            frontend: self.frontend.name.to_string(),
            server: self.server(),
            started: self.started,
            bytes_in: self.bytes(Side::Client),
            bytes_out: self.bytes(Side::Server),
        }
    }
}

/// The peer has stopped acknowledging data.
struct DeadPeer;

/// The socket and keepalive setting of one side.
#[derive(Debug)]
pub(crate) struct SocketWatch {
    /// Open for as long as the session is in the table.
    socket: StreamHandle,
    /// Milliseconds of idle time before keepalive probes start. Zero disables them.
    keepalive: u32,
}

impl SocketWatch {
    pub(crate) fn new(socket: StreamHandle, keepalive: Duration) -> SocketWatch {
        let keepalive = in_ms(keepalive);
        SocketWatch { socket, keepalive }
    }

    fn keepalive(&self) -> Duration {
        Duration::from_millis(self.keepalive.into())
    }
}

/// The counters and timers of one side.
#[derive(Debug, Default)]
struct SideState {
    bytes: AtomicU64,
    counted: AtomicU64,
    /// The worker's coarse time, in milliseconds.
    active_at: AtomicU32,
    /// In milliseconds; 0 = never.
    timeout: AtomicU32,
    /// The timeout after a half-close towards this side; 0 = keep `timeout`.
    fin_timeout: AtomicU32,
    /// The other side has finished sending to this side.
    half_closed: AtomicBool,
    /// The length of the send queue and `active_at` after the last call of `activity`.
    seen: [AtomicU32; 2],
    /// When this side last had no unacknowledged data.
    clear_at: AtomicU32,
}

impl SideState {
    /// Bytes since the last call. Only the worker calls this, so no atomic swap is needed.
    fn uncounted(&self) -> u64 {
        let bytes = self.bytes.load(Relaxed);
        let new = bytes - self.counted.load(Relaxed);
        self.counted.store(bytes, Relaxed);
        new
    }

    /// Milliseconds until this side can time out at the earliest, judged by reads and writes alone.
    /// `None`: it has no timeout.
    fn left(&self, now: u32) -> Option<u32> {
        let fin = self
            .half_closed
            .load(Relaxed)
            .then(|| self.fin_timeout.load(Relaxed));
        let timeouts = fin.into_iter().chain([self.timeout.load(Relaxed)]);
        let timeout = timeouts.filter(|t| *t > 0).min()?;
        Some(timeout.saturating_sub(now.wrapping_sub(self.active_at.load(Relaxed))))
    }

    /// Reads the send queue of `socket`, if one is open, and records its progress as activity.
    fn activity(&self, socket: Option<&StreamHandle>, now: u32) -> Activity {
        let active_at = self.active_at.load(Relaxed);
        let mut idle = now.wrapping_sub(active_at);
        let queue = socket.map(StreamHandle::send_queue);
        // With the same length and no write in between, the kernel has only retransmitted.
        let seen = self.seen.each_ref().map(|value| value.load(Relaxed));
        if let Some(queue) = queue.filter(|queue| [queue.bytes, active_at] != seen) {
            idle = idle.min(queue.moved_ago);
            self.active_at.store(now.wrapping_sub(idle), Relaxed);
            self.seen[0].store(queue.bytes, Relaxed);
            self.seen[1].store(now.wrapping_sub(idle), Relaxed);
        }
        Activity {
            timeout: self.timeout.load(Relaxed),
            fin_timeout: self.fin_timeout.load(Relaxed),
            half_closed: self.half_closed.load(Relaxed),
            queued: queue.is_some_and(is_draining),
            idle,
        }
    }

    /// Whether the peer has unacknowledged data. Queries the kernel only after new activity.
    ///
    /// # Errors
    /// The peer has acknowledged nothing for twice the keepalive time, which is as long as the
    /// kernel needs to detect a dead idle peer.
    fn has_unacknowledged(&self, watched: &SocketWatch, now: u32) -> Result<bool, DeadPeer> {
        let active_since_clear = self
            .active_at
            .load(Relaxed)
            .wrapping_sub(self.clear_at.load(Relaxed));
        if (active_since_clear as i32) < 0 {
            return Ok(false);
        }
        match watched.socket.silent_for() {
            Some(silent) if silent >= watched.keepalive() * 2 => Err(DeadPeer),
            Some(_) => Ok(true),
            None => {
                // Plus one, so that activity in this millisecond does not cause another query.
                self.clear_at.store(now.wrapping_add(1), Relaxed);
                Ok(false)
            }
        }
    }
}

/// Milliseconds, rounded up to 1; zero stays zero.
fn in_ms(timeout: Duration) -> u32 {
    let ms = timeout.as_millis().max(u128::from(!timeout.is_zero()));
    u32::try_from(ms).unwrap_or(u32::MAX).min(u32::MAX / 2)
}

/// The timers and the send queue of one side.
#[derive(Clone, Copy, Debug, Default)]
struct Activity {
    /// 0: none.
    timeout: u32,
    /// 0: `timeout` continues to apply after a half-close.
    fin_timeout: u32,
    /// The other side has finished sending to this side.
    half_closed: bool,
    /// Bytes for this side wait in the send queue.
    queued: bool,
    /// Time since data last moved to or from this side.
    idle: u32,
}

impl Activity {
    /// The half-close timeout starts only when this side has received everything.
    fn limit(&self) -> Option<u32> {
        let fin = self.half_closed && !self.queued && self.fin_timeout > 0;
        Some(if fin { self.fin_timeout } else { self.timeout }).filter(|limit| *limit > 0)
    }

    /// The time until this side times out. `None`: its timer is not running.
    ///
    /// A side that only waits for the other side is not idle: either its data is still queued for
    /// the other side, or it has finished sending and the other side's timer limits the session.
    fn time_left(&self, other: &Activity) -> Option<u32> {
        let limit = self.limit()?;
        if self.queued {
            return Some(limit.saturating_sub(self.idle));
        }
        let waits = other.queued || (other.half_closed && other.limit().is_some());
        (!waits).then(|| limit.saturating_sub(self.idle.min(other.idle)))
    }
}

/// What the connection history already has of a session. Only the worker writes.
#[derive(Debug)]
struct JournalState {
    /// When the session got its current server, in Unix milliseconds.
    since: AtomicU64,
    /// The bytes of each side that were already recorded.
    recorded: [AtomicU64; 2],
    /// An end entry was written: the session left a server, or got none.
    any: AtomicBool,
    /// When the last progress entry was written, in the worker's milliseconds.
    progress_at: AtomicU32,
}

/// Milliseconds between progress entries of a long session. `ha-journal` relies on this, so that a
/// query for the last day need not read the last month.
const PROGRESS_INTERVAL: u32 = 6 * 3_600_000;

impl JournalState {
    fn since(at: Timestamp) -> JournalState {
        JournalState {
            since: AtomicU64::new(at.0),
            recorded: Default::default(),
            any: AtomicBool::new(false),
            progress_at: AtomicU32::new(0),
        }
    }
}

impl SessionEntry {
    /// Records when the session moved to another server. The first server counts from the start.
    pub(crate) fn note_server_change(&self, at: Timestamp) {
        if self.was_recorded() {
            self.unrecorded.since.store(at.0, Relaxed);
        }
    }

    /// Whether a progress entry is due: at the `first` timer check, and then periodically.
    fn is_progress_due(&self, first: bool, now: u32) -> bool {
        let recorded = &self.unrecorded.progress_at;
        let due = first || now.wrapping_sub(recorded.load(Relaxed)) >= PROGRESS_INTERVAL;
        if due {
            recorded.store(now, Relaxed);
        }
        due
    }

    /// When the session got its current server.
    pub(crate) fn server_since(&self) -> Timestamp {
        Timestamp(self.unrecorded.since.load(Relaxed))
    }

    /// Whether an end entry was written for the session or a part of it.
    pub(crate) fn was_recorded(&self) -> bool {
        self.unrecorded.any.load(Relaxed)
    }

    /// Bytes from client and server since the last [`SessionEntry::take_unrecorded`].
    pub(crate) fn unrecorded(&self) -> [u64; 2] {
        let new =
            |side: Side| self.bytes(side) - self.unrecorded.recorded[side as usize].load(Relaxed);
        [new(Side::Client), new(Side::Server)]
    }

    /// Returns the unrecorded bytes and marks them as recorded.
    pub(crate) fn take_unrecorded(&self) -> [u64; 2] {
        let new = self.unrecorded();
        self.unrecorded.any.store(true, Relaxed);
        for side in [Side::Client, Side::Server] {
            self.unrecorded.recorded[side as usize].store(self.bytes(side), Relaxed);
        }
        new
    }

    /// The current server as `BACKEND/SERVER`.
    pub(crate) fn path(&self) -> Option<Arc<str>> {
        self.link().as_ref().map(|c| c.stats.path.clone())
    }
}
