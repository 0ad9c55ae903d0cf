//! The replicated stick table, which maps clients to servers. Backends that name the same table
//! share it.
//!
//! A reader's copy costs 16 pointers, and a change copies a few hundred bytes regardless of the
//! table's size. As in HAProxy, a full table evicts the entry that expires first.
//!
//! A use is replicated only after a quarter of `expire` has passed since the last replicated use,
//! so steady traffic costs nothing. Entries live that much longer, so none ends sooner than
//! `expire` after its last use. [`StickEntry::life`] and [`StickEntry::wants_refresh`] implement
//! the two halves of this rule.

mod leaves;
mod local;

pub(crate) use leaves::StickPart;
pub use local::LocalBindings;

use super::Facts;
use crate::base::id::ServerId;
use crate::base::network::mask;
use crate::base::time::Timestamp;
use crate::state::ClusterState;
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::events::EventKind;
use leaves::Leaves;
use serde::Serialize;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// A client in a stick table.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct StickKey {
    pub table: Arc<str>,
    /// The client's address, with the backend's mask applied.
    pub client: IpAddr,
}

/// A sticky session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct StickEntry {
    pub server: ServerId,
    /// The server's address. Other backends of the table use their server on the same host.
    pub host: IpAddr,
    /// When the entry was created.
    pub bound_at: Timestamp,
    /// The last replicated use.
    pub used_at: Timestamp,
    /// The minimum lifetime after the last use.
    pub expire: Duration,
}

impl StickEntry {
    /// The time after a replicated use in which further uses are not replicated.
    pub(crate) fn unrecorded(&self) -> Duration {
        self.expire / 4
    }

    /// The lifetime after the replicated use, which covers `expire` after any unreplicated use.
    pub fn life(&self) -> Duration {
        self.expire + self.unrecorded()
    }

    /// When the entry expires unless it is used again.
    pub fn ends_at(&self) -> Timestamp {
        self.used_at + self.life()
    }

    /// Whether the entry has not expired.
    pub fn is_alive(&self, now: Timestamp) -> bool {
        now.saturating_since(self.used_at) < self.life()
    }

    /// Whether a use at `now` must be replicated.
    pub fn wants_refresh(&self, now: Timestamp) -> bool {
        now.saturating_since(self.used_at) >= self.unrecorded()
    }

    /// Whether this entry wins a merge with `other`.
    fn supersedes(&self, other: Option<&StickEntry>) -> bool {
        other.is_none_or(|other| self.used_at > other.used_at)
    }

    /// Whether this is a refresh of an existing entry.
    pub fn is_refresh(&self) -> bool {
        self.used_at > self.bound_at
    }
}

/// An immutable snapshot for readers, which is cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StickTable {
    leaves: Leaves,
    len: usize,
    /// The entries of a survivor that are not in the Raft log yet. The state machine has none.
    local: Option<Arc<StickTable>>,
}

impl StickTable {
    /// The unexpired entry for `key`.
    pub fn get(&self, key: &StickKey, now: Timestamp) -> Option<&StickEntry> {
        let newest = self.newest(key, self.leaves.get(key));
        newest.filter(|e| e.is_alive(now))
    }

    fn newest<'a>(
        &'a self,
        key: &StickKey,
        replicated: Option<&'a StickEntry>,
    ) -> Option<&'a StickEntry> {
        let local = self.local.as_ref().and_then(|local| local.leaves.get(key));
        local
            .filter(|local| local.supersedes(replicated))
            .or(replicated)
    }

    /// The table with [`LocalBindings`] on top. For each client, the newer use wins.
    #[must_use]
    pub fn with_local(self, local: Option<Arc<StickTable>>) -> StickTable {
        StickTable { local, ..self }
    }

    /// The argument of [`StickTable::with_local`].
    pub fn local(&self) -> Option<Arc<StickTable>> {
        self.local.clone()
    }

    fn only_local(&self) -> impl Iterator<Item = (&StickKey, &StickEntry)> {
        let local = self.local.iter().flat_map(|local| local.leaves.iter());
        local.filter(|(key, _)| self.leaves.get(key).is_none())
    }

    /// All entries, including expired ones, in the same order on all nodes.
    pub fn iter(&self) -> impl Iterator<Item = (&StickKey, &StickEntry)> {
        let newest = |(key, entry)| Some((key, self.newest(key, Some(entry))?));
        self.leaves
            .iter()
            .filter_map(newest)
            .chain(self.only_local())
    }

    /// The parts that exist, with their numbers, in ascending order. A client address is always in
    /// the same part and leaf.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (u16, &Arc<StickPart>)> {
        self.leaves.parts()
    }

    /// The number of entries, including expired ones.
    pub fn len(&self) -> usize {
        self.len + self.only_local().count()
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// The state machine's table, with an index by expiry time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StickIndex {
    table: StickTable,
    by_end: BTreeSet<(Timestamp, StickKey)>,
}

