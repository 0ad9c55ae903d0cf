//! Devices that keep one connection: PCs that print through SMB, and a crowd of terminals that poll.
//! They take part in a patch night, whose wait for jobs they could prolong or escape.

use super::Site;
use super::calendar::SiteEvent;
use super::devices::{Activity, Habit, is_resident};
use super::proxy::Route;

/// With this many terminals, one of them is polling at every moment.
const TERMINALS: usize = 18;
const POLL_EVERY: u64 = 30_000;
const POLL_LASTS: u64 = 2500;
/// The pause outlasts the time for which a job makes its connection busy.
const PRINTS_EVERY: u64 = 53_000;
const PRINT_LASTS: u64 = 4000;

fn takes_part(site: &Site) -> bool {
    let is_night = matches!(
        site.setup.event,
        SiteEvent::PatchNight | SiteEvent::PatchNightWithSecondReboot
    );
    is_night && site.setup.second_event.is_none()
}

pub(super) fn terminals(site: &Site) -> usize {
    if takes_part(site) { TERMINALS } else { 0 }
}

pub(super) fn is_terminal(site: &Site, activity: Activity) -> bool {
    activity.habit == Habit::Holds && !is_resident(site, activity.device)
}

/// What a device does at the time `at`. Only one that holds its connection changes its habit.
pub(super) fn habit_at(site: &Site, activity: Activity, at: u64) -> Habit {
    if activity.habit != Habit::Holds || !takes_part(site) {
        return activity.habit;
    }
    let (habit, every, lasts) = if is_resident(site, activity.device) {
        (Habit::Prints, PRINTS_EVERY, PRINT_LASTS)
    } else {
        (Habit::StaysConnected, POLL_EVERY, POLL_LASTS)
    };
    let offset = activity.device as u64 * every / TERMINALS as u64;
    if (at + offset) % every < lasts {
        habit
    } else {
        Habit::Holds
    }
}

/// A PC could begin a job on a connection that an emptied machine has kept.
pub(super) fn check_closed(site: &Site, node: usize, began_at: u64) {
    let routes = site.with(|m| Vec::from_iter(m.sessions.open.values().copied()));
    let is_kept = |route: &&Route| {
        route.node == node && route.habit == Habit::Holds && is_resident(site, route.device)
    };
    for kept in routes.iter().filter(is_kept) {
        let has_other_server = routes.iter().any(|other| {
            other.backend == kept.backend && other.node != node && other.opened_at > began_at
        });
        if has_other_server {
            let device = kept.device;
            site.violate(format!(
                "job: device {device} keeps its connection to the emptied node-{node}"
            ));
        }
    }
}
