//! Decides when a shutdown or a stop gives up on its jobs.

use crate::base::time::{Instant, outlasting};
use crate::routing::gate::PAUSE_MAX;
use std::time::Duration;

/// The limit of a machine that is alone, as on a UPS, and of a job that has stopped moving.
pub const ALONE_WAIT: Duration = Duration::from_secs(60);
/// A machine that is alone for less may only be in a pause, which its jobs survive.
const ALONE_CONFIRMED_AFTER: Duration = outlasting(35, &[PAUSE_MAX]);

/// The time limit of one wait, on this node's monotonic clock.
#[derive(Clone, Copy, Debug)]
pub struct WaitLimit {
    pub began: Instant,
    longest: Duration,
    alone_since: Option<Instant>,
}

impl WaitLimit {
    pub const fn new(began: Instant, longest: Duration) -> WaitLimit {
        WaitLimit {
            began,
            longest,
            alone_since: None,
        }
    }

    /// `is_alone`: the node has no quorum, or no other machine has a usable server.
    pub fn is_reached(&mut self, now: Instant, is_alone: bool) -> bool {
        self.alone_since = is_alone.then(|| self.alone_since.unwrap_or(now));
        let is_confirmed = self
            .alone_since
            .is_some_and(|at| now >= at + ALONE_CONFIRMED_AFTER);
        now >= self.began + self.longest || (is_confirmed && now >= self.began + ALONE_WAIT)
    }
}
