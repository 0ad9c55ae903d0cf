//! Decides how long a message to people waits for the rest of its story. A critical event ends
//! every wait.

use super::NotifyContext;
use super::drills::{DrillRun, is_step};
use super::history::History;
use super::ledger::stored_alerts;
use crate::base::time::outlasting;
use crate::control::conditions::{CONFIRMED, ConditionKind, RESTART};
use crate::model::{NotifyChannel, Severity};
use crate::state::events::rating::Rated;
use crate::state::events::typed::TypedEvent;
use std::time::Duration;

/// By this time a failover's downtime is measured, and its cause is a condition.
pub(super) const FAILOVER_WAIT: Duration = outlasting(10, &[RESTART]);
/// The same, if the leader has noticed a lost node late.
const LOST_NODE_WAIT: Duration = outlasting(13, &[FAILOVER_WAIT]);
/// By this time the alarm about two failovers has its condition.
const FLAPPING_WAIT: Duration = outlasting(5, &[CONFIRMED]);
/// The servers that end an outage pass their checks at different moments.
const OUTAGE_END_WAIT: Duration = Duration::from_secs(10);
/// The application of a rebooted machine passes its checks later than its agent answers.
const RECOVERY_WAIT: Duration = Duration::from_secs(25);
/// A stopped service fails a connectivity check before the health checks of its server.
const SERVER_VERDICT_WAIT: Duration = Duration::from_secs(15);
/// A restart of a service and the check of its result usually end within this time.
const REPAIR_WAIT: Duration = Duration::from_secs(20);
/// A real warning waits behind the failovers of a drill for at most this long.
const DRILL_WAIT: Duration = Duration::from_secs(300);

/// Whether the `pending` events of one lane should wait.
pub(super) fn waits(notify: &NotifyChannel, pending: &[Rated<'_>], m: &NotifyContext<'_>) -> bool {
    if pending.iter().any(|r| r.severity == Severity::Critical) {
        return false;
    }
    // An event from a clock that is ahead does not wait.
    let is_within =
        |r: &Rated<'_>, wait: Duration| (r.event.at..r.event.at + wait).contains(&m.wall);
    // No later event would report the result of a drill whose last event has been passed.
    let mut unlocks = pending.iter().filter(|r| r.ends_drill());
    if unlocks.any(|r| DrillRun::of(r.event, m.facts).awaits_report(m.wall)) {
        return true;
    }
    if let Some(first) = pending
        .iter()
        .find(|r| r.is_during_drill || is_step(r.event))
        && !pending.iter().any(|r| r.is_urgent && r.change.is_some())
    {
        return is_within(first, DRILL_WAIT) && !DrillRun::of(first.event, m.facts).is_over(m);
    }
    let alarm = pending.iter().find(|r| r.is_flapping_alarm());
    if alarm.is_some_and(|alarm| is_within(alarm, FLAPPING_WAIT)) {
        return true;
    }
    if let Some(first) = pending.iter().find(|r| r.is_failover()) {
        return is_within(first, FAILOVER_WAIT)
            || (m.awaits_condition && is_within(first, LOST_NODE_WAIT));
    }
    let Some(first) = lead_event(pending) else {
        return false;
    };
    // One message then says what has failed, what was done and whether that has worked.
    if is_within(first, REPAIR_WAIT) && m.facts.is_repairing() {
        return true;
    }
    if is_broken_path(first) && is_within(first, SERVER_VERDICT_WAIT) {
        return true;
    }
    let wait = if first.is_urgent {
        OUTAGE_END_WAIT
    } else {
        RECOVERY_WAIT
    };
    is_within(first, wait) && is_partial_recovery(notify, pending, m)
}

/// The event from which the waits of a message count. A broken path leads only while it is alone,
/// because its own wait must not use up that of a failed server.
pub(super) fn lead_event<'a, 'b>(pending: &'a [Rated<'b>]) -> Option<&'a Rated<'b>> {
    let other = pending.iter().find(|r| !is_broken_path(r));
    other.or(pending.first())
}

fn is_broken_path(rated: &Rated<'_>) -> bool {
    rated
        .change
        .is_some_and(|c| c.kind == ConditionKind::Connectivity && !c.has_ended)
}

/// Whether the events report no new fault, and end some but not all conditions of an alert, or
/// some but not all outages.
fn is_partial_recovery(
    notify: &NotifyChannel,
    pending: &[Rated<'_>],
    m: &NotifyContext<'_>,
) -> bool {
    // A machine reports its pause when it is back.
    let is_pause = |r: &Rated<'_>| matches!(r.event.what.typed(), Some(TypedEvent::Stall { .. }));
    if pending
        .iter()
        .any(|r| r.severity >= Severity::Warning && !is_pause(r))
    {
        return false;
    }
    let ends = pending
        .iter()
        .filter_map(|r| r.change.filter(|c| c.has_ended));
    let ended = Vec::from_iter(ends.map(|c| (c.kind, c.subject.to_owned())));
    let ends_outage = pending.iter().any(|r| r.is_urgent && r.change.is_some());
    let history = History::of(notify, m.facts);
    stored_alerts(notify, m).iter().any(|alert| {
        let standing = history.standing(alert);
        let has_shrunk = ended.iter().any(|key| alert.conditions.contains_key(key));
        // Services that return together have their ends logged over several seconds.
        (standing.is_some() && has_shrunk) || (ends_outage && standing == Some(Severity::Critical))
    })
}
