//! Guards the last server that works, before a change is proposed. `apply` knows only the replicated
//! health, in which a dead server stays up until its checks have failed.

use crate::base::time::Timestamp;
use crate::routing::view::Routes;
use crate::state::Facts;
use crate::state::command::{AdminTarget, HealthOverride, Rejection};
use crate::state::overlay::Overlay;

/// Returns a copy of `facts` in which the servers that fail are down.
///
/// # Errors
/// `target` has a backend's last server that works, and `apply` would not notice that. What `apply`
/// refuses is left to it, because it also records why a maintenance window waits.
pub fn admit(facts: &Facts, overlay: &Overlay, target: &AdminTarget) -> Result<Facts, Rejection> {
    let mut failed = Routes::from_facts(facts, overlay).usabilities();
    failed.retain(|_, usability| usability.fails());
    let failed: Vec<_> = failed.into_keys().collect();
    let mut known = facts.clone();
    if !failed.is_empty() && facts.check_last_server(target).is_ok() {
        // An override also covers a server without a check.
        let down = HealthOverride {
            up: false,
            until: None,
            reason: String::new(),
        };
        known.override_health(&failed, Some(&down), true, Timestamp::default(), "")?;
        known.check_last_server(target)?;
    }
    Ok(known)
}
