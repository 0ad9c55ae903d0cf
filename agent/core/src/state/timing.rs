//! Changes `timing` and `failover_timeout` in a running cluster.
//!
//! ```text
//!   Retime --> Prepare --all stored--> Switch --all stored and restarted--> Complete
//!              longer grant,           new grant,
//!              shorter lease           new lease
//! ```
//!
//! The leases of each phase are shorter than the grants of the phases before and after it.

use super::Facts;
use crate::base::id::NodeId;
use crate::model::{Timers, TimersReport, TimingSettings};
use crate::state::command::{Outcome, Rejection};
use serde::Serialize;
use std::collections::BTreeSet;
use std::time::Duration;

/// A user's change of the timing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Retiming {
    pub from: TimingSettings,
    pub to: TimingSettings,
}

/// The progress of the latest change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct TimingChange {
    pub to: TimingSettings,
    pub phase: TimingPhase,
    /// What every member must store in this phase.
    pub timers: Timers,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum TimingPhase {
    Prepare,
    Switch,
    Complete,
}

/// What a member has yet to do in a phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimingTask {
    Store,
    Restart,
}

impl TimingChange {
    /// The task of the member that sent `report`, or `None` if the phase does not wait for it.
    pub fn task(&self, report: Option<TimersReport>) -> Option<TimingTask> {
        let Some(report) = report.filter(|report| report.stored == self.timers) else {
            return Some(TimingTask::Store);
        };
        (self.phase != TimingPhase::Prepare && report.raft != self.to.timing)
            .then_some(TimingTask::Restart)
    }
}

impl Facts {
    /// The configured timing. Until its first change, only the nodes' disks have the failover
    /// timeout, so the caller supplies it as `initial`.
    pub fn timing_settings(&self, initial: Duration) -> TimingSettings {
        TimingSettings {
            timing: self.timing,
            failover_timeout: self
                .timing_change
                .map_or(initial, |c| c.to.failover_timeout),
        }
    }

    /// The change in progress, during which the members' timers differ.
    pub fn pending_timing_change(&self) -> Option<TimingChange> {
        self.timing_change
            .filter(|change| change.phase != TimingPhase::Complete)
    }

    /// The timers that `node` must store. A new node replays earlier changes before it becomes a
    /// member, and their timers are older than those with which it joined.
    pub fn timers_for(&self, node: NodeId) -> Option<Timers> {
        let change = self.timing_change?;
        self.members.contains_key(&node).then_some(change.timers)
    }

    /// A change may replace one in progress, because it only widens the current timers.
    pub(super) fn begin_timing_change(&mut self, Retiming { from, to }: Retiming) {
        let current = self
            .timing_change
            .map_or(Timers::steady(0, from), |c| c.timers);
        self.timing = to.timing;
        self.timing_change = Some(TimingChange {
            to,
            phase: TimingPhase::Prepare,
            timers: Timers {
                step: current.step.saturating_add(1),
                timing: to.timing,
                grant: current.grant.max(to.failover_timeout),
                shortest_grant: current.shortest_grant.min(to.failover_timeout),
            },
        });
    }

    /// Has no effect if the phase is over, or if a member has joined since the proposal.
    pub(super) fn end_timing_phase(&mut self, step: u64, done: &BTreeSet<NodeId>) -> Outcome {
        if let Some(change) = &mut self.timing_change
            && change.timers.step == step
            && self.members.keys().all(|member| done.contains(member))
        {
            if change.phase == TimingPhase::Prepare {
                change.phase = TimingPhase::Switch;
                change.timers = Timers::steady(step.saturating_add(1), change.to);
            } else {
                change.phase = TimingPhase::Complete;
            }
        }
        Outcome::Done
    }

    /// A survivor's wait must outlast the leases and elections of all other nodes.
    pub(super) fn check_survivor_timing(&self) -> Result<(), Rejection> {
        match self.pending_timing_change() {
            Some(_) if self.survivors_possible() => Err(Rejection::TimingWithSurvivors),
            _ => Ok(()),
        }
    }
}
