//! Checks the failover bounds of `docs/dev/design.md`, with default timing and no other fault.

use super::plan::Theme;
use super::scheduler::{self, WORLD, world_now};
use super::trace;
use super::universe::Universe;
use std::sync::Arc;

/// The bound for a handover, in milliseconds.
pub const MOVED: u64 = 150;
/// The bound for a failed leader, in milliseconds.
pub const LOST: u64 = 1000;

/// Records that a user requested a handover from a node.
pub fn move_asked(universe: &Arc<Universe>, from: usize) {
    universe.with(|s| s.invariants.moves.on_asked(world_now()));
    watch(universe, from, MOVED);
}

/// In a quiet run, requires another node to own the VIP within `bound` milliseconds.
pub fn watch(universe: &Arc<Universe>, from: usize, bound: u64) {
    // With two servers and a witness, the witness may have to lead first.
    if universe.theme != Theme::Quiet || universe.servers() < 3 || universe.owner() != Some(from) {
        return;
    }
    let universe = universe.clone();
    scheduler::spawn_on(WORLD, async move {
        let began = world_now();
        let passed = || (world_now() - began) / 1_000_000;
        while universe.owner().is_none_or(|owner| owner == from) {
            if passed() > bound {
                universe.with(|s| s.check(Err(format!("within bounds: no other node owns the VIP {bound} ms after node-{from} began to lose it"))));
                return;
            }
            scheduler::world_ms(1).await;
        }
        trace::note(&format!("VIP moved after {} ms", passed()));
        universe.with(|s| s.counts.add("takeovers within bounds"));
    });
}
