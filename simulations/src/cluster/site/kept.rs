//! Devices that keep one connection: PCs that print through SMB, and a crowd of terminals that poll.
//! They take part in a patch night, whose wait for jobs they could prolong or escape.

use super::Site;
use super::calendar::SiteEvent;
use super::devices::{Activity, Habit};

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

/// What a device does at the time `at`. Only one that holds its connection changes its habit.
pub(super) fn habit_at(site: &Site, activity: Activity, is_resident: bool, at: u64) -> Habit {
    if activity.habit != Habit::Holds || !takes_part(site) {
        return activity.habit;
    }
    let (habit, every, lasts) = if is_resident {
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
