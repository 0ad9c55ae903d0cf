//! Keeps the transport's short timeouts from expiring on a busy machine.

use std::sync::mpsc;

use crate::wire::certificates::WITHIN;

/// The clock of the current runtime stands still until this is dropped.
pub struct StoppedClock {
    _release: mpsc::Sender<()>,
}

impl StoppedClock {
    /// A paused clock jumps to the next timer whenever the tasks wait for a socket, unless a blocking
    /// task runs. That task gives up after a while, so that a test that hangs meets its timeouts.
    pub fn stop() -> StoppedClock {
        tokio::time::pause();
        let (release, released) = mpsc::channel();
        tokio::task::spawn_blocking(move || released.recv_timeout(2 * WITHIN));
        StoppedClock { _release: release }
    }
}

impl Drop for StoppedClock {
    fn drop(&mut self) {
        tokio::time::resume();
    }
}
