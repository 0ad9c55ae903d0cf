//! Clients that no healthy server answers, and the quiet hours in which only they connect.

use super::devices::{Activity, Habit};
use super::session::Session;
use super::{Site, now, proxy, setup};
use crate::cluster::agent;
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::world_ms;
use crate::cluster::traffic::address_of;
use crate::controllers::rng::Rng;
use ha_core::routing::close::CloseReason;
use ha_core::state::command::Command;

/// Above the number of any device that a run reaches.
const FIRST_DEVICE: usize = 100_000;

/// How a stranger's request ends, and after how many milliseconds.
const KINDS: [(CloseReason, u64); 4] = [
    // Two devices with an old TLS version, which one server resets and another closes politely.
    (CloseReason::ServerAbort, 100),
    (CloseReason::Finished, 100),
    // A scanner, and a long poll that its client gives up.
    (CloseReason::ClientAbort, 3000),
    (CloseReason::ClientAbort, 25_000),
];

fn are_present(site: &Site) -> bool {
    site.setup.has_hang()
        && site.universe.planted == Planted::Nothing
        && setup::choose(site.setup.seed, 71, &[true, false])
}

pub(super) fn start(site: &Site) {
    for (kind, device) in KINDS
        .into_iter()
        .zip(FIRST_DEVICE..)
        .filter(|_| are_present(site))
    {
        site.spawn_routine(live(site.clone(), device, kind));
    }
}

async fn live(site: Site, device: usize, (reason, after): (CloseReason, u64)) {
    let habit = Habit::Visits;
    let activity = Activity { device, habit };
    let (port, backend) = site.setup.polled_port();
    let mut rng = Rng::new(site.setup.seed ^ device as u64);
    while !site.with(|m| m.have_strangers_left) {
        world_ms(rng.within(1000, 5000)).await;
        let session = proxy::open(&site, activity, port, backend).await;
        // Nothing is owed to a client that no server can serve.
        site.with(|m| m.waits.on_served(activity));
        if let Ok(session) = session {
            fail(session, reason, after).await;
        }
    }
}

async fn fail(mut session: Session, reason: CloseReason, after: u64) {
    let asked_at = now();
    world_ms(after).await;
    session.end_unanswered(reason, asked_at);
}

/// Lets only the strangers connect for a while. Every status is judged for false marks.
pub(super) async fn pass_quiet_hours(site: &Site) {
    if are_present(site) {
        site.with(|m| m.is_quiet = true);
        world_ms(150_000).await;
        site.with(|m| m.is_quiet = false);
        world_ms(10_000).await;
        site.count("quiet hours", 1);
    }
}

/// Sends the strangers away with their sticky sessions, which the check of a rebalancing does not count.
pub(super) async fn leave(site: &Site) {
    if !are_present(site) {
        return;
    }
    site.with(|m| m.have_strangers_left = true);
    world_ms(35_000).await;
    for device in (FIRST_DEVICE..).take(KINDS.len()) {
        if let Some((_, leader)) = site.universe.leader() {
            let client = address_of(device);
            let unbind = agent::stamped(&leader, Command::Unbind { client });
            // Its sticky session may have expired.
            leader.consensus.propose(unbind).await.ok();
        }
    }
}
