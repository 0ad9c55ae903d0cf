//! Shares this node's jobs with the other members, and has the leader record those that were cut.
//! [`ha_core::control::cut_jobs`] decides.

use super::Consensus;
use super::types::Runtime;
use crate::environment::{Boxed, Call, CallTarget};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::base::version::{CURRENT, RecordVersion};
use ha_core::control::cut_jobs::{CutLedger, JobList, Names, Silence};
use ha_core::routing::jobs::REVIEW_EVERY;
use ha_core::state::command::Command;
use ha_core::state::cut_jobs::{CutJob, JobId};
use std::collections::BTreeMap;
use std::io;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

/// A job that is younger, or has just ended, may be wrong in the other members' lists.
const ROUND: Duration = Duration::from_millis(250);
const CALL_TIMEOUT: Duration = Duration::from_secs(1);
/// The workers reset their sessions within this time after the VIP's release.
const ENDED_WITHIN: Duration = Duration::from_millis(200);
/// The first version that can record a cut job.
const VERSION: RecordVersion = RecordVersion(7);

#[derive(Default)]
pub(crate) struct CutJobs {
    ledger: Mutex<CutLedger>,
    /// The last list that was built.
    list: Mutex<JobList>,
    /// Some member may still have a list with running jobs.
    has_had_jobs: AtomicBool,
}

/// Asks the controller for the leader whose leases this node gets at that time.
pub(crate) type AskLeader = dyn Fn(Instant) -> Boxed<Option<NodeId>> + Send + Sync;

/// The jobs of a list, without their bytes.
type Content = [Vec<JobId>; 2];

/// What one member has got.
#[derive(Default)]
struct Feed {
    content: Content,
    sent_at: Instant,
    has_failed: bool,
    is_busy: bool,
}

impl Feed {
    fn is_due(&self, now: Instant, content: &Content) -> bool {
        let has_changed = self.content != *content;
        let is_repeated = self.has_failed || content.iter().any(|jobs| !jobs.is_empty());
        let may_repeat = now >= self.sent_at + REVIEW_EVERY;
        !self.is_busy && ((has_changed && !self.has_failed) || (is_repeated && may_repeat))
    }
}

impl<R: Runtime> Consensus<R> {
    /// Runs until the process exits.
    pub(crate) async fn run_cut_jobs(self, leader: Box<AskLeader>) {
        tokio::join!(self.share_jobs(&*leader), self.record_jobs());
    }

    async fn share_jobs(&self, leader: &AskLeader) {
        let mut feeds = BTreeMap::<NodeId, Feed>::new();
        let mut calls = FuturesUnordered::new();
        loop {
            self.judge_silent_peers(leader).await;
            let (list, now, facts) = (self.next_job_list(), self.env.clock.now(), self.facts());
            let running = list.running.iter().map(|job| job.id).collect();
            let content: Content = [running, list.cut.iter().map(|job| job.id).collect()];
            feeds.retain(|node, _| facts.members.contains_key(node));
            for &node in facts.members.keys().filter(|node| **node != self.me()) {
                let feed = feeds.entry(node).or_default();
                if feed.is_due(now, &content)
                    && let Some(call) = self.send_job_list(node, &list)
                {
                    (feed.sent_at, feed.is_busy) = (now, true);
                    feed.content.clone_from(&content);
                    calls.push(call);
                }
            }
            let mut due = self.env.clock.rest(ROUND);
            loop {
                tokio::select! {
                    biased;
                    Some((node, has_arrived)) = calls.next() => {
                        let feed = feeds.entry(node).or_default();
                        (feed.is_busy, feed.has_failed) = (false, !has_arrived);
                    }
                    () = &mut due => break,
                }
            }
        }
    }

