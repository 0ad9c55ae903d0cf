//! Upgrades and downgrades in a cluster with two agent versions.

use super::agent;
use super::plan::Theme;
use super::scheduler::{self, WORLD};
use super::trace;
use super::universe::Universe;
use ha_core::base::version::{CURRENT, RecordVersion, VersionRange};
use std::sync::Arc;
use std::time::Duration;

/// The record versions of release 0.7.0, from which a rolling upgrade starts.
pub const OLD: VersionRange = VersionRange {
    min: RecordVersion(1),
    max: RecordVersion(6),
};
/// The record versions of an agent whose cluster must stop for the upgrade.
pub const TOO_OLD: VersionRange = VersionRange {
    min: RecordVersion(1),
    max: RecordVersion(5),
};
/// The record versions of the upgraded agent.
pub const NEW: VersionRange = CURRENT;
/// Short, so that a run activates the new version.
pub const ACTIVATE_AFTER: Duration = Duration::from_secs(2);

/// The polling interval in milliseconds.
const POLL_MS: u64 = 1500;

/// Returns the record versions of the agent that creates the cluster.
pub const fn initial(theme: Theme) -> VersionRange {
    match theme {
        Theme::Upgrading => OLD,
        Theme::StoppedUpgrade => TOO_OLD,
        _ => NEW,
    }
}

/// Installs another agent version and starts it after `lasts` milliseconds.
pub async fn replace(universe: &Arc<Universe>, node: usize, program: VersionRange, lasts: u64) {
    universe.kill(node);
    universe.with(|s| s.nodes[node].program = program);
    trace::note(&format!("node-{node} supports {program}"));
    scheduler::world_ms(lasts).await;
    agent::start(universe, node, false);
}

/// Upgrades each node in turn over `lasts` milliseconds.
pub async fn replace_all(universe: &Arc<Universe>, lasts: u64) {
    for node in 1..=universe.size() {
        replace(universe, node, NEW, 100).await;
        scheduler::world_ms(lasts / universe.size() as u64).await;
    }
}

/// Upgrades any agent that is too old for the active version, as an administrator would.
pub fn upgrade_outdated(universe: &Arc<Universe>) {
    let universe = universe.clone();
    scheduler::spawn_on(WORLD, async move {
        let mut seen = vec![0; universe.size()];
        loop {
            scheduler::world_ms(POLL_MS).await;
            for (node, seen) in (1..).zip(&mut seen) {
                let is_too_old = universe.with(|s| {
                    let (n, newest) = (&s.nodes[node], s.invariants.versions.newest());
                    n.powered && !n.program.contains(newest)
                });
                *seen = if is_too_old { *seen + 1 } else { 0 };
                // By the second poll, its start has been attempted and refused.
                if *seen > 1 {
                    replace(&universe, node, NEW, 100).await;
                }
            }
        }
    });
}

/// Upgrades a node that is still old when the faults end.
pub fn complete(universe: &Arc<Universe>, node: usize) {
    let is_old = universe.with(|s| s.nodes[node].program == OLD);
    if universe.theme == Theme::Upgrading && is_old {
        universe.kill(node);
        universe.with(|s| s.nodes[node].program = NEW);
    }
}