impl FromIterator<(StickKey, StickEntry)> for StickIndex {
    /// The last entry for a key wins.
    fn from_iter<I: IntoIterator<Item = (StickKey, StickEntry)>>(entries: I) -> Self {
        let mut leaves = Leaves::default();
        for (key, entry) in entries {
            leaves.insert(key, entry);
        }
        // Bulk sorting is three times faster than inserting one by one.
        let by_end: BTreeSet<_> = ends(&leaves).collect();
        let len = by_end.len();
        let table = StickTable {
            leaves,
            len,
            local: None,
        };
        StickIndex { table, by_end }
    }
}

fn ends(leaves: &Leaves) -> impl Iterator<Item = (Timestamp, StickKey)> {
    leaves
        .iter()
        .map(|(key, entry)| (entry.ends_at(), key.clone()))
}

impl StickIndex {
    /// The table, which readers can clone.
    pub const fn table(&self) -> &StickTable {
        &self.table
    }

    /// A cheap copy for serialisation, without the expiry index.
    pub(crate) fn to_write(&self) -> StickIndex {
        StickIndex {
            table: self.table.clone(),
            by_end: BTreeSet::new(),
        }
    }

    /// Inserts or refreshes an entry. Above `max` entries, those that expire first are evicted.
    ///
    /// A refresh may be based on a stale table, so it never overwrites a newer entry.
    pub fn put(&mut self, key: StickKey, entry: StickEntry, max: u32) {
        let known = self.table.leaves.get(&key);
        let is_newer = |known: &StickEntry| {
            (known.server, known.bound_at) != (entry.server, entry.bound_at)
                || known.used_at >= entry.used_at
        };
        if entry.is_refresh() && known.is_some_and(is_newer) {
            return;
        }
        self.insert(key, entry, max);
    }

    /// Inserts an entry from another table, unless this one has a use that is at least as new.
    fn merge(&mut self, key: &StickKey, entry: StickEntry, max: u32) {
        if entry.supersedes(self.table.leaves.get(key)) {
            self.insert(key.clone(), entry, max);
        }
    }

    fn insert(&mut self, key: StickKey, entry: StickEntry, max: u32) {
        let in_order = (entry.ends_at(), key.clone());
        match self.table.leaves.insert(key, entry) {
            Some(old) => drop(self.by_end.remove(&(old.ends_at(), in_order.1.clone()))),
            None => self.table.len += 1,
        }
        self.by_end.insert(in_order);
        while self.table.len > max as usize {
            let Some((_, first)) = self.by_end.first().cloned() else {
                break;
            };
            self.remove(&first);
        }
    }

    pub fn remove(&mut self, key: &StickKey) -> Option<StickEntry> {
        // Look up first, to avoid copying shared nodes needlessly.
        self.table.leaves.get(key)?;
        let entry = self.table.leaves.remove(key)?;
        self.by_end.remove(&(entry.ends_at(), key.clone()));
        self.table.len -= 1;
        Some(entry)
    }

    /// Removes up to `budget` expired entries.
    pub fn purge_expired(&mut self, now: Timestamp, budget: usize) {
        let dead: Vec<StickKey> = self
            .by_end
            .iter()
            .take(budget)
            .take_while(|(end, _)| *end <= now)
            .map(|(_, k)| k.clone())
            .collect();
        for key in dead {
            self.remove(&key);
        }
    }

    /// Removes all entries for which `gone` is true. The full scan takes about 0.1 s per million
    /// entries.
    pub fn remove_where(&mut self, gone: impl Fn(&StickKey, &StickEntry) -> bool) -> usize {
        let before = self.table.len;
        self.table.len = self.table.iter().filter(|(k, e)| !gone(k, e)).count();
        if self.table.len < before {
            self.table.leaves.retain(|k, e| !gone(k, e));
            self.by_end = ends(&self.table.leaves).collect();
        }
        before - self.table.len
    }

