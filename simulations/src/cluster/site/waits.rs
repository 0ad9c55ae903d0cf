//! Checks availability: no device waits for longer than the faults that touch it allow.
//!
//! A fault of the VIP owner touches all devices. A fault of a server touches a device when that
//! device's connection leads there, and restarts its bound only once.

use super::bounds::{Cause, MARGIN};
use super::devices::{Activity, Habit};
use super::excuses::{self, Excuse};
use super::machines::{Episode, Machine, Trouble};
use super::proxy::Route;
use super::{Site, TICK, judge, now, proxy};
use std::collections::{BTreeMap, BTreeSet};

/// How often the VIP owner looks for silent former owners.
const FORGETS_EVERY: u64 = 350;

#[derive(Default)]
pub(super) struct Waits {
    open: BTreeMap<Activity, Wait>,
    /// What applies to every device.
    common: Allowance,
    /// The bound of each device's last poll that met more than one fault, or froze with its server.
    polls: BTreeMap<usize, (u64, Cause)>,
    /// For a device and a server's node, until when a session through a dead former owner is open.
    orphaned_until: BTreeMap<(usize, usize), u64>,
    /// For the same pair, the former owner that last had a session, and when that session ended.
    carried_until: BTreeMap<(usize, usize), (usize, u64)>,
    /// The latest node that the devices could reach at the VIP.
    owner: Option<usize>,
    /// When the devices could last reach each node at the VIP.
    answered_at: BTreeMap<usize, u64>,
    is_vip_up: bool,
    /// When an agent last exited while its node answered for the VIP.
    pub owner_exited_at: Option<u64>,
    /// The node that began to answer for the VIP at each time.
    claims: BTreeMap<u64, usize>,
    owner_lacks_ports: bool,
    /// The owner has released the VIP since the last tick, and may have it again.
    was_released: bool,
    /// When the VIP last moved or had no owner that could run checks.
    moved_at: u64,
}

#[derive(Default)]
struct Wait {
    since: u64,
    port: u16,
    /// The server to which the device's connection leads now.
    target: Option<Target>,
    /// The faults of servers that have already restarted the bound, with their node and start.
    met: BTreeSet<(usize, Cause, Option<u64>)>,
    allowance: Allowance,
}

#[derive(Clone, Copy)]
pub(super) struct Target {
    pub node: usize,
    pub port: u16,
    pub is_established: bool,
}

/// Until when a device may wait.
#[derive(Default)]
struct Allowance {
    promised: Option<(u64, Cause)>,
    excused: BTreeMap<Excuse, u64>,
}

impl Allowance {
    fn allow(&mut self, cause: Cause, until: u64) {
        self.promised = self.promised.max(Some((until, cause)));
    }
}

impl Waits {
    pub fn on_waiting(&mut self, activity: Activity, port: u16) {
        self.open.entry(activity).or_insert_with(|| Wait {
            since: now(),
            port,
            ..Wait::default()
        });
    }

    pub fn on_release(&mut self, node: usize) {
        self.was_released |= self.owner == Some(node);
    }

    pub fn on_carried_session_end(&mut self, route: Route) {
        self.carried_until
            .insert((route.device, route.node), (route.owner, now()));
    }

    pub fn on_served(&mut self, activity: Activity) {
        self.open.remove(&activity);
        if activity.habit == Habit::Polls
            && let Some((until, Cause::SilentConnection)) = self.polls.get_mut(&activity.device)
        {
            *until = now().min(*until);
        }
    }

    pub fn excuse(&mut self, activity: Activity, excuse: Excuse, until: u64) {
        if let Some(wait) = self.open.get_mut(&activity) {
            wait.allowance.excused.insert(excuse, until);
        }
    }

    pub fn devices(&self) -> BTreeSet<usize> {
        self.open.keys().map(|activity| activity.device).collect()
    }

    pub fn is_awaited(&self, port: u16) -> bool {
        self.open.values().any(|wait| wait.port == port)
    }

    /// The length of the longest current wait.
    pub fn longest(&self) -> u64 {
        let waits = self.open.values().map(|wait| now() - wait.since);
        waits.max().unwrap_or(0)
    }

    /// The longest wait that the status must explain. A light job inside a stalled application
    /// would wait without the cluster too. A bulk job there has no open wait at all.
    pub fn longest_outside_jobs(&self) -> u64 {
        let mut longest = 0;
        for (activity, wait) in &self.open {
            let is_established = wait.target.is_some_and(|target| target.is_established);
            let is_stalled = matches!(
                wait.allowance.promised,
                Some((_, Cause::StalledApplication))
            );
            // `hangs` has its own bound for the status.
            let is_hung = matches!(wait.allowance.promised, Some((_, Cause::HungApplication)));
            if !(is_hung || (is_established && is_stalled && activity.habit.is_light_job())) {
                longest = longest.max(now() - wait.since);
            }
        }
        longest
    }

