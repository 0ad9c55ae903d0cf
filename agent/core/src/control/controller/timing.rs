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
        let Some(timers) = self.changed_timers() else {
            return;
        };
        let before = self.settings.clone();
        let settings = &mut self.settings;
        settings.set_timers(timers);
        if settings.lease > before.lease {
            self.short_lease_until = now + before.lease;
        }
        // The VIP may still depend on a short lease, which would end before the next slow renewal.
        if now < self.short_lease_until {
            settings.lease_every = settings.lease_every.min(before.lease_every);
            settings.lease_answered_every = settings
                .lease_answered_every
                .min(before.lease_answered_every);
        }
        self.next_lease = self.next_lease.min(now + settings.lease_answered_every);
    }

    /// How long this node may rely on a grant that came with `report`.
    pub(super) fn lease_under(&self, report: &NodeReport) -> Duration {
        let expected = self
            .changed_timers()
            .map_or(self.settings.promise, |t| t.shortest_grant);
        let grant = match report.timers {
            Some(timers) => timers.stored.grant,
            // The voter was reverted to an earlier release, so it may have any timing.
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

    /// Whether the fence still has a lease from before the failover timeout fell. The voters must
    /// not change meanwhile, because a new member never gave a grant that long.
    pub(super) fn holds_longer_lease(&self, now: Instant) -> bool {
        let (Some(holding), Some(change)) = (self.holding, self.facts.timing_change) else {
            return false;
        };
        // A caller may have read the clock before the last renewal.
        let now = self
            .hold
            .heard(self.settings.me)
            .map_or(now, |sent| sent.max(now));
        holding.until > now + change.timers.shortest_grant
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