    /// Sets the host in the entries of all `moved` servers, so that their clients follow them.
    /// Scans the whole table.
    pub fn move_hosts(&mut self, moved: impl Fn(ServerId) -> bool, host: IpAddr) {
        let elsewhere = |e: &StickEntry| moved(e.server) && e.host != host;
        let found: Vec<_> = self
            .table
            .iter()
            .filter(|(_, e)| elsewhere(e))
            .map(|(k, e)| (k.clone(), *e))
            .collect();
        for (key, entry) in found {
            // The expiry is unchanged, so the index needs no update.
            self.table.leaves.insert(key, StickEntry { host, ..entry });
        }
    }
}

/// Limit on the expired bindings that one command purges.
const PURGE_BUDGET: usize = 256;

impl ClusterState {
    pub(super) fn bind(&mut self, bindings: &[(StickKey, StickEntry)]) -> Outcome {
        let max = self.facts.config.bindings_max;
        for (key, entry) in bindings {
            self.stick.put(key.clone(), *entry, max);
        }
        self.stick.purge_expired(self.clock, PURGE_BUDGET);
        Outcome::Done
    }

    /// A survivor's configuration may be outdated, so its entries can name removed servers.
    pub(super) fn merge_bindings(&mut self, bindings: &[(StickKey, StickEntry)]) -> Outcome {
        let servers: BTreeSet<ServerId> = self.facts.server_ids.values().copied().collect();
        for (key, entry) in bindings {
            if servers.contains(&entry.server) && entry.is_alive(self.clock) {
                self.stick
                    .merge(key, *entry, self.facts.config.bindings_max);
            }
        }
        Outcome::Done
    }

    /// Removes all bindings of a client. Its open sessions continue.
    pub(super) fn unbind(&mut self, client: IpAddr, by: &str) -> CommandResult {
        let bound = |key: &StickKey| Some(self.stick.table().get(key, self.clock)?.server);
        let keys = self.facts.stick_keys(client);
        let found: Vec<_> = keys
            .into_iter()
            .filter_map(|key| Some((bound(&key)?, key)))
            .collect();
        if found.is_empty() {
            return Err(Rejection::NotBound(client));
        }
        let mut servers = BTreeSet::new();
        for (server, key) in found {
            self.stick.remove(&key);
            let name = self.facts.server_name(server);
            servers.extend(name.map(|(backend, server)| format!("{backend}/{server}")));
        }
        let what = EventKind::Unbound {
            client: client.to_canonical().to_string(),
            servers: servers.into_iter().collect(),
        };
        Arc::make_mut(&mut self.facts).event(self.clock, what, by);
        Ok(Outcome::Done)
    }
}

