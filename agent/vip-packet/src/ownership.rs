//! Acquires and releases the VIPs, and runs the `ha-packet-timer` thread, which finishes releases.
//!
//! ```text
//!   handover: buffer new clients --> drain (2 to 10 ms) --+
//!   end of the ownership ---------------------------------+--> close the proxy, reset connections --+
//!   lost lease: pause the proxy --------------------------------------------------------------------+
//!                                                                     `done` <-- shut the fence <---+
//! ```
//!
//! If the connections are carried over, the drain leads straight to shutting the fence.

use crate::fence::Phase;
use crate::plane::Plane;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::carry_over::PERMIT;
use ha_core::control::controller::SessionFate;
use ha_os::boot_now;
use ha_vip::{ReleaseReason, Traffic};
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The minimum lets handshakes complete. The maximum allows a round trip and a short response.
const DRAIN_MIN: Duration = Duration::from_millis(2);
const DRAIN_MAX: Duration = Duration::from_millis(10);
const DRAIN_POLL: Duration = Duration::from_micros(500);

pub(crate) struct Ownership {
    plane: Arc<Plane>,
    traffic: Arc<dyn Traffic>,
    /// Orders the changes of the fence's phase. It is never held during a system call that waits.
    release: Mutex<Release>,
    is_stopping: AtomicBool,
}

#[derive(Default)]
struct Release {
    /// Counts the calls of `hold`, each of which cancels a release in progress.
    holds: u64,
    drain_start: Instant,
    /// What the last release does to the connections. `None` after a `hold`.
    fate: Option<SessionFate>,
    waiting: Vec<Box<dyn FnOnce() + Send>>,
}

impl Release {
    const fn has_remainder(&self) -> bool {
        matches!(self.fate, Some(SessionFate::Pause | SessionFate::Finish))
    }
}

impl Ownership {
    pub(crate) fn new(plane: Arc<Plane>, traffic: Arc<dyn Traffic>) -> Ownership {
        Ownership {
            plane,
            traffic,
            release: Mutex::default(),
            is_stopping: AtomicBool::new(false),
        }
    }

    pub(crate) fn hold(&self, until: Instant) {
        let (mut release, egress) = (lock(&self.release), &self.plane.egress);
        release.holds += 1;
        release.fate = None;
        // Calling these would tell another node that it may take the VIPs.
        release.waiting.clear();
        self.plane.set_handover(None);
        self.traffic.open(until);
        let was_serving = egress.fence.phase() == Phase::Serving;
        if egress.fence.open(until, boot_now()) || !was_serving {
            egress.timer.ring();
        }
    }

    pub(crate) fn release(&self, why: ReleaseReason, done: Box<dyn FnOnce() + Send>) {
        let (mut release, egress) = (lock(&self.release), &self.plane.egress);
        release.waiting.push(done);
        // A pause that has turned into finishing goes on as such.
        let why = match (why, release.fate) {
            (ReleaseReason::Paused, Some(SessionFate::Finish)) => ReleaseReason::Finish,
            _ => why,
        };
        let has_connections = release.fate != Some(SessionFate::Reset);
        release.fate = Some(match why {
            ReleaseReason::Finish if has_connections => SessionFate::Finish,
            ReleaseReason::Paused => SessionFate::Pause,
            _ => SessionFate::Reset,
        });
        match (why, egress.fence.phase()) {
            (ReleaseReason::Paused, _) => {
                egress.fence.set_phase(Phase::Closing);
                self.traffic.pause();
            }
            (ReleaseReason::Handover | ReleaseReason::Finish, Phase::Draining) => {}
            (ReleaseReason::Handover | ReleaseReason::Finish, Phase::Serving) => {
                let now = boot_now();
                release.drain_start = now;
                self.plane
                    .set_handover(egress.fence.period(now).map(|_| now));
                egress.fence.set_phase(Phase::Draining);
            }
            (ReleaseReason::Finish, _) if has_connections => egress.fence.set_phase(Phase::Closing),
            _ => self.close(),
        }
        egress.timer.ring();
    }

