//! Schedules the probes of the servers, and keeps their verdicts.

use super::{DirectProbe, DirectProbeResult};
use crate::base::id::ServerId;
use crate::base::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// The pause after a probe that passed.
const INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a probe that failed.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// A probe whose result has not arrived by then is repeated.
const RESULT_TIMEOUT: Duration = Duration::from_secs(5);
/// Consecutive failures that make a verdict, so that one lost packet does not.
const FALL: u32 = 2;

#[derive(Debug, Default)]
pub(super) struct Probes(BTreeMap<ServerId, ProbeState>);

#[derive(Debug)]
struct ProbeState {
    probe: DirectProbe,
    due: Instant,
    failures: u32,
    verdict: Option<DirectProbeResult>,
    has_passed: bool,
}

impl Probes {
    /// Keeps the `wanted` probes. The verdicts of all other probes are discarded.
    pub(super) fn keep(&mut self, now: Instant, wanted: BTreeMap<ServerId, DirectProbe>) {
        self.0
            .retain(|id, known| wanted.get(id) == Some(&known.probe));
        for (server, probe) in wanted {
            self.0.entry(server).or_insert(ProbeState {
                probe,
                due: now,
                failures: 0,
                verdict: None,
                has_passed: false,
            });
        }
    }

    pub(super) fn start_due(&mut self, now: Instant) -> Vec<(ServerId, DirectProbe)> {
        let mut due = Vec::new();
        for (server, state) in &mut self.0 {
            if now >= state.due {
                state.due = now + RESULT_TIMEOUT;
                due.push((*server, state.probe.clone()));
            }
        }
        due
    }

    /// Returns whether the verdict has changed.
    pub(super) fn on_probed(
        &mut self,
        now: Instant,
        server: ServerId,
        result: DirectProbeResult,
    ) -> bool {
        let Some(state) = self.0.get_mut(&server) else {
            return false;
        };
        (state.failures, state.due) = match result {
            Ok(_) => (0, now + INTERVAL),
            Err(_) => (state.failures.saturating_add(1), now + RETRY_INTERVAL),
        };
        state.has_passed |= result.is_ok();
        let is_verdict = result.is_ok() || state.failures >= FALL;
        is_verdict && state.verdict.replace(result) != state.verdict
    }

    /// Whether the server's present probe has ever passed. `None` if it has none.
    pub(super) fn has_passed(&self, server: ServerId) -> Option<bool> {
        Some(self.0.get(&server)?.has_passed)
    }

    pub(super) fn verdict(&self, server: ServerId) -> Option<&DirectProbeResult> {
        self.0.get(&server)?.verdict.as_ref()
    }
}
