//! Delays a sole voter's acknowledgements until a learner has the entry and its commit.
//!
//! A sole voter commits on its own disk, which can be lost. It therefore waits for a second copy,
//! as long as a learner is nearly up to date. The learner must also know that the entry is
//! committed, because the guard against a reverted voter compares only applied entries.
//!
//! ```text
//!   voter A, learner B:
//!   committed on A --B has it, and knows that--> acknowledged
//!                  `--B silent for one failover timeout--> acknowledged and counted;
//!                                                          no more waiting until B catches up
//! ```

use super::ack_tracker::AckTracker;
use super::types::{Runtime, Types};
use crate::environment::Clock;
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::WatchReceiverOf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A learner is waited for only if it lags by at most this many entries.
const LAG_MAX: u64 = 64;

#[derive(Debug, Default)]
pub(super) struct ReplicaWait {
    /// The last index for which the wait timed out, or 0. Waiting resumes once a learner has it.
    missed: AtomicU64,
    unreplicated: AtomicU64,
}

impl ReplicaWait {
    /// The number of entries that were acknowledged while on one disk only.
    pub(super) fn unreplicated(&self) -> u64 {
        self.unreplicated.load(Ordering::Relaxed)
    }

    /// Whether writes are currently acknowledged without a second copy.
    pub(super) fn is_unreplicated<R: Runtime>(&self, m: &RaftMetrics<Types<R>>) -> bool {
        votes_alone(m) && best_learner_index(m).is_none_or(|upto| !self.is_waited_for(upto))
    }

    fn is_waited_for(&self, upto: u64) -> bool {
        upto >= self.missed.load(Ordering::Relaxed)
    }

    /// Returns when a learner has entry `index` and its commit, or when none is worth waiting for.
    pub(super) async fn wait<R: Runtime>(
        &self,
        clock: &dyn Clock,
        mut metrics: WatchReceiverOf<Types<R>, RaftMetrics<Types<R>>>,
        acks: &AckTracker,
        index: u64,
        within: Duration,
    ) {
        if !votes_alone(&metrics.borrow_watched()) {
            return;
        }
        let mut timeout = clock.sleep(within);
        loop {
            let next_ack = acks.next_ack();
            {
                let m = metrics.borrow_watched();
                if !votes_alone(&m) {
                    return;
                }
                let mut learners = m.membership_config.membership().non_write_voter_ids();
                if learners.any(|learner| acks.known_commit(learner) >= index) {
                    return;
                }
                match best_learner_index(&m) {
                    Some(upto) if upto + LAG_MAX >= index && self.is_waited_for(upto) => {}
                    // There is no learner, or it is still catching up.
                    _ => break,
                }
            }
            let changed = tokio::select! {
                biased;
                changed = metrics.changed() => changed.is_ok(),
                () = &mut timeout => false,
                () = next_ack => true,
            };
            if !changed {
                self.missed.fetch_max(index, Ordering::Relaxed);
                if best_learner_index(&metrics.borrow_watched()) >= Some(index) {
                    // Only the news of the commit is missing, so the entry is on two disks.
                    return;
                }
                break;
            }
        }
        self.unreplicated.fetch_add(1, Ordering::Relaxed);
    }
}

fn votes_alone<R: Runtime>(m: &RaftMetrics<Types<R>>) -> bool {
    let membership = m.membership_config.membership();
    let sets = membership.get_joint_config();
    // A cluster of one node has no second disk to wait for.
    matches!(sets.as_slice(), [set] if set.len() == 1)
        && membership.non_write_voter_ids().next().is_some()
}

/// The highest index that any learner has.
fn best_learner_index<R: Runtime>(m: &RaftMetrics<Types<R>>) -> Option<u64> {
    let membership = m.membership_config.membership();
    let replication = m.replication.as_ref()?;
    membership
        .non_write_voter_ids()
        .filter_map(|id| replication.get(&id)?.as_ref().map(|l| l.index))
        .max()
}
