//! The idle timers and the keepalive of a session. All times are the worker's milliseconds.

use super::side::Side;
use crate::tcp::state::{StreamHandle, is_draining};
use crate::timer_wheel::HORIZON;
use ha_core::model::Protocol;
use ha_core::routing::close::CloseReason;
use ha_core::routing::dispatch::Forward;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering::Relaxed};
use std::time::Duration;

/// Milliseconds between checks of a session whose timers depend on its send queues.
const RECHECK: u32 = 1000;

/// The timers of both sides. Only the session's worker changes them.
#[derive(Debug, Default)]
pub(crate) struct IdleTimers {
    ends: [SideTimer; 2],
    /// When the timers are checked next; see [`crate::timer_wheel`].
    next_check: AtomicU32,
}

impl IdleTimers {
    /// Starts the timers for a new server connection.
    pub(super) fn start_both(&self, forward: &Forward, now: u32) {
        let client = (forward.client_timeout, forward.client_fin_timeout);
        let server = (forward.server_timeout, forward.server_fin_timeout);
        for (side, (timeout, fin_timeout)) in [(Side::Client, client), (Side::Server, server)] {
            let end = self.side(side);
            end.timeout.store(in_ms(timeout), Relaxed);
            end.fin_timeout.store(in_ms(fin_timeout), Relaxed);
            end.clear_at.store(now, Relaxed);
            self.touch(side, now);
        }
    }

    /// Returns the milliseconds until the next check, or the reason to end the session.
    ///
    /// TCP keepalive is enabled at the first check instead of at connect time: it takes eight
    /// system calls, and most sessions end earlier.
    ///
    /// `may_hide_upload`: the server has not answered a document, which a hidden send queue may hold.
    pub(super) fn check(
        &self,
        protocol: Protocol,
        sockets: &mut Sockets,
        may_hide_upload: bool,
        now: u32,
    ) -> Result<u32, CloseReason> {
        let mut next = self.check_timeouts(protocol, sockets, may_hide_upload, now)?;
        let first = !std::mem::replace(&mut sockets.keepalive_set, true);
        for side in [Side::Client, Side::Server] {
            let (end, watched) = (self.side(side), &sockets.ends[side as usize]);
            if first {
                watched.socket.keep_alive(watched.keepalive());
            }
            if watched.keepalive > 0 {
                next = next.min(watched.keepalive);
                let outstanding = match (end.has_unacknowledged(watched, now), side) {
                    (Ok(outstanding), _) => outstanding,
                    (Err(DeadPeer), _) if sockets.outlives(side) => true,
                    (Err(DeadPeer), Side::Client) => return Err(CloseReason::ClientAbort),
                    (Err(DeadPeer), Side::Server) => return Err(CloseReason::ServerAbort),
                };
                if outstanding {
                    next = next.min(watched.keepalive / 2);
                }
            }
        }
        Ok(next)
    }

    /// Records that everything for that side has been written. Returns its half-close timeout.
    pub(crate) fn half_closed(&self, towards: Side, now: u32) -> Option<u32> {
        let end = self.side(towards);
        end.half_closed.store(true, Relaxed);
        self.touch(towards, now);
        Some(end.fin_timeout.load(Relaxed)).filter(|timeout| *timeout > 0)
    }

    pub(crate) fn is_half_closed(&self, towards: Side) -> bool {
        self.side(towards).half_closed.load(Relaxed)
    }

    /// Starts the idle timer of `side`. Returns the timeout in milliseconds, or 0 for none.
    pub(crate) fn start(&self, side: Side, timeout: Duration, now: u32) -> u32 {
        let timeout = in_ms(timeout);
        self.side(side).timeout.store(timeout, Relaxed);
        self.touch(side, now);
        timeout
    }

    /// Stops the idle timer of `side`.
    pub(crate) fn stop(&self, side: Side) {
        self.side(side).timeout.store(0, Relaxed);
    }

    /// Records activity on `side`.
    pub(crate) fn touch(&self, side: Side, now: u32) {
        self.side(side).active_at.store(now, Relaxed);
    }

