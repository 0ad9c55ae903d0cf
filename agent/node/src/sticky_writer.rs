//! Replicates sticky sessions (bindings): decides each once, batches them into Raft log entries,
//! and notifies the waiting sessions when they are committed.
//!
//! ```text
//!   workers --bind--> pending (by key) --batch--> one log entry --committed--> all waiters
//!                        ^ a second session of the same client reuses the first one's decision
//! ```

mod moves;

use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::environment::{Boxed, Clock};
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::routing::dispatch::{PendingBindings, RecentBinding};
use ha_core::state::command::Command;
use ha_core::state::stick::{StickEntry, StickKey};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;
use tokio::sync::{Notify, oneshot, watch};

/// Maximum bindings per log entry. This keeps an entry well below the log store's record limit.
const BATCH_MAX: usize = 1000;
/// Maximum pending bindings. Further sessions are forwarded without waiting, and are counted.
const PENDING_MAX: usize = 65_536;
/// How long a committed binding stays here, so that every worker's view has time to show it.
const RETAIN_COMMITTED: Duration = Duration::from_millis(250);
/// How long a VIP owner repeats a failed binding. After a loss of quorum, its lease returns before
/// Raft accepts writes. A binding that is merged later may move a client that another owner has served.
const RETRY_FOR: Duration = Duration::from_secs(3);
/// Delay after a failed batch.
const RETRY_DELAY: Duration = Duration::from_millis(20);

/// Writes the bindings of new sessions to the Raft log.
pub struct LogBinder {
    pending: Mutex<Pending>,
    arrivals: moves::Arrivals,
    wake: Notify,
    survivor: OnceLock<watch::Receiver<bool>>,
    now: fn() -> Instant,
}

#[derive(Default)]
struct Pending {
    by_key: BTreeMap<StickKey, PendingBinding>,
    queue: VecDeque<StickKey>,
    /// Committed bindings, oldest first.
    recent: VecDeque<(Instant, StickKey)>,
}

struct PendingBinding {
    entry: StickEntry,
    waiters: Vec<oneshot::Sender<()>>,
    committed_at: Option<Instant>,
    /// A later use that `entry` does not cover, and the sessions that wait for it. It is proposed
    /// after `entry`, because the stick table ignores a refresh that differs from its own binding.
    refresh: Option<(StickEntry, Vec<oneshot::Sender<()>>)>,
    /// The binding that replaces `entry`, whose server is silent. It is proposed after `entry` too.
    successor: Option<(StickEntry, Vec<oneshot::Sender<()>>)>,
}

impl Pending {
    fn expire_committed(&mut self, now: Instant) {
        while let Some((at, _)) = self.recent.front()
            && now.saturating_since(*at) > RETAIN_COMMITTED
        {
            // A binding that was replaced in the meantime has a different commit time.
            if let Some((at, key)) = self.recent.pop_front()
                && self
                    .by_key
                    .get(&key)
                    .is_some_and(|w| w.committed_at == Some(at))
            {
                self.by_key.remove(&key);
            }
        }
    }

    /// Queues an entry. Returns `false` if the queue is full.
    fn queue(
        &mut self,
        key: StickKey,
        entry: StickEntry,
        waiters: Vec<oneshot::Sender<()>>,
    ) -> bool {
        if self.by_key.len() >= PENDING_MAX && !self.by_key.contains_key(&key) {
            return false;
        }
        self.by_key.insert(
            key.clone(),
            PendingBinding {
                entry,
                waiters,
                committed_at: None,
                refresh: None,
                successor: None,
            },
        );
        self.queue.push_back(key);
        true
    }
}

