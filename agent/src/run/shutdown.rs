//! Stops the agent: on request, after a failure, or because its data is stale.

use super::journal::Writers;
use super::membership_check;
use super::serve;
use super::services::Services;
use super::vip_actions::VipActions;
use crate::BoxError;
use ha_api::BackgroundTasks;
use ha_bootstrap::identity::Identity;
use ha_core::control::lineage::StaleReason;
use ha_host::environment::Node;
use ha_node::driver::SlowestIterations;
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
    pub(super) async fn until_stopped(self, stop: &CancellationToken) -> Result<(), BoxError> {
        let node = self.node;
        tokio::select! {
            biased;
            () = stop.cancelled() => {}
            () = node.ended() => return Err(self.stop_failed().await),
            why = node.consensus.history().fenced() => return Err(self.stop_stale(why).await),
        }
        self.stop_gracefully().await;
        Ok(())
    }

    async fn stop_failed(self) -> BoxError {
        self.services.vips.release_for_exit(STOP_WITHIN).await;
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

    async fn stop_gracefully(self) {
        let (services, node) = (self.services, self.node);
        tracing::info!("stopping; handing over leadership first");
        crate::service_manager::stopping();
        services.action_runs.shutdown(&*services.env.clock).await;
        if node.hand_over().await {
            // Forward new connections until gratuitous ARP has reached the clients.
            services.env.clock.sleep(PASS_ON).await;
        }
        services.vips.release_for_exit(STOP_WITHIN).await;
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
