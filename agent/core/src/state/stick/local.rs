//! The sticky sessions that a survivor has created or used, until they are in the Raft log.

use super::{PURGE_BUDGET, StickEntry, StickIndex, StickKey, StickTable};
use crate::base::time::Timestamp;
use crate::state::Facts;
use crate::state::events::EventKind;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

type Batch = [(StickKey, StickEntry)];

/// Entries that expire and are evicted like replicated ones.
#[derive(Debug, Default)]
pub struct LocalBindings {
    all: StickIndex,
    /// Those that the current leader has not acknowledged.
    unsent: StickIndex,
}

impl LocalBindings {
    /// Stores this node's own decisions. A new binding replaces the client's earlier one, even if
    /// that has its time from a clock that was ahead.
    pub fn bind(&mut self, batch: &Batch, replicated: &StickTable, max: u32, now: Timestamp) {
        for (key, entry) in batch {
            let mut entry = *entry;
            let known = [replicated, &self.all.table].into_iter();
            let last_use = known.filter_map(|t| Some(t.leaves.get(key)?.used_at)).max();
            if let Some(last_use) = last_use.filter(|_| !entry.is_refresh()) {
                entry.used_at = entry.used_at.max(last_use + Duration::from_millis(1));
            }
            self.merge(&[(key.clone(), entry)], max, now);
        }
    }

    /// Stores the entries of another node.
    pub fn merge(&mut self, batch: &Batch, max: u32, now: Timestamp) {
        for index in [&mut self.all, &mut self.unsent] {
            for (key, entry) in batch {
                index.merge(key, *entry, max);
            }
            index.purge_expired(now, PURGE_BUDGET);
        }
    }

    /// The entries for [`StickTable::with_local`], or `None` if there are none.
    pub fn table(&self) -> Option<Arc<StickTable>> {
        (!self.all.table.is_empty()).then(|| Arc::new(self.all.table.clone()))
    }

    /// The unsent entries. Those that expire last come first, because their clients are active.
    pub fn unsent(&self) -> impl Iterator<Item = (StickKey, StickEntry)> {
        let keys = self.unsent.by_end.iter().rev();
        keys.filter_map(|(_, key)| Some((key.clone(), *self.unsent.table.leaves.get(key)?)))
    }

    /// Records that the leader has the batch in its memory.
    pub fn acknowledge(&mut self, batch: &Batch) {
        remove_unchanged(&mut self.unsent, batch);
    }

    /// Forgets a batch that is in the Raft log.
    pub fn forget(&mut self, batch: &Batch) {
        self.acknowledge(batch);
        remove_unchanged(&mut self.all, batch);
    }

    /// Forgets the entries that `replicated` has, and those that a merge would drop or evict.
    pub fn forget_applied(&mut self, replicated: &StickTable, facts: &Facts, now: Timestamp) {
        let servers: BTreeSet<_> = facts.server_ids.values().collect();
        let is_full = replicated.len() >= facts.config.bindings_max as usize;
        let ends = || replicated.iter().map(|(_, entry)| entry.ends_at());
        let next_eviction = is_full.then(|| ends().min()).flatten();
        let is_missing = |key: &StickKey, entry: &StickEntry| {
            entry.supersedes(replicated.leaves.get(key))
                && servers.contains(&entry.server)
                && entry.is_alive(now)
                && Some(entry.ends_at()) > next_eviction
        };
        let applied = self
            .all
            .table
            .iter()
            .filter(|(key, entry)| !is_missing(key, entry));
        self.forget(&Vec::from_iter(
            applied.map(|(key, entry)| (key.clone(), *entry)),
        ));
    }

    /// Forgets the entries that a user has cleared since their last use. A copy would bring them back.
    pub fn forget_cleared(&mut self, facts: &Facts) {
        let mut cleared_at = BTreeMap::new();
        for event in facts.events.kept() {
            if let EventKind::Unbound { client, .. } = &event.what
                && let Ok(client) = client.parse::<IpAddr>()
            {
                cleared_at.insert(client, event.at);
            }
        }
        if cleared_at.is_empty() {
            return;
        }
        let entries = self.all.table.iter();
        let cleared = entries.filter(|(key, entry)| {
            cleared_at.get(&key.client.to_canonical()) > Some(&entry.used_at)
        });
        let cleared = Vec::from_iter(cleared.map(|(key, entry)| (key.clone(), *entry)));
        self.forget(&cleared);
    }

    /// Voids the acknowledgements, because the leader may have failed before its commit.
    pub fn resend(&mut self) {
        self.unsent = self.all.clone();
    }
}

