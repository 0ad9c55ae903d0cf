//! Checks availability, affinity, warm-up and truth. The judge knows the true state of the machines
//! and the devices. From the cluster it takes only the voters and the presence of a survivor.

use super::calendar::{PAIRS, Report, SiteEvent};
use super::devices::Activity;
use super::machines::{Machine, Trouble};
use super::proxy::Route;
use super::{Site, TICK, now};
use crate::cluster::scheduler::{wall_behind, world_ms};
use crate::cluster::trace;
use ha_core::model::OnDown;
use std::collections::{BTreeMap, BTreeSet};

// docs/dev/testing.md explains each exception. A sweep counts the runs in which it occurred.
const COLD_SERVER: &str = "exception: runs with a device that stays on a warming server";
const SPLIT_KEPT: &str = "exception: runs with a session that outlasts its device's move";
const CLOCK_AFTER_BOOT: &str = "exception: runs with a clock step soon after a boot";
const OWNER_CUT_OFF: &str = "exception: runs in which a cut-off only voter moves devices";
const UNSTORED_MOVE: &str =
    "exception: runs in which a full disk loses a sticky session or a warm-up";
pub const EXCEPTIONS: [&str; 5] = [
    COLD_SERVER,
    SPLIT_KEPT,
    CLOCK_AFTER_BOOT,
    OWNER_CUT_OFF,
    UNSTORED_MOVE,
];

/// A wait of this length counts as downtime.
const NOTICED_AFTER: u64 = 1000;
/// The time that an agent has to see a restart and to report it.
const SEEN_WITHIN: u64 = 2000;

#[derive(Default)]
pub(super) struct Judge {
    /// Since when each activity has been waiting for service.
    waiting: BTreeMap<Activity, u64>,
    /// The activities whose last session reached an application that was not ready.
    at_cold_server: BTreeSet<Activity>,
    /// The latest session of each device in each backend.
    last: BTreeMap<(usize, usize), Route>,
    /// When each device got its server in the first backend.
    assigned_at: BTreeMap<usize, u64>,
    /// The latest new fault, or moment at which no device could have been served.
    excused_at: u64,
    faulted_at: u64,
    failed_at: Option<u64>,
    quorum_lost_at: Option<u64>,
    /// When a full disk last kept the VIP owner or the quorum from writing.
    disk_full_at: Option<u64>,
    /// When the clock of a machine that had just booted and owned the VIP was last wrong.
    clock_trusted_at: Option<u64>,
    /// The devices whose sticky session had to be stored while a disk was full.
    unstored: BTreeSet<usize>,
    /// When an only voter last owned the VIP, and checked the servers, from behind a dead port.
    owner_cut_off_at: Option<u64>,
    cut_off_owner: Option<usize>,
    /// The devices that it took and still has. A second backend of their stick table shows that move
    /// only later.
    taken: BTreeSet<usize>,
    /// How many statuses in a row were OK although devices had failed beyond the bound.
    wrong_statuses: u64,
    voters: Vec<Vec<usize>>,
    exceptions: BTreeSet<&'static str>,
}

impl Judge {
    /// A fault restarts the bound, unless it leaves clients alone.
    pub fn on_fault(&mut self, trouble: Trouble) {
        if !matches!(trouble, Trouble::TakenOut | Trouble::FullDisk) {
            (self.excused_at, self.faulted_at) = (now(), now());
        }
    }

    pub fn on_waiting(&mut self, activity: Activity) {
        self.waiting.entry(activity).or_insert(now());
    }

    pub fn on_served(&mut self, activity: Activity) {
        self.waiting.remove(&activity);
    }

    /// Forgets the waiting devices, and returns all that have had a session.
    pub fn dismiss_devices(&mut self) -> BTreeSet<usize> {
        self.waiting.clear();
        self.last.keys().map(|(device, _)| *device).collect()
    }

    pub fn on_failure(&mut self) {
        self.failed_at = Some(now());
    }

    fn waiting_longer_than(&self, limit: u64) -> impl Iterator<Item = Activity> {
        let is_late = move |since: u64| now() > since.max(self.excused_at) + limit;
        self.waiting
            .iter()
            .filter(move |(_, since)| is_late(**since))
            .map(|(activity, _)| *activity)
    }
}

impl Site {
    pub(super) fn report(&self) -> Report {
        self.setup
            .second_event
            .map_or(self.setup.event.report(), |_| PAIRS)
    }

    pub(super) fn count(&self, what: &'static str, more: u64) {
        self.universe.with(|s| s.counts.add_many(what, more));
    }

