//! The controller's part in a [timing change](crate::state::timing).
//!
//! Safety does not depend on the phases: each `Lease` reply states the length of its grant, and the
//! leader never relies on more. The phases keep the renewals frequent enough for every grant.

use super::{Action, Controller, ControllerSettings, NodeReport};
use crate::base::time::Instant;
use crate::model::{Timers, Timing};
use crate::state::command::Command;
use std::time::Duration;

/// Interval before a proposal without effect is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

impl Controller {
    /// How long this node's lease grants last.
    pub const fn failover_timeout(&self) -> Duration {
        self.settings.promise
    }

    /// This node's timers, unless they are those with which it was created.
    fn changed_timers(&self) -> Option<Timers> {
        Some(self.own.timers?.stored).filter(|timers| timers.step > 0)
    }

    /// Uses the timers in this node's report.
    pub(super) fn adopt_timers(&mut self, now: Instant) {
        if let Some(timers) = self.changed_timers() {
            self.settings.set_timers(timers);
            self.next_lease = self
                .next_lease
                .min(now + self.settings.lease_answered_every);
        }
    }

    /// How long this node may rely on a grant that came with `report`.
    pub(super) fn lease_under(&self, report: &NodeReport) -> Duration {
        let expected = self
            .changed_timers()
            .map_or(self.settings.promise, |t| t.shortest_grant);
        let grant = match report.timers {
            Some(timers) => timers.stored.grant,
            // The voter has not learned of record version 3, so it has missed the change too.
            None if self.facts.timing_change.is_some() => Timing::Fast.promise(),
            None => expected,
        };
        if self.own.timers.is_some_and(|own| grant < own.fence_minimum) {
            Duration::ZERO
        } else if grant < expected {
            ControllerSettings::lease_of(grant)
        } else {
            self.settings.lease
        }
    }

    /// Proposes the end of a phase that every member has finished.
    pub(super) fn reconcile_timing(&mut self, now: Instant, actions: &mut Vec<Action>) {
        let Some(change) = self.facts.pending_timing_change() else {
            return;
        };
        let step = change.timers.step;
        let is_recent = |(proposed, at)| proposed == step && now < at + RETRY_INTERVAL;
        let members = || self.facts.members.keys().copied();
        let is_done = |node| {
            change
                .task(self.report_of(node).and_then(|r| r.timers))
                .is_none()
        };
        if !self.phase_end_proposed.is_some_and(is_recent) && members().all(is_done) {
            let done = members().collect();
            actions.push(Action::Propose(Command::EndTimingPhase { step, done }));
            self.phase_end_proposed = Some((step, now));
        }
    }
}
