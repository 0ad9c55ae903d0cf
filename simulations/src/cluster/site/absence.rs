//! One of three machines is shut down for minutes, and a second one fails meanwhile.
//!
//! Three voters do better if the owner stays down after the first machine has returned. One voter
//! does better if the standby fails. The choices depend only on the seed, so that two voter
//! policies meet the same faults.

use super::calendar::{SiteEvent, reboot};
use super::machines::Trouble;
use super::{Site, cuts, now};
use crate::cluster::scheduler::{self, world_ms};
use ha_core::base::hash::mix;
use std::time::Duration;

/// How long an administrator takes to repair a machine that does not restart by itself.
const REPAIRED_AFTER: u64 = 15 * 60_000;

pub(super) async fn play(site: &Site, event: SiteEvent) {
    let between = |question: u64, low: u64, high: u64| {
        low + mix(mix(site.setup.seed) ^ question) % (high - low + 1)
    };
    let (absent, lasts) = (between(10, 1, 3) as usize, between(11, 90_000, 300_000));
    tokio::join!(reboot_cleanly(site, absent, lasts), async {
        world_ms(between(12, 1000, lasts)).await;
        let mut others = Vec::from_iter(site.nodes().filter(|node| *node != absent));
        others.sort_by_key(|node| site.universe.owner() != Some(*node));
        let (node, boots_in) = (
            others[between(13, 0, 1) as usize],
            between(14, 8000, 50_000),
        );
        match event {
            SiteEvent::AbsenceWithStop => reboot_cleanly(site, node, boots_in).await,
            SiteEvent::AbsenceWithFreeze => {
                site.suffer(node, Trouble::Frozen, between(14, 1000, 10_000))
                    .await
            }
            SiteEvent::AbsenceWithCrash => reboot(site, node, boots_in, 0).await,
            _ => reboot(site, node, REPAIRED_AFTER, 0).await,
        }
    });
}

async fn reboot_cleanly(site: &Site, node: usize, off_for: u64) {
    site.begin(node, Trouble::ShuttingDown);
    stop_agent(site, node, now()).await;
    site.end(node, Trouble::ShuttingDown);
    reboot(site, node, off_for, 0).await;
}

/// Follows the agent's own steps. `began_at` is the start of the machine's shutdown.
pub(super) async fn stop_agent(site: &Site, node: usize, began_at: u64) {
    if let Some(running) = site.universe.running(node)
        && let Some(agent) = running.node.upgrade()
    {
        let stopping = agent.clone();
        let stop = scheduler::spawn_on(node, async move {
            let consensus = &agent.consensus;
            consensus
                .begin_stop(Duration::from_millis(cuts::STOP_WAIT))
                .await;
            consensus.serve_open_jobs(&agent.driver, || {}).await;
            let has_handed_over = agent.hand_over().await;
            agent.finish_jobs(|| {}).await;
            has_handed_over
        });
        if matches!(stop.await, Ok(true)) {
            // The agent forwards new connections to its successor for this long.
            world_ms(300).await;
        }
        cuts::on_clean_stop(site, node, began_at);
        let last_steps = async move {
            stopping.stop_finishing().await;
            stopping.consensus.flush_cut_jobs().await;
        };
        scheduler::spawn_on(node, last_steps).await.ok();
    }
}