    pub(super) fn violate(&self, what: String) {
        self.universe
            .with(|s| s.check(Err(format!("{what} ({})", self.setup))));
    }

    /// A device has reached a server that it should not have.
    fn misroute(&self, device: usize, what: String) {
        if self.is_recent(self.with(|m| m.judge.clock_trusted_at)) {
            self.except(CLOCK_AFTER_BOOT, &what);
        } else if self.with(|m| m.judge.unstored.contains(&device)) {
            self.except(UNSTORED_MOVE, &what);
        } else if self.is_recent(self.with(|m| m.judge.owner_cut_off_at)) {
            self.except(OWNER_CUT_OFF, &what);
        } else {
            self.violate(what);
        }
    }

    fn except(&self, exception: &'static str, what: &str) {
        if self.with(|m| m.judge.exceptions.insert(exception)) {
            trace::note(&format!("{exception}: {what}"));
            self.count(exception, 1);
        }
    }

    fn machine<T>(&self, node: usize, look: impl FnOnce(&Machine) -> T) -> T {
        self.with(|m| look(&m.machines[node]))
    }

    pub(super) fn is_recent(&self, at: Option<u64>) -> bool {
        at.is_some_and(|at| now() <= at + self.setup.bound())
    }

    /// Whether a server has been usable ever since `since`, even by slow checks and a whole warm-up.
    pub(super) fn is_usable_since(&self, node: usize, since: u64) -> bool {
        let is_over =
            |at: Option<u64>, lasts| at.is_none_or(|at| at + lasts + self.setup.bound() < since);
        self.machine(node, |m| {
            m.can_serve()
                && is_over(m.recovered_at, 0)
                && is_over(m.restarted_at.max(m.returned_at), self.setup.warmup(0))
        })
    }
}

pub(super) async fn watch(site: Site) {
    loop {
        let has_quorum = has_quorum(&site);
        let could_serve = (has_quorum || site.setup.has_survivors())
            && site
                .nodes()
                .any(|node| site.machine(node, Machine::can_serve));
        let owner = site.universe.owner();
        let is_down = site.with(|m| {
            let note = |at: &mut Option<u64>, holds: bool| *at = holds.then(now).or(*at);
            note(
                &mut m.judge.disk_full_at,
                site.nodes().any(|node| {
                    m.machines[node].has(Trouble::FullDisk) && (owner == Some(node) || !has_quorum)
                }),
            );
            note(
                &mut m.judge.clock_trusted_at,
                owner.is_some_and(|node| wall_behind(node) != 0 && m.machines[node].booted_at > 0),
            );
            if owner.is_some_and(|owner| {
                m.judge.voters == [[owner]] && m.machines[owner].has(Trouble::Unplugged)
            }) {
                (m.judge.owner_cut_off_at, m.judge.cut_off_owner) = (Some(now()), owner);
            }
            if !has_quorum {
                m.judge.quorum_lost_at = Some(now());
            }
            if !could_serve {
                m.judge.excused_at = now();
            }
            let is_down = m
                .judge
                .waiting
                .values()
                .any(|since| now() > since + NOTICED_AFTER);
            if is_down {
                m.judge.on_failure();
            }
            is_down
        });
        site.count(
            site.report().downtime,
            TICK * u64::from(is_down && could_serve),
        );
        let is_usable = |node| site.machine(node, Machine::can_serve);
        site.count(
            site.report().total_downtime,
            TICK * u64::from(is_down && site.nodes().any(is_usable)),
        );
        check_availability(&site);
        check_splits(&site);
        world_ms(TICK).await;
    }
}

fn has_quorum(site: &Site) -> bool {
    if let Some((_, leader)) = site.universe.leader() {
        let numbers = |set: &BTreeSet<_>| {
            site.nodes()
                .filter(|n| set.contains(&site.universe.id_of(*n)))
                .collect()
        };
        let voters = leader
            .consensus
            .raft_status()
            .voters
            .iter()
            .map(numbers)
            .collect();
        site.with(|m| m.judge.voters = voters);
    }
    site.with(|m| {
        let can_vote = |node: &&usize| {
            let machine = &m.machines[**node];
            machine.is_connected() && !machine.has(Trouble::FullDisk)
        };
        m.judge
            .voters
            .iter()
            .all(|set| 2 * set.iter().filter(can_vote).count() > set.len())
    })
}

