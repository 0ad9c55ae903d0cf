//! Scenarios in which nodes fail and return, and no overlap is allowed.

use super::Checked;
use super::site::{Fault, Site, any_of, ensure, now};
use crate::cluster::FAILOVER_TIMEOUT;
use crate::cluster::network::LOSS;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::{below, between, world_ms};
use crate::cluster::segment::Port;
use ha_core::base::units::millis;
use ha_core::control::controller::{Event, HandoverReason};
use ha_core::control::survivor::SegmentTiming;
use std::time::Duration;

const FAULTS: [Fault; 6] = [
    Fault::PowerLoss,
    Fault::Kill,
    Fault::Freeze,
    Fault::Blocked,
    Fault::Switch(Port::Dead),
    Fault::Switch(Port::Dead),
];
/// An election with a split vote ends sooner, and a leader's probe ends later.
const FAILOVER_WITHIN: u64 = 1500;

/// Nodes fail and return one at a time.
pub(super) async fn orders(site: &mut Site<'_>) -> Checked {
    for _ in 0..6 {
        toggle(site);
        site.pass(between(300, 2500)).await?;
        if site.can_serve() {
            site.owner().await?;
        }
    }
    Ok(())
}

/// The owner of the last two servers returns during the other's wait, and does not prolong it.
pub(super) async fn absence(site: &mut Site<'_>) -> Checked {
    orders(site).await?;
    site.repair_all();
    let (leader, _) = site.leader().await?;
    let pair = [leader, site.any_server_but(leader)];
    site.pass(1000).await?;
    for node in site.nodes().into_iter().filter(|node| !pair.contains(node)) {
        site.set(node, Some(Fault::PowerLoss));
    }
    site.pass(5000).await?;

    let timeout = Duration::from_millis(site.scaled(FAILOVER_TIMEOUT));
    let timing = SegmentTiming::of(timeout);
    let owner = site.owner().await?;
    let failed_at = now();
    site.set(owner, Some(any_of(&FAULTS[..3])));
    world_ms(between(
        millis(timing.lease),
        millis(timing.silence + timing.survivor_wait),
    ))
    .await;
    site.set(owner, None);
    site.owner().await?;

    let outage = now() - failed_at;
    // This theme has no warden, so the owner's kernel answers until its lease ends.
    let bound = timing.silence.max(timeout) + timing.survivor_wait + timing.round * 2;
    ensure(outage <= millis(bound), || {
        format!("liveness: the return of node-{owner} prolonged the outage to {outage} ms")
    })
}

/// Faults, repairs and handovers interrupt each other, with packet loss and a failing gateway.
pub(super) async fn storm(site: &mut Site<'_>) -> Checked {
    let universe = site.universe;
    site.must_serve = false;
    universe.with(|s| s.network.loss = LOSS);
    for _ in 0..16 {
        match (below(12), universe.leader()) {
            (0, _) => {
                site.set_hosts(false);
            }
            (1, Some((_, leader))) => {
                let reason = HandoverReason::Operator("the scenario".to_owned());
                leader.driver.send(Event::MoveLeader { to: None, reason });
            }
            _ => toggle(site),
        }
        site.pass(below(any_of(&[100, 700, 2000, 4000]))).await?;
        if below(2) == 0 {
            site.set_hosts(true);
        }
    }
    universe.with(|s| s.network.loss = 0);
    site.set_hosts(true);
    site.must_serve = true;
    if site.can_serve() {
        site.owner().await?;
    }
    Ok(())
}

/// While a quorum remains, an election comes first and is as fast as with `"stop"`. It needs no
/// gateway.
pub(super) async fn failover(site: &mut Site<'_>) -> Checked {
    let (old, leader) = site.leader().await?;
    if leader
        .consensus
        .raft_status()
        .voters
        .iter()
        .any(|set| set.len() < 3)
    {
        return orders(site).await;
    }
    site.set_hosts(below(2) == 0);
    site.pass(below(600)).await?;
    site.longest_outage = 0;
    site.set(old, Some(any_of(&FAULTS[..3])));
    let new = site.owner().await?;
    site.pass(2000).await?;
    let outage = site.longest_outage;
    ensure(
        !site.is_survivor(new) && outage <= site.scaled(FAILOVER_WITHIN),
        || format!("ordinary failover: node-{new} served after {outage} ms"),
    )
}

/// Breaks or repairs one node, preferably the owner.
fn toggle(site: &mut Site<'_>) {
    let owner = site.universe.owner().filter(|_| below(3) == 0);
    let node = owner.unwrap_or_else(|| any_of(&site.nodes()));
    let fault = match site.universe.planted {
        Planted::ServesOnTwoSegments => Fault::Switch(Port::OtherSegment),
        _ => any_of(&FAULTS),
    };
    site.set(node, (!site.has_fault(node)).then_some(fault));
}