    pub fn last_answer_of(&self, node: usize) -> u64 {
        self.answered_at.get(&node).copied().unwrap_or_else(now)
    }

    /// The node that the devices last reached at the VIP, and when.
    pub fn last_owner(&self) -> Option<(usize, u64)> {
        let answers = self.answered_at.iter().map(|(node, at)| (*node, *at));
        answers.max_by_key(|(_, at)| *at)
    }

    pub fn has_answered_since(&self, node: usize, since: u64) -> bool {
        self.answered_at.get(&node) >= Some(&since)
    }

    /// The last claim of the VIP up to that time.
    pub fn claimed_at(&self, until: u64) -> u64 {
        let claim = self.claims.range(..=until).next_back();
        claim.map_or(0, |(at, _)| *at)
    }

    pub fn has_claimed_at(&self, node: usize, at: u64) -> bool {
        self.claims.get(&at) == Some(&node)
    }

    pub const fn moved_at(&self) -> u64 {
        self.moved_at
    }
}

/// The agent of `node` has just fallen silent. `owner` had the VIP until then.
pub(super) fn on_agent_lost(site: &Site, node: usize, owner: Option<usize>) {
    let touches_all = match owner {
        Some(owner) => owner == node,
        // Any node may have been about to take over, except the one whose failure began the outage
        // and that has not started again.
        None => site.with(|m| {
            let machine = &m.machines[node];
            let started_at = machine.booted_at.max(machine.agent_down_at.unwrap_or(0));
            m.waits.owner != Some(node) || started_at > m.waits.last_answer_of(node)
        }),
    };
    if !touches_all {
        return;
    }
    // A leader waits until a survivor's claim has expired, even if the quorum has just returned.
    let was_survivor = site.with(|m| {
        // A survivor can claim the VIP and die between two ticks.
        let seen_at = m
            .judge
            .survivor_at
            .max(m.machines[node].ended_as_survivor_at);
        seen_at >= Some(now() - TICK)
    });
    // The beacons that a node reads after its thaw may be old, so they do not exclude a survivor.
    let has_just_thawed = |other: usize| {
        let since = now().saturating_sub(site.setup.bound(Cause::Failover) / 2);
        let is_freeze = |e: &Episode| e.trouble == Trouble::Frozen;
        other != node && site.machine(other, |m| m.troubles_since(since).any(is_freeze))
    };
    let must_listen = site.setup.has_survivors() && site.nodes().any(has_just_thawed);
    if owner.is_some() && judge::has_quorum(site) && !was_survivor && !must_listen {
        allow_all(site, Cause::Failover);
    } else {
        allow_all(site, Cause::Takeover);
    }
}

pub(super) fn allow_all(site: &Site, cause: Cause) {
    let until = now() + site.setup.bound(cause);
    site.with(|m| m.waits.common.allow(cause, until));
}

/// The connection of a waiting device leads to `target`.
pub(super) fn on_target(site: &Site, activity: Activity, target: Target) {
    let cause = cause_at(site, activity, target);
    let has_agent = site.universe.is_started(target.node);
    site.with(|m| {
        let Some(wait) = m.waits.open.get_mut(&activity) else {
            return;
        };
        wait.target = Some(target);
        if let Some(cause @ (Cause::ClosedPort | Cause::ClosedPortDeadline)) = cause
            && let Some(down_at) = m.machines[target.node].agent_down_at
            && (has_agent || cause == Cause::ClosedPortDeadline)
        {
            // The port's deadline and the connect begin again when the agent returns.
            let checked_by = wait.since + site.setup.time_to_fall();
            let until = checked_by.min(down_at + site.setup.bound(cause));
            wait.allowance
                .excused
                .insert(excuses::UNREPORTED_PORT, until);
        }
        let failed_at = m.machines[target.node].failed_at();
        let Some(cause) = cause.filter(|cause| wait.met.insert((target.node, *cause, failed_at)))
        else {
            return;
        };
        let is_second_fault = wait.met.len() > 1;
        if matches!(cause, Cause::SilentServerInUse | Cause::SilentConnection) {
            // The end of the device's other session is no new fault.
            wait.met
                .insert((target.node, Cause::SilentServer, failed_at));
        }
        let mut until = now() + site.setup.bound(cause);
        if let (Cause::SilentServerInUse, Some(failed_at)) = (cause, failed_at) {
            // The deadline belongs to the server, so a late connection does not begin it again.
            let deadline = failed_at.max(m.waits.moved_at) + site.setup.bound(cause);
            until = deadline.max(now() + site.setup.bound(Cause::SilentServer));
        }
        wait.allowance.allow(cause, until);
        let is_delayed = is_second_fault || cause == Cause::SilentConnection;
        if activity.habit == Habit::Polls && is_delayed {
            m.waits.polls.extend(
                wait.allowance
                    .promised
                    .map(|promised| (activity.device, promised)),
            );
        }
    });
}

