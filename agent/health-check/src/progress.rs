//! Tracks a probe's phase, so that a timeout is reported as L4TOUT, L6TOUT or L7TOUT.

use ha_core::model::check::{CheckResult, CheckStatus};
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

/// What a probe is waiting for once it is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbePhase {
    Handshake = 1,
    Answer = 2,
}

#[derive(Debug, Default)]
pub(crate) struct ProbeProgress(AtomicU8);

impl ProbeProgress {
    pub(crate) fn enter(&self, waiting: ProbePhase) {
        self.0.store(waiting as u8, Ordering::Relaxed);
    }

    fn timed_out(&self) -> CheckStatus {
        match self.0.load(Ordering::Relaxed) {
            0 => CheckStatus::L4Tout,
            1 => CheckStatus::L6Tout,
            _ => CheckStatus::L7Tout,
        }
    }
}

/// Runs `work` with a timeout, which is reported according to the current phase.
pub(crate) async fn with_timeout(
    within: Duration,
    progress: &ProbeProgress,
    work: impl Future<Output = Result<CheckResult, CheckResult>>,
) -> CheckResult {
    match tokio::time::timeout(within, work).await {
        Ok(Ok(found) | Err(found)) => found,
        Err(_) => CheckResult::of(progress.timed_out()),
    }
}
