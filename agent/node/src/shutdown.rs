//! Lets the running jobs finish before a machine shuts down, or before a VIP owner stops.
//!
//! ```text
//!   flag in the report --> the leader records it --> note the open jobs --> wait --> move the VIP
//!                           `--> no new jobs; the VIP moves now if its connections survive that
//! ```
//!
//! Only the jobs that were open count, because the last usable server keeps getting new ones. Every
//! wait ends at a deadline on this node's clock, and none depends on another machine's answer.

use crate::consensus::Consensus;
use crate::consensus::shutdown::{Announcement, OpenJobs};
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use futures_util::future::join_all;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::controller::{Controller, Event, HandoverReason, Urgency};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long the leader may take to record the announcement or to hand over, and how long the jobs
/// of a node that has stopped answering still count.
const PEER_WAIT: Duration = Duration::from_secs(3);
/// In a shutdown, the service manager stops the agent this soon after the deadline.
const STOP_FOLLOWS_WITHIN: Duration = Duration::from_secs(15);
const POLL: Duration = Duration::from_millis(200);

/// The result of [`Consensus::prepare_shutdown`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preparation {
    /// The jobs that were open have ended.
    Finished,
    Deadline,
    Cancelled,
    NoQuorum,
}

impl Preparation {
    /// The word of the API.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Finished => "finished",
            Self::Deadline => "deadline",
            Self::Cancelled => "cancelled",
            Self::NoQuorum => "no-quorum",
        }
    }
}

impl<R: Runtime> Consensus<R> {
    /// Empties this machine, for at most `limit`. Call it while the applications still run.
    pub async fn prepare_shutdown(&self, driver: &DriverHandle, limit: Duration) -> Preparation {
        tracing::info!(
            "the machine is shutting down; waiting up to {} s for its jobs",
            limit.as_secs()
        );
        let result = self.empty_machine(driver, limit).await;
        if result == Preparation::Deadline {
            tracing::warn!("jobs are still running, and the shutdown will cut them");
        } else {
            tracing::info!(
                result = result.word(),
                "the wait before the shutdown has ended"
            );
        }
        result
    }

    async fn empty_machine(&self, driver: &DriverHandle, limit: Duration) -> Preparation {
        let at = self.env.clock.now();
        let deadline = at + limit;
        if driver.ask(move |c| c.has_lost_quorum(at)).await != Some(false) {
            return Preparation::NoQuorum;
        }
        *lock(&self.shutdown.announced) = Some(Announcement {
            at,
            deadline,
            open: None,
        });
        // The flag stays even without the record, because a leader with slow disks acts on it too.
        let is_recorded = || {
            self.facts()
                .restarts
                .get(&self.me())
                .is_some_and(|r| r.is_shutting_down)
        };
        self.wait_until(
            deadline.min(at + PEER_WAIT + self.grant_length()),
            is_recorded,
        )
        .await;
        // The machine first stops admitting, and then counts.
        self.env.clock.sleep(POLL).await;
        let open = self.open_jobs().await;
        if let Some(announced) = &mut *lock(&self.shutdown.announced) {
            announced.open = Some(open.clone());
        }
        let result = self.await_jobs(&open, deadline).await;
        let successor = |c: &Controller| {
            let to = c.holding().and(c.successor(Urgency::Planned));
            to.filter(|to| c.is_answering(*to))
        };
        if result != Preparation::Cancelled
            && let Some(to @ Some(_)) = driver.ask(successor).await
        {
            // The applications may stop before the agent does.
            let reason = HandoverReason::Restart;
            driver.send_reliably(Event::MoveLeader { to, reason }).await;
            let has_moved = || self.raft_status().leader != Some(self.me());
            self.wait_until(self.env.clock.now() + PEER_WAIT, has_moved)
                .await;
        }
        result
    }

    async fn wait_until(&self, deadline: Instant, holds: impl Fn() -> bool) {
        while !holds() && self.env.clock.now() < deadline {
            self.env.clock.sleep(POLL / 4).await;
        }
    }

    /// Waits for the jobs that end at this machine or pass through it.
    async fn await_jobs(&self, open: &OpenJobs, deadline: Instant) -> Preparation {
        let clock = &self.env.clock;
        let facts = self.facts();
        // A former VIP owner has jobs too, so every server is asked.
        let peers = facts
            .members
            .keys()
            .filter(|n| **n != self.me() && facts.is_server(**n));
        // Until its first answer, the leader is assumed to have jobs.
        let mut had_jobs_at =
            BTreeMap::from_iter(self.raft_status().leader.map(|node| (node, open.at)));
        had_jobs_at.remove(&self.me());
        let peers = Vec::from_iter(peers.copied());
        while clock.now() < deadline {
            if !self.is_shutting_down() {
                return Preparation::Cancelled;
            }
            let counts = join_all(peers.iter().map(|node| self.ask_for_jobs(*node, open))).await;
            for (node, count) in peers.iter().zip(counts) {
                match count {
                    Some(0) => had_jobs_at.remove(node),
                    Some(_) => had_jobs_at.insert(*node, clock.now()),
                    None => None,
                };
            }
            had_jobs_at.retain(|_, at| clock.now() < *at + PEER_WAIT);
            let has_jobs = self.has_proxied_jobs(open).await
                || self.has_local_jobs(open).await
                || !had_jobs_at.is_empty();
            if !has_jobs {
                return Preparation::Finished;
            }
            clock.sleep(POLL).await;
        }
        Preparation::Deadline
    }

    /// The announcement of the shutdown to which a stop of the agent belongs. An older one was made
    /// by hand, and must not leave the stop without time.
    fn running_shutdown(&self) -> Option<Announcement> {
        let announced = lock(&self.shutdown.announced).clone();
        announced.filter(|a| self.env.clock.now() < a.deadline + STOP_FOLLOWS_WITHIN)
    }

    /// Until when a stop of the agent may wait for jobs. A shutdown has one deadline for all its steps.
    pub fn stop_deadline(&self, limit: Duration) -> Instant {
        let own = self.env.clock.now() + limit;
        self.running_shutdown()
            .map_or(own, |shutdown| own.min(shutdown.deadline))
    }

    /// Keeps serving while a stop would reset jobs that were open at its start. Calls `on_wait` if there
    /// are any. Returns whether they have ended in time.
    pub async fn serve_open_jobs(
        &self,
        driver: &DriverHandle,
        deadline: Instant,
        on_wait: impl FnOnce(),
    ) -> bool {
        let open = match self.running_shutdown().and_then(|shutdown| shutdown.open) {
            Some(open) => open,
            None => self.open_jobs().await,
        };
        let open = self.shutdown.at_stop.get_or_init(|| open).clone();
        let mut on_wait = Some(on_wait);
        loop {
            let now = self.env.clock.now();
            let resets = driver
                .ask(move |c| c.stop_resets_sessions(now, open.at))
                .await
                == Some(true);
            let has_jobs = self.has_local_jobs(&open).await
                || (resets && self.carry_over().next_owner.passes_jobs())
                || (resets && self.has_proxied_jobs(&open).await);
            if !has_jobs || now >= deadline {
                return !has_jobs;
            }
            if let Some(on_wait) = on_wait.take() {
                on_wait();
            }
            self.env.clock.sleep(POLL).await;
        }
    }
}
