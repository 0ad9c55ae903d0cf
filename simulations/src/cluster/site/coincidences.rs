//! Pairs of faults whose timing a sweep meets too rarely. Each is a scenario of its own.

use super::calendar::{SPANNING_TREE_DELAY, on_all, reboot};
use super::machines::{QUICKEST_RESTART, Trouble};
use super::{Site, TICK, now};
use crate::cluster::scheduler::world_ms;
use ha_core::control::controller::{Event, HandoverReason};

/// The application restarts just when a failed write restarts its agent.
pub(super) async fn restart_with_agent(site: &Site, node: usize) {
    tokio::join!(site.suffer(node, Trouble::FullDisk, 60_000), async {
        // A former owner restarts only after the repair, and after its last job.
        let deadline = now() + 180_000;
        while site.universe.is_started(node) && now() < deadline {
            world_ms(TICK).await;
        }
        site.suffer(node, Trouble::ApplicationStopped, QUICKEST_RESTART)
            .await;
    });
}

/// The application restarts while its agent is down.
pub(super) async fn restart_without_agent(site: &Site, node: usize) {
    tokio::join!(
        site.suffer(node, Trouble::AgentCrashed, site.between(3000, 40_000)),
        async {
            world_ms(site.between(0, 5000)).await;
            site.suffer(
                node,
                Trouble::ApplicationStopped,
                site.between(QUICKEST_RESTART, 4000),
            )
            .await;
        }
    );
}

/// Both standbys reboot. One is back before its checks fail, and its agent starts late.
pub(super) async fn reboot_beside_survivor(site: &Site) {
    let standbys = Vec::from_iter(site.nodes().filter(|n| site.universe.owner() != Some(*n)));
    tokio::join!(
        reboot(site, standbys[0], 15_000, SPANNING_TREE_DELAY),
        site.suffer(standbys[1], Trouble::Off, 8000),
        site.suffer(standbys[1], Trouble::ApplicationStopped, 8000),
        site.suffer(standbys[1], Trouble::AgentCrashed, 40_000),
    );
}

/// The only warm server loses power while the others are ready, but still warm up.
pub(super) async fn fail_during_warm_up(site: &Site, node: usize) {
    for other in site.nodes().filter(|other| *other != node) {
        site.suffer(other, Trouble::ApplicationStopped, 2000).await;
    }
    world_ms(site.setup.warmup(0) * 3 / 4).await;
    reboot(site, node, 40_000, 0).await;
}

/// The disk of a standby fills just as the VIP moves there.
pub(super) async fn move_to_full_disk(site: &Site) {
    let (owner, leader) = site.universe.leader().expect("a healthy site has a leader");
    let target = 1 + owner % site.universe.size();
    leader.driver.send(Event::MoveLeader {
        to: Some(site.universe.id_of(target)),
        reason: HandoverReason::Operator("the administrator".to_owned()),
    });
    site.suffer(target, Trouble::FullDisk, 60_000).await;
}

/// The disk of the last node fills, so that it cannot be elected when the other agents return.
pub(super) async fn survive_with_full_disk(site: &Site, node: usize) {
    let others = Vec::from_iter(site.nodes().filter(|other| *other != node));
    tokio::join!(
        site.suffer(node, Trouble::FullDisk, 60_000),
        site.suffer(others[0], Trouble::AgentCrashed, 20_000),
        site.suffer(others[1], Trouble::AgentCrashed, 20_000),
    );
}

/// A port that no check covers closes on every server, and one of them reboots meanwhile.
pub(super) async fn close_unchecked_port(site: &Site, node: usize) {
    const PARAGON_HTTP: u16 = 5012;
    let close = |site: Site, node| async move {
        site.suffer(node, Trouble::PortClosed(PARAGON_HTTP), 55_000)
            .await;
    };
    tokio::join!(on_all(site, close), async {
        world_ms(20_000).await;
        reboot(site, node, 10_000, 0).await;
    });
}

/// Two machines lose power, and then the application of the third stops.
pub(super) async fn stop_beside_survivor(site: &Site, last: usize) {
    on_all(site, |site, node| async move {
        if node == last {
            world_ms(25_000).await;
            site.suffer(node, Trouble::ApplicationStopped, 25_000).await;
        } else {
            reboot(&site, node, 60_000, 0).await;
        }
    })
    .await;
}
