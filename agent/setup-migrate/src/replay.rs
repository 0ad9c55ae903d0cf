//! Replays 0.1 commands and turns each into an imported entry that has the same effect.

use crate::records::OldCommand;
use crate::rules;
use ha_core::base::time::Timestamp;
use ha_core::state::command::StampedCommand;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_core::state::{ClusterState, Facts};
use std::collections::BTreeMap;
use std::io;

/// How many of the least recently used entries 0.1 checked for expiry per command.
const PURGE_BUDGET: usize = 256;

pub struct Replay {
    pub state: ClusterState,
    lru: Lru,
}

impl Replay {
    pub fn new(state: ClusterState) -> Replay {
        Replay {
            lru: Lru::of(&state),
            state,
        }
    }

    /// Applies a command and returns the equivalent imported entry.
    pub fn apply(
        &mut self,
        at: Timestamp,
        by: &str,
        command: OldCommand,
    ) -> io::Result<StampedCommand> {
        let facts = &self.state.facts;
        let imported = match command {
            OldCommand::Bind(stored) => self.lru.bind(stored, facts.config.bindings_max, at),
            other => {
                let changed = rules::apply(facts, at, by, other);
                StampedCommand::imported_facts(at, changed.unwrap_or_else(|| Facts::clone(facts)))
            }
        };
        self.state.apply(&imported).map_err(io::Error::other)?;
        if self.state.stick.table().len() != self.lru.last_use.len() {
            // A removed server took its entries with it.
            self.lru = Lru::of(&self.state);
        }
        Ok(imported)
    }
}

/// The stick table in the eviction order of 0.1. Later releases evict by expiry time instead.
#[derive(Default)]
struct Lru {
    last_use: BTreeMap<StickKey, Timestamp>,
    entries: BTreeMap<(Timestamp, StickKey), StickEntry>,
}

impl Lru {
    fn of(state: &ClusterState) -> Lru {
        let mut lru = Lru::default();
        for (key, entry) in state.stick.table().iter() {
            lru.insert(key, *entry);
        }
        lru
    }

    fn insert(&mut self, key: &StickKey, entry: StickEntry) {
        self.remove(key);
        self.last_use.insert(key.clone(), entry.used_at);
        self.entries.insert((entry.used_at, key.clone()), entry);
    }

    fn remove(&mut self, key: &StickKey) {
        if let Some(used_at) = self.last_use.remove(key) {
            self.entries.remove(&(used_at, key.clone()));
        }
    }

    fn bind(
        &mut self,
        stored: Vec<(StickKey, StickEntry)>,
        max: u32,
        at: Timestamp,
    ) -> StampedCommand {
        let mut deleted = BTreeMap::new();
        for (key, entry) in &stored {
            deleted.remove(key);
            self.insert(key, *entry);
            while self.entries.len() > max as usize
                && let Some(((_, oldest), entry)) = self.entries.pop_first()
            {
                self.last_use.remove(&oldest);
                deleted.insert(oldest, entry);
            }
        }
        for ((_, key), entry) in self.entries.iter().take(PURGE_BUDGET) {
            if at.saturating_since(entry.used_at) >= entry.expire {
                deleted.insert(key.clone(), *entry);
            }
        }
        deleted.keys().for_each(|key| self.remove(key));
        StampedCommand::imported_bindings(at, stored, deleted.into_iter().collect())
    }
}
