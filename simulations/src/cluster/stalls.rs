//! Parts of a node stand still while the others go on: one of its tasks; or the library, because an entry takes long to
//! apply, which is so on every node at once.
//!
//! One after the other: a holder whose driver stands still while an entry is applied loses the address, as it must, and
//! what is claimed of either says nothing about both.

use super::plan::Fault;
use super::scheduler::{self, Still};
use super::story;
use super::universe::Universe;

/// The name of all tasks of the consensus library, and of what waits for it.
pub const LIBRARY: &str = "library";

/// The driver, with which everything else that is on the thread that keeps the lease stands still: what is sent to peers
/// and what is heard from them goes over it too.
pub const DRIVER: &str = "driver";

/// Those of a node that may wait for something by themselves.
const TASKS: [&str; 4] = ["binder", "report", "raft-watch", LIBRARY];
/// A holder whose driver does nothing for longer has lost the address to another by then, in milliseconds.
const TAKEN_OVER_WITHIN: u64 = 1500;

/// So long an entry takes that removes a server of very many bindings, in milliseconds.
const APPLIES_FOR: u64 = 300;
/// Whoever holds for so long without a break is not about to lose the address for another reason, in milliseconds.
const STEADY: u64 = 1000;
/// For so long a steady holder is waited for, in milliseconds.
const STEADY_WITHIN: u64 = 5000;
/// Between two looks, in milliseconds.
const LOOKS: u64 = 5;

/// One task of `node` does nothing for a while, or the thread of its driver.
pub async fn of_one_task(universe: &Universe, node: usize, fault: Fault) {
    let _alone = universe.standing_still.lock().await;
    let name = TASKS.get(fault.into as usize % (2 * TASKS.len()));
    let (which, what) = match name {
        Some(name) => (Still::Only(name), *name),
        None => (Still::AllBut(LIBRARY), DRIVER),
    };
    story::note(&format!("{what} of node-{node} stands still"));
    let held = universe.holder() == Some(node);
    let must_move = held && name.is_none() && universe.servers() >= 3;
    scheduler::hold_still(node, which);
    let within = TAKEN_OVER_WITHIN + universe.promise_beyond_usual();
    if must_move && fault.lasts > within {
        scheduler::world_ms(within).await;
        if universe.holder().is_none_or(|holder| holder == node) {
            universe.with(|s| {
                s.check(Err(format!(
                    "stalls: the driver of node-{node} stands still, and nobody else has the address after {within} ms"
                )))
            });
        }
        scheduler::world_ms(fault.lasts - within).await;
    } else {
        scheduler::world_ms(fault.lasts).await;
    }
    scheduler::let_go(node);
}

/// All nodes apply an entry that takes long. What keeps the lease must not wait for that.
pub async fn of_all_libraries(universe: &Universe) {
    let _alone = universe.standing_still.lock().await;
    let Some(holder) = steady(universe).await else {
        return;
    };
    universe.with(|s| s.counts.add("long entries with a steady holder"));
    for node in 1..=universe.size() {
        scheduler::hold_still(node, Still::Only(LIBRARY));
    }
    let mut lost = false;
    for _ in 0..APPLIES_FOR / LOOKS {
        scheduler::world_ms(LOOKS).await;
        lost |= universe.holder() != Some(holder);
    }
    for node in 1..=universe.size() {
        scheduler::let_go(node);
    }
    if lost {
        universe.with(|s| {
            s.check(Err(format!(
                "stalls: node-{holder} lost the address while an entry was applied for {APPLIES_FOR} ms"
            )))
        });
    }
}

/// Who has held for a while without a break, if somebody does in time.
async fn steady(universe: &Universe) -> Option<usize> {
    let (mut holder, mut since) = (None, 0);
    for at in (0..STEADY_WITHIN).step_by(LOOKS as usize) {
        let now = universe.holder();
        if now != holder {
            (holder, since) = (now, at);
        }
        if holder.is_some() && at - since >= STEADY {
            return holder;
        }
        scheduler::world_ms(LOOKS).await;
    }
    None
}