fn check_availability(site: &Site) {
    let bound = site.setup.bound();
    for activity in site.with(|m| Vec::from_iter(m.judge.waiting_longer_than(bound))) {
        let what = format!("availability: device {activity:?} has not been served for {bound} ms");
        // `check_warm_up` has judged whether the device may be there.
        if site.with(|m| m.judge.at_cold_server.remove(&activity)) {
            site.with(|m| m.judge.waiting.insert(activity, now()));
            site.except(COLD_SERVER, &what);
        } else {
            site.violate(what);
        }
    }
}

fn check_splits(site: &Site) {
    for open in site.with(|m| Vec::from_iter(m.sessions.open.values().copied())) {
        let Some(last) = site.with(|m| m.judge.last.get(&(open.device, open.backend)).copied())
        else {
            continue;
        };
        // A session notices its reset at its next tick.
        let is_split = last.node != open.node && now() > last.opened_at + 2 * TICK;
        let is_in_use = |m: &Machine| m.is_connected() && !m.has(Trouble::TakenOut);
        if !is_split || !site.machine(open.node, is_in_use) {
            continue;
        }
        let what = format!(
            "affinity: device {} uses node-{} and node-{}",
            open.device, open.node, last.node
        );
        let backends = &site.setup.config.backends;
        let has_partial_fault = [Some(site.setup.event), site.setup.second_event]
            .contains(&Some(SiteEvent::ServiceRestart));
        // After a restart, a backend without a warm-up is usable before the first one.
        let warms_until = site
            .machine(open.node, |m| m.restarted_at)
            .map(|at| at + site.setup.warmup(0) + site.setup.bound());
        let is_partly_warm = site.setup.warmup(open.backend) < site.setup.warmup(0)
            && site.with(|m| {
                (m.machines[open.node].restarted_at..warms_until)
                    .contains(&m.judge.assigned_at.get(&open.device).copied())
            });
        if backends[open.backend].on_down != OnDown::Purge
            || is_partly_warm
            || (backends.len() > 1 && has_partial_fault)
        {
            site.except(SPLIT_KEPT, &what);
        } else {
            site.misroute(open.device, what);
        }
    }
}

/// Checks the server of a new session, and returns whether its application is ready.
pub(super) fn on_session(site: &Site, activity: Activity, route: Route) -> bool {
    site.count("sessions", 1);
    let before = site.with(|m| m.judge.last.insert((route.device, route.backend), route));
    if let Some(before) = before.filter(|before| before.node != route.node) {
        check_move(site, before, route.node);
    }
    let is_new = before.is_none_or(|before| before.node != route.node);
    if is_new && route.backend == 0 {
        site.with(|m| m.judge.assigned_at.insert(route.device, now()));
    }
    if site.with(|m| m.judge.cut_off_owner) != Some(route.node) {
        site.with(|m| m.judge.taken.remove(&route.device));
    } else if is_new && site.is_recent(site.with(|m| m.judge.owner_cut_off_at)) {
        site.with(|m| m.judge.taken.insert(route.device));
    }
    let persistence = site.setup.config.backends[route.backend]
        .persistence
        .as_ref();
    let expires_soon = persistence.is_some_and(|p| p.expire.as_secs() <= 120);
    if (is_new || expires_soon) && site.is_recent(site.with(|m| m.judge.disk_full_at)) {
        site.with(|m| m.judge.unstored.insert(route.device));
    }
    if site.setup.warmup(route.backend) == 0 {
        return true;
    }
    // A device's first session in a backend follows the entry that it has in a shared stick table.
    let follows_entry = before.is_none()
        && site.with(|m| {
            m.judge.last.values().any(|other| {
                let shared = site.setup.config.backends[other.backend]
                    .persistence
                    .as_ref()
                    .zip(persistence);
                (other.device, other.node) == (route.device, route.node)
                    && other.backend != route.backend
                    && shared.is_some_and(|(a, b)| a.table == b.table)
            })
        });
    check_warm_up(site, route, is_new && !follows_entry);
    site.with(|m| {
        let is_cold = m.machines[route.node].is_cold();
        match is_cold {
            true => m.judge.at_cold_server.insert(activity),
            false => m.judge.at_cold_server.remove(&activity),
        };
        !is_cold
    })
}