fn remove_unchanged(index: &mut StickIndex, batch: &Batch) {
    for (key, entry) in batch {
        if index.table.leaves.get(key) == Some(entry) {
            index.remove(key);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::id::ServerId;
    use crate::model::testing::{backend, config, server};
    use crate::state::command::Command;
    use crate::testing::{apply_at, configure, three_members};

    /// Lives for 10 s after `used`.
    fn binding(client: u8, server: u32, bound: u64, used: u64) -> (StickKey, StickEntry) {
        let key = StickKey {
            table: "b".into(),
            client: [10, 0, 0, client].into(),
        };
        let entry = StickEntry {
            server: ServerId(server),
            host: [10, 0, 1, 1].into(),
            bound_at: Timestamp(bound),
            used_at: Timestamp(used),
            expire: Duration::from_secs(8),
        };
        (key, entry)
    }

    /// The servers of the clients 1 to 4, or 0.
    fn servers(table: &StickTable, now: u64) -> [u32; 4] {
        [1, 2, 3, 4].map(|client| {
            table
                .get(&binding(client, 0, 0, 0).0, Timestamp(now))
                .map_or(0, |e| e.server.0)
        })
    }

    #[test]
    fn a_survivor_extends_moves_and_adds_sticky_sessions() {
        // The entry of client 2 comes from a clock that was ahead.
        let replicated = StickIndex::from_iter([
            binding(1, 1, 0, 0),
            binding(2, 1, 7000, 7000),
            binding(4, 1, 0, 0),
        ])
        .table;
        let mut local = LocalBindings::default();
        let batch = [
            binding(1, 1, 0, 5000),
            binding(2, 2, 5000, 5000),
            binding(3, 2, 5000, 5000),
        ];
        local.bind(&batch, &replicated, 10, Timestamp(5000));
        let table = replicated.with_local(local.table());
        assert_eq!(servers(&table, 5000), [1, 2, 2, 1]);
        assert_eq!(servers(&table, 14_999), [1, 2, 2, 0]);
        assert_eq!(servers(&table, 15_000), [0, 2, 0, 0]);
        let moved = table.iter().filter(|(_, e)| e.server == ServerId(2));
        assert_eq!((table.len(), moved.count()), (4, 2));
    }

    #[test]
    fn a_survivors_table_is_bounded_and_sent_until_it_is_committed() {
        let mut local = LocalBindings::default();
        let all = [1, 2, 3].map(|n| binding(n, 1, 0, n.into()));
        local.merge(&all, 2, Timestamp(3));
        let sent: Vec<_> = local.unsent().collect();
        assert_eq!(sent, [all[2].clone(), all[1].clone()]);

        let used_meanwhile = [binding(2, 1, 0, 9)];
        local.merge(&used_meanwhile, 2, Timestamp(9));
        local.acknowledge(&sent);
        assert_eq!(Vec::from_iter(local.unsent()), used_meanwhile);
        local.resend();
        let again: Vec<_> = local.unsent().collect();
        assert_eq!(again.len(), 2);
        local.forget(&again);
        assert_eq!(local.table(), None);
    }

    #[test]
    fn an_acknowledged_entry_is_kept_until_the_replicated_table_has_it() {
        let (mut state, now) = (three_members(), Timestamp(9));
        let mut site = config(vec![backend("b", vec![server(1)])]);
        site.bindings_max = 1;
        apply_at(&mut state, now, configure(site));
        let mut local = LocalBindings::default();
        let batch = [
            binding(1, 1, 1, 1),
            binding(2, 1, 2, 2),
            binding(3, 1, 3, 3),
            binding(4, 99, 4, 4),
        ];
        local.merge(&batch, 10, now);
        local.acknowledge(&batch);
        local.forget_applied(state.stick.table(), &state.facts, now);
        assert_eq!(servers(&local.table().unwrap(), 9), [1, 1, 1, 0]);
        // The second entry evicts the first.
        apply_at(&mut state, now, Command::MergeBindings(batch[..2].to_vec()));
        local.forget_applied(state.stick.table(), &state.facts, now);
        assert_eq!(servers(&local.table().unwrap(), 9), [0, 0, 1, 0]);
        local.forget_applied(state.stick.table(), &state.facts, Timestamp(20_000));
        assert_eq!(local.table(), None);
    }

    #[test]
    fn a_copy_does_not_bring_back_a_cleared_sticky_session() {
        let mut state = three_members();
        let mut site = config(vec![backend("b", vec![server(1)])]);
        site.backends[0].persistence = Some(crate::model::Persistence {
            table: "b".into(),
            expire: Duration::from_secs(8),
            mask_v4: 32,
            mask_v6: 128,
            mode: Default::default(),
        });
        apply_at(&mut state, Timestamp(1), configure(site));
        let batch = [binding(1, 1, 2, 2), binding(2, 1, 2, 2)];
        apply_at(&mut state, Timestamp(2), Command::Bind(batch.to_vec()));
        let client = batch[0].0.client;
        apply_at(&mut state, Timestamp(5), Command::Unbind { client });
        let mut local = LocalBindings::default();
        for (batch, expected) in [(&batch[..], 0), (&[binding(1, 1, 6, 6)], 1)] {
            local.merge(batch, 10, Timestamp(6));
            local.forget_cleared(&state.facts);
            assert_eq!(servers(&local.table().unwrap(), 6), [expected, 1, 0, 0]);
        }
    }

    #[test]
    fn the_newer_use_wins_the_merge_of_a_survivors_table() {
        let (mut state, now) = (three_members(), Timestamp(9));
        let site = config(vec![backend("b", vec![server(1), server(2)])]);
        apply_at(&mut state, now, configure(site));
        apply_at(
            &mut state,
            now,
            Command::Bind(vec![binding(1, 1, 5, 5), binding(2, 1, 5, 5)]),
        );
        let of_removed_server = binding(4, 99, 4, 4);
        let merged = vec![
            binding(1, 2, 1, 6),
            binding(2, 2, 4, 4),
            binding(3, 2, 4, 4),
            of_removed_server,
        ];
        apply_at(&mut state, now, Command::MergeBindings(merged));
        assert_eq!(servers(state.stick.table(), 9), [2, 1, 2, 0]);
    }
}
