//! Guards the last server that works, before a change is proposed. `apply` knows only the replicated
//! health, in which a dead server stays up until its checks have failed.

use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::routing::usability::Usability;
use crate::routing::view::Routes;
use crate::state::command::{AdminTarget, HealthOverride, Rejection};
use crate::state::overlay::Overlay;
use crate::state::{Facts, placement};

/// What the VIP owner knows beyond the replicated health.
pub struct Known {
    /// The servers that fail are down in this copy.
    pub facts: Facts,
    /// No verdict will follow for these, and taking them out is their repair.
    hung: Vec<ServerId>,
}

/// Returns `None` if no server fails.
pub fn with_failures(facts: &Facts, overlay: &Overlay) -> Option<Known> {
    let mut hung = Vec::new();
    let mut failed = Vec::new();
    for (id, usability) in Routes::from_facts(facts, overlay).usabilities() {
        let usability = usability.for_guards(overlay.findings.has_enforced_hang(id));
        if usability == Usability::Hung {
            hung.push(id);
        }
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
    result.ok().map(|_| Known { facts: known, hung })
}

/// Why `target` must stay in service by what is `known`. What `apply` refuses is left to it, because
/// it also records why a maintenance window waits.
pub fn refusal(facts: &Facts, known: Option<&Known>, target: &AdminTarget) -> Option<Rejection> {
    let hung = &known?.hung;
    let mut known = known?.facts.clone();
    // One failed check of the target must not make it dispensable. Its verdict will follow.
    for place in placement::all(facts)
        .filter(|p| target.covers(p) && p.check().is_some() && !hung.contains(&p.id))
    {
        let real = facts.adjusted.get(&place.id).and_then(|a| a.forced.clone());
        known.adjust(place.id, |adjusted| adjusted.forced = real);
    }
    let refusal = known.check_last_server(target).err()?;
    facts.check_last_server(target).is_ok().then_some(refusal)
}
