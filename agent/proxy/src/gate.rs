//! The lease gate, which says until when this node may serve, with change notifications.

use ha_core::base::time::Instant;
use ha_core::routing::gate::Gate;
use ha_core::routing::jobs::CLIENT_KEEPALIVE;
use ha_os::boot_now;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;

/// A [`Gate`] that notifies the workers when it opens or closes.
#[derive(Debug)]
pub struct WatchedGate {
    gate: Gate,
    changed: watch::Sender<()>,
    rebinds: AtomicU64,
    /// When the gate last opened without sessions to resume.
    started_at: AtomicU64,
    /// When paused sessions last continued through another owner.
    thawed_at: AtomicU64,
}

impl WatchedGate {
    pub fn new() -> Arc<WatchedGate> {
        Arc::new(WatchedGate {
            gate: Gate::new(),
            changed: watch::Sender::new(()),
            rebinds: AtomicU64::new(0),
            started_at: AtomicU64::new(0),
            thawed_at: AtomicU64::new(0),
        })
    }

    /// Serves until `until`. A renewal notifies nobody: waiters recheck at the previous deadline.
    pub fn open(&self, until: Instant) {
        let now = boot_now();
        if !self.keeps_sessions(now) {
            self.started_at.store(now.0, Ordering::SeqCst);
            // After a long freeze, this call may come before the workers have seen the end of the pause.
            if self.sessions() > 0 {
                self.gate.close();
            }
        }
        let goes_on = self.gate.extends_lease(until);
        self.gate.open(until);
        if !goes_on {
            self.changed.send_replace(());
        }
    }

    /// Stops serving: no connection is accepted and all sessions are reset.
    pub fn close(&self) {
        self.gate.close();
        self.changed.send_replace(());
    }

    /// Stops serving, and keeps the TCP sessions for the next [`open`](WatchedGate::open).
    pub fn pause(&self) {
        self.gate.pause();
        self.changed.send_replace(());
    }

    /// Ends the lease, and lets the TCP sessions run until `until`.
    pub fn finish(&self, until: Instant) {
        let is_new = !self.is_finishing();
        let now = boot_now();
        if !self.carries_sessions(now) {
            self.thawed_at.store(now.0, Ordering::SeqCst);
        }
        self.gate.finish(until);
        if is_new {
            self.changed.send_replace(());
        }
    }

    /// Whether the VIP owner may have reset a connection during this node's silence, given when its
    /// client last sent data. A keepalive probe reveals such a reset in time.
    pub(crate) fn may_have_lost_client(&self, now: Instant, sent_at: Instant) -> bool {
        /// The proxy has read by then what had arrived before the freeze.
        const READ_WITHIN: Duration = Duration::from_millis(250);
        let thawed_at = Instant(self.thawed_at.load(Ordering::SeqCst));
        now < thawed_at + CLIENT_KEEPALIVE * 2 && sent_at < thawed_at + READ_WITHIN
    }

    /// Whether the sessions from before `at` have at most paused.
    pub fn has_kept_sessions_since(&self, at: Instant) -> bool {
        self.keeps_sessions(boot_now()) && self.started_at.load(Ordering::SeqCst) < at.0
    }

    /// Asks the listeners on the VIPs to bind again. Unlike a close, it does not run `on_loss`.
    pub fn rebind(&self) {
        self.rebinds.fetch_add(1, Ordering::SeqCst);
    }

    /// The number of [`rebind`](WatchedGate::rebind) calls, which the listeners poll.
    pub fn rebinds(&self) -> u64 {
        self.rebinds.load(Ordering::SeqCst)
    }

    /// Waits for a queue's timeout. It waits again if a pause began meanwhile, because no slot can
    /// become free during a pause.
    pub(crate) async fn queue_timeout(&self, timeout: Duration) {
        loop {
            let closings = self.closings();
            tokio::time::sleep(timeout).await;
            if self.closings() == closings {
                return;
            }
        }
    }

    /// Completes at the first pause or close after this call.
    pub(crate) fn next_close(self: &Arc<Self>) -> impl Future<Output = ()> + use<> {
        let (this, mut changed, closings) = (self.clone(), self.subscribe(), self.closings());
        async move {
            // The sender lives as long as `this`.
            let _ = changed.wait_for(|()| this.closings() != closings).await;
        }
    }

    /// Notifies of every pause and close, of the first [`open`](WatchedGate::open)
    /// after it, and of any `open` that shortens the lease.
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.changed.subscribe()
    }
}

impl Deref for WatchedGate {
    type Target = Gate;

    fn deref(&self) -> &Gate {
        &self.gate
    }
}
