//! Pings the other voters, so that a follower can report which of them it cannot reach.
//!
//! The leader cannot tell a dead voter from a broken link to it. A voter is demoted only if no
//! other node reaches it either; otherwise one bad link would remove a working failover target. A
//! ping is a `Lease` of term 0, which no voter grants. Any reply counts.

use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::environment::{Call, CallTarget, Environment};
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::lease::Lease;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Interval between two pings to the same voter.
pub const PING_INTERVAL: Duration = Duration::from_secs(2);
/// A voter is unreachable after this many intervals without a reply.
const MISSED_MAX: u32 = 3;

/// When each other voter last replied, or was first pinged.
#[derive(Clone, Default)]
pub(crate) struct PingTracker(Arc<Mutex<BTreeMap<NodeId, Instant>>>);

impl PingTracker {
    /// The voters that do not reply.
    pub(crate) fn unheard(&self, now: Instant, every: Duration) -> BTreeSet<NodeId> {
        let is_unreachable = |at: &Instant| now.saturating_since(*at) >= every * MISSED_MAX;
        let known = self.lock();
        known
            .iter()
            .filter(|(_, at)| is_unreachable(at))
            .map(|(n, _)| *n)
            .collect()
    }

    /// Sends pings until the node stops.
    pub(crate) async fn run<R: Runtime>(
        self,
        consensus: Consensus<R>,
        env: Environment,
        every: Duration,
    ) {
        loop {
            self.ping_all(&consensus, &env, every);
            env.clock.rest(every).await;
        }
    }

    fn ping_all<R: Runtime>(&self, consensus: &Consensus<R>, env: &Environment, every: Duration) {
        let (news, me, now) = (consensus.raft_status(), consensus.me(), env.clock.now());
        // The leader pings too, because it needs the result if it stops just after a handover.
        let sends_pings = news.votes(me);
        let others: BTreeSet<NodeId> = news
            .voters
            .iter()
            .flatten()
            .copied()
            .filter(|n| sends_pings && *n != me && Some(*n) != news.leader)
            .collect();
        {
            let mut known = self.lock();
            known.retain(|n, _| others.contains(n));
            for n in &others {
                known.entry(*n).or_insert(now);
            }
        }
        let ping = Lease { term: 0, sent: now };
        for node in others {
            let Some(at) = news.addresses.get(&node).cloned() else {
                continue;
            };
            let Ok(body) = consensus.versions().encode_for(node, &ping) else {
                continue;
            };
            let reply = env
                .peers
                .call(CallTarget { node, at }, Call::Lease, body, every);
            let (known, clock) = (self.clone(), env.clock.clone());
            let task = async move {
                if reply.await.is_ok()
                    && let Some(at) = known.lock().get_mut(&node)
                {
                    *at = clock.now();
                }
            };
            env.tasks.spawn("ping", Box::pin(task));
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Instant>> {
        lock(&self.0)
    }
}
