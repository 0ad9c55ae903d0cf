//! Cluster-wide counters. Each node keeps its own account and the latest copy of every other
//! node's, so any leader can sum them, including those of failed nodes.
//!
//! ```text
//!   live counters --count--> own account --changes, once a second--> every other node
//!                               ^
//!                               +-- peers' copies of this agent's earlier runs
//! ```
//!
//! An account only grows, so late or duplicate updates are harmless. The counters of the current
//! run are added to those of earlier runs, taken from the local file or from peers, whichever has
//! more.

use super::Counters;
use crate::base::id::{NodeId, ServerId};
use crate::base::time::{Instant, Timestamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// Retention of the counters of removed objects, so that a rollback finds them again.
pub const RETENTION: Duration = Duration::from_secs(600);
/// Limit on the objects in one account: a third more than a configuration may have.
pub const OBJECTS_MAX: usize = 8192;
/// Limit on the objects in all other nodes' accounts together. Nodes that never owned the VIP have
/// almost none.
pub const OTHERS_MAX: usize = 3 * OBJECTS_MAX;
/// Limit on accounts, including those of removed nodes. The one with the oldest start time is
/// evicted.
pub const ACCOUNTS_MAX: usize = 64;

/// The object that counters belong to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CounterScope {
    Frontend(String),
    Backend(String),
    Server(ServerId),
}

/// When a user last cleared the counters. Earlier values are void on every node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CounterResets {
    pub all: Timestamp,
    /// The last reset of the high-water marks alone.
    pub peaks: Timestamp,
}

/// One node's counters over all runs of its agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeCounters {
    /// The start time of the run that last updated the account.
    pub life: Timestamp,
    pub objects: BTreeMap<CounterScope, Counters>,
}

impl NodeCounters {
    fn has_room_for(&self, object: &CounterScope) -> bool {
        self.objects.len() < OBJECTS_MAX || self.objects.contains_key(object)
    }
}

/// One node's copy of all accounts.
#[derive(Debug)]
pub struct CounterLedger {
    me: NodeId,
    life: Timestamp,
    cleared: CounterResets,
    accounts: BTreeMap<NodeId, NodeCounters>,
    /// The totals of this agent's earlier runs.
    before: BTreeMap<CounterScope, Counters>,
    /// The last sample of the live counters.
    live: BTreeMap<CounterScope, Counters>,
    /// The sample number at which each of this node's objects last changed.
    changed: BTreeMap<CounterScope, u64>,
    samples: u64,
    /// When each object disappeared from the configuration.
    gone: BTreeMap<CounterScope, Instant>,
}

impl CounterLedger {
    /// The ledger of node `me`, whose agent started at `life`. `written` comes from the local file.
    pub fn new(
        me: NodeId,
        life: Timestamp,
        cleared: CounterResets,
        mut written: BTreeMap<NodeId, NodeCounters>,
    ) -> CounterLedger {
        let own = written.remove(&me).unwrap_or_default();
        let before = own.objects.clone();
        let mut ledger = CounterLedger {
            me,
            // This run must rank after the previous one even if the clock was set back.
            life: life.max(Timestamp(own.life.0.saturating_add(1))),
            cleared,
            accounts: BTreeMap::from([(me, own)]),
            changed: before.keys().map(|o| (o.clone(), 1)).collect(),
            before,
            live: BTreeMap::new(),
            samples: 1,
            gone: BTreeMap::new(),
        };
        ledger.merge_ledger(cleared, written);
        ledger
    }

    pub const fn life(&self) -> Timestamp {
        self.life
    }

    pub const fn cleared(&self) -> CounterResets {
        self.cleared
    }

    pub const fn accounts(&self) -> &BTreeMap<NodeId, NodeCounters> {
        &self.accounts
    }

    /// Samples this node's live counters.
    pub fn count(&mut self, live: BTreeMap<CounterScope, Counters>) {
        self.samples += 1;
        let account = self.accounts.entry(self.me).or_default();
        account.life = self.life;
        for (object, now) in &live {
            let then = self.live.get(object).copied().unwrap_or_default();
            if *now == then || !account.has_room_for(object) {
                continue;
            }
            let mine = account.objects.entry(object.clone()).or_default();
            for (i, sum) in mine.sums.iter_mut().enumerate() {
                // A decrease means that the live counter restarted from zero.
                let more = now.sums[i].checked_sub(then.sums[i]);
                *sum = sum.saturating_add(more.unwrap_or(now.sums[i]));
            }
            mine.merge_peaks(now);
            (mine.means, mine.last) = (now.means, now.last.max(mine.last));
            self.changed.insert(object.clone(), self.samples);
        }
        self.live = live;
    }

    /// The current sample number, and this node's objects that changed after sample `since`.
    pub fn changes_since(&self, since: u64) -> (u64, Vec<(&CounterScope, &Counters)>) {
        let own = self.accounts.get(&self.me);
        let is_new = |object: &CounterScope| self.changed.get(object).is_some_and(|at| *at > since);
        let objects = own.into_iter().flat_map(|a| &a.objects);
        (self.samples, objects.filter(|(o, _)| is_new(o)).collect())
    }

