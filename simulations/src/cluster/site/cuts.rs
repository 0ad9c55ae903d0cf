//! Checks that the cluster cuts no job that would have arrived, and no session of a healthy server.

use super::bounds::{Cause, MARGIN};
use super::calendar::DRAIN_DEADLINE;
use super::devices::Activity;
use super::host::Handover;
use super::machines::{Machine, Trouble};
use super::proxy::{self, Reset, Route};
use super::{Site, TICK, now};
use crate::cluster::scheduler::{clock_of, world_ms};
use ha_core::base::time::Instant;
use ha_core::base::units::millis;

/// A machine that is silent for longer may be taken for dead.
pub(super) const LONGEST_FREEZE: u64 = 10_000;
/// An owner that regains the VIP within this time must have kept its sessions.
const LONGEST_PAUSE: u64 = 30_000;
/// A clean stop waits this long for the jobs that keep moving.
pub(super) const STOP_WAIT: u64 = 300_000;
/// The same for a machine that is alone, and for a job that has stalled.
const SHORT_STOP_WAIT: u64 = 60_000;

/// Whether the stop of `node`, which began at that time, has given its jobs all their time.
pub(super) fn has_waited(site: &Site, node: usize, began_at: u64) -> bool {
    let is_troubled = |other| site.machine(other, |m| m.troubles_since(began_at).next().is_some());
    let has_stalled = site.machine(node, |m| {
        let mut troubles = m.troubles_since(began_at);
        troubles.any(|e| !matches!(e.trouble, Trouble::Restarting | Trouble::ShuttingDown))
    });
    let is_short = has_stalled
        || site
            .nodes()
            .any(|other| other != node && is_troubled(other));
    let limit = if is_short { SHORT_STOP_WAIT } else { STOP_WAIT };
    // The node's clock may be fast.
    now() + MARGIN + limit / 100 >= began_at + limit
}

pub(super) fn on_reset(site: &Site, activity: Activity, reset: Reset) {
    let is_job = activity.habit.is_job();
    site.count(site.report().cut, is_job.into());
    match reset {
        _ if is_job && super::pauses::spares_every_job(site) => {
            site.violate(format!("job: a pause cut a job of {activity}"))
        }
        Reset::ByProxy(route) if site.machine(route.node, Machine::is_hung) => site.violate(
            format!("job: a hang made the proxy end a session of {activity}"),
        ),
        Reset::ByProxy(route) if is_job => check_purged_job(site, activity, route),
        Reset::ByProxy(route) => check_purged_session(site, route),
        Reset::LeaseEnded { owner, handover } if is_job => {
            check_lost_lease(site, activity, owner, handover)
        }
        Reset::Emptied(route) => check_closed_session(site, activity, route),
        Reset::NoServer if is_job => site.violate(format!(
            "job: the VIP accepted a job of {activity} and gave it to no server"
        )),
        // A server resets a session only after its application or its machine has failed.
        Reset::ByServer | Reset::LeaseEnded { .. } | Reset::NoServer => {}
    }
}

/// A move of the VIP must treat a small job or a download like any job, while its server answers.
pub(super) fn check_light_job(site: &Site, activity: Activity, route: Route, reset: Reset) {
    if let Reset::LeaseEnded { owner, handover } = reset
        && is_answered_light_job(site, route)
    {
        check_lost_lease(site, activity, owner, handover);
    }
}

pub(super) fn is_answered_light_job(site: &Site, route: Route) -> bool {
    route.habit.is_light_job()
        && site.machine(route.node, |m| {
            let mut troubles = m.troubles_since(route.opened_at);
            troubles.all(|e| {
                matches!(
                    e.trouble,
                    Trouble::ShuttingDown | Trouble::TakenOut | Trouble::Restarting
                )
            })
        })
}

/// The nodes whose verdicts can end a session in the proxy of `node`. They differ after a move.
fn deciders(site: &Site, node: usize) -> impl Iterator<Item = usize> {
    std::iter::once(node).chain(site.universe.owner())
}

