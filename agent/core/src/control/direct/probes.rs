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
/// Probes that await their results. The agent completes this many within [`RESULT_TIMEOUT`] even if
/// all of them fail.
const RUNNING_MAX: usize = 128;

#[derive(Debug, Default)]
pub(super) struct Probes(BTreeMap<ServerId, ProbeState>);

#[derive(Debug)]
struct ProbeState {
    probe: DirectProbe,
    due: Instant,
    is_running: bool,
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
                is_running: false,
                failures: 0,
                verdict: None,
                has_passed: false,
            });
        }
    }

    /// Starts the probes that have been due for longest.
    pub(super) fn start_due(&mut self, now: Instant) -> Vec<(ServerId, DirectProbe)> {
        let running = self.0.values().filter(|s| s.is_running && now < s.due);
        let room = RUNNING_MAX.saturating_sub(running.count());
        let mut due = Vec::from_iter(self.0.iter_mut().filter(|(_, s)| now >= s.due));
        if due.len() > room {
            due.select_nth_unstable_by_key(room, |(id, state)| (state.due, **id));
            due.truncate(room);
        }
        let started = due.into_iter().map(|(server, state)| {
            (state.due, state.is_running) = (now + RESULT_TIMEOUT, true);
            (*server, state.probe.clone())
        });
        started.collect()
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
        state.is_running = false;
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_probes_take_turns() {
        let probe = DirectProbe {
            address: [10, 0, 0, 1].into(),
            links: Vec::new(),
            targets: Vec::new(),
        };
        let ids = (0..3 * RUNNING_MAX as u32).map(ServerId);
        let mut probes = Probes::default();
        probes.keep(Instant::ZERO, ids.map(|id| (id, probe.clone())).collect());
        for round in 0..3 {
            let now = Instant::ZERO + INTERVAL * round;
            let started = probes.start_due(now);
            assert_eq!(started.len(), RUNNING_MAX);
            assert!(probes.start_due(now).is_empty());
            for (id, _) in started {
                assert!(probes.on_probed(now, id, Ok([2; 6])), "its first result");
            }
        }
    }
}
