//! Faults that last until the administrator has read the mail.

use super::Site;
use super::calendar::{on_all, reboot};
use super::machines::Trouble;
use crate::cluster::scheduler::world_ms;

const LASTS: u64 = 90_000;

pub(super) async fn fail(site: &Site, node: usize) {
    match site.between(0, 3) {
        0 => reboot(site, node, LASTS, 0).await,
        1 => site.suffer(node, Trouble::Unplugged, LASTS).await,
        _ => site.suffer(node, Trouble::ApplicationStopped, LASTS).await,
    }
}

/// Every application stops and returns, and one stops again during its warm-up.
pub(super) async fn relapse(site: &Site, node: usize) {
    on_all(site, |site, node| async move {
        site.suffer(node, Trouble::ApplicationStopped, 45_000).await;
    })
    .await;
    world_ms(site.between(20_000, 50_000)).await;
    site.suffer(node, Trouble::ApplicationStopped, LASTS).await;
}

/// Unannounced reboots use up the rate limit. The application then stops twice, and once on another
/// machine.
pub(super) async fn fail_after_reboots(site: &Site, node: usize) {
    for _ in 0..6 {
        reboot(site, node, 25_000, 0).await;
        world_ms(30_000).await;
    }
    site.suffer(node, Trouble::ApplicationStopped, LASTS).await;
    world_ms(40_000).await;
    site.suffer(node, Trouble::ApplicationStopped, LASTS).await;
    world_ms(site.setup.aftermath() + site.setup.warmup(0)).await;
    let other = 1 + node % site.universe.size();
    site.suffer(other, Trouble::ApplicationStopped, LASTS).await;
}