fn check_purged_job(site: &Site, activity: Activity, route: Route) {
    let is_lost = site.machine(route.node, |m| {
        m.troubles_since(route.opened_at).any(|e| match e.trouble {
            Trouble::Off | Trouble::ApplicationStopped => true,
            Trouble::PortClosed(port) => port == route.port,
            // The nodes' clocks are some milliseconds ahead of the administrator's.
            Trouble::TakenOut => e.length() + TICK >= DRAIN_DEADLINE,
            _ => false,
        })
    });
    // A check that began during the silence can fail after it.
    let since = route
        .opened_at
        .max(now().saturating_sub(site.setup.time_to_fall()));
    let seems_dead = |node| site.machine(node, |m| m.silence_since(since) > LONGEST_FREEZE);
    if is_lost || seems_dead(route.node) || deciders(site, route.owner).any(seems_dead) {
        return;
    }
    let handover = site.host(route.owner).and_then(|host| host.handover());
    if handover.is_some_and(|handover| has_had_no_owner(route.owner, handover)) {
        return;
    }
    if site.setup.demands_purge() {
        return check_purged_session(site, route);
    }
    site.violate(format!(
        "job: the proxy cut a job of {activity}, which node-{} would have taken",
        route.node
    ));
}

/// Only the emptying of its server or its node closes a session, and never under a job.
fn check_closed_session(site: &Site, activity: Activity, route: Route) {
    site.count("idle sessions closed", 1);
    let is_emptied = |node| {
        site.machine(node, |m| {
            let mut troubles = m.troubles_since(now().saturating_sub(site.setup.aftermath()));
            troubles.any(|e| {
                matches!(
                    e.trouble,
                    Trouble::Restarting | Trouble::ShuttingDown | Trouble::TakenOut
                )
            })
        })
    };
    if route.habit.is_job() || is_answered_light_job(site, route) {
        site.violate(format!("job: a job of {activity} was closed as idle"));
    } else if !is_emptied(route.node) && !is_emptied(route.owner) {
        site.violate(format!(
            "affinity: {activity} was closed, although nothing is being emptied"
        ));
    }
}

/// A machine keeps its sessions while it has no trouble, or only a brief one.
fn check_purged_session(site: &Site, route: Route) {
    let since = now().saturating_sub(site.setup.aftermath() + site.setup.warmup(0));
    let is_brief = site.machine(route.node, |m| {
        let is_alone = site.setup.second_event.is_none() || m.troubles_since(since).count() == 1;
        m.brief_troubles > 0 && is_alone
    });
    // A hang has moved the device, so its session on the former server ends once it is no job.
    let has_moved = site.machine(route.node, |m| m.has_hung_since(route.opened_at));
    if (has_moved && !route.habit.is_job())
        || (!is_brief && !site.is_usable_since(route.node, now()))
    {
        return;
    }
    site.violate(format!(
        "affinity: device {} lost a session, although node-{} had at most a brief fault",
        route.device, route.node
    ));
}

fn check_lost_lease(site: &Site, activity: Activity, owner: usize, handover: Option<Handover>) {
    // The lease outlasts its last renewal, and a short silence may already have begun an election.
    let lost_at = site.with(|m| m.waits.last_answer_of(owner));
    let since = lost_at.saturating_sub(site.setup.bound(Cause::Failover) + MARGIN);
    let had = |troubles: &[Trouble]| {
        site.machine(owner, |m| {
            m.troubles_since(since)
                .any(|e| troubles.contains(&e.trouble))
        })
    };
    if had(&[Trouble::Off, Trouble::AgentCrashed]) {
        return;
    }
    let what = format!("job: node-{owner} gave up the VIP and cut a job of {activity}");
    if let Some(handover) = handover.filter(|handover| handover.element.is_some()) {
        return check_carried_job(site, owner, handover, what);
    }
    // Without a quorum that can write, the owner has no successor, and its agent has to restart.
    let had_no_quorum =
        had(&[Trouble::FullDisk]) && site.is_recent(site.with(|m| m.judge.quorum_lost_at));
    let must_restart = had_no_quorum || site.with(|m| m.judge.needed_restart_at >= Some(since));
    let has_yielded = handover.is_some() && site.with(|m| m.judge.survivor_at >= Some(since));
    if must_restart && !has_yielded {
        return;
    }
    let lost_quorum = site.with(|m| m.judge.quorum_lost_at >= Some(since));
    let must_stop = lost_quorum && !site.setup.has_survivors();
    if must_stop || had(&[Trouble::Frozen, Trouble::Unplugged]) {
        let may_be_replaced = site.machine(owner, |m| m.silence_since(since) > LONGEST_FREEZE);
        return site.spawn_routine(check_next_owner(
            site.clone(),
            owner,
            lost_at,
            may_be_replaced,
            what,
        ));
    }
    site.violate(what);
}

