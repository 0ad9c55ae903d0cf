//! Follows the jobs that other nodes forward to a machine that shuts down.
//!
//! A missing answer is not "no jobs": a node's last count stands for as long as it would keep its
//! sessions through a pause.

use crate::consensus::Consensus;
use crate::consensus::emptying::{POLL, QUERY_TIMEOUT};
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use futures_util::future::join_all;
use ha_core::base::id::NodeId;
use ha_core::base::time::Instant;
use ha_core::control::carry_over::PERMIT;
use ha_core::control::controller::Controller;
use ha_core::routing::gate::PAUSE_MAX;
use ha_core::routing::jobs::JobCount;
use std::collections::BTreeMap;
use std::time::Duration;

pub(super) struct PeerJobs {
    /// Every other server, because a former VIP owner has jobs too.
    peers: BTreeMap<NodeId, Peer>,
    kept_for: Duration,
    asked_at: Instant,
}

#[derive(Default)]
struct Peer {
    count: JobCount,
    silent_for: Duration,
}

impl PeerJobs {
    pub(super) async fn new<R: Runtime>(
        consensus: &Consensus<R>,
        driver: &DriverHandle,
    ) -> PeerJobs {
        let (facts, now) = (consensus.facts(), consensus.env.clock.now());
        let kept_for = consensus.grant_length().max(PERMIT) + PAUSE_MAX;
        let contact = driver.ask(Controller::last_quorum_contact).await;
        let silent_for = now - contact.unwrap_or(now);
        let leader = consensus.raft_status().leader;
        let owner = leader.or(facts.owner.as_ref().map(|owner| owner.node));
        let mut peers = BTreeMap::new();
        for &node in facts.members.keys() {
            if node != consensus.me() && facts.is_server(node) {
                // Until its first answer, the owner is assumed to have jobs.
                let jobs = u64::from(Some(node) == owner && silent_for < kept_for);
                let count = JobCount { jobs, stalled: 0 };
                peers.insert(node, Peer { count, silent_for });
            }
        }
        PeerJobs {
            peers,
            kept_for,
            asked_at: now,
        }
    }

    /// Asks every peer for the jobs that were open at `since`, and returns their sum.
    pub(super) async fn ask<R: Runtime>(
        &mut self,
        consensus: &Consensus<R>,
        since: Instant,
    ) -> JobCount {
        let nodes = self.peers.keys();
        let answers = join_all(nodes.map(|node| consensus.ask_for_jobs(*node, since))).await;
        let now = consensus.env.clock.now();
        // A freeze of this machine is no silence of the others.
        let step = (now - self.asked_at).min(QUERY_TIMEOUT + POLL * 2);
        self.asked_at = now;
        let mut sum = JobCount::default();
        for (peer, answer) in self.peers.values_mut().zip(answers) {
            match answer {
                Some(count) => (peer.count, peer.silent_for) = (count, Duration::ZERO),
                None => peer.silent_for += step,
            }
            if peer.silent_for < self.kept_for {
                sum.jobs = sum.jobs.saturating_add(peer.count.jobs);
                sum.stalled = sum.stalled.saturating_add(peer.count.stalled);
            }
        }
        sum
    }

    /// Whether a peer that had jobs has been silent for too long.
    pub(super) fn has_given_up(&self) -> bool {
        let mut peers = self.peers.values();
        peers.any(|peer| peer.count.jobs > 0 && peer.silent_for >= self.kept_for)
    }
}
