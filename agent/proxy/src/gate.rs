//! The lease gate, which says until when this node may serve, with change notifications.

use ha_core::base::time::Instant;
use ha_core::routing::gate::Gate;
use std::ops::Deref;
use std::sync::Arc;
use tokio::sync::watch;

/// A [`Gate`] that notifies the workers when it opens or closes.
#[derive(Debug)]
pub struct WatchedGate {
    gate: Gate,
    changed: watch::Sender<()>,
}

impl WatchedGate {
    pub fn new() -> Arc<WatchedGate> {
        Arc::new(WatchedGate {
            gate: Gate::new(),
            changed: watch::Sender::new(()),
        })
    }

    /// Serves until `until`. A renewal notifies nobody: waiters recheck at the previous deadline.
    pub fn open(&self, until: Instant) {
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

    /// Completes at the first [`close`](WatchedGate::close) after this call.
    pub(crate) fn next_close(self: &Arc<Self>) -> impl Future<Output = ()> + use<> {
        let (this, mut changed, closings) = (self.clone(), self.subscribe(), self.closings());
        async move {
            // The sender lives as long as `this`.
            let _ = changed.wait_for(|()| this.closings() != closings).await;
        }
    }

    /// Notifies of every [`close`](WatchedGate::close), of the first [`open`](WatchedGate::open)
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