/// A former owner that has not failed may lose a job only at one of the manual's limits.
fn check_carried_job(site: &Site, former: usize, handover: Handover, what: String) {
    let drained_for = site.machine(former, |m| {
        let drain = m
            .troubles_since(now())
            .find(|e| e.trouble == Trouble::TakenOut);
        drain.map(|e| e.length())
    });
    let is_due = drained_for.is_some_and(|time| time + TICK >= DRAIN_DEADLINE);
    let was_silent = site.machine(former, |m| {
        m.silence_since(now().saturating_sub(LONGEST_PAUSE)) > LONGEST_FREEZE
    });
    let stops_since = site.machine(former, |m| {
        let stop = m
            .troubles_since(now())
            .find(|e| e.trouble == Trouble::ShuttingDown);
        stop.map(|e| e.began_at)
    });
    let has_waited = stops_since.is_some_and(|at| has_waited(site, former, at));
    if !(is_due || has_waited || was_silent || has_had_no_owner(former, handover)) {
        site.violate(what);
    }
}

/// Whether a former owner has been without a VIP owner for longer than its sessions can pause. The
/// rule on waits judges whether the VIP could have had one meanwhile.
fn has_had_no_owner(former: usize, handover: Handover) -> bool {
    let age = |at: Instant| millis(Instant(clock_of(former)) - at);
    age(handover.asked_at) < LONGEST_PAUSE && age(handover.heard_at) >= LONGEST_PAUSE
}

/// The machine is about to go off, which would excuse the loss of any job.
pub(super) fn on_clean_stop(site: &Site, node: usize, began_at: u64) {
    let is_finishing = site.host(node).is_some_and(|host| host.gate.is_finishing());
    let open = site.with(|m| Vec::from_iter(m.sessions.open.values().copied()));
    let has_job = open
        .into_iter()
        .any(|r| r.owner == node && (r.habit.is_job() || is_answered_light_job(site, r)));
    if is_finishing && has_job && !has_waited(site, node, began_at) {
        site.violate(format!(
            "job: node-{node} stopped before its jobs had ended"
        ));
    }
}

/// The job is rightly lost if the VIP has no owner for the whole pause, or if another node replaces an
/// owner that was silent for longer than a freeze.
async fn check_next_owner(
    site: Site,
    former: usize,
    lost_at: u64,
    may_be_replaced: bool,
    what: String,
) {
    // The nodes' clocks drift, and the judge looks only once in each tick.
    while now() + MARGIN < lost_at + LONGEST_PAUSE {
        world_ms(TICK).await;
        match proxy::owner(&site) {
            Some(owner) if owner == former || !may_be_replaced => {
                return site.violate(what);
            }
            Some(_) => return,
            None => {}
        }
    }
}

/// A device that is refused keeps its job, but one that is accepted and reset may not. So the VIP must
/// refuse once the checks have had their time to fail on every server.
pub(super) fn on_accepted(site: &Site, activity: Activity, port: u16) {
    let moved_at = site.with(|m| m.waits.moved_at());
    let is_known_dead = |m: &Machine| {
        let has_fallen = |at: u64| now() > at.max(moved_at) + site.setup.time_to_fall() + MARGIN;
        !m.listens_on(port) && m.failed_at().is_some_and(has_fallen)
    };
    if site.nodes().all(|node| site.machine(node, is_known_dead)) {
        site.violate(format!(
            "job: the VIP accepted {activity} although no server listens"
        ));
    }
}
