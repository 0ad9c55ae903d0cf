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
    /// Returns the `wanted` probes that are due. The verdicts of all other probes are discarded.
    pub(super) fn start_due(
        &mut self,
        now: Instant,
        wanted: BTreeMap<ServerId, DirectProbe>,
    ) -> Vec<(ServerId, DirectProbe)> {
        let mut due = Vec::new();
        self.0
            .retain(|id, known| wanted.get(id) == Some(&known.probe));
        for (server, probe) in wanted {
            let state = self.0.entry(server).or_insert(ProbeState {
                probe,
                due: now,
                failures: 0,
                verdict: None,
                has_passed: false,
            });
            if now >= state.due {
                state.due = now + RESULT_TIMEOUT;
                due.push((server, state.probe.clone()));
            }
        }
        due
    }

    pub(super) fn on_probed(&mut self, now: Instant, server: ServerId, result: DirectProbeResult) {
        let Some(state) = self.0.get_mut(&server) else {
            return;
        };
        (state.failures, state.due) = match result {
            Ok(_) => (0, now + INTERVAL),
            Err(_) => (state.failures.saturating_add(1), now + RETRY_INTERVAL),
        };
        state.has_passed |= result.is_ok();
        if result.is_ok() || state.failures >= FALL {
            state.verdict = Some(result);
        }
    }

    /// Whether the server's present probe has ever passed. `None` if it has none.
    pub(super) fn has_passed(&self, server: ServerId) -> Option<bool> {
        Some(self.0.get(&server)?.has_passed)
    }

    pub(super) fn verdict(&self, server: ServerId) -> Option<&DirectProbeResult> {
        self.0.get(&server)?.verdict.as_ref()
    }
}