/// The connection of a waiting device leads through the former owner `node`.
pub(super) fn on_former_owner(site: &Site, activity: Activity, node: usize) {
    let cause = cause_at_former_owner(activity.habit);
    site.with(|m| {
        let machine = &m.machines[node];
        if !machine.is_connected()
            && let Some(wait) = m.waits.open.get_mut(&activity)
            && wait.met.insert((node, cause, machine.failed_at()))
        {
            wait.allowance.allow(cause, now() + site.setup.bound(cause));
        }
    });
}

/// The former owner that had this session has died. The model's device learns that at once. For a
/// real device and for the VIP owner, the session is open until the former owner is forgotten.
pub(super) fn on_orphaned(site: &Site, route: Route) {
    let until = now() + site.setup.bound(cause_at_former_owner(route.habit)) + FORGETS_EVERY;
    let key = (route.device, route.node);
    site.with(|m| m.waits.orphaned_until.insert(key, until));
}

/// A request that awaits its reply resembles a small job.
fn cause_at_former_owner(habit: Habit) -> Cause {
    if habit == Habit::Holds {
        Cause::SilentFormerOwner
    } else {
        Cause::JobOnSilentFormerOwner
    }
}

fn cause_at(site: &Site, activity: Activity, target: Target) -> Option<Cause> {
    let Activity { device, habit } = activity;
    let has_agent = site.universe.is_started(target.node);
    site.with(|m| {
        let machine = &m.machines[target.node];
        if !machine.is_connected() {
            let mut open = m.sessions.open.values();
            let has_session = open.any(|route| route.device == device && route.node == target.node);
            let has_orphan = m.waits.orphaned_until.get(&(device, target.node)) > Some(&now());
            // A former owner that has fallen silent cannot withdraw a session from its last list.
            let carried = m.waits.carried_until.get(&(device, target.node));
            let is_still_listed = carried.is_some_and(|&(former, ended_at)| {
                let former = &m.machines[former];
                !former.is_connected() && former.failed_at() < Some(ended_at + FORGETS_EVERY)
            });
            // With these habits, the device connects again, by its next poll or after a timeout.
            let reconnects = matches!(habit, Habit::StaysConnected | Habit::GivesUp);
            if target.is_established && !reconnects {
                Some(Cause::SilentConnection)
            } else if has_session || has_orphan || is_still_listed {
                Some(Cause::SilentServerInUse)
            } else {
                Some(Cause::SilentServer)
            }
        } else if machine.has(Trouble::ApplicationStopped) && has_agent {
            // Its agent reports that, and the device moves at once. But a closed port on the
            // device's own server has used up the retries, so it must connect again, as with HAProxy.
            let mut met = m.waits.open.get(&activity)?.met.iter();
            met.any(|(node, cause, _)| *node != target.node && *cause == Cause::ClosedPort)
                .then_some(Cause::ClosedPort)
        } else if !machine.listens_on(target.port) {
            if habit == Habit::GivesUp {
                Some(Cause::ClosedPortDeadline)
            } else {
                Some(Cause::ClosedPort)
            }
        } else if machine.is_hung() {
            Some(Cause::HungApplication)
        } else {
            machine.is_stalled().then_some(Cause::StalledApplication)
        }
    })
}

/// Runs at every tick.
pub(super) fn check(site: &Site, has_quorum: bool) {
    follow_owner(site, has_quorum);
    follow_shortage(site, has_quorum);
    follow_servers(site);
    let waiting = site.with(|m| Vec::from_iter(m.waits.open.iter().map(|(a, w)| (*a, w.target))));
    for (activity, target) in waiting {
        if let Some(target) = target {
            on_target(site, activity, target);
        }
        check_deadline(site, activity);
    }
}

/// An owner that has not failed has given up the VIP.
fn on_vip_released(site: &Site) {
    let failover = site.setup.bound(Cause::Failover);
    let since = now() - failover - MARGIN;
    // A survivor has no reason to release the VIP when quorum returns.
    if site.with(|m| m.judge.survivor_at >= Some(since)) && judge::has_quorum(site) {
        return;
    }
    if site.with(|m| m.judge.quorum_lost_at.max(m.judge.needed_restart_at) >= Some(since)) {
        allow_all(site, Cause::Takeover);
    }
}

