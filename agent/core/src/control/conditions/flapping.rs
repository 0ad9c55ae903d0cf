//! The warning about failovers in quick succession.

use super::{Condition, ConditionKind, Situation};
use crate::model::Severity;
use crate::state::events::rating::rated;
use crate::state::events::{EventKind, EventRecord};
use std::time::Duration;

/// How long the warning stays.
const FLAPPING_FOR: Duration = Duration::from_secs(600);

impl Situation<'_> {
    pub(super) fn flapping(&self) -> Option<Condition> {
        let is_recent_alarm = |event: &EventRecord| {
            // An event from a clock that was far ahead must not keep the warning open.
            let distance = Duration::from_millis(event.at.0.abs_diff(self.wall.0));
            matches!(event.what, EventKind::OwnerFlapping { .. }) && distance < FLAPPING_FOR
        };
        // This runs every second, and a steady cluster need not rate its events.
        if !self.facts.events.kept().any(is_recent_alarm) {
            return None;
        }
        let alarms =
            rated(self.facts).filter(|r| r.is_flapping_alarm() && is_recent_alarm(r.event));
        let at = alarms.last()?.event.at;
        let times = self.facts.failovers.recent_moves(at)?;
        let text = format!(
            "the virtual IP moved {times} times within a minute, most recently at {at}: see `ha-cli failovers`"
        );
        Some(Condition {
            began: Some(at),
            ..Condition::new(ConditionKind::VipFlapping, "", Severity::Warning, text)
        })
    }
}