    /// Whether connections have outlasted the last release.
    pub(crate) fn has_remainder(&self) -> bool {
        lock(&self.release).has_remainder()
    }

    pub(crate) fn prolong(&self, until: Instant) {
        let mut release = lock(&self.release);
        if release.has_remainder() {
            release.fate = Some(SessionFate::Finish);
            // The owner may answer the same SYN, and this node may then regain the VIPs.
            self.plane.stack.silence_handshakes();
            self.finish_until(until);
            // The timers of paused connections are overdue.
            self.plane.egress.timer.ring();
        }
    }

    pub(crate) fn reset_remainder(&self) {
        let mut release = lock(&self.release);
        if release.has_remainder() {
            release.fate = Some(SessionFate::Reset);
            self.close();
            self.plane.egress.timer.ring();
        }
    }

    /// The caller holds the lock.
    fn finish_until(&self, until: Instant) {
        self.plane.egress.fence.finish_until(until);
        self.traffic.finish(until);
    }

    /// The caller holds the lock.
    fn close(&self) {
        self.plane.egress.fence.set_phase(Phase::Closing);
        self.traffic.close();
    }

    /// Stops sending at once, and ends the timer thread and the sender thread.
    pub(crate) fn stop(&self) {
        self.is_stopping.store(true, SeqCst);
        self.traffic.close();
        self.plane.egress.fence.shut();
        self.plane.egress.fence.finish_until(Instant::ZERO);
        self.plane.egress.timer.ring();
        self.plane.egress.sender.ring();
    }

    pub(crate) fn run_sender_thread(&self) {
        while !self.is_stopping.load(SeqCst) {
            self.plane.egress.flush_now();
            std::thread::park();
        }
    }

    pub(crate) fn run_timer_thread(&self) {
        let fence = &self.plane.egress.fence;
        loop {
            let is_last_round = self.is_stopping.load(SeqCst);
            if fence.phase() == Phase::Draining {
                self.end_drain_if_due();
            }
            if fence.phase() == Phase::Closing {
                self.finish_release();
            }
            let wait = self.plane.run_timers();
            match wait {
                _ if is_last_round => return,
                _ if fence.phase() == Phase::Draining => std::thread::park_timeout(DRAIN_POLL),
                Some(wait) => std::thread::park_timeout(wait),
                None => std::thread::park(),
            }
        }
    }

    fn end_drain_if_due(&self) {
        let release = lock(&self.release);
        let elapsed = boot_now().saturating_since(release.drain_start);
        let is_due = elapsed >= DRAIN_MAX || elapsed >= DRAIN_MIN && self.traffic.sessions() == 0;
        let fence = &self.plane.egress.fence;
        if !is_due || fence.phase() != Phase::Draining {
            return;
        }
        if release.fate == Some(SessionFate::Finish) {
            self.finish_until(boot_now() + PERMIT);
            fence.set_phase(Phase::Closing);
        } else {
            self.close();
        }
    }

    fn finish_release(&self) {
        let fence = &self.plane.egress.fence;
        let release = lock(&self.release);
        if fence.phase() != Phase::Closing {
            return;
        }
        let holds = release.holds;
        let fate = release.fate;
        drop(release);
        // If a reset follows the pause meanwhile, the next round finishes both.
        let current = || {
            Some(lock(&self.release))
                .filter(|release| release.holds == holds && release.fate == fate)
        };
        match fate {
            Some(SessionFate::Pause) => {}
            // A SYN-ACK that still waits cannot leave later.
            Some(SessionFate::Finish) => self.plane.send_all(|| {}),
            Some(SessionFate::Reset) | None => self.plane.reset_connections(),
        }
        let Some(release) = current() else { return };
        fence.shut();
        if fate != Some(SessionFate::Finish) {
            fence.finish_until(Instant::ZERO);
        }
        drop(release);
        fence.wait_for_senders();
        let waiting = current().map(|mut release| std::mem::take(&mut release.waiting));
        waiting.into_iter().flatten().for_each(|done| done());
    }
}