fn follow_owner(site: &Site, has_quorum: bool) {
    let owner = proxy::owner(site);
    site.with(|m| m.waits.answered_at.extend(owner.map(|node| (node, now()))));
    let was_up = site.with(|m| std::mem::replace(&mut m.waits.is_vip_up, owner.is_some()));
    let former = site
        .with(|m| m.waits.owner)
        .filter(|_| was_up && owner.is_none());
    if former.is_some_and(|node| site.machine(node, Machine::is_heard)) {
        on_vip_released(site);
    }
    if former.is_some_and(|node| !site.universe.is_started(node)) {
        site.with(|m| m.waits.owner_exited_at = Some(now()));
    }
    let is_candidate = |m: &Machine| m.is_heard() && !m.has(Trouble::NoSourcePorts);
    // An agent also exits by itself, after a failed write.
    let has_candidate = site
        .nodes()
        .any(|node| site.universe.is_started(node) && site.machine(node, is_candidate));
    let may_have_owner = has_quorum || (site.setup.has_survivors() && has_candidate);
    if owner.is_none() && !may_have_owner {
        allow_all(site, Cause::Takeover);
        site.with(|m| m.waits.owner = None);
    }
    site.with(|m| {
        if let Some(node) = owner.filter(|_| owner != m.waits.owner) {
            m.waits.claims.insert(now(), node);
        }
        let was_interrupted =
            std::mem::take(&mut m.waits.was_released) || m.waits.owner_lacks_ports;
        if owner.is_some() && owner == m.waits.owner && !was_interrupted {
            return;
        }
        m.waits.owner = owner.or(m.waits.owner);
        m.waits.moved_at = now();
        // The next owner has to find out about each server for itself.
        for wait in m.waits.open.values_mut() {
            wait.met.clear();
            wait.target.take_if(|_| owner.is_none());
        }
        for machine in m.machines.iter_mut().filter(|m| now() < m.up_by) {
            machine.up_by = now() + machine.rises_in;
        }
    });
}

/// The bound runs while another node could take the VIP.
fn follow_shortage(site: &Site, has_quorum: bool) {
    let lacks_ports = |node| site.machine(node, |m| m.has(Trouble::NoSourcePorts));
    if !proxy::owner(site).is_some_and(lacks_ports) {
        return site.with(|m| m.waits.owner_lacks_ports = false);
    }
    let is_fit = |m: &Machine| m.is_heard() && !m.has(Trouble::FullDisk);
    let has_successor = site
        .nodes()
        .any(|node| !lacks_ports(node) && site.machine(node, is_fit));
    let is_new = site.with(|m| !std::mem::replace(&mut m.waits.owner_lacks_ports, true));
    if is_new || !has_successor || !has_quorum {
        allow_all(site, Cause::Shortage);
    }
}

fn follow_servers(site: &Site) {
    // The checks of a returning server start over while the VIP has no owner. If they counted then,
    // the return of the VIP would have no bound.
    let has_server = site
        .nodes()
        .any(|node| site.machine(node, Machine::can_serve));
    if has_server && proxy::owner(site).is_none() {
        return;
    }
    let is_up = |m: &Machine| m.can_serve() && now() >= m.up_by;
    if !site.nodes().any(|node| site.machine(node, is_up)) {
        return site.with(|m| m.waits.common.allow(Cause::Recovery, now()));
    }
    if site.nodes().any(|node| site.is_in_service(node, now())) {
        return;
    }
    let failures = site.nodes().map(|n| site.machine(n, Machine::failed_at));
    if let Some(failed_at) = failures.max().flatten() {
        let checked_from = failed_at.max(site.with(|m| m.waits.moved_at));
        let is_stalled = site
            .nodes()
            .any(|node| site.machine(node, Machine::is_stalled));
        let cause = if is_stalled {
            Cause::StalledApplication
        } else {
            Cause::WarmingSpare
        };
        let until = checked_from + site.setup.bound(cause);
        site.with(|m| m.waits.common.allow(cause, until.min(now())));
    }
}

fn check_deadline(site: &Site, activity: Activity) {
    let finding = site.with(|m| {
        let wait = &m.waits.open[&activity];
        let mut promised = wait.allowance.promised.max(m.waits.common.promised);
        if activity.habit == Habit::StaysConnected {
            // Its connection ends when its poll has moved it, which can be delayed.
            promised = promised.max(m.waits.polls.get(&activity.device).copied());
        }
        let promised = promised.filter(|(until, _)| *until > wait.since);
        if now() <= promised.map_or(wait.since, |(until, _)| until) + MARGIN {
            return None;
        }
        let mut excused = wait.allowance.excused.iter();
        let excuse = excused.find(|(_, until)| now() <= **until + MARGIN);
        let reason = promised.map_or("although no fault touches it".to_owned(), |(_, cause)| {
            format!("beyond the bound of {cause:?}")
        });
        let waited = now() - wait.since;
        let what = format!("availability: {activity} has waited for {waited} ms, {reason}");
        Some((excuse.map(|(excuse, _)| *excuse), what))
    });
    if let Some((excuse, what)) = finding {
        site.violate_unless(excuse, what);
    }
}
