//! Lets the running jobs finish before a machine shuts down, or before a VIP owner stops.
//!
//! ```text
//!   flag in the report --> the leader records it --> note the open jobs --> wait --> move the VIP
//!                           `--> no new jobs; the VIP moves now if its connections survive that
//! ```
//!
//! Only the sessions that were open count, because the last usable server keeps getting new ones.
//! Every wait ends at a limit on this node's clock, whatever the other machines answer.

mod hook;
mod peers;

pub use hook::TakenOut;

use crate::consensus::Consensus;
use crate::consensus::emptying::{POLL, ends_at};
use crate::consensus::shutdown::{Announcement, Wait};
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::controller::{Controller, Event, HandoverReason, Urgency};
use ha_core::control::emptying::{ALONE_WAIT, Path, Reviewed, WaitLimit, has_other_server};
use ha_core::routing::jobs::JobCount;
use peers::PeerJobs;
use std::time::Duration;

/// How long the leader may take to record the announcement or to hand over.
const PEER_WAIT: Duration = Duration::from_secs(3);
/// In a shutdown, the service manager stops the agent this soon after the wait.
const STOP_FOLLOWS_WITHIN: Duration = Duration::from_secs(15);

/// The result of [`Consensus::prepare_shutdown`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preparation {
    /// The jobs that were open have ended.
    Finished,
    Deadline,
    /// A node that had jobs for this machine has stopped answering.
    Unknown,
    Cancelled,
    NoQuorum,
}

