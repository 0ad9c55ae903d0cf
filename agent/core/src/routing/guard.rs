//! Guards the last server that works, before a change is proposed. `apply` knows only the replicated
//! health, in which a dead server stays up until its checks have failed.

use crate::base::time::Timestamp;
use crate::routing::usability::Usability;
use crate::routing::view::Routes;
use crate::state::command::{AdminTarget, HealthOverride, Rejection};
use crate::state::overlay::Overlay;
use crate::state::{Facts, placement};

/// A copy of `facts` in which the servers that fail are down, or `None` if no server does.
pub fn with_failures(facts: &Facts, overlay: &Overlay) -> Option<Facts> {
    let mut failed = Vec::new();
    for (id, usability) in Routes::from_facts(facts, overlay).usabilities() {
        let usability = usability.for_guards(overlay.findings.has_enforced_hang(id));
        let is_uncommitted = overlay.health.get(&id) == Some(&false) && facts.is_up(id);
        let is_leaving = overlay.findings.restarting.contains(&id);
        if usability.fails() || is_leaving || (is_uncommitted && !usability.works()) {
            failed.push(id);
        }
    }
    let mut known = (!failed.is_empty()).then(|| facts.clone())?;
    // An override also covers a server without a check.
    let down = HealthOverride {
        up: false,
        until: None,
        reason: String::new(),
    };
    let result = known.override_health(&failed, Some(&down), true, Timestamp(0), "");
    result.ok().map(|_| known)
}

/// Why `target` must stay in service by what is `known`. What `apply` refuses is left to it, because
/// it also records why a maintenance window waits.
pub fn refusal(facts: &Facts, known: Option<&Facts>, target: &AdminTarget) -> Option<Rejection> {
    let mut known = known?.clone();
    // One failed check of the target must not make it dispensable. Its verdict will follow.
    for place in placement::all(facts).filter(|p| target.covers(p) && p.check().is_some()) {
        let real = facts.adjusted.get(&place.id).and_then(|a| a.forced.clone());
        known.adjust(place.id, |adjusted| adjusted.forced = real);
    }
    let refusal = known.check_last_server(target).err()?;
    facts.check_last_server(target).is_ok().then_some(refusal)
}
