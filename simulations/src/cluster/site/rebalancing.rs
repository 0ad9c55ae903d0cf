//! After the site's events, the administrator rebalances while people use the printers.
//!
//! The checks use only what the devices see. Every profile gives its servers equal weights.

use super::devices::{Activity, Habit};
use super::{Site, TICK, now, proxy};
use crate::cluster::machine::Running;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::{self, WORLD, below, between, world_ms};
use crate::cluster::traffic::address_of;
use crate::cluster::{agent, trace};
use ha_core::control::controller::{Controller, Event, HandoverReason};
use ha_core::routing::spread::Spread;
use ha_core::state::command::Command;
use ha_core::state::rebalancing::{RebalanceEnd, RebalanceOrder};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const IDLE: u64 = 3000;
/// Within this time, a device that pauses at all has connected, and has been idle for long enough.
const CYCLE: u64 = 20_000;

#[derive(Default)]
pub(super) struct Observed {
    /// The server of each device, and when its last connection there was open.
    devices: BTreeMap<usize, (usize, u64)>,
}

fn never_pauses(device: usize) -> bool {
    device % 10 == 3
}

pub(super) async fn run(site: &Site) -> Option<()> {
    site.with(|m| std::mem::take(&mut m.routine))
        .iter()
        .for_each(|task| task.abort());
    // A new device may already be bound, although its first session has not begun.
    let waiting = site.with(|m| std::mem::take(&mut m.waits).devices());
    for device in &site.with(|m| m.affinity.devices()) | &waiting {
        scheduler::spawn_on(WORLD, live(site.clone(), device));
    }
    world_ms(2000).await;
    match start(site).await {
        Some(true) => {}
        Some(false) => return None,
        None => site.violate("rebalancing: the repaired cluster did not accept it".to_owned()),
    }
    if below(3) == 0 {
        world_ms(below(2 * IDLE)).await;
        let reason = HandoverReason::Operator("the plan".to_owned());
        site.universe
            .leader()?
            .1
            .driver
            .send(Event::MoveLeader { to: None, reason });
    }
    let end = || {
        site.universe
            .leader()?
            .1
            .consensus
            .facts()
            .rebalancings
            .values()
            .next()?
            .end
    };
    let deadline = now() + site.setup.warmup(0) + site.setup.aftermath() + 2 * CYCLE;
    while end().is_none() && now() < deadline {
        world_ms(1000).await;
    }
    let ended_at = now();
    while now() < ended_at + CYCLE
        && site.with(|m| {
            m.rebalancing
                .devices
                .values()
                .any(|(_, at)| *at < ended_at + IDLE)
        })
    {
        world_ms(1000).await;
    }
    check_spread(site, end());
    Some(())
}

/// Runs in each agent, so that `auto_rebalance` meets every event.
pub(super) fn spawn_rebalancer(site: Site, node: usize, running: Running) -> Option<()> {
    let open = Arc::new(move || match site.universe.planted {
        Planted::MovesConnected => Vec::new(),
        _ => site.with(|m| {
            m.sessions
                .open
                .values()
                .filter(|r| r.owner == node)
                .map(|r| address_of(r.device))
                .collect()
        }),
    });
    let rebalancer = running.node.upgrade()?.rebalancer.clone();
    scheduler::spawn_on(node, rebalancer.run(running.consensus, running.env, open));
    Some(())
}

/// Returns whether the profile can be rebalanced.
async fn start(site: &Site) -> Option<bool> {
    let (node, leader) = site.universe.leader()?;
    let starting = scheduler::spawn_on(node, async move {
        let (facts, wall) = (leader.consensus.facts(), leader.clock.expiry_time());
        let overlay = leader.driver.ask(Controller::overlay).await?;
        let spread =
            Spread::of_all(&facts, &overlay, &leader.consensus.sticky_sessions(), wall).pop();
        let Some(spread) = spread.filter(|s| s.refusal.is_none()) else {
            return Some(false);
        };
        trace::note(&format!(
            "rebalancing {:?}: {:?}",
            spread.clients,
            spread.plan()
        ));
        let order = RebalanceOrder {
            idle: Duration::from_millis(IDLE),
            servers: spread.servers_in_service(),
            closes_idle: false,
        };
        let mut stamped =
            agent::stamped(&leader, Command::Rebalance([(spread.table, order)].into()));
        stamped.at = wall;
        leader
            .consensus
            .propose(stamped)
            .await
            .ok()?
            .ok()
            .map(|_| true)
    });
    starting.await.ok()?
}

/// A user signs in and causes a few connections, and then the printer rests.
async fn live(site: Site, device: usize) {
    world_ms(below(1000)).await;
    loop {
        for _ in 0..below(3) {
            connect(&site, device, 0).await;
            world_ms(below(IDLE - 500)).await;
        }
        let (lasts, pause) = match never_pauses(device) {
            true => (CYCLE, 0),
            false => (below(2 * IDLE), between(IDLE + 1000, 2 * IDLE)),
        };
        // A second connection during the job shows a device that is split over two servers.
        tokio::join!(connect(&site, device, lasts), async {
            world_ms(below(lasts + 1)).await;
            connect(&site, device, 0).await;
        });
        world_ms(pause).await;
    }
}

async fn connect(site: &Site, device: usize, lasts: u64) {
    let ports = site.setup.ports();
    let (port, backend) = ports[below(ports.len() as u64) as usize];
    let fail = |what: &str| {
        site.violate(format!("rebalancing: a job of device {device} was {what}"));
    };
    let activity = Activity {
        device,
        habit: Habit::Prints,
    };
    let Ok(mut session) = proxy::open(site, activity, port, backend).await else {
        fail("refused");
        return world_ms(TICK).await;
    };
    let (node, until) = (session.route.node, now() + lasts);
    let note = || site.with(|m| m.rebalancing.devices.insert(device, (node, now())));
    if let Some((before, at)) = note().filter(|(before, _)| *before != node) {
        site.count("devices rebalanced", 1);
        // A server that is still warming up loses its devices anyway.
        if now() < at + IDLE && site.is_usable_since(before, at) {
            site.violate(format!(
                "rebalancing: device {device} moved from node-{before} after a pause of {} ms",
                now() - at
            ));
        }
    }
    while now() < until {
        world_ms(5 * TICK).await;
        if session.poll().is_some() {
            return fail("cut");
        }
        note();
    }
}

fn check_spread(site: &Site, end: Option<RebalanceEnd>) {
    let devices = site.with(|m| m.rebalancing.devices.clone());
    let on = |node| {
        devices
            .iter()
            .filter(move |(_, (at, _))| *at == node)
            .map(|(device, _)| *device)
    };
    let share = devices.len() as f64 / site.nodes().count() as f64;
    let counts = Vec::from_iter(site.nodes().map(|node| on(node).count()));
    site.count("runs with a rebalancing", 1);
    // A tenth of the devices is less than any share, so the others always suffice.
    if end != Some(RebalanceEnd::Complete) || counts.iter().any(|n| (*n as f64 - share).abs() > 1.0)
    {
        site.violate(format!(
            "rebalancing: it ended as {end:?}, and the servers have {counts:?} devices"
        ));
    }
}
