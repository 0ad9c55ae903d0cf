//! Stores the timers of a [timing change](ha_core::state::timing) on this node.
//!
//! ```text
//!   replicated state --> TimerStore --durable--> report --> grants, controller, leader
//! ```

use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::environment::{Boxed, Environment};
use ha_core::base::sync::lock;
use ha_core::model::{StoredTimers, TimersReport, Timing};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard};

/// Writes the timers for the next start atomically, and completes once they are durable.
pub type TimerStore = Arc<dyn Fn(StoredTimers) -> Boxed<io::Result<()>> + Send + Sync>;

pub(crate) struct TimerKeeper {
    store: TimerStore,
    /// The timing with which Raft started.
    raft: Timing,
    state: Mutex<State>,
}

struct State {
    stored: StoredTimers,
    is_writing: bool,
    has_failed: bool,
}

impl TimerKeeper {
    pub(crate) fn new(stored: StoredTimers, store: TimerStore) -> Arc<Self> {
        Arc::new(TimerKeeper {
            store,
            raft: stored.timers.timing,
            state: Mutex::new(State {
                stored,
                is_writing: false,
                has_failed: false,
            }),
        })
    }

    pub(crate) fn report(&self, env: &Environment) -> TimersReport {
        TimersReport {
            stored: self.state().stored.timers,
            raft: self.raft,
            fence_minimum: env.addresses.fence_minimum(),
        }
    }

    /// Starts the next write, if one is due, and does not wait for it. Only the task that publishes
    /// the reports may call this, so that no report with older timers follows.
    pub(crate) fn poll<R: Runtime>(self: &Arc<Self>, consensus: &Consensus<R>, env: &Environment) {
        let Some(wanted) = consensus.facts().timers_for(consensus.me()) else {
            return;
        };
        let mut state = self.state();
        let expired = consensus.grants_only_with(state.stored.timers);
        let Some(next) = state.stored.next(wanted, expired) else {
            return;
        };
        if !std::mem::replace(&mut state.is_writing, true) {
            drop(state);
            env.tasks
                .spawn_background("timers", Box::pin(self.clone().write(next)));
        }
    }

    async fn write(self: Arc<Self>, next: StoredTimers) {
        let result = (self.store)(next).await;
        let mut state = self.state();
        let (before, had_failed) = (state.stored.timers, state.has_failed);
        (state.is_writing, state.has_failed) = (false, result.is_err());
        if result.is_ok() {
            state.stored = next;
        }
        drop(state);
        let timers = next.timers;
        match result {
            Ok(()) if timers != before => {
                tracing::info!(step = timers.step, timing = timers.timing.word(), failover_timeout = ?timers.grant, "stored a phase of the timing change");
            }
            Err(error) if !had_failed => {
                tracing::warn!(%error, "cannot store the new timing; check the disk of the data directory");
            }
            _ => {}
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }
}
