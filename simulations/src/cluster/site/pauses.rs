//! The short pauses and slow disks of a nightly backup, in which nothing fails.

use super::bounds::Cause;
use super::calendar::{SiteEvent, on_all};
use super::machines::Trouble;
use super::{Site, TICK, now, waits};
use crate::cluster::scheduler::world_ms;
use crate::cluster::trace;
use ha_core::control::controller::{Event, HandoverReason};
use std::time::Duration;

/// The ports of a switch resume within this time of each other.
const PORT_SKEW: u64 = 500;
const SLOW_FLUSH: Duration = Duration::from_millis(1200);

pub(super) async fn play(site: &Site, event: SiteEvent) {
    for round in 0..3 {
        let Some(owner) = site.universe.owner() else {
            return site.violate("liveness: the VIP has no owner after a pause".to_owned());
        };
        let lasts = site.between(1000, 8000);
        match event {
            SiteEvent::SwitchPause => {
                on_all(site, |site, node| async move {
                    let lasts = lasts + site.between(0, PORT_SKEW);
                    site.suffer(node, Trouble::Unplugged, lasts).await;
                })
                .await;
            }
            SiteEvent::FrozenStandbys => {
                on_all(site, |site, node| async move {
                    if node != owner {
                        site.suffer(node, Trouble::Frozen, lasts).await;
                    }
                })
                .await;
            }
            SiteEvent::FrozenOwner => site.suffer(owner, Trouble::Frozen, lasts).await,
            SiteEvent::FrozenFormerOwner if round == 2 => {
                freeze_before_list(site, owner, lasts).await;
            }
            SiteEvent::FrozenFormerOwner => {
                move_vip(site);
                world_ms(site.between(1000, 3000)).await;
                site.suffer(owner, Trouble::Frozen, lasts).await;
            }
            _ => return elect_on_slow_disks(site, owner).await,
        }
        // The judge adds up the silences within this time.
        world_ms(site.setup.aftermath()).await;
        // A move would cut the jobs of a cluster that cannot carry its connections over.
        let is_owner_healthy = matches!(event, SiteEvent::SwitchPause | SiteEvent::FrozenStandbys);
        if is_owner_healthy && site.universe.owner() != Some(owner) {
            site.violate(format!(
                "availability: a pause took the VIP from node-{owner}"
            ));
        }
    }
}

/// The owner hands over, and freezes before its first list has left the machine.
async fn freeze_before_list(site: &Site, owner: usize, lasts: u64) {
    let host = site.host(owner).expect("the owner's agent runs");
    host.set_losing_lists(true);
    move_vip(site);
    world_ms(site.between(TICK, 500)).await;
    site.count(
        "freezes before the first list",
        host.handover().is_some().into(),
    );
    site.suffer(owner, Trouble::Frozen, lasts).await;
    host.set_losing_lists(false);
}

/// Whether the run may cut no job at all.
pub(super) fn spares_every_job(site: &Site) -> bool {
    let is_pause = matches!(
        site.setup.event,
        SiteEvent::SwitchPause
            | SiteEvent::FrozenStandbys
            | SiteEvent::FrozenOwner
            | SiteEvent::FrozenFormerOwner
    );
    is_pause && !site.setup.demands_purge()
}

pub(super) fn move_vip(site: &Site) {
    let Some((_, leader)) = site.universe.leader() else {
        return site.violate("liveness: the cluster has no leader after a pause".to_owned());
    };
    leader.driver.send(Event::MoveLeader {
        to: None,
        reason: HandoverReason::Operator("the administrator".to_owned()),
    });
}

/// The election must end while the disks are still slow.
async fn elect_on_slow_disks(site: &Site, owner: usize) {
    set_flush_time(site, SLOW_FLUSH);
    world_ms(site.between(3000, 6000)).await;
    waits::allow_all(site, Cause::SlowElection);
    if site.happens(500) {
        move_vip(site);
    } else {
        site.suffer(owner, Trouble::Frozen, 3000).await;
        // The thawed owner can spoil the election that its freeze has begun.
        waits::allow_all(site, Cause::SlowElection);
    }
    let deadline = now() + site.setup.bound(Cause::SlowElection);
    while now() < deadline {
        site.with(|m| m.judge.quorum_lost_at = Some(now()));
        world_ms(TICK).await;
    }
    // A survivor gets the leadership in a second election.
    world_ms(site.setup.bound(Cause::SlowElection) * 2).await;
    let leader = site.universe.leader();
    if !leader.is_some_and(|(node, r)| site.universe.owner() == Some(node) && !r.is_survivor()) {
        site.violate("availability: no election ends on slow disks".to_owned());
    }
    set_flush_time(site, Duration::ZERO);
}

fn set_flush_time(site: &Site, time: Duration) {
    trace::note(&format!("each flush takes {time:?} longer"));
    for node in site.nodes() {
        site.universe.with(|s| s.nodes[node].disk.slow_down(time));
    }
}
