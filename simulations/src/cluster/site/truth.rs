//! Checks that the status and the alerts agree with what the devices experience.

use super::excuses::{self, Excuse};
use super::machines::{Episode, Trouble};
use super::{Site, TICK, now, proxy};
use ha_core::control::conditions::{Condition, ConditionKind};
use ha_core::model::Severity;
use std::collections::BTreeSet;

/// The status must show a fault that has kept a device waiting for this long.
const SHOWN_AFTER: u64 = 10_000;
/// After a repair, devices need a moment to retry. The statuses are a second apart.
const WRONG_STATUSES_MAX: u64 = 2;
/// The status may lag by 2 s, and an alert confirms it for up to 3 s.
const ALERTED_AFTER: u64 = SHOWN_AFTER + 5000;
/// A node notices a repair within this time.
const REPAIR_SEEN_WITHIN: u64 = 2000;

#[derive(Default)]
pub(super) struct Truth {
    /// How many statuses in a row of each node were too mild.
    wrong_statuses: [u64; 4],
    /// The critical alerts that each node has sent directly, and has not ended.
    pub raised: BTreeSet<(usize, ConditionKind, String)>,
    /// For how long each node has been running and connected during the present failure.
    witnessed_for: [u64; 4],
}

/// Judges the status of a leader, or of a node without quorum.
pub(super) fn on_status(site: &Site, node: usize, conditions: &[Condition]) {
    // A warning about past moves explains no present failure.
    let present = conditions
        .iter()
        .filter(|c| c.kind != ConditionKind::VipFlapping);
    let worst = present.map(|c| c.severity).max();
    let mut tolerated = WRONG_STATUSES_MAX;
    // A new leader must first find the silent nodes.
    if site.is_recent(site.with(|m| m.judge.quorum_lost_at)) {
        tolerated += (site.universe.failover_timeout * 2).as_secs();
    }
    let lasting_error = site.with(|m| {
        // An agent cannot know what the devices experienced before it started.
        let is_outage = m.truth.witnessed_for[node] > SHOWN_AFTER;
        let error = if !m.machines[node].is_connected() {
            None
        } else if is_outage && worst < Some(Severity::Critical) {
            Some("is not CRITICAL while a service fails")
        } else if m.waits.longest_outside_jobs() > SHOWN_AFTER && worst < Some(Severity::Warning) {
            Some("is OK while devices fail")
        } else {
            None
        };
        let wrong = &mut m.truth.wrong_statuses[node];
        *wrong = if error.is_some() { *wrong + 1 } else { 0 };
        error.filter(|_| *wrong > tolerated)
    });
    if let Some(error) = lasting_error {
        let excuse = excuse_for_restart_of_all(site, node);
        site.violate_unless(excuse, format!("truth: the status of node-{node} {error}"));
    }
}

/// Evidence is kept in memory, so `node` can time a failure only from its own start.
fn excuse_for_restart_of_all(site: &Site, node: usize) -> Option<Excuse> {
    let waits_since = now() - site.with(|m| m.waits.longest_outside_jobs());
    let has_memory = site
        .nodes()
        .any(|other| started_at(site, other) <= waits_since);
    let is_new = now() <= started_at(site, node) + SHOWN_AFTER + WRONG_STATUSES_MAX * 1000;
    (is_new && !has_memory).then_some(excuses::LOST_EVIDENCE)
}

fn started_at(site: &Site, node: usize) -> u64 {
    if !site.universe.is_started(node) {
        return now();
    }
    site.machine(node, |m| m.booted_at.max(m.agent_down_at.unwrap_or(0)))
}

