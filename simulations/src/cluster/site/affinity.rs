//! Checks the server of each session: a device stays on a usable one, and avoids one that warms up.

use super::calendar::SiteEvent;
use super::devices::Habit;
use super::excuses::{self, Excuse};
use super::machines::Trouble;
use super::proxy::Route;
use super::{Site, TICK, judge, now};
use crate::cluster::trace;
use std::collections::{BTreeMap, BTreeSet};

/// The time that an agent has to see a restart and to report it.
pub(super) const SEEN_WITHIN: u64 = 2000;
/// An order reaches a former owner with the reply to its second list from now.
const ORDERED_WITHIN: u64 = 600;
/// A connection of small requests may be a small job for 10 s, and is reviewed once a second.
const POLLER_SHOWS_WITHIN: u64 = 11_000 + 2 * TICK;

#[derive(Default)]
pub(super) struct Affinity {
    /// The latest session of each device in each backend.
    last: BTreeMap<(usize, usize), Route>,
    /// How each device last left each node.
    departures: BTreeMap<(usize, usize), Departure>,
    /// The devices whose present sticky session began with a full disk, or in the rest of a lease
    /// without quorum, while another node could not take a copy.
    unstored: BTreeSet<usize>,
    /// The session behind the newest sticky session in the log.
    last_stored: Option<Route>,
    /// The session with which a survivor gave each device its server.
    bound_by_survivor: BTreeMap<usize, Route>,
    /// The same, if the device's next server came from an owner that could not reach that survivor.
    unmerged: BTreeMap<usize, Route>,
}

/// The first session that led a device elsewhere. Its other backends show the move only later.
#[derive(Clone, Copy)]
struct Departure {
    backend: usize,
    excuse: Option<Excuse>,
}

impl Affinity {
    /// All devices that have had a session.
    pub fn devices(&self) -> BTreeSet<usize> {
        self.last.keys().map(|(device, _)| *device).collect()
    }

    pub fn has_device_since(&self, node: usize, since: u64) -> bool {
        self.last
            .values()
            .any(|route| route.node == node && route.opened_at >= since)
    }

    /// A trial that gets its reply moves the device from a usable server.
    pub fn on_trial_passed(&mut self, route: Route) {
        self.last.insert((route.device, route.backend), route);
    }

    fn latest(&self, device: usize) -> Option<Route> {
        let routes = self.last.range((device, 0)..(device + 1, 0));
        routes
            .map(|(_, route)| *route)
            .max_by_key(|route| route.opened_at)
    }

    fn departure(&self, from: Route) -> Option<Departure> {
        self.departures.get(&(from.device, from.node)).copied()
    }
}

pub(super) fn on_session(site: &Site, route: Route, accepted_at: u64) {
    site.count("sessions", 1);
    // The backends of a profile share one stick table.
    let latest = site.with(|m| m.affinity.latest(route.device));
    // A frozen owner accepted this connection before the device's latest, so it is no move.
    if let Some(latest) = latest.filter(|l| l.owner != route.owner && l.opened_at > accepted_at) {
        // Or two owners have chosen at the same moment, and that on a full disk cannot ask the log.
        let is_concurrent = latest.node != route.node && now() < latest.opened_at + TICK;
        if is_concurrent && site.machine(latest.owner, |m| m.has(Trouble::FullDisk)) {
            site.with(|m| m.affinity.unstored.insert(route.device));
        }
        return;
    }
    let is_new = latest.is_none_or(|latest| latest.node != route.node);
    let mut is_move_lost = false;
    if let Some(left) = latest.filter(|_| is_new) {
        let departure = Departure {
            backend: route.backend,
            excuse: excuse_for_move(site, route),
        };
        let returns = site.with(|m| m.affinity.departure(route).is_some());
        is_move_lost = returns && departure.excuse == Some(excuses::UNSTORED_MOVE);
        site.with(|m| {
            m.affinity
                .departures
                .insert((left.device, left.node), departure)
        });
        site.with(|m| m.affinity.unstored.remove(&route.device));
        site.with(|m| m.affinity.unmerged.remove(&route.device));
    }
    if is_new {
        let owner = site.universe.running(route.owner);
        if owner.is_some_and(|running| running.is_survivor()) {
            site.with(|m| m.affinity.bound_by_survivor.insert(route.device, route));
        } else {
            let earlier = site.with(|m| m.affinity.bound_by_survivor.remove(&route.device));
            if let Some(earlier) = earlier.filter(|r| !site.reaches(route.owner, r.owner)) {
                site.with(|m| m.affinity.unmerged.insert(route.device, earlier));
            }
            if judge::has_quorum(site) {
                site.with(|m| m.affinity.last_stored = Some(route));
            } else if !is_copied(site, route.owner) {
                site.with(|m| m.affinity.unstored.insert(route.device));
            }
        }
    }
    let before = site.with(|m| m.affinity.last.insert((route.device, route.backend), route));
    if let Some(before) = before.filter(|before| before.node != route.node) {
        check_move(site, before, route.node);
    }
    let expires_soon = site.setup.expire(route.backend) <= 120_000;
    let is_disk_full = site.with(|m| m.judge.disk_full_at >= Some(now() - SEEN_WITHIN))
        || site.machine(route.owner, |m| m.has(Trouble::FullDisk));
    if (is_new || expires_soon) && is_disk_full && !is_copied(site, route.owner) {
        site.with(|m| m.affinity.unstored.insert(route.device));
    }
    if site.setup.warmup(route.backend) > 0 {
        check_warm_up(site, route, is_new, is_move_lost);
    }
}