impl LogBinder {
    /// `now` reads the boot-time clock.
    pub fn new(now: fn() -> Instant) -> Self {
        LogBinder {
            pending: Mutex::default(),
            arrivals: moves::Arrivals::default(),
            wake: Notify::new(),
            survivor: OnceLock::new(),
            now,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Pending> {
        lock(&self.pending)
    }

    /// Proposes pending bindings, one log entry at a time, until the process exits.
    ///
    /// A batch that fails because this node lost leadership is dropped, unless the node is finishing
    /// its sessions. While this node is the `survivor`, a batch is stored locally and counts as committed.
    /// A VIP owner also stores a batch locally if it keeps failing, without acknowledging it.
    pub async fn run<R: Runtime>(
        self: Arc<Self>,
        consensus: Consensus<R>,
        clock: Arc<dyn Clock>,
        mut survivor: watch::Receiver<bool>,
        owns_vip: impl Fn() -> Boxed<bool>,
    ) {
        self.survivor.get_or_init(|| survivor.clone());
        loop {
            self.wake.notified().await;
            let mut fails_since = None;
            loop {
                let mut batch = self.next_batch();
                if batch.is_empty() {
                    break;
                }
                let stamped = Command::Bind(batch.clone()).stamp(clock.expiry_time(), "");
                let committed = tokio::select! {
                    biased;
                    // This also ends the wait for a proposal from before the loss of quorum.
                    true = async { survivor.wait_for(|serves| *serves).await.is_ok() } => {
                        consensus.bind_locally(&batch);
                        true
                    }
                    result = consensus.propose(stamped) => matches!(result, Ok(Ok(_))),
                };
                if committed || !owns_vip().await {
                    fails_since = None;
                    if !committed && consensus.carry_over().former_owner.is_finishing() {
                        // A merged refresh could undo a move that the next owner has made.
                        let new = batch.iter().filter(|(_, entry)| !entry.is_refresh());
                        consensus.bind_locally(&Vec::from_iter(new.cloned()));
                    }
                } else {
                    let retry_until = *fails_since.get_or_insert(clock.now()) + RETRY_FOR;
                    if clock.now() < retry_until && !consensus.has_storage_failed() {
                        // A pending refresh would keep its client from moving, so it is not repeated.
                        let repeated = batch.extract_if(.., |(_, entry)| !entry.is_refresh());
                        self.lock().queue.extend(repeated.map(|(key, _)| key));
                    }
                    if !batch.is_empty() {
                        // The sessions were forwarded anyway, so their clients must keep these servers.
                        consensus.bind_locally(&batch);
                    }
                }
                self.complete_batch(&batch, committed);
                if !committed {
                    clock.sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    fn next_batch(&self) -> Vec<(StickKey, StickEntry)> {
        let mut pending = self.lock();
        let n = pending.queue.len().min(BATCH_MAX);
        let keys: Vec<StickKey> = pending.queue.drain(..n).collect();
        keys.into_iter()
            .filter_map(|k| pending.by_key.get(&k).map(|w| (k.clone(), w.entry)))
            .collect()
    }

    fn complete_batch(&self, batch: &[(StickKey, StickEntry)], committed: bool) {
        let mut pending = self.lock();
        let now = (self.now)();
        for (key, _) in batch {
            let known = pending.by_key.get_mut(key);
            if let Some((entry, waiters)) = known.and_then(|w| w.successor.take()) {
                pending.queue(key.clone(), entry, waiters);
                continue;
            }
            if !committed {
                pending.by_key.remove(key);
                continue;
            }
            let Some(waiting) = pending.by_key.get_mut(key) else {
                continue;
            };
            waiting.committed_at = Some(now);
            for waiter in waiting.waiters.drain(..) {
                waiter.send(()).ok();
            }
            if let Some((entry, waiters)) = waiting.refresh.take() {
                pending.queue(key.clone(), entry, waiters);
            } else {
                pending.recent.push_back((now, key.clone()));
            }
        }
    }
}

/// A decided binding and its commit notification.
#[derive(Debug)]
pub struct Binding {
    /// The client's server.
    pub entry: StickEntry,
    /// Fires when the binding is committed. The sender is dropped if the commit fails.
    pub committed: oneshot::Receiver<()>,
}

impl LogBinder {
    /// Binds a client that has no binding or whose server is unusable. Never blocks.
    ///
    /// The result is `proposal`, unless a binding for the same key is pending or was committed too
    /// recently to be in the published view. That binding then wins, except as `remembered` says.
    pub fn bind(&self, key: StickKey, proposal: StickEntry, remembered: RecentBinding) -> Binding {
        let (sender, committed) = oneshot::channel();
        let mut pending = self.lock();
        pending.expire_committed((self.now)());
        // A binding that expired while it waited for a quorum is void, even if just committed.
        let is_void = |w: &PendingBinding| {
            remembered == RecentBinding::Replace
                || remembered == RecentBinding::Leave(w.entry.server)
                || !w.entry.is_alive(proposal.used_at)
        };
        let known = pending.by_key.get(&key);
        if known.is_some_and(|w| w.committed_at.is_some() && is_void(w)) {
            pending.by_key.remove(&key);
        }
        let mut entry = proposal;
        if let Some(waiting) = pending.by_key.get_mut(&key) {
            let newest = waiting
                .successor
                .as_ref()
                .map_or(waiting.entry, |(next, _)| *next);
            if remembered == RecentBinding::Leave(newest.server) {
                waiting.successor = Some((proposal, Vec::new()));
            }
            if let Some((next, waiters)) = &mut waiting.successor {
                if next.wants_refresh(proposal.used_at) {
                    // It has not been proposed yet, so it can simply begin later.
                    next.bound_at = proposal.used_at;
                    next.used_at = proposal.used_at;
                }
                waiters.push(sender);
                return Binding {
                    entry: *next,
                    committed,
                };
            }
            entry = waiting.entry;
            if !entry.wants_refresh(proposal.used_at) {
                if waiting.committed_at.is_some() {
                    sender.send(()).ok();
                } else {
                    waiting.waiters.push(sender);
                }
                return Binding { entry, committed };
            }
            // Otherwise, after a slow commit, the binding would end before `expire` has passed.
            entry.used_at = proposal.used_at;
            if waiting.committed_at.is_none() {
                let (refresh, waiters) = waiting.refresh.get_or_insert((entry, Vec::new()));
                refresh.used_at = refresh.used_at.max(entry.used_at);
                waiters.push(sender);
                return Binding { entry, committed };
            }
        }
        if pending.queue(key, entry, vec![sender]) {
            drop(pending);
            self.wake.notify_one();
        }
        Binding { entry, committed }
    }

    /// Records a use of a binding. A pending or just committed binding for the key takes
    /// precedence, because the caller may not have seen it yet.
    pub fn refresh(&self, key: StickKey, entry: StickEntry) -> Binding {
        self.bind(key, entry, RecentBinding::Reuse)
    }
}

impl PendingBindings for LogBinder {
    fn note_arrival(&self, client: IpAddr) {
        self.arrivals.note(client);
    }

    fn is_survivor(&self) -> bool {
        self.survivor.get().is_some_and(|serves| *serves.borrow())
    }

    fn is_under_way(&self, key: &StickKey) -> bool {
        let pending = self.lock();
        let found = pending.by_key.get(key);
        found.is_some_and(|waiting| waiting.committed_at.is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::id::ServerId;
    use ha_core::base::time::Timestamp;

    fn key(n: u8) -> StickKey {
        StickKey {
            table: "g".into(),
            client: IpAddr::from([10, 0, 0, n]),
        }
    }
    fn entry(server: u32) -> StickEntry {
        StickEntry {
            server: ServerId(server),
            host: IpAddr::from([10, 0, 1, 1]),
            bound_at: Timestamp(0),
            used_at: Timestamp(0),
            expire: Duration::from_secs(9),
        }
    }

    #[test]
    fn a_binding_is_pending_until_it_commits_or_fails() {
        let binder = LogBinder::new(|| Instant(0));
        for committed in [true, false] {
            assert!(!binder.is_under_way(&key(1)));
            let _asked = binder.bind(key(1), entry(1), RecentBinding::Replace);
            assert!(binder.is_under_way(&key(1)) && !binder.is_under_way(&key(2)));
            let batch = binder.next_batch();
            assert!(binder.is_under_way(&key(1)), "proposed");
            binder.complete_batch(&batch, committed);
        }
        assert!(!binder.is_under_way(&key(1)));
    }

    #[test]
    fn a_binding_that_expired_while_pending_is_ignored() {
        let binder = LogBinder::new(|| Instant(0));
        let _first = binder.bind(key(1), entry(1), RecentBinding::Reuse);
        binder.complete_batch(&binder.next_batch(), true);
        let later = StickEntry {
            bound_at: entry(1).ends_at(),
            used_at: entry(1).ends_at(),
            ..entry(2)
        };
        assert_eq!(
            binder.bind(key(1), later, RecentBinding::Reuse).entry,
            later
        );
        assert_eq!(binder.next_batch(), [(key(1), later)]);
    }

    #[test]
    fn concurrent_sessions_reuse_the_first_binding() {
        let binder = LogBinder::new(|| Instant(0));
        let mut first = binder.bind(key(1), entry(1), RecentBinding::Reuse);
        let mut second = binder.bind(key(1), entry(2), RecentBinding::Reuse);
        assert_eq!(second.entry.server, ServerId(1));
        let batch = binder.next_batch();
        assert_eq!(batch.len(), 1);
        let mut while_under_way = binder.bind(key(1), entry(3), RecentBinding::Reuse);
        assert_eq!(while_under_way.entry.server, ServerId(1));
        assert!(first.committed.try_recv().is_err());
        binder.complete_batch(&batch, true);
        for binding in [&mut first, &mut second, &mut while_under_way] {
            assert_eq!(binding.committed.try_recv(), Ok(()));
        }
        let mut right_after = binder.bind(key(1), entry(4), RecentBinding::Reuse);
        assert_eq!(
            right_after.entry.server,
            ServerId(1),
            "the views may not show it yet"
        );
        assert_eq!(right_after.committed.try_recv(), Ok(()));
        binder.lock().expire_committed(Instant(10_000_000_000));
        let much_later = binder.bind(key(1), entry(4), RecentBinding::Reuse);
        assert_eq!(
            much_later.entry.server,
            ServerId(4),
            "the views show it by now"
        );
    }

    #[test]
    fn an_unusable_recent_binding_is_replaced() {
        let binder = LogBinder::new(|| Instant(0));
        binder.bind(key(1), entry(1), RecentBinding::Reuse);
        binder.complete_batch(&binder.next_batch(), true);
        let other = binder.bind(key(1), entry(2), RecentBinding::Replace);
        assert_eq!(other.entry.server, ServerId(2));
        assert_eq!(binder.next_batch(), [(key(1), entry(2))]);
        let joins = binder.bind(key(1), entry(3), RecentBinding::Replace);
        assert_eq!(
            joins.entry.server,
            ServerId(2),
            "a pending binding takes precedence"
        );
    }

    #[test]
    fn a_client_leaves_a_silent_server_while_its_binding_is_pending() {
        for commits in [true, false] {
            let binder = LogBinder::new(|| Instant(0));
            binder.bind(key(1), entry(1), RecentBinding::Reuse);
            let slow = binder.next_batch();
            let leave = RecentBinding::Leave(ServerId(1));
            let mut moved = binder.bind(key(1), entry(2), leave);
            assert_eq!(binder.bind(key(1), entry(3), leave).entry, entry(2));
            assert_eq!(binder.refresh(key(1), entry(1)).entry, entry(2));
            binder.complete_batch(&slow, commits);
            assert!(binder.is_under_way(&key(1)) && moved.committed.try_recv().is_err());
            let batch = binder.next_batch();
            assert_eq!(batch, [(key(1), entry(2))]);
            binder.complete_batch(&batch, true);
            assert_eq!(moved.committed.try_recv(), Ok(()));
        }
    }

    #[test]
    fn a_refresh_yields_to_a_newer_binding() {
        let binder = LogBinder::new(|| Instant(0));
        let used = StickEntry {
            used_at: Timestamp(5),
            ..entry(1)
        };
        let mut first = binder.refresh(key(1), used);
        let mut again = binder.refresh(key(1), used);
        let batch = binder.next_batch();
        assert_eq!(batch, [(key(1), used)], "once");
        binder.complete_batch(&batch, true);
        for use_of_it in [&mut first, &mut again] {
            assert_eq!(use_of_it.committed.try_recv(), Ok(()));
        }
        binder.bind(key(2), entry(2), RecentBinding::Reuse);
        for committed in [false, true] {
            let stale = binder.refresh(key(2), used);
            assert_eq!(stale.entry, entry(2), "committed: {committed}");
            binder.complete_batch(&binder.next_batch(), true);
            assert!(binder.next_batch().is_empty(), "committed: {committed}");
        }
    }

    #[test]
    fn a_failed_commit_is_not_acknowledged() {
        let binder = LogBinder::new(|| Instant(0));
        let mut binding = binder.bind(key(1), entry(1), RecentBinding::Reuse);
        binder.complete_batch(&binder.next_batch(), false);
        assert_eq!(
            binding.committed.try_recv(),
            Err(oneshot::error::TryRecvError::Closed)
        );
    }

    /// A session three seconds after `entry`, which is more than a quarter of `expire`.
    fn late_session(binder: &LogBinder) -> Binding {
        let at = Timestamp(3000);
        let proposal = StickEntry {
            bound_at: at,
            used_at: at,
            ..entry(2)
        };
        binder.bind(key(1), proposal, RecentBinding::Reuse)
    }

    #[test]
    fn a_use_during_or_just_after_a_slow_commit_extends_the_binding() {
        for during in [true, false] {
            let binder = LogBinder::new(|| Instant(0));
            let mut first = binder.bind(key(1), entry(1), RecentBinding::Reuse);
            let late = during.then(|| late_session(&binder));
            let batch = binder.next_batch();
            assert_eq!(batch, [(key(1), entry(1))]);
            binder.complete_batch(&batch, true);
            assert_eq!(first.committed.try_recv(), Ok(()));

            let mut late = late.unwrap_or_else(|| late_session(&binder));
            let extended = StickEntry {
                used_at: Timestamp(3000),
                ..entry(1)
            };
            let batch = binder.next_batch();
            assert_eq!(batch, [(key(1), extended)], "during: {during}");
            assert_eq!(late.entry, extended);
            assert!(late.committed.try_recv().is_err());
            binder.complete_batch(&batch, true);
            assert_eq!(late.committed.try_recv(), Ok(()));
            assert_eq!(binder.next_batch(), []);
        }
    }

    #[test]
    fn a_move_either_spares_a_new_session_or_takes_it_along() {
        let binder = LogBinder::new(|| Instant(0));
        binder.take_arrivals();
        binder.note_arrival(key(1).client);
        let _pending = binder.bind(key(3), entry(1), RecentBinding::Reuse);
        let commit = binder.move_clients(|arrived| {
            let keys = [key(1), key(2), key(3)].into_iter();
            keys.filter(|key| !arrived.contains(&key.client))
                .map(|key| (key, entry(2)))
                .collect()
        });
        assert!(binder.is_under_way(&key(2)));
        assert_eq!(
            binder.bind(key(2), entry(1), RecentBinding::Reuse).entry,
            entry(2)
        );
        let batch = binder.next_batch();
        assert_eq!(batch, [(key(3), entry(1)), (key(2), entry(2))]);
        binder.complete_batch(&batch, true);
        assert_eq!(commit.unwrap().try_recv(), Ok(()));
    }

    #[test]
    fn nobody_moves_after_more_arrivals_than_are_remembered() {
        let binder = LogBinder::new(|| Instant(0));
        binder.take_arrivals();
        (0..100_000u32).for_each(|n| binder.note_arrival(n.to_be_bytes().into()));
        assert!(binder.move_clients(|_| vec![(key(1), entry(2))]).is_none());
        assert_eq!(binder.take_arrivals(), None);
        assert_eq!(binder.take_arrivals(), Some([].into()));
    }

    #[test]
    fn a_batch_is_bounded() {
        let binder = LogBinder::new(|| Instant(0));
        for n in 0..5000u32 {
            let client = IpAddr::V4((0x0a00_0000 + n).into());
            binder.refresh(StickKey { client, ..key(0) }, entry(1));
        }
        assert_eq!(binder.next_batch().len(), BATCH_MAX);
    }
}
