//! The lease as the data path sees it. The lease thread writes it without waiting for anybody.

use crate::engine::Mode;
use ha_core::base::sync::read_lock;
use ha_core::base::time::Instant;
use std::sync::RwLock;
use std::sync::atomic::{AtomicU8, AtomicU64, Ordering::SeqCst};

/// The progress of a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Released,
    Serving,
    /// Sessions may finish, and new clients wait for the next owner.
    Draining,
    /// Only the resets of the remaining connections are sent.
    Closing,
}

#[derive(Debug, Default)]
pub(crate) struct Fence {
    until: AtomicU64,
    /// When the VIPs were acquired. It also identifies this period of ownership.
    since: AtomicU64,
    /// Until when the open connections may send without a lease. Zero unless they are finishing.
    finish_until: AtomicU64,
    phase: AtomicU8,
    /// Each thread that sends holds a read lock from its lease check to the end of its system call.
    sending: RwLock<()>,
}

impl Fence {
    /// Acquires the VIPs or renews the lease. Returns whether it acquired them.
    pub(crate) fn open(&self, until: Instant, now: Instant) -> bool {
        let is_new = self.period(now).is_none() || self.phase() == Phase::Closing;
        if is_new {
            self.since.store(now.0, SeqCst);
            self.until.store(until.0, SeqCst);
        } else {
            self.until.fetch_max(until.0, SeqCst);
        }
        self.set_phase(Phase::Serving);
        self.finish_until(Instant::ZERO);
        is_new
    }

    /// Ends the lease. A send that has passed its check continues: see [`Fence::wait_for_senders`].
    pub(crate) fn shut(&self) {
        self.until.store(0, SeqCst);
        self.set_phase(Phase::Released);
    }

    pub(crate) fn finish_until(&self, until: Instant) {
        self.finish_until.store(until.0, SeqCst);
    }

    /// Whether the connections are finishing after a move, even if they are paused.
    pub(crate) fn is_finishing(&self) -> bool {
        self.finish_until.load(SeqCst) > 0
    }

    pub(crate) fn may_finish(&self, now: Instant) -> bool {
        now.0 < self.finish_until.load(SeqCst)
    }

    pub(crate) fn set_phase(&self, phase: Phase) {
        self.phase.store(phase as u8, SeqCst);
    }

    pub(crate) fn phase(&self) -> Phase {
        use Phase::{Closing, Draining, Released, Serving};
        [Released, Serving, Draining, Closing][usize::from(self.phase.load(SeqCst))]
    }

    pub(crate) fn until(&self) -> Instant {
        Instant(self.until.load(SeqCst))
    }

    /// When the VIPs were acquired, if the lease is valid.
    pub(crate) fn period(&self, now: Instant) -> Option<Instant> {
        (now < self.until()).then(|| Instant(self.since.load(SeqCst)))
    }

    pub(crate) fn mode(&self, now: Instant) -> Mode {
        match (self.period(now), self.phase()) {
            (Some(since), Phase::Serving) => Mode::Serving {
                owned_for: now.saturating_since(since),
            },
            (Some(_), Phase::Draining) => Mode::Draining,
            _ if self.may_finish(now) => Mode::Finishing,
            _ => Mode::Standby,
        }
    }

    /// Runs `send`, which must call its argument immediately before each system call.
    pub(crate) fn guard<R>(&self, send: impl FnOnce(&dyn Fn() -> bool) -> R) -> R {
        let _sending = read_lock(&self.sending);
        send(&|| ha_os::boot_now() < self.until())
    }

    /// Blocks until every send that began before [`Fence::shut`] has returned.
    pub(crate) fn wait_for_senders(&self) {
        drop(self.sending.write());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use std::time::Duration;

    #[test]
    fn a_renewal_after_the_deadline_starts_a_new_period() {
        let fence = Fence::default();
        assert!(fence.open(Instant(20), Instant(10)));
        assert!(!fence.open(Instant(30), Instant(19)));
        assert!(!fence.open(Instant(25), Instant(20)));
        assert_eq!(fence.period(Instant(29)), Some(Instant(10)));
        assert_eq!(fence.mode(Instant(30)), Mode::Standby);
        assert!(fence.open(Instant(50), Instant(30)));
        assert_eq!(fence.period(Instant(31)), Some(Instant(30)));
    }

    #[test]
    fn a_blocked_send_delays_a_release_but_not_the_lease_thread() {
        let fence = &Fence::default();
        fence.open(Instant(u64::MAX), Instant(1));
        let (ended, has_ended) = mpsc::channel();
        std::thread::scope(|scope| {
            fence.guard(|is_allowed| {
                assert!(is_allowed());
                fence.open(Instant(u64::MAX), Instant(2));
                fence.shut();
                assert!(!is_allowed());
                scope.spawn(move || {
                    fence.wait_for_senders();
                    ended.send(())
                });
                assert!(has_ended.recv_timeout(Duration::from_millis(50)).is_err());
            });
            assert_eq!(has_ended.recv(), Ok(()));
        });
    }
}
