//! The file in which each node stores its timers, and the invariant of the phases.

use crate::cluster::planted::Planted;
use crate::cluster::scheduler::{self, between, world_ms};
use crate::cluster::universe::Universe;
use ha_core::base::id::NodeId;
use ha_core::model::{StoredTimers, Timers, Timing};
use ha_core::state::Facts;
use ha_core::state::timing::{TimingChange, TimingPhase};
use ha_node::timers::TimerStore;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

#[derive(Default)]
pub struct TimerFiles {
    durable: BTreeMap<NodeId, StoredTimers>,
    /// The newest step that any node has applied.
    pub(super) newest: Option<TimingChange>,
    /// The Raft timers of each node's last start.
    pub(super) started_with: BTreeMap<usize, Timing>,
    /// The nodes that take about a second for each write.
    pub(super) slow: Vec<usize>,
    pub(super) are_read_only: bool,
}

impl TimerFiles {
    pub(super) fn newest_step(&self) -> u64 {
        self.newest.map_or(0, |change| change.timers.step)
    }
}

/// The timers on a node's disk. A new node gets those that `join` would write.
pub(super) fn durable(universe: &Universe, node: usize) -> StoredTimers {
    let id = universe.id_of(node);
    universe.with(|s| {
        let joined = match s.timers.newest {
            Some(change) => StoredTimers::initial(change.to.timing, change.timers.grant),
            None => StoredTimers::initial(universe.initial_timing(), universe.failover_timeout),
        };
        *s.timers.durable.entry(id).or_insert(joined)
    })
}

/// The timers with which an agent starts.
pub fn read(universe: &Universe, node: usize) -> StoredTimers {
    let mut stored = durable(universe, node);
    universe.with(|s| s.timers.started_with.insert(node, stored.timers.timing));
    if universe.planted == Planted::WaitsForNewGrant {
        stored.longest_grant = stored.timers.grant;
    }
    stored
}

/// Replaces a stopped node's timers, and returns how long it will wait after its start.
pub(super) fn revert(universe: &Universe, node: usize, timers: Timers) -> Duration {
    let longest_grant = durable(universe, node).longest_grant.max(timers.grant);
    let (id, stored) = (
        universe.id_of(node),
        StoredTimers {
            timers,
            longest_grant,
        },
    );
    universe.with(|s| s.timers.durable.insert(id, stored));
    longest_grant
}

pub fn store(universe: &Arc<Universe>, node: usize) -> TimerStore {
    let universe = universe.clone();
    Arc::new(move |stored| {
        let writing = write(universe.clone(), node, stored);
        if universe.planted == Planted::TimersNotDurable {
            scheduler::spawn_on(node, writing);
            return Box::pin(async { Ok(()) });
        }
        Box::pin(writing)
    })
}

async fn write(universe: Arc<Universe>, node: usize, stored: StoredTimers) -> io::Result<()> {
    let is_slow = universe.with(|s| s.timers.slow.contains(&node));
    world_ms(if is_slow {
        between(800, 1800)
    } else {
        between(1, 40)
    })
    .await;
    let id = universe.id_of(node);
    universe.with(|s| {
        if s.timers.are_read_only || s.nodes[node].disk.is_full() {
            return Err(io::ErrorKind::StorageFull.into());
        }
        s.timers.durable.insert(id, stored);
        Ok(())
    })
}

/// No member may get the new timers before all have stored the phase that prepares them.
pub fn on_applied(universe: &Universe, facts: &Facts) {
    let Some(change) = facts.timing_change else {
        return;
    };
    let step = change.timers.step;
    universe.with(|s| {
        if step <= s.timers.newest_step() {
            return;
        }
        s.timers.newest = Some(change);
        let stored = |id| s.timers.durable.get(id).map_or(0, |d| d.timers.step);
        let behind = facts
            .members
            .values()
            .find(|member| stored(&member.id) + 1 < step);
        if let Some(member) = behind.filter(|_| change.phase == TimingPhase::Switch) {
            s.check(Err(format!(
                "timing phases: step {step} began before {} had stored the previous one",
                member.name
            )));
        }
    });
}