    /// Merges a peer's account. Values from before a reset are ignored.
    pub fn merge_account(&mut self, from: NodeId, cleared: CounterResets, reported: NodeCounters) {
        self.apply_resets(cleared);
        let is_void = cleared.all < self.cleared.all;
        if from == self.me || is_void || !self.makes_room_for(from, reported.life) {
            return;
        }
        let others = self.accounts.iter().filter(|(id, _)| **id != self.me);
        let known: usize = others.map(|(_, a)| a.objects.len()).sum();
        let mut room = OTHERS_MAX.saturating_sub(known);
        let account = self.accounts.entry(from).or_default();
        account.life = account.life.max(reported.life);
        for (object, mut numbers) in reported.objects {
            if cleared.peaks < self.cleared.peaks {
                numbers.clear_peaks();
            }
            if !account.objects.contains_key(&object) {
                if room == 0 || !account.has_room_for(&object) {
                    continue;
                }
                room -= 1;
            }
            account.objects.entry(object).or_default().merge(&numbers);
        }
    }

    /// Whether `node` has or can get an account. May evict the oldest one.
    fn makes_room_for(&mut self, node: NodeId, life: Timestamp) -> bool {
        if self.accounts.len() < ACCOUNTS_MAX || self.accounts.contains_key(&node) {
            return true;
        }
        let others = self.accounts.iter().filter(|(id, _)| **id != self.me);
        let oldest = others.map(|(id, a)| (a.life, *id)).min();
        let oldest = oldest.filter(|(since, _)| *since < life);
        oldest.is_some_and(|(_, id)| self.accounts.remove(&id).is_some())
    }

    /// Merges a peer's whole ledger. It may include values of this node's earlier runs that the
    /// local file lacks.
    pub fn merge_ledger(&mut self, cleared: CounterResets, known: BTreeMap<NodeId, NodeCounters>) {
        for (node, account) in known {
            if node == self.me {
                self.merge_earlier_runs(cleared, account);
            } else {
                self.merge_account(node, cleared, account);
            }
        }
    }

    fn merge_earlier_runs(&mut self, cleared: CounterResets, reported: NodeCounters) {
        self.apply_resets(cleared);
        if reported.life >= self.life || cleared.all < self.cleared.all {
            return;
        }
        self.samples += 1;
        let account = self.accounts.entry(self.me).or_default();
        for (object, numbers) in reported.objects {
            if !account.has_room_for(&object) {
                continue;
            }
            let before = self.before.entry(object.clone()).or_default();
            let mine = account.objects.entry(object.clone()).or_default();
            for (i, sum) in mine.sums.iter_mut().enumerate() {
                let missing = numbers.sums[i].saturating_sub(before.sums[i]);
                *sum = sum.saturating_add(missing);
            }
            if cleared.peaks >= self.cleared.peaks {
                mine.merge_peaks(&numbers);
            }
            mine.last = mine.last.max(numbers.last);
            before.merge(&numbers);
            self.changed.insert(object, self.samples);
        }
    }

    /// Applies a newer reset. Returns whether the high-water marks were cleared.
    pub fn apply_resets(&mut self, cleared: CounterResets) -> bool {
        let (all, mosts) = (
            cleared.all > self.cleared.all,
            cleared.peaks > self.cleared.peaks,
        );
        if all {
            self.accounts.clear();
            self.before.clear();
            self.changed.clear();
            self.cleared.all = cleared.all;
        }
        if mosts {
            let accounts = self.accounts.values_mut();
            let numbers = accounts.flat_map(|a| a.objects.values_mut());
            numbers.for_each(Counters::clear_peaks);
            self.cleared.peaks = cleared.peaks;
        }
        all || mosts
    }

    /// Drops objects that have been unconfigured for ten minutes.
    pub fn forget(&mut self, now: Instant, is_configured: impl Fn(&CounterScope) -> bool) {
        let known = self.accounts.values().flat_map(|a| a.objects.keys());
        let gone = known.filter(|o| !is_configured(o));
        let gone: BTreeMap<CounterScope, Instant> = gone
            .map(|o| (o.clone(), self.gone.get(o).copied().unwrap_or(now)))
            .collect();
        for (object, since) in &gone {
            if now.saturating_since(*since) >= RETENTION {
                for account in self.accounts.values_mut() {
                    account.objects.remove(object);
                }
                self.before.remove(object);
                self.changed.remove(object);
            }
        }
        self.gone = gone;
    }

    /// The counters of one node, or the sum over all nodes.
    pub fn of(&self, node: Option<NodeId>, object: &CounterScope) -> Counters {
        let mut sum = Counters::default();
        let accounts = self.accounts.iter();
        let asked = accounts.filter(|(id, _)| node.is_none_or(|node| node == **id));
        for numbers in asked.filter_map(|(_, a)| a.objects.get(object)) {
            sum.add(numbers);
        }
        sum
    }
}

#[cfg(test)]
mod tests;
