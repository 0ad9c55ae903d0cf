//! Recognises the downtime that an administrator has ordered.

use crate::base::time::Timestamp;
use crate::control::drill;
use crate::model::AdminState;
use crate::routing::view::{FrontendView, Routes};
use crate::state::Facts;
use crate::state::outage_history::ServiceState;

/// If a drill was running at `at`, returns when its lock expires. A drill that loses quorum cannot
/// renew the lock, so the rest of that outage is unplanned.
pub(super) fn drill(facts: &Facts, at: Timestamp) -> Option<Timestamp> {
    let lock = facts.maintenance.as_ref()?;
    let is_running = drill::is_running(facts) && at < lock.expires;
    is_running.then_some(lock.expires)
}

/// The state of a frontend whose servers have all been taken out of service. If one is drained and
/// the other has crashed, the outage is not planned.
pub(super) fn out_of_service(routes: &Routes, frontend: &FrontendView) -> Option<ServiceState> {
    let servers = routes.behind(frontend).flat_map(|b| b.servers.iter());
    // A substitute that is not in its primary's place could not have served either.
    let candidates = servers.filter(|s| s.weight > 0 && s.substitute.is_none_or(|link| link.now));
    let states = candidates.map(|server| match server.admin {
        AdminState::Ready => None,
        AdminState::Drain => Some(ServiceState::Drained),
        AdminState::Maintenance => Some(ServiceState::Maintenance),
    });
    states.min().flatten()
}
