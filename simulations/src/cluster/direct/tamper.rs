//! Planted bugs of direct mode. A falsified report makes the planner skip a step, and a changed
//! plan makes a kernel do so.

use super::kernel::Kernel;
use crate::cluster::planted::Planted;
use crate::cluster::universe::Universe;
use ha_core::control::controller::{Event, NodeReport};
use ha_core::routing::direct::DirectPlan;
use ha_core::state::direct::Phase;
use ha_core::state::placement;
use std::sync::Arc;

/// Observes an event for the driver of `me`, and applies the bug to the report in it.
pub fn on_event(universe: &Universe, me: usize, event: &mut Event) {
    match event {
        Event::Own(report) => {
            universe.with(|s| s.direct.machines[me].is_ineligible = !report.eligible);
            falsify(universe, me, true, report);
        }
        Event::LeaseAnswered { from, report, .. } if universe.planted != Planted::Nothing => {
            if let Some(node) = (1..=universe.size()).find(|n| universe.id_of(*n) == *from) {
                falsify(universe, node, false, report);
            }
        }
        _ => {}
    }
}

fn falsify(universe: &Universe, node: usize, is_own: bool, report: &mut Arc<NodeReport>) {
    let (planted, is_owner) = (universe.planted, universe.owner() == Some(node));
    universe.with(|s| {
        let kernel = &s.direct.machines[node].kernel;
        let mut local = kernel.backend().into_iter().flat_map(|b| &b.local);
        let mut entries = s.direct.decisions.facts.direct.servers.values();
        let is_leaving = entries.any(|entry| entry.phase == Phase::Leaving);
        let claims_every_table = match planted {
            Planted::ActiveBeforeInstall => !is_own && !kernel.serves(),
            Planted::ReturnsWithoutJoining => !is_own && local.any(|server| server.is_stopped),
            Planted::DeletedBeforeLeaving => is_own && is_owner && is_leaving,
            Planted::StaleTakeover => is_own && !is_owner,
            _ => false,
        };
        if claims_every_table {
            Arc::make_mut(report).direct.installed = u64::MAX;
        }
        if let Planted::DeletedWithConnections | Planted::DrainIgnoresConnections = planted {
            for (id, count) in &mut Arc::make_mut(report).direct.connections {
                let is_removed = placement::of(&s.direct.decisions.facts, *id).is_none();
                if is_removed == (planted == Planted::DeletedWithConnections) {
                    *count = 0;
                }
            }
        }
    });
}

/// The plans that a kernel goes through when the agent installs `plan`.
pub(super) fn plans(
    planted: Planted,
    kernel: &mut Kernel,
    plan: &Arc<DirectPlan>,
    is_first_of_run: bool,
) -> Vec<Arc<DirectPlan>> {
    let mut plan = plan.clone();
    match planted {
        Planted::NoSearch => {
            let backends = Arc::make_mut(&mut plan).backends.iter_mut();
            backends.for_each(|backend| backend.search.clear());
        }
        Planted::PartialSearchResets => {
            let backends = Arc::make_mut(&mut plan).backends.iter_mut();
            backends.for_each(|backend| backend.is_search_partial = false);
        }
        Planted::ReplayedTables => {
            let earlier = &mut kernel.earlier;
            if earlier.last().is_none_or(|last| last.number != plan.number) {
                earlier.push(plan.clone());
            }
            if is_first_of_run {
                return earlier.iter().cloned().chain([plan]).collect();
            }
        }
        _ => {}
    }
    vec![plan]
}

/// Whether sticky sessions reach the kernel.
pub(super) fn mirrors(planted: Planted) -> bool {
    planted != Planted::StickyNotMirrored
}