/// Whether every other agent gets the sticky sessions that `owner` cannot store.
fn is_copied(site: &Site, owner: usize) -> bool {
    let mut others = site.nodes().filter(|node| *node != owner);
    others.all(|node| site.universe.is_started(node) && site.reaches(owner, node))
}

fn excuse_for_move(site: &Site, to: Route) -> Option<Excuse> {
    // A former owner that cannot write its log does not learn the new owner's sticky sessions.
    let last = site.with(|m| m.affinity.last.get(&(to.device, to.backend)).copied());
    let is_uninformed = last
        .is_some_and(|last| last.owner != to.owner && site.universe.owner() == Some(last.owner))
        && site.machine(to.owner, |m| m.has(Trouble::FullDisk));
    if site.is_recent(site.with(|m| m.judge.clock_trusted_at)) {
        Some(excuses::CLOCK_AFTER_BOOT)
    } else if is_uninformed || site.with(|m| m.affinity.unstored.contains(&to.device)) {
        Some(excuses::UNSTORED_MOVE)
    } else if was_lost_with_survivor(site, to.device) || is_unknown_to_survivor(site, to) {
        Some(excuses::SURVIVOR_RESTART)
    } else if was_merged_late(site, to) {
        Some(excuses::LATE_MERGE)
    } else {
        site.was_cut_off_owner(to.node)
            .then_some(excuses::OWNER_CUT_OFF)
    }
}

/// Whether the device returns to the choice of a survivor that has just been reconnected.
fn was_merged_late(site: &Site, to: Route) -> bool {
    let unmerged = site.with(|m| m.affinity.unmerged.get(&to.device).copied());
    unmerged.is_some_and(|chosen| {
        let returned_at = site.machine(chosen.owner, |m| m.recovered_at);
        chosen.node == to.node
            && site.reaches(to.owner, chosen.owner)
            && site.is_recent(returned_at)
    })
}

fn was_lost_with_survivor(site: &Site, device: usize) -> bool {
    site.with(|m| {
        let route = m.affinity.bound_by_survivor.get(&device);
        route.is_some_and(|r| m.machines[r.owner].ended_as_survivor_at >= Some(r.opened_at))
    })
}

/// The commit of a log entry reaches the disk only with the next entry.
fn is_unknown_to_survivor(site: &Site, to: Route) -> bool {
    let owner = site.universe.running(to.owner);
    let booted_at = site.machine(to.owner, |m| m.booted_at);
    let last = site.with(|m| m.affinity.last_stored);
    owner.is_some_and(|running| running.is_survivor())
        && last.is_some_and(|last| last.device == to.device && last.opened_at < booted_at)
}

fn check_move(site: &Site, from: Route, to: usize) {
    let what = format!(
        "device {} moved from node-{} to node-{to}",
        from.device, from.node
    );
    trace::note(&what);
    site.count(site.report().moved, 1);
    // `check_splits` notices an expiry under an open connection.
    let has_expired = now() - from.opened_at >= site.setup.expire(from.backend);
    // A session in another backend of the table may have moved the device long ago.
    let since = if site.setup.config.backends.len() > 1 {
        from.opened_at
    } else {
        now()
    };
    // A short freeze fails no check, so only a device that connects during it has a reason to move.
    let was_idle = site.setup.second_event.is_none()
        && site.setup.event == SiteEvent::Backup
        && site.machine(from.node, |m| {
            m.can_serve() && m.recovered_at < Some(since - SEEN_WITHIN)
        });
    // A repaired server is avoided until its next trial.
    let has_hung = site.machine(from.node, |m| {
        m.has_hung_since(now().saturating_sub(super::hangs::RETURNS_WITHIN))
    });
    if has_expired || has_hung || !(was_idle || site.is_usable_since(from.node, since)) {
        return;
    }
    site.violate_unless(
        site.with(|m| m.affinity.departure(from)?.excuse),
        format!("affinity: {what}, although its server was usable"),
    );
}

