//! Printers and PCs. Each has some habits, and repeats a connection that has failed.

use super::proxy::{self, Session};
use super::{Site, TICK, judge, now};
use crate::cluster::scheduler::{below, between, world_ms};

/// Round robin gives each of three servers one device of each kind.
const DEVICES: usize = 9;
/// How long a device waits for data on an open connection.
const PATIENCE: u64 = 15_000;
const RETRY_AFTER: u64 = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Habit {
    Polls,
    StaysConnected,
    Prints,
    /// A new device, which connects once.
    Visits,
}

/// A device and one of its habits, which uses one connection at a time.
pub(super) type Activity = (usize, Habit);

pub(super) fn start(site: &Site) {
    let visited = site.clone();
    site.spawn_routine(async move {
        for device in DEVICES.. {
            world_ms(between(5000, 15_000)).await;
            visited.spawn_routine(live(visited.clone(), (device, Habit::Visits)));
        }
    });
    for device in 0..DEVICES {
        let habits: &[Habit] = match device / 3 {
            0 => &[Habit::Polls],
            1 => &[Habit::Polls, Habit::StaysConnected],
            _ => &[Habit::Prints],
        };
        for habit in habits {
            site.spawn_routine(live(site.clone(), (device, *habit)));
        }
    }
}

async fn live(site: Site, activity @ (device, habit): Activity) {
    let ports = site.setup.ports();
    world_ms((device % DEVICES) as u64 * TICK).await;
    loop {
        let (port, backend) = ports[below(ports.len() as u64) as usize];
        let (lasts, pause) = match habit {
            Habit::Polls | Habit::Visits => (0, between(500, 1500)),
            Habit::StaysConnected => (u64::MAX, 0),
            Habit::Prints => (between(1000, 6000), between(5000, 25_000)),
        };
        loop {
            site.with(|m| m.judge.on_waiting(activity));
            if let Some(session) = proxy::open(&site, device, port, backend).await
                && transfer(&site, activity, &session, lasts).await
            {
                break;
            }
            site.with(|m| m.judge.on_failure());
            world_ms(RETRY_AFTER).await;
        }
        if habit == Habit::Visits {
            return;
        }
        world_ms(pause).await;
    }
}

/// Returns whether the application has answered for `lasts` milliseconds in total.
async fn transfer(site: &Site, activity: Activity, session: &Session, lasts: u64) -> bool {
    if !judge::on_session(site, activity, session.route) {
        return false;
    }
    let (mut done, mut answered_at) = (0, now());
    while !session.is_reset() && now() < answered_at + PATIENCE {
        if session.carries_data() {
            site.with(|m| m.judge.on_served(activity));
            if done >= lasts {
                return true;
            }
            (done, answered_at) = (done + TICK, now());
        } else {
            site.with(|m| m.judge.on_waiting(activity));
        }
        world_ms(TICK).await;
    }
    if session.is_purged() {
        judge::on_purge(site, session.route);
    }
    site.count(site.report().cut, (done > 0).into());
    false
}
