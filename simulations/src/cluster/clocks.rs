//! Clock faults: the wall clock steps back, or a hypervisor freezes a machine with its clocks.
//!
//! A machine cannot detect a freeze, so it answers beside the new VIP owner for the rest of its
//! lease. The overlap never exceeds one lease.

use super::plan::{Fault, Theme};
use super::scheduler::{self, world_now};
use super::trace;
use super::universe::Universe;
use std::time::Duration;

/// The largest backward step, in milliseconds.
const BACK_MAX: u64 = 3000;

/// Sets a node's wall clock back for the duration of the fault.
pub async fn set_back(node: usize, fault: Fault) {
    let by = (1 + fault.into) * BACK_MAX / 60;
    trace::note(&format!(
        "the wall clock of node-{node} is set back by {by} ms"
    ));
    scheduler::set_wall_back(node, by as i64);
    scheduler::world_ms(fault.lasts).await;
    scheduler::set_wall_back(node, 0);
}

/// How early a sticky session may expire, because the VIP owner's clock stamps each use.
pub fn shortens(universe: &Universe) -> Duration {
    match universe.theme {
        Theme::Clocks => Duration::from_millis(BACK_MAX),
        _ => Duration::ZERO,
    }
}

/// Freezes the whole machine, including its kernel and clocks.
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
    // Four fifths of the failover timeout, with a margin for drift.
    let lease = universe.failover_timeout.as_nanos() as u64 * 5 / 6;
    universe.with(|s| {
        if !s.nodes[node].started {
            return;
        }
        s.segment.woken.insert(node, now + lease);
        if left == 0 {
            return;
        }
        let others = s.segment.owners();
        if !others.is_empty() {
            s.counts.add("overlaps after a frozen machine");
            s.counts
                .add_many("milliseconds of such overlaps", left / 1_000_000);
            s.check(overlaps(node, now + left, now + lease));
        }
        s.segment.answers_until.insert(node, now + left);
    });
}

/// Checks that a resumed node's overlap with another VIP owner ends within its lease.
pub fn overlaps(me: usize, until: u64, at_most: u64) -> Result<(), String> {
    if until <= at_most {
        return Ok(());
    }
    Err(format!(
        "overlap: node-{me} resumed from a freeze and answers beside the VIP owner for {} ms beyond its lease",
        (until - at_most) / 1_000_000
    ))
}
