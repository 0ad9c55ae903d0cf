//! Stops the agent: on request, after a failure, or because its data is stale.

use super::cut_jobs;
use super::journal::Writers;
use super::membership_check;
use super::serve;
use super::services::Services;
use super::vip_actions::VipActions;
use crate::BoxError;
use ha_api::BackgroundTasks;
use ha_core::control::lineage::StaleReason;
use ha_node::driver::SlowestIterations;
use ha_node_host::environment::Node;
use ha_os::service::{JOBS_WAIT, is_system_stopping};
use ha_setup_bootstrap::identity::Identity;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// How long a stopping VIP owner forwards new connections to its successor.
const PASS_ON: Duration = Duration::from_millis(300);
/// Timeout for each of the remaining shutdown steps.
pub(super) const STOP_WITHIN: Duration = Duration::from_secs(3);

/// The parts of a running agent that must stop in order.
pub(super) struct Running<'a> {
    pub services: &'a Services,
    pub node: &'a Node,
    pub api_tasks: BackgroundTasks,
    pub writers: Writers,
    pub vip_actions: VipActions,
}

impl Running<'_> {
    pub(super) async fn until_stopped(
        self,
        stop: &CancellationToken,
        stop_now: &CancellationToken,
    ) -> Result<(), BoxError> {
        let node = self.node;
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = node.ended() => return Err(self.stop_failed().await),
            why = node.consensus.history().fenced() => return Err(self.stop_stale(why).await),
        }
        tracing::info!("stopping");
        crate::service_manager::stopping();
        // The node still serves as before, so it must also end as before.
        tokio::select! {
            biased;
            () = stop_now.cancelled() => node.consensus.begin_stop(Duration::ZERO).await,
            () = node.ended() => return Err(self.stop_failed().await),
            why = node.consensus.history().fenced() => return Err(self.stop_stale(why).await),
            () = serve_open_jobs(node) => {}
        }
        self.stop_gracefully(stop_now).await;
        Ok(())
    }

    async fn stop_failed(self) -> BoxError {
        self.services.vips.release_for_exit(STOP_WITHIN).await;
        cut_jobs::flush(self.node, &self.services.config.data_dir).await;
        self.writers.end().await;
        self.vip_actions.finish().await;
        why_ended(self.node).into()
    }

    async fn stop_stale(self, why: StaleReason) -> BoxError {
        let (services, node) = (self.services, self.node);
        tracing::error!("{why}");
        node.stop();
        services.vips.release_for_exit(STOP_WITHIN).await;
        let refusal = membership_check::record_refusal(&services.config, &why);
        let durable = Identity::load(&services.config.data_dir).is_ok_and(|i| i.outdated.is_some());
        if durable && matches!(why, StaleReason::Diverged { .. }) {
            node.consensus.surrender_vote().await;
        }
        if why.is_permanent() {
            services.vips.retire_direct_mode(STOP_WITHIN).await;
        }
        self.writers.end().await;
        self.vip_actions.finish().await;
        refusal
    }

    async fn stop_gracefully(self, stop_now: &CancellationToken) {
        let (services, node) = (self.services, self.node);
        services.action_runs.shutdown(&*services.env.clock).await;
        if !hand_over(services, node).await {
            // The successor has stopped meanwhile, or the VIP has only now come here.
            let serving = node
                .consensus
                .serve_open_jobs(&node.driver, crate::service_manager::finishing_jobs);
            stop_now.run_until_cancelled(serving).await;
            if node.driver.ask(|c| c.holding().is_some()).await == Some(true) {
                hand_over(services, node).await;
            }
        }
        let finished = stop_now
            .run_until_cancelled(finish_jobs(services, node))
            .await;
        if finished.is_none() && node.consensus.carry_over().former_owner.has_jobs() {
            tracing::warn!(
                "second stop signal received; resetting the connections of running jobs"
            );
        }
        node.stop_finishing().await;
        services.vips.release_for_exit(STOP_WITHIN).await;
        cut_jobs::flush(node, &services.config.data_dir).await;
        self.api_tasks.flush().await;
        self.writers.end().await;
        node.stop();
        self.vip_actions.finish().await;
        std::fs::remove_file(serve::socket_path(&services.config)).ok();
        tokio::time::timeout(STOP_WITHIN, node.consensus.shutdown())
            .await
            .ok();
        let SlowestIterations { by_clock, own } = node.driver.slowest_iterations();
        tracing::debug!(took = ?by_clock.took, what = by_clock.what, own = ?own.own, own_what = own.what, "slowest driver iterations");
        tracing::info!("stopped");
    }
}

/// Waits for the jobs that no handover would save.
async fn serve_open_jobs(node: &Node) {
    let Node {
        consensus, driver, ..
    } = node;
    if is_system_stopping() {
        crate::service_manager::finishing_jobs();
        consensus.prepare_shutdown(driver, JOBS_WAIT).await;
    }
    consensus.begin_stop(JOBS_WAIT).await;
    if !consensus.serve_open_jobs(driver, announce_wait).await {
        warn_of_running_jobs();
    }
}

fn announce_wait() {
    let seconds = JOBS_WAIT.as_secs();
    tracing::info!("waiting up to {seconds} s for running jobs to finish before stopping");
    crate::service_manager::finishing_jobs();
}

fn warn_of_running_jobs() {
    tracing::warn!("jobs are still running at the time limit; resetting their connections");
}

async fn hand_over(services: &Services, node: &Node) -> bool {
    let has_handed_over = node.hand_over().await;
    if has_handed_over {
        // Forward new connections until gratuitous ARP has reached the clients.
        services.env.clock.sleep(PASS_ON).await;
    }
    has_handed_over
}

/// Waits for the jobs of a former owner. The driver still runs, and keeps resetting the service's
/// watchdog.
async fn finish_jobs(services: &Services, node: &Node) {
    loop {
        let mut has_waited = false;
        let on_wait = || {
            has_waited = true;
            announce_wait();
        };
        let have_ended = node.finish_jobs(on_wait).await;
        if !have_ended {
            warn_of_running_jobs();
        }
        // This node may have won an election during the wait.
        if !has_waited || node.consensus.raft_status().leader != Some(node.consensus.me()) {
            return;
        }
        hand_over(services, node).await;
    }
}

fn why_ended(node: &Node) -> String {
    match node.consensus.failure() {
        Some(why) => {
            tracing::error!(
                error = why,
                "consensus failed on this node; stopping, so that no unstored change is acknowledged"
            );
            why
        }
        None => "an essential task of the agent stopped: see the log above".to_owned(),
    }
}
