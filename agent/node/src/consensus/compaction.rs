//! Compacts the Raft log by size. Openraft counts only entries, which may have megabytes each, and
//! the log store keeps the whole log in memory.

use super::Consensus;
use super::types::{LogId, Runtime};
use ha_core::base::sync::lock;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

/// The log may also grow to the size of the last snapshot, so that a large state is not written
/// out after every few entries.
const LOG_BYTES_MAX: usize = 4 << 20;

/// The encoded size of each entry in the log.
#[derive(Clone, Default)]
pub(super) struct EntrySizes(Arc<Mutex<Sizes>>);

#[derive(Default)]
struct Sizes {
    by_index: BTreeMap<u64, usize>,
    total: usize,
}

#[derive(Debug, PartialEq, Eq)]
enum Step {
    Snapshot,
    /// Up to and including this index.
    Purge(u64),
}

impl EntrySizes {
    pub(super) fn insert(&self, index: u64, size: usize) {
        let mut sizes = lock(&self.0);
        sizes.total += size;
        sizes.total -= sizes.by_index.insert(index, size).unwrap_or(0);
    }

    pub(super) fn remove(&self, range: Range<u64>) {
        let mut sizes = lock(&self.0);
        while let Some((&index, &size)) = sizes.by_index.range(range.clone()).next() {
            sizes.by_index.remove(&index);
            sizes.total -= size;
        }
    }

    pub(super) fn total(&self) -> usize {
        lock(&self.0).total
    }

    /// Only applied entries count, because no snapshot can replace the others. A fifth of `limit`
    /// stays for lagging followers.
    fn next_step(&self, limit: usize, applied: Option<u64>, snapshot: Option<u64>) -> Option<Step> {
        let sizes = lock(&self.0);
        let newest_beyond = |bytes: usize| {
            let mut sum = 0;
            sizes
                .by_index
                .range(..=applied?)
                .rev()
                .find_map(|(index, size)| {
                    sum += size;
                    (sum > bytes).then_some(*index)
                })
        };
        let excess = newest_beyond(limit)?;
        Some(match snapshot.filter(|last| *last >= excess) {
            Some(last) => Step::Purge(newest_beyond(limit / 5)?.min(last)),
            None => Step::Snapshot,
        })
    }
}

impl<R: Runtime> Consensus<R> {
    /// Starts a snapshot or a purge if the log is too large, and waits for neither. It runs before
    /// each append.
    pub(super) async fn limit_log_size(&self) {
        let limit = LOG_BYTES_MAX.max(self.machine.snapshot_size());
        if self.entry_sizes.total() <= limit {
            return;
        }
        // A sole voter needs its entries to detect that it has diverged from an absent member.
        if !self.history.unverified_members().is_empty() {
            return;
        }
        let (applied, snapshot) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let index = |id: Option<LogId<R>>| id.map(|id| id.index);
            (index(metrics.last_applied), index(metrics.snapshot))
        };
        // An error means that Raft has stopped, which the append reports.
        match self.entry_sizes.next_step(limit, applied, snapshot) {
            Some(Step::Snapshot) => drop(self.raft.trigger().snapshot().await),
            Some(Step::Purge(upto)) => drop(self.raft.trigger().purge_log(upto).await),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purge_follows_a_snapshot_and_keeps_a_fifth() {
        let sizes = EntrySizes::default();
        (1..=20).for_each(|index| sizes.insert(index, 10));
        let step = |applied, snapshot| sizes.next_step(100, Some(applied), snapshot);
        assert_eq!(step(10, None), None);
        assert_eq!(step(11, None), Some(Step::Snapshot));
        assert_eq!(step(12, Some(11)), Some(Step::Purge(10)));
        assert_eq!(step(20, Some(11)), Some(Step::Purge(11)));
        assert_eq!(step(20, Some(9)), Some(Step::Snapshot));
        sizes.remove(0..11);
        assert_eq!((step(20, Some(11)), sizes.total()), (None, 100));
    }
}
