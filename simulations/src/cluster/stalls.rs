//! Partial stalls: one task of a node, or Raft on all nodes because an entry is slow to apply.
//!
//! The two never overlap, because a stalled driver must lose the VIP and a slow entry must not.

use super::plan::Fault;
use super::scheduler::{self, Stall};
use super::trace;
use super::universe::Universe;

/// The name of the Raft library's tasks and of those that wait for it.
pub const LIBRARY: &str = "library";

/// The driver. Its whole thread stalls with it, including peer traffic.
pub const DRIVER: &str = "driver";

/// The tasks that can stall on their own.
const TASKS: [&str; 4] = ["binder", "report", "raft-watch", LIBRARY];
/// Another node must take over from a stalled driver within this many milliseconds.
const TAKEN_OVER_WITHIN: u64 = 1500;

/// Milliseconds to apply the removal of a server with very many bindings.
const APPLIES_FOR: u64 = 300;
/// Milliseconds of unbroken ownership after which no other cause of a failover is pending.
const STEADY: u64 = 1000;
/// Milliseconds to wait for a steady VIP owner.
const STEADY_WITHIN: u64 = 5000;
const POLL_MS: u64 = 5;

/// Stalls one task of `node`, or its driver's thread.
pub async fn of_one_task(universe: &Universe, node: usize, fault: Fault) {
    let _alone = universe.stall_lock.lock().await;
    let name = TASKS.get(fault.into as usize % (2 * TASKS.len()));
    let (which, what) = match name {
        Some(name) => (Stall::Only(name), *name),
        None => (Stall::AllBut(LIBRARY), DRIVER),
    };
    trace::note(&format!("{what} of node-{node} stalled"));
    let held = universe.owner() == Some(node);
    let must_move = held && name.is_none() && universe.servers() >= 3;
    scheduler::stall(node, which);
    let within = TAKEN_OVER_WITHIN + universe.extra_failover_ms();
    if must_move && fault.lasts > within {
        scheduler::world_ms(within).await;
        if universe.owner().is_none_or(|owner| owner == node) {
            universe.with(|s| {
                s.check(Err(format!(
                    "stalls: no other node owns the VIP although the driver of node-{node} has stalled for {within} ms"
                )))
            });
        }
        scheduler::world_ms(fault.lasts - within).await;
    } else {
        scheduler::world_ms(fault.lasts).await;
    }
    scheduler::end_stall(node);
}

/// Stalls Raft on all nodes, which must not delay the renewal of the lease.
pub async fn of_all_libraries(universe: &Universe) {
    let _alone = universe.stall_lock.lock().await;
    let Some(owner) = steady(universe).await else {
        return;
    };
    universe.with(|s| s.counts.add("slow entries with a steady VIP owner"));
    for node in 1..=universe.size() {
        scheduler::stall(node, Stall::Only(LIBRARY));
    }
    let mut lost = false;
    for _ in 0..APPLIES_FOR / POLL_MS {
        scheduler::world_ms(POLL_MS).await;
        lost |= universe.owner() != Some(owner);
    }
    for node in 1..=universe.size() {
        scheduler::end_stall(node);
    }
    if lost {
        universe.with(|s| {
            s.check(Err(format!(
                "stalls: node-{owner} lost the VIP while an entry took {APPLIES_FOR} ms to apply"
            )))
        });
    }
}

/// Waits for a steady VIP owner.
async fn steady(universe: &Universe) -> Option<usize> {
    let (mut owner, mut since) = (None, 0);
    for at in (0..STEADY_WITHIN).step_by(POLL_MS as usize) {
        let now = universe.owner();
        if now != owner {
            (owner, since) = (now, at);
        }
        if owner.is_some() && at - since >= STEADY {
            return owner;
        }
        scheduler::world_ms(POLL_MS).await;
    }
    None
}
