//! Tells a passive server from one that has stopped. The replicated health keeps only the first
//! failure, so this needs the VIP owner's latest check.

use super::ControllerStatus;
use ha_core::control::conditions::{Condition, ConditionKind};
use ha_core::model::Severity;
use ha_core::state::placement::{self, Placement};
use ha_core::state::{Facts, server_status};

/// The latest result, unless the application has answered.
fn unanswered<'a>(snapshot: &'a ControllerStatus, place: &Placement<'_>) -> Option<&'a str> {
    let checks = snapshot.checks.get(&place.id)?;
    checks.is_unanswered.then_some(&checks.last)
}

pub(super) fn is_passive(
    facts: &Facts,
    snapshot: &ControllerStatus,
    place: &Placement<'_>,
) -> bool {
    server_status::is_passive(facts, &snapshot.overlay, place)
        && unanswered(snapshot, place).is_none()
}

/// Turns the notice of a server that should be passive into a warning if it does not answer.
pub(super) fn warn_of_stopped(
    facts: &Facts,
    snapshot: &ControllerStatus,
    conditions: &mut [Condition],
) {
    let spare = |place: &Placement<'_>| {
        server_status::is_passive(facts, &snapshot.overlay, place)
            && facts
                .health
                .get(&place.id)
                .is_none_or(|health| !health.warms)
    };
    for place in placement::all(facts).filter(spare) {
        let name = place.name();
        let is_its = |c: &&mut Condition| c.kind == ConditionKind::ServerDown && c.subject == name;
        if let Some(last) = unanswered(snapshot, &place)
            && let Some(condition) = conditions.iter_mut().find(is_its)
        {
            condition.severity = Severity::Warning;
            condition.text = format!(
                "server {name} is DOWN and cannot take over: it does not answer its check ({last})"
            );
        }
    }
}