fn check_move(site: &Site, from: Route, to: usize) {
    let what = format!(
        "device {} moved from node-{} to node-{to}",
        from.device, from.node
    );
    trace::note(&what);
    site.count(site.report().moved, 1);
    let backends = &site.setup.config.backends;
    let expire = backends[from.backend]
        .persistence
        .as_ref()
        .map(|p| p.expire.as_millis());
    let has_expired = Some(u128::from(now() - from.opened_at)) >= expire;
    // A session in another backend of the table may have moved the device long ago.
    let since = if backends.len() > 1 {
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
    if has_expired || !(was_idle || site.is_usable_since(from.node, since)) {
        return;
    }
    if site.with(|m| m.judge.cut_off_owner == Some(to) && m.judge.taken.contains(&from.device)) {
        site.except(OWNER_CUT_OFF, &what);
    } else {
        site.misroute(
            from.device,
            format!("affinity: {what}, although its server was usable"),
        );
    }
}

/// A machine whose only trouble is a brief one keeps its sessions.
pub(super) fn on_purge(site: &Site, route: Route) {
    if site.setup.second_event.is_none() && site.machine(route.node, |m| m.brief_troubles > 0) {
        site.violate(format!(
            "affinity: a brief fault of node-{} has cost device {} a session",
            route.node, route.device
        ));
    }
}

fn check_warm_up(site: &Site, route: Route, is_new: bool) {
    let Some(restarted_at) = site.machine(route.node, |m| m.restarted_at) else {
        return;
    };
    let warms = (SEEN_WITHIN..site.setup.warmup(route.backend) - SEEN_WITHIN)
        .contains(&(now() - restarted_at));
    let has_reported = site.machine(route.node, |m| m.recovered_at < Some(now() - SEEN_WITHIN));
    // A server that was once the only one keeps its devices.
    let since = if is_new { now() } else { restarted_at };
    if warms && has_reported && site.nodes().any(|other| site.is_usable_since(other, since)) {
        let what = format!(
            "warm-up: device {} reached node-{} {} ms after its restart",
            route.device,
            route.node,
            now() - restarted_at
        );
        let was_cut_off = |j: &Judge| {
            j.cut_off_owner == Some(route.node) && j.owner_cut_off_at >= Some(restarted_at)
        };
        if !is_new && site.with(|m| was_cut_off(&m.judge)) {
            site.except(OWNER_CUT_OFF, &what);
        } else if site.machine(route.node, |m| {
            m.restarted_on_full_disk && !m.has(Trouble::FullDisk)
        }) {
            site.except(UNSTORED_MOVE, &what);
        } else {
            site.misroute(route.device, what);
        }
    }
}

pub(super) fn on_status_ok(site: &Site, leader: usize) {
    let faulted_at = site.with(|m| m.judge.faulted_at);
    let is_late = |since: &u64| now() > faulted_at.max(*since) + site.setup.bound();
    let longest = site.with(|m| m.judge.waiting.values().copied().min());
    // After a repair, devices need a moment to retry, and a new leader to find silent nodes.
    let tolerated = match site.is_recent(site.with(|m| m.judge.quorum_lost_at)) {
        true => 2 + (site.universe.failover_timeout * 2).as_secs(),
        false => 2,
    };
    let is_lasting = site.with(|m| {
        let is_wrong = longest.as_ref().is_some_and(is_late) && m.machines[leader].is_connected();
        m.judge.wrong_statuses = if is_wrong {
            m.judge.wrong_statuses + 1
        } else {
            0
        };
        m.judge.wrong_statuses > tolerated
    });
    if is_lasting {
        site.violate(format!(
            "truth: the status of node-{leader} is OK while devices fail"
        ));
    }
}

pub(super) fn on_outage_alert(site: &Site, alert: &str) {
    let (has_begun, cause) = site.with(|m| {
        (
            !m.judge.last.is_empty(),
            m.judge.failed_at.max(m.judge.quorum_lost_at),
        )
    });
    if has_begun && !site.is_recent(cause) {
        site.violate(format!(
            "truth: no device failed, but the cluster alerts: {alert}"
        ));
    }
}

/// A node that is cut off has really lost its quorum, but that is no news during its maintenance.
pub(super) fn on_quorum_alert(site: &Site, node: usize) {
    let is_cut_off = site.machine(node, |m| {
        let is_patched =
            m.has(Trouble::TakenOut) && m.booted_at > 0 && site.setup.second_event.is_none();
        !is_patched
            && (!m.is_connected() || m.has(Trouble::FullDisk) || site.is_recent(m.recovered_at))
    });
    if !is_cut_off && !site.is_recent(site.with(|m| m.judge.quorum_lost_at)) {
        site.violate(format!(
            "truth: node-{node} alerts a loss of quorum while the others serve"
        ));
    }
}