impl Facts {
    /// The client's possible stick table keys, one for each table and mask.
    pub fn stick_keys(&self, client: IpAddr) -> BTreeSet<StickKey> {
        let each = self.config.backends.iter();
        each.filter_map(|b| b.persistence.as_ref())
            .map(|p| StickKey {
                table: p.table.as_str().into(),
                client: mask(client, p.mask_v4, p.mask_v6),
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(n: u8) -> StickKey {
        StickKey {
            table: "g".into(),
            client: IpAddr::from([10, 0, 0, n]),
        }
    }

    fn entry(used: u64) -> StickEntry {
        StickEntry {
            server: ServerId(1),
            host: IpAddr::from([10, 0, 0, 1]),
            bound_at: Timestamp(used),
            used_at: Timestamp(used),
            expire: Duration::from_secs(10),
        }
    }

    #[test]
    fn a_full_table_forgets_the_least_recently_used() {
        let mut t = StickIndex::default();
        for (n, used) in [(1, 10), (2, 20), (3, 30), (1, 40), (4, 50)] {
            t.put(key(n), entry(used), 3);
        }
        let kept: Vec<bool> = (1..=4)
            .map(|n| t.table().get(&key(n), Timestamp(50)).is_some())
            .collect();
        assert_eq!(kept, [true, false, true, true]);
        assert_eq!(t.table().len(), 3);
    }

    #[test]
    fn expired_entries_are_evicted_first() {
        let mut t = StickIndex::default();
        let long = StickEntry {
            expire: Duration::from_secs(1800),
            ..entry(0)
        };
        t.put(key(1), long, 2);
        t.put(key(2), entry(60_000), 2);
        let now = Timestamp(600_000);
        t.put(key(3), entry(now.0), 2);
        let kept = [1, 2, 3].map(|n| t.table().get(&key(n), now).is_some());
        assert_eq!(kept, [true, false, true]);
    }

    #[test]
    fn a_binding_expires_at_most_a_quarter_late_and_never_early() {
        let used = entry(0);
        for (last_use, dead_at) in [(0, 10_000), (1_000, 11_000), (2_499, 12_499)] {
            assert!(!used.wants_refresh(Timestamp(last_use)), "not recorded");
            assert!(used.is_alive(Timestamp(dead_at - 1)), "used at {last_use}");
        }
        assert!(used.wants_refresh(Timestamp(2_500)));
        assert!(used.is_alive(Timestamp(12_499)) && !used.is_alive(Timestamp(12_500)));
        assert_eq!(used.ends_at(), Timestamp(12_500));
    }

    #[test]
    fn a_refresh_from_an_older_view_changes_no_newer_binding() {
        let refresh = |bound, used| StickEntry {
            bound_at: Timestamp(bound),
            ..entry(used)
        };
        let replaced = StickEntry {
            server: ServerId(2),
            ..entry(3_000)
        };
        for (known, comes, stays) in [
            (replaced, refresh(0, 4_000), replaced),
            (entry(3_000), refresh(0, 4_000), entry(3_000)),
            (refresh(0, 5_000), refresh(0, 4_000), refresh(0, 5_000)),
            (refresh(0, 3_000), refresh(0, 4_000), refresh(0, 4_000)),
            (refresh(0, 5_000), replaced, replaced),
        ] {
            let mut t = StickIndex::default();
            t.put(key(1), known, 9);
            t.put(key(1), comes, 9);
            assert_eq!(t.table().get(&key(1), Timestamp(5_000)), Some(&stays));
            assert_eq!(t.by_end.len(), 1);
        }
    }

    #[test]
    fn expired_binding_is_ignored_and_purged() {
        let mut t = StickIndex::default();
        t.put(key(1), entry(0), 9);
        t.put(key(2), entry(9_000), 9);
        assert!(t.table().get(&key(1), Timestamp(12_500)).is_none());
        t.purge_expired(Timestamp(12_500), 100);
        assert_eq!(t.table().len(), 1);
    }

    #[test]
    fn reader_snapshot_is_stable() {
        let mut t = StickIndex::default();
        t.put(key(1), entry(1), 9);
        let seen = t.table().clone();
        t.put(key(1), entry(2), 9);
        t.put(key(2), entry(2), 9);
        assert_eq!(seen.len(), 1);
        assert_eq!(
            seen.get(&key(1), Timestamp(2)).unwrap().used_at,
            Timestamp(1)
        );
    }

    /// The number of entries that a change copies while a reader has the table.
    #[test]
    fn change_copies_few_entries() {
        let many = |n: u32| StickKey {
            table: "g".into(),
            client: IpAddr::from(n.to_be_bytes()),
        };
        let mut t: StickIndex = (0..200_000).map(|n| (many(n), entry(n.into()))).collect();
        let now = Timestamp(0);
        for n in [7, 70_000, 200_001] {
            let seen = t.table().clone();
            t.put(many(n), entry(300_000), u32::MAX);
            let moved = seen
                .iter()
                .filter(|(k, e)| {
                    let after = t.table().get(k, now);
                    after.is_none_or(|after| !std::ptr::eq(after, *e))
                })
                .count();
            assert!(moved < 32, "{moved} of 200000 entries were copied");
        }
    }

    #[test]
    fn rebuilt_table_is_equal() {
        let mut t = StickIndex::default();
        for n in 0..200 {
            t.put(key(n), entry(u64::from(n)), 100);
        }
        let gone = t.remove_where(|k, _| k.client == key(150).client);
        let read: StickIndex = (t.table().iter().map(|(k, e)| (k.clone(), *e))).collect();
        assert_eq!((gone, t.table().len()), (1, 99));
        assert_eq!(read, t);
        let order = |t: &StickIndex| t.table().iter().map(|(k, _)| k.clone()).collect::<Vec<_>>();
        assert_eq!(order(&read), order(&t));
    }

    #[test]
    fn the_mask_keeps_leading_bits_and_treats_mapped_addresses_as_ipv4() {
        let a = |s: &str| s.parse::<IpAddr>().unwrap();
        for (client, v4, v6, key) in [
            ("10.1.2.3", 32, 128, "10.1.2.3"),
            ("10.1.2.3", 24, 128, "10.1.2.0"),
            ("10.1.2.3", 0, 128, "0.0.0.0"),
            ("::ffff:10.1.2.3", 16, 128, "10.1.0.0"),
            ("fd00::1:2", 32, 64, "fd00::"),
            ("fd00::1:2", 32, 0, "::"),
        ] {
            assert_eq!(mask(a(client), v4, v6), a(key), "{client}");
        }
    }
}
