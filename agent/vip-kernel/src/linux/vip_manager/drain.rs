//! Prepares the open sessions for the move of the VIPs to another node.
//!
//! ```text
//!   block new connections --> drain (2 to 10 ms) --+--> let the rest finish --+--> close fence, remove VIPs
//!                                                  +--> reset the rest -------+
//! ```
//!
//! Without the reset, a client that the fence cut off would wait for a reply that never comes.

use super::State;
use crate::Traffic;
use crate::linux::carry_over::maintain_delivery;
use crate::linux::clock::boot_now;
use crate::linux::kernel::Kernel;
use crate::linux::proxied_connections;
use crate::types::DoneCallback;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// How long sessions may continue before a handover: one round trip and a short response.
const DRAIN_MAX: Duration = Duration::from_millis(10);
/// Minimum drain time, which lets half-open connections complete.
const DRAIN_MIN: Duration = Duration::from_millis(2);
/// How long to wait for the proxy to reset the remaining sessions.
const RESET_TIMEOUT: Duration = Duration::from_millis(20);
/// How long the kernel may take to list and reset what the proxy has left.
const DESTROY_TIMEOUT: Duration = Duration::from_millis(50);
/// Interval between checks of the session count.
const POLL_INTERVAL: Duration = Duration::from_micros(500);

pub(super) struct HandoverDrain {
    pub(super) traffic: Arc<dyn Traffic>,
    pub(super) kernel: Arc<Kernel>,
    pub(super) state: Arc<Mutex<State>>,
    pub(super) generation: u64,
    /// The TCP sessions are to continue.
    pub(super) finish_until: Option<Instant>,
}

impl HandoverDrain {
    pub(super) fn run(self, done: DoneCallback) {
        let drained_at = boot_now() + DRAIN_MIN;
        let finish_until = self
            .finish_until
            .filter(|_| maintain_delivery(self.kernel.shared()));
        std::thread::sleep(drained_at.saturating_sub(boot_now()));
        self.wait_for_no_session(DRAIN_MAX - DRAIN_MIN);
        let mut state = lock(&self.state);
        let is_current = state.generation == self.generation;
        if is_current {
            state.is_finishing = finish_until.is_some();
            self.kernel
                .shared()
                .parking
                .keep_forwarding(state.is_finishing);
            match finish_until {
                Some(until) => self.traffic.finish(until),
                None => self.traffic.close(),
            }
        }
        drop(state);
        if is_current && finish_until.is_none() {
            self.wait_for_resets();
        }
        let state = lock(&self.state);
        if state.generation == self.generation {
            return self.kernel.release_for_handover(done);
        }
        tracing::info!("handover superseded by a later request");
        // After another release, `done` completes with that release. After a hold, it is never
        // called.
        if !state.held {
            self.kernel.release(done);
        }
    }

    /// The proxy may be waiting for a processor, and does not count a connection that it has yet to
    /// accept. The kernel therefore resets whatever is left.
    fn wait_for_resets(&self) {
        // The proxy comes first, because listing many sockets is slow.
        self.wait_for_no_session(RESET_TIMEOUT);
        std::thread::sleep(POLL_INTERVAL);
        let plan = self.kernel.plan();
        let vips = plan.placed.iter().map(|vip| vip.address);
        proxied_connections::reset_all(vips, boot_now() + DESTROY_TIMEOUT);
    }

    fn wait_for_no_session(&self, limit: Duration) {
        let end = boot_now() + limit;
        while self.traffic.sessions() > 0 && boot_now() < end {
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
