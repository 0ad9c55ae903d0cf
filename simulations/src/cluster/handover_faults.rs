//! Handovers whose target is powered off, partitioned or removed. A transfer cannot be undone, so
//! another node must be elected.

use super::agent;
use super::fault_kinds::Kind;
use super::faults::{cut, links};
use super::machine::Running;
use super::membership;
use super::operator::within_patience;
use super::plan::Fault;
use super::scheduler::{self, WORLD};
use super::trace;
use super::universe::Universe;
use ha_core::base::id::NodeId;
use ha_core::control::controller::{Controller, Event, HandoverReason, LagPolicy, Urgency};
use std::sync::Arc;
use std::time::Duration;

/// Milliseconds allowed until the VIP is back: the old grants, a few elections and the new leader's
/// first entries.
const AGAIN_WITHIN: u64 = 3000;
/// The handover was abandoned if the VIP is not released within this many milliseconds.
const LETS_GO_WITHIN: u64 = 400;
/// The longest delay of a `Release`, in milliseconds.
const LATE_MAX: u64 = 3000;

/// Starts a handover to the leader's preferred successor and fails that node.
pub async fn hand_over(universe: &Arc<Universe>, fault: Fault) {
    let Some((leader, running)) = universe.leader() else {
        return;
    };
    if fault.kind == Kind::MoveAndRemoveTarget && universe.size() < 3 {
        // Two nodes have a sole voter.
        return;
    }
    let Some((target, id)) = chosen(universe, leader, &running).await else {
        return;
    };
    if fault.kind == Kind::MoveWithLateRelease {
        let late = Duration::from_millis(LATE_MAX * (1 + fault.into) / 60);
        universe.with(|s| s.network.late_release = late);
    }
    universe.with(|s| s.network.waits_for = Some(target));
    let order = Event::MoveLeader {
        to: Some(id),
        reason: HandoverReason::Operator("the plan".to_owned()),
    };
    running.driver.send_reliably(order).await;
    scheduler::world_ms(fault.into).await;
    trace::note(&format!("the handover's target node-{target} fails"));
    let watched = watch(universe, (leader, &running), target);
    match fault.kind {
        Kind::MoveAndRemoveTarget => {
            let out = scheduler::spawn_on(leader, async move {
                running.members().remove(id, LagPolicy::IsForgiven).await
            });
            within_patience(out).await;
            scheduler::world_ms(fault.lasts).await;
            // It may have become the VIP owner and sole voter first, in which case it was not
            // removed.
            membership::until_dispensable(universe, target).await;
            membership::force_replace(universe, target).await;
        }
        Kind::MoveAndKillTarget => {
            universe.lose_power(target);
            scheduler::world_ms(fault.lasts).await;
            agent::start(universe, target, false);
        }
        // A late release also needs a failed handover.
        _ => cut(universe, &links(universe, target, true, true), fault.lasts).await,
    }
    watched.await.ok();
    universe.with(|s| (s.network.late_release, s.network.waits_for) = (Duration::ZERO, None));
}

async fn chosen(universe: &Universe, leader: usize, running: &Running) -> Option<(usize, NodeId)> {
    let driver = running.driver.clone();
    let asked = scheduler::spawn_on(leader, async move {
        driver
            .ask(|c: &Controller| c.successor(Urgency::Forced))
            .await
    });
    let id = within_patience(asked).await.flatten().flatten()?;
    let target = (1..=universe.size()).find(|n| universe.id_of(*n) == id)?;
    Some((target, id))
}

/// Checks that the VIP comes back, provided that a majority of the voters runs without the target.
/// The target counts as owner if it is reachable: it may have taken over in time, or have returned.
fn watch(
    universe: &Arc<Universe>,
    (leader, running): (usize, &Running),
    target: usize,
) -> tokio::task::JoinHandle<()> {
    let news = running.consensus.raft_status();
    let enough = matches!(news.voters.as_slice(), [set] if set.len() >= 3 && set.contains(&universe.id_of(target)));
    let voters = news.voters.first().cloned().unwrap_or_default();
    let universe = universe.clone();
    scheduler::spawn_on(WORLD, async move {
        for _ in 0..LETS_GO_WITHIN {
            if universe.owner() != Some(leader) {
                break;
            }
            scheduler::world_ms(1).await;
        }
        if universe.owner() == Some(leader) {
            return;
        }
        let within = AGAIN_WITHIN + universe.extra_failover_ms();
        for passed in 0..within {
            scheduler::world_ms(1).await;
            let others = (1..=universe.size()).filter(|n| *n != target);
            let can_vote =
                |n: &usize| universe.is_started(*n) && voters.contains(&universe.id_of(*n));
            if !enough || others.filter(can_vote).count() * 2 <= voters.len() {
                return;
            }
            let unheard = || {
                let links = links(&universe, target, true, true);
                universe.with(|s| links.iter().all(|l| s.network.cut.contains(l)))
            };
            if universe.owner().is_some_and(|h| h != target || !unheard()) {
                trace::note(&format!("the VIP is back after {passed} ms"));
                return universe.with(|s| s.counts.add("handovers whose target was lost"));
            }
        }
        universe.with(|s| {
            s.check(Err(format!(
                "handover: the VIP has no owner {within} ms after node-{target} failed during a handover from node-{leader}"
            )))
        });
    })
}
