//! Upgrades and downgrades in a cluster with two agent versions.

use super::agent;
use super::plan::Theme;
use super::scheduler::{self, WORLD};
use super::trace;
use super::universe::Universe;
use ha_core::base::id::NodeId;
use ha_core::base::version::{CURRENT, RecordVersion, VersionRange};
use ha_core::state::command::Command;
use ha_node::consensus::ProposeError;
use std::sync::Arc;
use std::time::Duration;

/// The record versions of release 0.2.0.
pub const OLD: VersionRange = VersionRange {
    min: RecordVersion(1),
    max: RecordVersion(1),
};
/// The record versions of the upgraded agent.
pub const NEW: VersionRange = CURRENT;
/// Short, so that a run activates the new version.
pub const ACTIVATE_AFTER: Duration = Duration::from_secs(2);

/// The polling interval in milliseconds.
const POLL_MS: u64 = 1500;

/// Returns the record versions of the agent that creates the cluster.
pub fn initial(theme: Theme) -> VersionRange {
    if theme == Theme::Upgrading { OLD } else { NEW }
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

/// Keeps proposing a command of version 2, which may reach the log only once that is active. The
/// command names no member, so it changes nothing.
pub fn propose_newer_commands(universe: &Arc<Universe>) {
    const NEEDS: RecordVersion = RecordVersion(2);
    let universe = universe.clone();
    scheduler::spawn_on(WORLD, async move {
        loop {
            scheduler::world_ms(700).await;
            let Some((at, leader)) = universe.leader() else {
                continue;
            };
            let proposed = agent::stamped(&leader, Command::ForgetMember(NodeId::default()));
            let (before, whole) = (leader.consensus.versions().writes(), universe.clone());
            scheduler::spawn_on(at, async move {
                let answer = leader.consensus.propose(proposed).await;
                let after = leader.consensus.versions().writes();
                whole.with(|s| match answer {
                    Ok(_) if after < NEEDS => s.check(Err(format!(
                        "versions: node-{at} wrote a command that version {before} lacks"
                    ))),
                    Ok(_) => s.counts.add("newer commands written"),
                    Err(ProposeError::NotYet(_)) if before >= NEEDS => s.check(Err(format!(
                        "versions: node-{at} refused a command that version {before} supports"
                    ))),
                    Err(ProposeError::NotYet(_)) => s.counts.add("newer commands refused"),
                    Err(_) => {}
                });
            });
        }
    });
}
