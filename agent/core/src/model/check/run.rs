//! Schedules the checks of one server from one origin, and tracks their results.

use super::{CheckResult, ServerHealth};
use crate::base::hash::mix;
use crate::base::time::Instant;
use crate::model::{Check, InitState};
use std::time::Duration;

/// A result that has not arrived this long after the timeout is considered lost.
pub const LOST_AFTER: Duration = Duration::from_secs(1);

/// How often a paused check is reconsidered.
const REST: Duration = Duration::from_secs(1);

#[derive(Clone, Debug)]
pub struct CheckRun {
    health: ServerHealth,
    check: Check,
    due: Instant,
    /// The deadline for the result of the running check.
    in_flight: Option<Instant>,
    checked_at: Instant,
    last: Option<CheckResult>,
    /// Random state for `spread`, different for each server.
    draw: u64,
}

impl CheckRun {
    /// Schedules the first check at `due`. `known` is the replicated state, if any. `seed` must
    /// differ between servers.
    pub fn new(
        check: &Check,
        known: Option<bool>,
        init: InitState,
        due: Instant,
        seed: u64,
    ) -> CheckRun {
        let health = match known {
            Some(up) => ServerHealth::settled(check, up),
            None => ServerHealth::starting(check, init),
        };
        CheckRun {
            health,
            check: check.clone(),
            due,
            in_flight: None,
            checked_at: Instant::ZERO,
            last: None,
            draw: mix(seed),
        }
    }

    pub const fn check(&self) -> &Check {
        &self.check
    }

    pub const fn health(&self) -> &ServerHealth {
        &self.health
    }

    pub const fn last(&self) -> Option<&CheckResult> {
        self.last.as_ref()
    }

    /// Returns when the next check is due, or when the running one is considered lost.
    pub fn next_deadline(&self) -> Instant {
        self.in_flight.unwrap_or(self.due)
    }

    /// Marks a check as running.
    pub fn begin(&mut self, now: Instant) {
        self.in_flight = Some(now + self.check.total_timeout() + LOST_AFTER);
    }

    /// Skips a check that cannot run now.
    pub fn postpone(&mut self, now: Instant) {
        self.in_flight = None;
        self.due = now + self.check.inter;
    }

    /// Pauses checking. As in HAProxy, the first failure afterwards marks the server down.
    pub fn rest(&mut self, now: Instant) {
        self.in_flight = None;
        self.due = now + self.check.inter.min(REST);
        if self.health.is_up() {
            self.health = ServerHealth::starting(&self.check, InitState::Up);
        } else {
            // After a restart, an earlier answer no longer proves that a passive server runs.
            self.last = None;
        }
    }

    /// Makes the next check due now.
    pub fn hurry(&mut self, now: Instant) {
        self.due = self.due.min(now);
    }

    /// Rechecks an up server now, after the other origin saw a change, unless the last check was
    /// within `fastinter`.
    pub fn recheck(&mut self, now: Instant) {
        let long_ago = now.saturating_since(self.checked_at) >= self.check.fastinter;
        if self.health.is_up() && self.in_flight.is_none() && long_ago {
            self.due = now;
        }
    }

    /// Records the result of the running check and schedules the next.
    pub fn on_checked(&mut self, now: Instant, result: CheckResult) {
        self.in_flight = None;
        self.checked_at = now;
        self.count(result);
        self.due = now + self.spread(self.health.interval(&self.check));
    }

    /// Records a result from outside the schedule.
    pub fn count(&mut self, result: CheckResult) {
        self.health.record(&result);
        self.last = Some(result);
    }

    /// Adopts a state that was determined elsewhere.
    pub fn settle(&mut self, up: bool) {
        self.health = ServerHealth::settled(&self.check, up);
    }

    /// Lets a single pass bring up a server that is down. Call it after a start of the agent, because
    /// a full disk may have kept the server's recovery out of the log.
    pub fn doubt_failure(&mut self, init: InitState) {
        if !self.health.is_up() && init != InitState::FullyDown {
            self.health = ServerHealth::starting(&self.check, InitState::Down);
        }
    }

    fn spread(&mut self, interval: Duration) -> Duration {
        if self.check.spread == 0 {
            return interval;
        }
        self.draw = mix(self.draw);
        // Picks one of 1000 steps between the shortest and the longest interval.
        let part = u32::from(self.check.spread) * 2 * ((self.draw % 1000) as u32);
        let least = 100 - u32::from(self.check.spread);
        (interval * least + interval * part / 1000) / 100
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::check::CheckKind;

    #[test]
    fn spread_checks_fall_within_their_bounds_and_not_all_at_once() {
        let inter = Duration::from_secs(10);
        let check = Check {
            inter,
            spread: 20,
            ..Check::of(CheckKind::Icmp)
        };
        let start = Instant::from(inter);
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let mut run = CheckRun::new(&check, Some(true), InitState::Up, start, seed);
            run.begin(start);
            run.on_checked(start, CheckResult::connected());
            let wait = run.next_deadline().saturating_since(start);
            assert!((8..=12).contains(&wait.as_secs()), "{wait:?}");
            seen.insert(wait);
        }
        assert!(seen.len() > 150, "{}", seen.len());
        assert!(seen.last().unwrap().as_millis() - seen.first().unwrap().as_millis() > 3500);
    }
}
