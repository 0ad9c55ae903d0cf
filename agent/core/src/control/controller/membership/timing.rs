//! The controller's part in a [timing change](crate::state::timing).
//!
//! Safety does not depend on the phases: each `Lease` reply states the length of its grant, and the
//! leader never relies on more. The phases keep the renewals frequent enough for every grant.

use crate::base::time::Instant;
use crate::control::controller::context::Context;
use crate::control::controller::inputs::Inputs;
use crate::control::controller::proposal::Proposal;
use crate::control::controller::{Action, ControllerSettings, NodeReport};
use crate::model::Timers;
use crate::state::command::Command;
use std::time::Duration;

/// This node's progress in a timing change.
#[derive(Debug, Default)]
pub struct TimingWatch {
    /// The step whose end this node last proposed.
    phase_end: Proposal<u64, 1>,
    /// When the last lease from before a rise of the failover timeout ends.
    short_lease_until: Instant,
}

impl TimingWatch {
    /// Uses the timers in this node's report. Returns the latest time for the next `Lease`.
    pub fn adopt_timers(&mut self, inputs: &mut Inputs, now: Instant) -> Option<Instant> {
        let timers = changed_timers(inputs)?;
        let before = inputs.settings.clone();
        let settings = &mut inputs.settings;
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
        Some(now + settings.lease_answered_every)
    }

    /// Proposes the end of a phase that every member has finished.
    pub fn reconcile(&mut self, cx: &Context<'_>, now: Instant, actions: &mut Vec<Action>) {
        let Some(change) = cx.facts.pending_timing_change() else {
            return;
        };
        let step = change.timers.step;
        let members = || cx.facts.members.keys().copied();
        let is_done = |node| {
            change
                .task(cx.report_of(node).and_then(|r| r.timers))
                .is_none()
        };
        if members().all(is_done) && self.phase_end.attempt(now, step) {
            let done = members().collect();
            actions.push(Action::Propose(Command::EndTimingPhase { step, done }));
        }
    }
}

/// This node's timers, unless they are those with which it was created.
fn changed_timers(inputs: &Inputs) -> Option<Timers> {
    Some(inputs.own.timers?.stored).filter(|timers| timers.step > 0)
}

/// How long this node may rely on a grant that came with `report`.
pub fn lease_under(inputs: &Inputs, report: &NodeReport) -> Duration {
    let expected =
        changed_timers(inputs).map_or(inputs.settings.failover_timeout, |t| t.shortest_grant);
    let grant = report.timers.map_or(expected, |timers| timers.stored.grant);
    if inputs
        .own
        .timers
        .is_some_and(|own| grant < own.fence_minimum)
    {
        Duration::ZERO
    } else if grant < expected {
        ControllerSettings::lease_of(grant)
    } else {
        inputs.settings.lease
    }
}
