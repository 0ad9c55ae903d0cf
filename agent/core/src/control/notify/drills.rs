//! Assigns events to drills. People get one message for each drill, which has its result.

use super::history::History;
use super::{NotifyContext, Outgoing};
use crate::base::time::Timestamp;
use crate::control::conditions::ConditionKind;
use crate::control::drill;
use crate::model::Severity;
use crate::state::Facts;
use crate::state::events::typed::TypedEvent;
use crate::state::events::{EventKind, EventRecord};
use crate::state::notify::ConditionKey;
use std::ops::Range;
use std::time::Duration;

/// The client stores a drill's report after it has released the lock.
const REPORT_WAIT: Duration = Duration::from_secs(5);

/// One drill, as the event log shows it.
pub(super) struct DrillRun {
    /// From its start until the first step of the next drill.
    pub(super) period: Range<Timestamp>,
    /// The number of the event that took the lock.
    locked_by: u64,
    /// `None` while it has the lock, which may have expired.
    unlocked_at: Option<Timestamp>,
}

impl DrillRun {
    /// The latest drill that had begun by the time of the event.
    pub(super) fn of(event: &EventRecord, facts: &Facts) -> DrillRun {
        let log = &facts.events;
        let steps = log.kept().filter(|e| e.seq <= event.seq && is_step(e));
        let step = steps.last().unwrap_or(event);
        let is_lock = |e: &&EventRecord| matches!(e.what, EventKind::LockTaken { .. });
        let earlier = log.kept().take_while(|e| e.seq < step.seq);
        let lock = earlier.filter(is_lock).last();
        let locked_by = lock.map_or(0, |e| e.seq);
        let unlock = log
            .after(locked_by)
            .find(|e| is_lock(e) || e.what == EventKind::LockReturned);
        let mut later = log.after(locked_by).skip_while(|e| !is_lock(e));
        let next_drill = later.find(|e| is_step(e));
        DrillRun {
            period: lock.unwrap_or(step).at..next_drill.map_or(Timestamp(u64::MAX), |e| e.at),
            locked_by,
            unlocked_at: unlock.map(|e| e.at),
        }
    }

    /// Stands for the drill's events among the sent alerts.
    pub(super) fn key(&self) -> ConditionKey {
        (ConditionKind::MaintenanceLock, self.locked_by.to_string())
    }

    pub(super) fn awaits_report(&self, now: Timestamp) -> bool {
        self.unlocked_at
            .is_some_and(|at| (at..at + REPORT_WAIT).contains(&now))
    }

    pub(super) fn is_over(&self, m: &NotifyContext<'_>) -> bool {
        let lock = m.facts.maintenance.as_ref();
        let is_running = self.unlocked_at.is_none()
            && drill::is_running(m.facts)
            && lock.is_some_and(|lock| lock.expires > m.wall);
        !is_running && !self.awaits_report(m.wall)
    }
}

pub(super) fn is_step(event: &EventRecord) -> bool {
    matches!(event.what.typed(), Some(TypedEvent::Drill { .. }))
}

/// Whether the result of a drill stands for the event.
pub(super) fn is_part_of_drill(event: &Outgoing, history: &History) -> bool {
    if !event.is_during_drill || event.severity == Severity::Critical {
        return is_step(&event.event);
    }
    if let Some(key) = event.begins().or_else(|| event.ends()) {
        // A drill takes nodes away on purpose, but each must have returned.
        let is_absence = matches!(
            key.0,
            ConditionKind::NodeDown | ConditionKind::RedundancyLost
        );
        return is_absence && history.open(&key).is_none();
    }
    match (&event.event.what, event.event.what.typed()) {
        (EventKind::OwnerChanged { .. } | EventKind::LockReturned, _)
        | (_, Some(TypedEvent::Handover { .. } | TypedEvent::Stall { .. })) => true,
        _ => event.severity < Severity::Warning && event.event.by.is_empty(),
    }
}