    pub(super) fn idle_for(&self, side: Side, now: u32) -> Duration {
        /// The `now` of another thread can be this much older than the worker's.
        const LAG_MAX: u32 = 60_000;
        let idle = now.wrapping_sub(self.side(side).active_at.load(Relaxed));
        if idle > u32::MAX - LAG_MAX {
            return Duration::ZERO;
        }
        Duration::from_millis(idle.into())
    }

    /// The shortest of its timeouts, in milliseconds.
    pub(crate) fn shortest_timeout(&self) -> u32 {
        let timeouts = self.ends.iter().map(|end| end.timeout.load(Relaxed));
        timeouts.filter(|t| *t > 0).min().unwrap_or(u32::MAX)
    }

    /// Sets the next timer check, which invalidates any other entry in the timer wheel.
    pub(crate) fn schedule_check(&self, due: u32) {
        self.next_check.store(due, Relaxed);
    }

    pub(crate) fn next_check(&self) -> u32 {
        self.next_check.load(Relaxed)
    }

    /// Returns the milliseconds until the next check, or the timeout that ends the session. The
    /// send queues are read only when a timer appears to have expired.
    fn check_timeouts(
        &self,
        protocol: Protocol,
        sockets: &Sockets,
        may_hide_upload: bool,
        now: u32,
    ) -> Result<u32, CloseReason> {
        match self.ends.iter().filter_map(|end| end.left(now)).min() {
            Some(0) if protocol == Protocol::Udp => return Err(CloseReason::Idle),
            Some(0) => {}
            left => return Ok(left.unwrap_or(HORIZON)),
        }
        let [client, mut server] = [Side::Client, Side::Server]
            .map(|side| self.side(side).activity(sockets.socket(side), now));
        let hides_queue = sockets
            .socket(Side::Server)
            .is_some_and(StreamHandle::hides_queued_bytes);
        // A finished stream shows whether it has arrived.
        server.queued |= may_hide_upload && hides_queue && !server.half_closed;
        // A printer without paper takes nothing for hours. Only the silence of its machine ends the wait.
        let server_left = server.time_left(&client).filter(|_| !server.queued);
        match [client.time_left(&server), server_left] {
            [Some(0), _] => Err(CloseReason::ClientTimeout),
            [_, Some(0)] => Err(CloseReason::ServerTimeout),
            left => Ok(left.into_iter().flatten().fold(RECHECK, u32::min)),
        }
    }

    const fn side(&self, side: Side) -> &SideTimer {
        &self.ends[side as usize]
    }
}

/// The sockets that the timer checks query.
#[derive(Debug)]
pub(super) struct Sockets {
    ends: [SocketWatch; 2],
    keepalive_set: bool,
    /// The client's socket has a shorter keepalive time than the configured one.
    probes_client: bool,
    server_open: bool,
}

impl Sockets {
    pub(super) const fn new(ends: [SocketWatch; 2]) -> Sockets {
        Sockets {
            ends,
            keepalive_set: false,
            probes_client: false,
            server_open: true,
        }
    }

    pub(super) const fn were_checked(&self) -> bool {
        self.keepalive_set
    }

    /// Shortens the client's keepalive time to `within`, or restores it.
    pub(super) fn probe_client(&mut self, within: Option<Duration>) {
        /// Stands for no keepalive, which a socket cannot return to. It is the most that Linux takes.
        const LONGEST: Duration = Duration::from_secs(32_767);
        // The first timer check would overwrite the time.
        if !self.keepalive_set || self.probes_client == within.is_some() {
            return;
        }
        self.probes_client = within.is_some();
        let client = &self.ends[Side::Client as usize];
        let usual = Some(client.keepalive()).filter(|time| !time.is_zero());
        client
            .socket
            .keep_alive(usual.into_iter().chain(within).min().unwrap_or(LONGEST));
    }

    /// Stops using the server's descriptor, which may soon belong to another session.
    pub(super) const fn forget_server(&mut self) {
        self.ends[Side::Server as usize].keepalive = 0;
        self.server_open = false;
    }

    /// The configured idle time before keepalive probes. Zero: none are sent.
    pub(super) fn keepalive(&self, side: Side) -> Duration {
        self.ends[side as usize].keepalive()
    }

    pub(super) fn socket(&self, side: Side) -> Option<&StreamHandle> {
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

/// The timers of one side.
#[derive(Debug, Default)]
struct SideTimer {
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

impl SideTimer {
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
