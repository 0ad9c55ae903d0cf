//! The documents that the proxy is delivering, those among them that wait, and those that were cut.
//!
//! A session enters when it first moves data in bulk, and its worker then updates it once a second.
//! Other sessions never take these locks.

use ha_core::base::sync::lock;
use ha_core::control::cut_jobs::Job;
use ha_core::routing::close::CloseReason;
use ha_core::routing::waiting::{Shares, WaitingJob};
use ha_core::state::cut_jobs::CUT_JOBS_MAX;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

pub(crate) struct OpenJobs {
    /// By session ID.
    running: Mutex<BTreeMap<u64, (Job, Option<WaitingJob>)>>,
    /// The lease thread reads this, so it has a lock of its own.
    shares: Mutex<Shares>,
    ended: Mutex<Vec<(Job, CloseReason)>>,
}

impl OpenJobs {
    pub(crate) fn new(sessions_max: u64) -> OpenJobs {
        OpenJobs {
            running: Mutex::default(),
            shares: Mutex::new(Shares::new(sessions_max)),
            ended: Mutex::default(),
        }
    }

    /// Adds or updates a job.
    pub(crate) fn put(&self, job: Job, waiting: Option<WaitingJob>) {
        let before = lock(&self.running).insert(job.id.session, (job, waiting));
        self.replace_share(before.and_then(|(_, waiting)| waiting), waiting);
    }

    /// Returns whether the job was waiting.
    pub(crate) fn remove(&self, session: u64) -> bool {
        let before = lock(&self.running).remove(&session);
        let waiting = before.and_then(|(_, waiting)| waiting);
        self.replace_share(waiting, None);
        waiting.is_some()
    }

    fn replace_share(&self, before: Option<WaitingJob>, after: Option<WaitingJob>) {
        if before != after {
            let mut shares = self.shares();
            before.into_iter().for_each(|job| shares.remove(job));
            after.into_iter().for_each(|job| shares.add(job));
        }
    }

    pub(crate) fn shares(&self) -> MutexGuard<'_, Shares> {
        lock(&self.shares)
    }

    pub(crate) fn note_ended(&self, job: Job, reason: CloseReason) {
        let mut ended = lock(&self.ended);
        if ended.len() < CUT_JOBS_MAX {
            ended.push((job, reason));
        }
    }

    pub(crate) fn running(&self) -> Vec<Job> {
        let running = lock(&self.running);
        running
            .values()
            .take(CUT_JOBS_MAX)
            .map(|(job, _)| *job)
            .collect()
    }

    pub(crate) fn take_ended(&self) -> Vec<(Job, CloseReason)> {
        std::mem::take(&mut lock(&self.ended))
    }
}
