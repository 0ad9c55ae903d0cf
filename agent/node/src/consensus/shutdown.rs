//! Keeps the announcement of a [shutdown](crate::shutdown), and the wait of the agent's stop.

use super::Consensus;
use super::types::Runtime;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::emptying::WaitLimit;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// A machine takes clients again if no shutdown follows its wait within this time.
const EXPIRES_AFTER: Duration = Duration::from_secs(600);

/// The announcement of a shutdown, and the stop of the agent.
#[derive(Default)]
pub(crate) struct Shutdown {
    pub announced: Mutex<Option<Announcement>>,
    pub stop: Mutex<Option<Wait>>,
    /// A hook has taken the machine out. Neither that nor a real shutdown can end the other.
    pub is_hook_running: AtomicBool,
}

#[derive(Clone, Copy)]
pub(crate) struct Announcement {
    pub wait: Wait,
    pub ended_at: Option<Instant>,
    /// Without quorum, nothing can keep new clients away.
    pub is_withdrawn: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct Wait {
    pub limit: WaitLimit,
    /// The sessions that were open at this time count.
    pub since: Instant,
}

impl<R: Runtime> Consensus<R> {
    /// The flag for this node's report.
    pub(crate) fn is_shutting_down(&self) -> bool {
        self.is_shutdown_announced() || self.shutdown.is_hook_running.load(Ordering::Relaxed)
    }

    pub(crate) fn is_shutdown_announced(&self) -> bool {
        let now = self.env.clock.now();
        let announced = lock(&self.shutdown.announced).filter(|a| !a.is_withdrawn);
        announced.is_some_and(|a| a.ended_at.is_none_or(|at| now < at + EXPIRES_AFTER))
    }

    pub(crate) fn is_stopping(&self) -> bool {
        lock(&self.shutdown.stop).is_some()
    }

    /// Whether the sessions through this node are about to end with its agent.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_stopping() || self.is_shutting_down()
    }

    pub fn cancel_shutdown(&self) {
        *lock(&self.shutdown.announced) = None;
    }
}
