//! Tracks a probe's phase, so that a timeout is reported as L4TOUT, L6TOUT or L7TOUT.

use ha_core::model::check::{CheckResult, CheckStatus, Probe};
use std::sync::atomic::{AtomicU8, Ordering};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// What a probe is waiting for once it is connected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbePhase {
    Handshake = 1,
    /// The response of a `tls_hello` check, which completes no handshake.
    Hello = 2,
    Answer = 3,
}

#[derive(Debug, Default)]
pub(crate) struct ProbeProgress {
    phase: AtomicU8,
    /// Signals that the probe has begun to wait for its response.
    connected: Notify,
}

impl ProbeProgress {
    pub(crate) fn enter(&self, waiting: ProbePhase) {
        self.phase.store(waiting as u8, Ordering::Relaxed);
        if waiting != ProbePhase::Handshake {
            self.connected.notify_one();
        }
    }

    fn timed_out(&self) -> CheckStatus {
        match self.phase.load(Ordering::Relaxed) {
            0 => CheckStatus::L4Tout,
            1 | 2 => CheckStatus::L6Tout,
            _ => CheckStatus::L7Tout,
        }
    }
}

/// Runs `work` with the probe's timeouts, which are reported according to the current phase.
pub(crate) async fn with_timeout(
    asked: &Probe,
    progress: &ProbeProgress,
    work: impl Future<Output = Result<CheckResult, CheckResult>>,
) -> CheckResult {
    let expired = async {
        if let Some(limit) = asked.connect_within
            && timeout(limit, progress.connected.notified()).await.is_err()
        {
            return;
        }
        sleep(asked.within).await;
    };
    tokio::select! {
        // After a stall of this node, a response that has arrived wins over the timeout.
        biased;
        result = work => result.unwrap_or_else(|failure| failure),
        () = expired => CheckResult::of(progress.timed_out()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use tokio::time::Instant;

    #[tokio::test(start_paused = true)]
    async fn connecting_and_responding_can_have_separate_timeouts() {
        use CheckStatus::{L4Tout, L6Tout, L7Ok, L7Tout};
        let seconds = Duration::from_secs;
        for (connect_within, [connect, handshake, response], expected) in [
            (None, [60, 0, 0], (L4Tout, 10)),
            (None, [1, 1, 9], (L7Tout, 10)),
            (Some(3), [60, 0, 0], (L4Tout, 3)),
            (Some(3), [1, 60, 0], (L6Tout, 3)),
            (Some(3), [1, 1, 60], (L7Tout, 12)),
            (Some(3), [1, 1, 9], (L7Ok, 11)),
            (Some(30), [20, 1, 1], (L7Ok, 22)),
        ] {
            let probe = Probe {
                connect_within: connect_within.map(seconds),
                ..Probe::connect(([127, 0, 0, 1], 9).into(), seconds(10))
            };
            let progress = ProbeProgress::default();
            let work = async {
                sleep(seconds(connect)).await;
                progress.enter(ProbePhase::Handshake);
                sleep(seconds(handshake)).await;
                progress.enter(ProbePhase::Answer);
                sleep(seconds(response)).await;
                Ok(CheckResult::of(L7Ok))
            };
            let start = Instant::now();
            let result = with_timeout(&probe, &progress, work).await;
            assert_eq!((result.status, start.elapsed().as_secs()), expected);
        }
    }
}
