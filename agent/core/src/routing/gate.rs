//! The lease as the proxy sees it: a deadline until which it may serve connections.
//!
//! The driver sets the deadline. Once it has passed, the TCP sessions pause, and after [`PAUSE_MAX`]
//! the workers reset them. Time alone causes both, so a hung driver cannot prevent them.
//!
//! After a move of the VIP, a second deadline lets the TCP sessions finish without the lease.

use crate::base::time::Instant;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// How long sessions wait for this node to regain the VIP, or to hear another owner. That covers a
/// freeze or a network pause, and then a slow election or the longest wait for a survivor.
pub const PAUSE_MAX: Duration = Duration::from_secs(30);

/// A deadline in boot time. Reading it is one atomic load.
#[derive(Debug, Default)]
pub struct Gate {
    until: AtomicU64,
    /// Zero unless the sessions are finishing after a move.
    finish_until: AtomicU64,
    closings: AtomicU64,
    resets: AtomicU64,
    /// When the sessions are reset, unless the gate opens again.
    pause_end: AtomicU64,
    /// The end of the latest lease, retained after a close.
    lease_end: AtomicU64,
    sessions: Arc<AtomicU64>,
}

impl Gate {
    pub fn new() -> Gate {
        Gate::default()
    }

    /// Admits sessions until `until`, unless the gate is closed earlier.
    pub fn open(&self, until: Instant) {
        if until > Instant::ZERO {
            self.pause_end
                .store((until + PAUSE_MAX).0, Ordering::SeqCst);
            self.lease_end.store(until.0, Ordering::SeqCst);
        }
        // This comes last, so that no worker sees an open gate whose pause has ended.
        self.until.store(until.0, Ordering::SeqCst);
        self.finish_until.store(0, Ordering::SeqCst);
    }

    /// Ends the lease, and lets the open TCP sessions run until `until`. A later call prolongs that.
    pub fn finish(&self, until: Instant) {
        self.pause_end
            .store((until + PAUSE_MAX).0, Ordering::SeqCst);
        self.lease_end.store(until.0, Ordering::SeqCst);
        if self.finish_until.swap(until.0, Ordering::SeqCst) == 0 {
            self.closings.fetch_add(1, Ordering::SeqCst);
        }
        self.until.store(0, Ordering::SeqCst);
    }

    /// Whether [`Gate::finish`] was the last call, even if its time has passed.
    pub fn is_finishing(&self) -> bool {
        self.finish_until.load(Ordering::SeqCst) > 0
    }

    /// Whether the open TCP sessions may send at `now`.
    pub fn carries_sessions(&self, now: Instant) -> bool {
        // The last read covers a move back between the first two.
        self.is_open(now) || now.0 < self.finish_until.load(Ordering::SeqCst) || self.is_open(now)
    }

    /// Stops serving, and keeps the TCP sessions for the next [`Gate::open`].
    pub fn pause(&self) {
        self.closings.fetch_add(1, Ordering::SeqCst);
        self.open(Instant::ZERO);
    }

    /// Stops serving, and has all sessions reset.
    pub fn close(&self) {
        self.pause();
        self.pause_end.store(0, Ordering::SeqCst);
        self.resets.fetch_add(1, Ordering::SeqCst);
    }

    /// Whether the TCP sessions are running or may still resume.
    pub fn keeps_sessions(&self, now: Instant) -> bool {
        now.0 < self.pause_end.load(Ordering::SeqCst)
    }

    /// The number of [`Gate::close`] calls. It reveals a close that an open has followed at once.
    pub fn resets(&self) -> u64 {
        self.resets.load(Ordering::SeqCst)
    }

    /// Whether the latest lease has expired, so that another node may answer for the VIP.
    pub fn has_lapsed(&self, now: Instant) -> bool {
        now.0 >= self.lease_end.load(Ordering::SeqCst)
    }

    /// Like [`Gate::resets`], but it also counts the calls of [`Gate::pause`].
    pub fn closings(&self) -> u64 {
        self.closings.load(Ordering::SeqCst)
    }

    /// The number of open sessions. A session is subtracted just before its sockets close.
    pub fn sessions(&self) -> u64 {
        self.sessions.load(Ordering::SeqCst)
    }

    /// The shared session counter.
    pub fn counter(&self) -> Arc<AtomicU64> {
        self.sessions.clone()
    }

    /// Whether connections may be served at `now`.
    pub fn is_open(&self, now: Instant) -> bool {
        now < self.until()
    }

    /// Whether the gate was paused, closed or never opened. Expiry alone does not count.
    pub fn is_shut(&self) -> bool {
        self.until() == Instant::ZERO
    }

    /// Whether `until` only extends the current lease, so that waiters need not be woken.
    pub fn extends_lease(&self, until: Instant) -> bool {
        !self.is_shut() && self.until() <= until
    }

    /// The remaining lease time, or zero if the gate is closed.
    pub fn left(&self, now: Instant) -> Duration {
        self.until() - now
    }

    fn until(&self) -> Instant {
        Instant(self.until.load(Ordering::SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::at_ms;

    #[test]
    fn sessions_outlast_the_lease_by_30_seconds_unless_the_gate_is_closed() {
        let gate = Gate::new();
        assert!(!gate.keeps_sessions(at_ms(0)));
        gate.open(at_ms(1000));
        gate.pause();
        assert!(!gate.is_open(at_ms(500)));
        assert!(gate.keeps_sessions(at_ms(30_999)));
        assert!(!gate.keeps_sessions(at_ms(31_000)));
        assert_eq!(gate.resets(), 0);
        gate.close();
        assert!(!gate.keeps_sessions(at_ms(500)));
        assert_eq!(gate.resets(), 1);
    }

    #[test]
    fn a_finishing_gate_admits_nothing_and_carries_sessions_until_its_deadline() {
        let gate = Gate::new();
        gate.open(at_ms(1000));
        gate.finish(at_ms(2000));
        assert!(!gate.is_open(at_ms(500)));
        assert!(gate.carries_sessions(at_ms(1999)));
        assert!(!gate.carries_sessions(at_ms(2000)));
        gate.finish(at_ms(3000));
        assert!(gate.carries_sessions(at_ms(2999)));
        assert!(gate.keeps_sessions(at_ms(32_999)));
        assert!(!gate.keeps_sessions(at_ms(33_000)));
        assert_eq!((gate.closings(), gate.resets()), (1, 0));
    }

    #[test]
    fn a_new_lease_or_a_close_replaces_the_deadline_for_finishing() {
        let gate = Gate::new();
        gate.finish(at_ms(2000));
        assert!(gate.is_finishing());
        gate.open(at_ms(1000));
        assert!(!gate.is_finishing());
        assert!(gate.carries_sessions(at_ms(999)));
        assert!(!gate.carries_sessions(at_ms(1000)));
        gate.finish(at_ms(2000));
        gate.close();
        assert!(!gate.carries_sessions(at_ms(500)));
        assert!(!gate.keeps_sessions(at_ms(500)));
    }

    #[test]
    fn time_alone_closes_the_gate() {
        let gate = Gate::new();
        assert!(!gate.is_open(Instant::ZERO));
        gate.open(Instant(10));
        assert_eq!(
            (gate.is_open(Instant(9)), gate.is_open(Instant(10))),
            (true, false)
        );
        assert_eq!(gate.left(Instant(4)), Duration::from_nanos(6));
        gate.close();
        assert!(!gate.is_open(Instant(9)));
    }
}
