//! Clocks of a machine that go wrong: its wall clock is set back, and a hypervisor stops all of it, its boot-time clock as
//! well, and later lets it go on as if nothing had been.
//!
//! Against the second there is no help in the machine itself: it goes on to hold for what was left of its lease, beside
//! whoever holds by then. That is at most one lease, and nothing prolongs it.

use super::plan::{Fault, Theme};
use super::scheduler::{self, world_now};
use super::story;
use super::universe::Universe;
use std::time::Duration;

/// A wall clock is set back by at most so much, in milliseconds.
const BACK_MAX: u64 = 3000;

/// The wall clock of a node is behind for a while, and is set right again.
pub async fn set_back(node: usize, fault: Fault) {
    let by = (1 + fault.into) * BACK_MAX / 60;
    story::note(&format!(
        "the wall clock of node-{node} is set back by {by} ms"
    ));
    scheduler::set_wall_back(node, by);
    scheduler::world_ms(fault.lasts).await;
    scheduler::set_wall_back(node, 0);
}

/// A binding may live shorter than it should by as much as a clock was set back: uses are written down by that of who
/// holds.
pub fn shortens(universe: &Universe) -> Duration {
    match universe.theme {
        Theme::Clocks => Duration::from_millis(BACK_MAX),
        _ => Duration::ZERO,
    }
}

/// The whole machine stands still, its kernel too, and does not know of it afterwards.
pub async fn freeze(universe: &Universe, node: usize, lasts: u64) {
    let left = universe.with(|s| {
        let until = s.segment.answers_until.remove(&node);
        until.map_or(0, |until| until.saturating_sub(world_now()))
    });
    scheduler::pause(node, false);
    scheduler::world_ms(lasts).await;
    wake(universe, node, left);
    scheduler::resume(node);
}

fn wake(universe: &Universe, node: usize, left: u64) {
    let now = world_now();
    // Four fifths of the promise, by a clock that is a little slow.
    let lease = universe.promise.as_nanos() as u64 * 5 / 6;
    universe.with(|s| {
        if !s.nodes[node].started {
            return;
        }
        s.segment.woken.insert(node, now + lease);
        if left == 0 {
            return;
        }
        let others = s.segment.holders();
        if !others.is_empty() {
            s.counts.add("overlaps after a frozen machine");
            s.counts
                .add_many("milliseconds of such overlaps", left / 1_000_000);
            s.check(overlaps(node, now + left, now + lease));
        }
        s.segment.answers_until.insert(node, now + left);
    });
}

/// Node `me`, which was frozen, answers `until` then, beside another one.
///
/// # Errors
/// That is longer than what a lease can have left.
pub fn overlaps(me: usize, until: u64, at_most: u64) -> Result<(), String> {
    if until <= at_most {
        return Ok(());
    }
    Err(format!(
        "overlap: node-{me} was frozen, another holds, and it goes on for {} ms longer than its lease can last",
        (until - at_most) / 1_000_000
    ))
}