    /// Changes the ledger. `None` before the node has started.
    fn with_ledger<T>(
        &self,
        change: impl FnOnce(&mut CutLedger, Instant, Names<'_>) -> T,
    ) -> Option<T> {
        let ((_, routes), facts) = (self.machine()?, self.facts());
        let names = Names {
            facts: &facts,
            routes: &routes,
            wall: self.env.clock.expiry_time(),
        };
        Some(change(
            &mut lock(&self.cut_jobs.ledger),
            self.env.clock.now(),
            names,
        ))
    }

    fn next_job_list(&self) -> JobList {
        let Some((machine, _)) = self.machine() else {
            return JobList::default();
        };
        // In this order, a job that ends meanwhile is in at least one part of the list.
        let running = machine.running_jobs();
        self.cut_jobs
            .has_had_jobs
            .fetch_or(!running.is_empty(), Relaxed);
        let ended = machine.take_ended_jobs();
        if !ended.is_empty() {
            tracing::debug!(jobs = ended.len(), "jobs have ended unfinished");
        }
        let cut = self.with_ledger(|ledger, now, names| {
            ledger.on_ended(now, names, self.me(), &ended, self.is_stopping());
            ledger.forget_recorded(names.facts);
            ledger.unrecorded().to_vec()
        });
        let mut list = lock(&self.cut_jobs.list);
        if list.sequence == 0 {
            list.run = self.env.clock.wall().0 ^ self.env.clock.now().0;
        }
        list.sequence += 1;
        list.running = running;
        list.cut = cut.unwrap_or_default();
        list.clone()
    }

    /// The call completes with whether the list has arrived.
    fn send_job_list(&self, node: NodeId, list: &JobList) -> Option<Boxed<(NodeId, bool)>> {
        let version = Some(self.versions.writes()).filter(|version| *version >= VERSION)?;
        let body = ha_format::encode(version, list).ok()?;
        let to = CallTarget {
            node,
            at: self.address_of(node)?,
        };
        let call = self.env.peers.call(to, Call::JobList, body, CALL_TIMEOUT);
        Some(Box::pin(async move { (node, call.await.is_ok()) }))
    }

    /// Handles [`Call::JobList`].
    pub(super) fn receive_job_list(&self, from: NodeId, body: &[u8]) -> io::Result<()> {
        let list: JobList = ha_format::decode(CURRENT, body)?;
        let received =
            self.with_ledger(|ledger, now, names| ledger.receive(now, names, from, list));
        received.ok_or_else(|| io::Error::other("this node is starting"))
    }

    async fn judge_silent_peers(&self, leader: &AskLeader) {
        let busy = lock(&self.cut_jobs.ledger).busy_peers();
        let owns_vip = self
            .machine()
            .is_some_and(|(machine, _)| machine.owns_vip());
        for node in busy {
            let silence = match leader(self.env.clock.now()).await {
                _ if owns_vip => Silence::Telling,
                Some(leader) if leader == node => Silence::Telling,
                Some(_) => Silence::LeftToOwner,
                None => Silence::Unexplained,
            };
            self.with_ledger(|ledger, now, names| ledger.follow_silence(now, names, node, silence));
        }
    }

    async fn record_jobs(&self) {
        loop {
            self.env.clock.rest(REVIEW_EVERY).await;
            let (facts, wall) = (self.facts(), self.env.clock.expiry_time());
            let mut kept = facts.cut_jobs.kept.iter();
            if lock(&self.cut_jobs.ledger).is_due(self.env.clock.now()) {
                self.propose_cut_jobs(self.unrecorded_jobs()).await;
            } else if kept.any(|job| facts.has_expired_client(job, wall)) {
                self.propose_cut_jobs(Vec::new()).await;
            }
        }
    }

    fn unrecorded_jobs(&self) -> Vec<CutJob> {
        let mut ledger = lock(&self.cut_jobs.ledger);
        ledger.forget_recorded(&self.facts());
        ledger.unrecorded().to_vec()
    }

    /// Does nothing unless this node leads. The caller repeats a proposal that has failed.
    async fn propose_cut_jobs(&self, jobs: Vec<CutJob>) {
        if self.raft_status().leader == Some(self.me()) && self.versions.writes() >= VERSION {
            let stamped = Command::RecordCutJobs(jobs).stamp(self.env.clock.expiry_time(), "");
            if let Err(error) = self.propose(stamped).await {
                tracing::debug!(%error, "cut jobs not recorded yet");
            }
        }
    }

    /// Passes on the jobs that a stop has cut. Call it after the release of the VIP. Returns what the
    /// cluster has not recorded yet, which [`Consensus::restore_cut_jobs`] takes at the next start.
    pub async fn flush_cut_jobs(&self) -> Option<Vec<u8>> {
        let (machine, _) = self.machine()?;
        let clock = &self.env.clock;
        let deadline = clock.now() + ENDED_WITHIN;
        while !machine.open_sessions().is_empty() && clock.now() < deadline {
            clock.sleep(ENDED_WITHIN / 20).await;
        }
        let list = self.next_job_list();
        if list.cut.is_empty() && !self.cut_jobs.has_had_jobs.load(Relaxed) {
            return None;
        }
        let facts = self.facts();
        let others = facts.members.keys().filter(|node| **node != self.me());
        let calls = others.filter_map(|node| self.send_job_list(*node, &list));
        let proposal = async {
            if !list.cut.is_empty() {
                self.propose_cut_jobs(list.cut.clone()).await;
            }
        };
        tokio::select! {
            biased;
            _ = futures_util::future::join(FuturesUnordered::from_iter(calls).count(), proposal) => {}
            () = clock.sleep(CALL_TIMEOUT) => {}
        }
        let cut = Some(self.unrecorded_jobs()).filter(|cut| !cut.is_empty())?;
        ha_format::encode(
            VERSION,
            &JobList {
                cut,
                ..JobList::default()
            },
        )
        .ok()
    }

    /// Takes the jobs that the last stop could not record.
    ///
    /// # Errors
    /// The bytes are damaged.
    pub fn restore_cut_jobs(&self, saved: &[u8]) -> io::Result<()> {
        let list: JobList = ha_format::decode(CURRENT, saved)?;
        self.with_ledger(|ledger, now, names| ledger.add(now, names.facts, list.cut));
        Ok(())
    }
}