impl Preparation {
    /// The word of the API.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Finished => "finished",
            Self::Deadline => "deadline",
            Self::Unknown => "unknown",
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
        match result {
            Preparation::Deadline => {
                tracing::warn!("jobs are still running, and the shutdown will cut them")
            }
            Preparation::Unknown => tracing::warn!(
                "a node that forwards jobs to this machine does not answer, so the shutdown may cut them"
            ),
            _ => tracing::info!(
                result = result.word(),
                "the wait before the shutdown has ended"
            ),
        }
        result
    }

    async fn empty_machine(&self, driver: &DriverHandle, longest: Duration) -> Preparation {
        let at = self.env.clock.now();
        let had_quorum = self.has_quorum(driver).await;
        let mut wait = Wait {
            limit: WaitLimit::new(at, longest),
            since: at,
        };
        *lock(&self.shutdown.announced) = Some(Announcement {
            wait,
            ended_at: None,
            is_withdrawn: false,
        });
        // The caller may go away, and the announcement must still expire.
        let _ends = EndOfWait(self);
        if had_quorum {
            self.await_record(longest).await;
        }
        wait.since = self.note_open_sessions().await;
        let result = self.await_jobs(driver, &mut wait).await;
        let lacks_quorum = !had_quorum && !self.has_quorum(driver).await;
        if let Some(announced) = &mut *lock(&self.shutdown.announced) {
            announced.wait = wait;
            announced.is_withdrawn = lacks_quorum;
        }
        match result {
            Preparation::Cancelled => result,
            _ if lacks_quorum => Preparation::NoQuorum,
            _ => {
                self.move_vip_away(driver).await;
                result
            }
        }
    }

    /// Waits until the machine gets no new clients, so that the count afterwards misses none.
    async fn await_record(&self, longest: Duration) {
        // The flag stays even without the record, because a leader with slow disks acts on it too.
        let is_recorded = || {
            self.facts()
                .restarts
                .get(&self.me())
                .is_some_and(|r| r.is_shutting_down)
        };
        let recorded_within = longest.min(PEER_WAIT + self.grant_length());
        self.wait_until(self.env.clock.now() + recorded_within, is_recorded)
            .await;
        self.env.clock.sleep(POLL).await;
    }

    /// The applications may stop before the agent does.
    async fn move_vip_away(&self, driver: &DriverHandle) {
        let successor = |c: &Controller| {
            let to = c.holding().and(c.successor(Urgency::Planned));
            to.filter(|to| c.is_answering(*to))
        };
        if let Some(to @ Some(_)) = driver.ask(successor).await {
            let reason = HandoverReason::Restart;
            driver.send_reliably(Event::MoveLeader { to, reason }).await;
            let has_moved = || self.raft_status().leader != Some(self.me());
            self.wait_until(self.env.clock.now() + PEER_WAIT, has_moved)
                .await;
        }
    }

    async fn wait_until(&self, deadline: Instant, holds: impl Fn() -> bool) {
        while !holds() && self.env.clock.now() < deadline {
            self.env.clock.sleep(POLL / 4).await;
        }
    }

    async fn has_quorum(&self, driver: &DriverHandle) -> bool {
        let now = self.env.clock.now();
        driver.ask(move |c| c.has_lost_quorum(now)).await == Some(false)
    }

    /// Returns a time by which every open session has had its first review.
    async fn note_open_sessions(&self) -> Instant {
        self.review_sessions(|_, _, _| ()).await;
        self.env.clock.now()
    }

    /// Counts the remaining sessions that concern a wait. An unknown number counts as one.
    async fn count_jobs(
        &self,
        since: Instant,
        concerns: impl Fn(&Reviewed) -> bool + Send + 'static,
    ) -> JobCount {
        let count =
            self.review_sessions(move |emptying, _, now| emptying.count(now, since, concerns));
        count.await.unwrap_or(JobCount {
            jobs: 1,
            stalled: 0,
        })
    }

    /// Whether a wait must give up on the jobs that remain.
    async fn is_over(&self, driver: &DriverHandle, limit: &mut WaitLimit, left: JobCount) -> bool {
        let has_other = |(_, routes): (_, std::sync::Arc<_>)| {
            has_other_server(&self.facts(), &routes, self.me())
        };
        let is_alone = !self.machine().is_some_and(has_other) || !self.has_quorum(driver).await;
        let has_stalled = left.jobs > 0 && left.stalled >= left.jobs;
        limit.is_reached(self.env.clock.now(), is_alone) || has_stalled
    }

    /// Waits for the jobs that end at this machine or pass through it.
    async fn await_jobs(&self, driver: &DriverHandle, wait: &mut Wait) -> Preparation {
        let (me, since) = (self.me(), wait.since);
        let mut peers = PeerJobs::new(self, driver).await;
        loop {
            if !self.is_shutdown_announced() {
                return Preparation::Cancelled;
            }
            let forwarded = peers.ask(self, since).await;
            let facts = self.facts();
            let concerns = move |open: &Reviewed| {
                let is_passed = matches!(open.session.path, Path::Passed(_));
                open.began <= since && (!is_passed || ends_at(&facts, me, open))
            };
            let own = self.count_jobs(since, concerns).await;
            let left = JobCount {
                jobs: own.jobs.saturating_add(forwarded.jobs),
                stalled: own.stalled.saturating_add(forwarded.stalled),
            };
            if left.jobs == 0 && peers.has_given_up() {
                return Preparation::Unknown;
            } else if left.jobs == 0 {
                return Preparation::Finished;
            } else if self.is_over(driver, &mut wait.limit, left).await {
                return Preparation::Deadline;
            }
            self.env.clock.sleep(POLL).await;
        }
    }

    /// Begins the stop of the agent, which may wait for jobs for `longest`. A shutdown has one limit for
    /// all its steps. An older announcement was made by hand, and must not leave the stop without time.
    pub async fn begin_stop(&self, longest: Duration) {
        let now = self.env.clock.now();
        let is_running = |announced: &Announcement| {
            let earliest_end = announced.wait.limit.began + ALONE_WAIT;
            now < announced.ended_at.unwrap_or(now).max(earliest_end) + STOP_FOLLOWS_WITHIN
        };
        let of_shutdown = lock(&self.shutdown.announced)
            .filter(is_running)
            .map(|a| a.wait);
        let mut wait = of_shutdown.unwrap_or(Wait {
            limit: WaitLimit::new(now, longest),
            since: now,
        });
        *lock(&self.shutdown.stop) = Some(wait);
        if of_shutdown.is_none() {
            wait.since = self.note_open_sessions().await;
            *lock(&self.shutdown.stop) = Some(wait);
        }
    }

    /// Keeps serving while a stop would reset jobs that were open at its start. Calls `on_wait` if there
    /// are any. Returns whether they have ended in time.
    pub async fn serve_open_jobs(&self, driver: &DriverHandle, on_wait: impl FnOnce()) -> bool {
        self.wait_in_stop(driver, on_wait, StopStep::Serving).await
    }

    /// Like [`Consensus::serve_open_jobs`], for the jobs that this node delivers as a former owner.
    pub(crate) async fn finish_jobs(&self, driver: &DriverHandle, on_wait: impl FnOnce()) -> bool {
        self.wait_in_stop(driver, on_wait, StopStep::Finishing)
            .await
    }

    async fn wait_in_stop(
        &self,
        driver: &DriverHandle,
        on_wait: impl FnOnce(),
        step: StopStep,
    ) -> bool {
        let mut on_wait = Some(on_wait);
        loop {
            let Some(mut wait) = *lock(&self.shutdown.stop) else {
                return true;
            };
            let left = self.jobs_of_stop(driver, wait.since, step).await;
            if left.jobs == 0 {
                return true;
            }
            let is_over = self.is_over(driver, &mut wait.limit, left).await;
            *lock(&self.shutdown.stop) = Some(wait);
            if is_over {
                return false;
            }
            if let Some(on_wait) = on_wait.take() {
                on_wait();
            }
            self.env.clock.sleep(POLL).await;
        }
    }

    async fn jobs_of_stop(
        &self,
        driver: &DriverHandle,
        since: Instant,
        step: StopStep,
    ) -> JobCount {
        match step {
            StopStep::Serving => {
                let now = self.env.clock.now();
                let resets = driver
                    .ask(move |c| c.stop_resets_sessions(now, since))
                    .await
                    == Some(true);
                let concerns = move |open: &Reviewed| {
                    open.began <= since && (resets || open.session.path == Path::Local)
                };
                self.count_jobs(since, concerns).await
            }
            // A former owner accepts nothing, so even a session that began during the stop counts.
            StopStep::Finishing if self.carry_over().former_owner.has_jobs() => {
                self.count_jobs(since, |open| open.session.path == Path::Proxy)
                    .await
            }
            StopStep::Finishing => JobCount::default(),
        }
    }
}

#[derive(Clone, Copy)]
enum StopStep {
    /// Before the handover.
    Serving,
    Finishing,
}

/// Dates the end of an announcement's wait when it is dropped.
struct EndOfWait<'a, R: Runtime>(&'a Consensus<R>);

impl<R: Runtime> Drop for EndOfWait<'_, R> {
    fn drop(&mut self) {
        if let Some(announced) = &mut *lock(&self.0.shutdown.announced) {
            announced.ended_at = Some(self.0.env.clock.now());
        }
    }
}