/// Only a job may stay behind when its device moves.
pub(super) fn check_splits(site: &Site) {
    let splits = site.with(|m| {
        let split = |open: &Route| {
            let last = m.affinity.last.get(&(open.device, open.backend))?;
            let departure = m.affinity.departure(*open)?;
            let is_carried = open.owner != last.owner;
            let mut ordered_at = last.opened_at;
            if is_carried {
                // A silent former owner sends no list.
                let returned_at = m.machines[open.owner].recovered_at.unwrap_or(0);
                // An owner can fail before its order has left, and the next one repeats it.
                ordered_at = ordered_at.max(returned_at).max(m.waits.moved_at()) + ORDERED_WITHIN;
            }
            // A session notices its reset at its next tick.
            let is_split = last.node != open.node && now() > ordered_at + 2 * TICK;
            let machine = &m.machines[open.node];
            let is_in_use = machine.is_connected()
                && (!is_carried || m.machines[open.owner].is_connected())
                // A client that leaves a hung server keeps its sessions there.
                && !machine.has_hung_since(open.opened_at)
                && !machine.has(Trouble::TakenOut)
                && !machine.has(Trouble::Restarting);
            let is_job = open.habit.is_job()
                || open.habit.is_light_job()
                || (open.habit != Habit::Holds && now() < open.opened_at + POLLER_SHOWS_WITHIN);
            (is_split && is_in_use && !is_job).then_some((*open, last.node, departure))
        };
        Vec::from_iter(m.sessions.open.values().filter_map(split))
    });
    for (open, other, departure) in splits {
        let is_kept = departure.backend != open.backend;
        site.violate_unless(
            departure.excuse.or(is_kept.then_some(excuses::SPLIT_KEPT)),
            format!(
                "affinity: device {} uses node-{} and node-{other}",
                open.device, open.node
            ),
        );
    }
}

/// `is_move_lost`: the device returns to an earlier server, because no log has its last move.
fn check_warm_up(site: &Site, route: Route, is_new: bool, is_move_lost: bool) {
    let Some(restarted_at) = site.machine(route.node, |m| m.restarted_at) else {
        return;
    };
    let age = now() - restarted_at;
    let warms = (SEEN_WITHIN..site.setup.warmup(route.backend) - SEEN_WITHIN).contains(&age);
    let could_report = site.machine(route.node, |m| m.recovered_at < Some(now() - SEEN_WITHIN));
    // A server that was once the only one keeps its devices.
    let since = if is_new { now() } else { restarted_at };
    let has_choice = site.nodes().any(|other| site.is_usable_since(other, since));
    if !(warms && could_report && has_choice) {
        return;
    }
    let just_now = Some(now() - SEEN_WITHIN);
    // The judge notices a new survivor only at its next tick.
    let owner = site.universe.running(route.owner);
    let is_survivor = owner.is_some_and(|running| running.is_survivor());
    let is_unheard = site.with(|m| {
        let had_survivor = is_survivor || m.judge.survivor_at >= just_now;
        let is_beside_survivor = route.owner != route.node && had_survivor;
        is_beside_survivor || m.machines[route.node].agent_down_at >= just_now
    });
    // Without a report, a reboot looks like a freeze, after which a server keeps its devices.
    if is_unheard && !is_new {
        return;
    }
    let lost_move = (is_unheard && is_move_lost).then_some(excuses::UNSTORED_MOVE);
    site.violate_unless(
        excuse_for_warm_up(site, route, since).or(lost_move),
        format!(
            "warm-up: device {} reached node-{} {age} ms after its restart",
            route.device, route.node
        ),
    );
}

/// `since` is the earliest time at which the device can have got the restarted server.
fn excuse_for_warm_up(site: &Site, route: Route, since: u64) -> Option<Excuse> {
    site.machine(route.node, |machine| {
        let was_cut_off = machine
            .cut_off_owner_at
            .is_some_and(|at| since <= at + site.setup.aftermath());
        if was_cut_off {
            return Some(excuses::OWNER_CUT_OFF);
        }
        // The VIP owner has seen the silence before a boot, so it needs no agent for that.
        let has_booted =
            machine.booted_at > 0 && machine.restarted_at <= Some(machine.booted_at + 10_000);
        let is_unwatched =
            machine.restarted_without_agent && machine.agent_down_at >= Some(now() - SEEN_WITHIN);
        (is_unwatched && !has_booted && !machine.was_seen_stopped)
            .then_some(excuses::UNSEEN_RESTART)
    })
}