/// Demands an open critical alert during an outage. Runs at every tick.
pub(super) fn check_alerts(site: &Site) {
    for node in site.nodes() {
        let has_agent = site.universe.is_started(node);
        let is_owner = proxy::owner(site) == Some(node);
        let is_due = site.with(|m| {
            let is_witness = has_agent && m.machines[node].is_heard() && m.services.is_failing();
            let time = &mut m.truth.witnessed_for[node];
            *time = if is_witness { *time + TICK } else { 0 };
            // A node without source ports can neither take over nor send a message.
            let mut troubles = m.machines[node].troubles_since(now().saturating_sub(ALERTED_AFTER));
            let can_alert = is_owner || troubles.all(|e| e.trouble != Trouble::NoSourcePorts);
            can_alert && *time > ALERTED_AFTER && time.is_multiple_of(1000)
        });
        if is_due && !has_alert(site) {
            site.violate_unless(
                excuse_for_lost_owner(site, node),
                format!(
                    "truth: a service fails, but neither node-{node} nor another node has alerted"
                ),
            );
        }
    }
}

/// Only the VIP owner sees connects fail. If it fails before its alert is due, `node` can time the
/// outage only from that failure.
fn excuse_for_lost_owner(site: &Site, node: usize) -> Option<Excuse> {
    let (owner, lost_at) = site.with(|m| m.waits.last_owner())?;
    let has_failed = !site.universe.is_started(owner) || !site.machine(owner, |m| m.is_heard());
    let lost_for = now() - lost_at;
    let was_young = site.with(|m| m.truth.witnessed_for[node]) <= lost_for + ALERTED_AFTER;
    let is_takeover = has_failed && was_young && lost_for <= ALERTED_AFTER;
    (is_takeover || is_alert_handed_over(site, node)).then_some(excuses::LOST_OWNER)
}

/// An owner can fail just as its alert is due, also because that write fills its disk. The next
/// owner then sends the alert, and may be the same node after a restart of its agent.
fn is_alert_handed_over(site: &Site, node: usize) -> bool {
    /// The handover, and the next owner's confirmation of the outage.
    const DELAY_MAX: u64 = 6000;
    let lasted = site.with(|m| m.truth.witnessed_for[node]);
    let began_at = now() - lasted;
    let has_just_moved = now() <= site.with(|m| m.waits.claimed_at(now())) + DELAY_MAX;
    let has_failed = |owner| {
        let is_new = |e: &Episode| e.trouble == Trouble::FullDisk && e.began_at >= began_at;
        let has_filled = site.machine(owner, |m| m.troubles_since(began_at).any(is_new));
        let is_lost = !site.universe.is_started(owner) || !site.machine(owner, |m| m.is_heard());
        site.with(|m| m.waits.has_answered_since(owner, began_at))
            && (has_filled || (is_lost && has_just_moved))
    };
    let exited_at = site.with(|m| m.waits.owner_exited_at);
    let has_just_exited = exited_at.is_some_and(|at| now() <= at + DELAY_MAX);
    lasted <= ALERTED_AFTER + DELAY_MAX && (has_just_exited || site.nodes().any(has_failed))
}

fn has_alert(site: &Site) -> bool {
    // The loss of quorum does not explain an outage that lasts although the VIP has an owner.
    let has_settled_owner =
        proxy::owner(site).is_some() && now() > site.with(|m| m.waits.moved_at()) + ALERTED_AFTER;
    let explains = |kind| kind != ConditionKind::QuorumLost || !has_settled_owner;
    if site.with(|m| m.truth.raised.iter().any(|(_, kind, _)| explains(*kind))) {
        return true;
    }
    let connected = site
        .nodes()
        .filter(|node| site.machine(*node, |m| m.is_connected()));
    let mut agents = connected.filter_map(|node| site.universe.running(node));
    agents.any(|agent| {
        let facts = agent.consensus.facts();
        let mut open = facts.open_conditions().values();
        open.any(|open| open.severity == Severity::Critical)
    })
}

/// A critical alert that no verdict of the checks supports needs a present failure.
pub(super) fn on_early_alert(site: &Site, alert: &str) {
    if site.with(|m| m.services.impaired_at) < Some(now().saturating_sub(REPAIR_SEEN_WITHIN)) {
        site.violate(format!(
            "truth: every service works, but the cluster alerts: {alert}"
        ));
    }
}

/// A verdict may outlast its cause.
pub(super) fn on_outage_alert(site: &Site, alert: &str) {
    let has_begun = site.with(|m| !m.affinity.devices().is_empty());
    let cause = site.with(|m| m.services.impaired_at.max(m.judge.quorum_lost_at));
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
