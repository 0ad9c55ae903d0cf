//! Empties a machine before a hook restarts an application on it.
//!
//! The node sets the flag of a shutdown in its report, and stores nothing. No failure of this node
//! or of the leader can therefore leave a server out of service.

use super::peers::PeerJobs;
use crate::consensus::Consensus;
use crate::consensus::emptying::{POLL, ends_at};
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use ha_core::control::emptying::{Path, Reviewed};
use ha_core::control::hooks::{ActionWait, WaitStep};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Keeps new clients away from this machine's servers, until it is dropped.
pub struct TakenOut<'a, R: Runtime>(&'a Consensus<R>);

impl<R: Runtime> Consensus<R> {
    /// Only one hook runs at a time, so the calls must not overlap.
    pub fn take_out_for_hook(&self) -> TakenOut<'_, R> {
        self.shutdown.is_hook_running.store(true, Ordering::Relaxed);
        TakenOut(self)
    }
}

impl<R: Runtime> TakenOut<'_, R> {
    /// Waits until the machine's applications have no job. Returns false if `longest` passes first.
    pub async fn await_jobs(&self, driver: &DriverHandle, longest: Duration) -> bool {
        let consensus = self.0;
        let clock = &consensus.env.clock;
        let me = consensus.me();
        let mut wait = ActionWait::until(clock.now() + longest);
        consensus.await_record(longest).await;
        let mut peers = PeerJobs::new(consensus, driver).await;
        let mut since = consensus.note_open_sessions().await;
        loop {
            let forwarded = peers.ask(consensus, since).await;
            let facts = consensus.facts();
            // The proxy keeps running, so its sessions to other machines do not count.
            let concerns = move |open: &Reviewed| {
                let is_here = open.session.path == Path::Local || ends_at(&facts, me, open);
                is_here && open.began <= since
            };
            let own = consensus.count_jobs(since, concerns).await;
            match wait.review(clock.now(), own.jobs.saturating_add(forwarded.jobs)) {
                WaitStep::Wait => clock.sleep(POLL).await,
                WaitStep::Recount => since = consensus.note_open_sessions().await,
                WaitStep::Empty => return true,
                WaitStep::Busy => return false,
            }
        }
    }

    /// In a failover-only cluster, the clients reach another machine only with the VIP.
    pub async fn move_clients(&self, driver: &DriverHandle) {
        if self.0.facts().config.is_failover_only() {
            self.0.move_vip_away(driver).await;
        }
    }
}

impl<R: Runtime> Drop for TakenOut<'_, R> {
    fn drop(&mut self) {
        let flag = &self.0.shutdown.is_hook_running;
        flag.store(false, Ordering::Relaxed);
    }
}
