//! Checks that the status and the alerts agree with what the devices experience.

use super::bounds::MARGIN;
use super::machines::{Machine, Trouble};
use super::{Site, affinity, excuses, now};

/// The status must show a fault that has kept a device waiting for this long.
const SHOWN_AFTER: u64 = 10_000;

pub(super) fn on_status_ok(site: &Site, leader: usize) {
    // After a repair, devices need a moment to retry, and a new leader to find silent nodes.
    let mut tolerated = 2;
    if site.is_recent(site.with(|m| m.judge.quorum_lost_at)) {
        tolerated += (site.universe.failover_timeout * 2).as_secs();
    }
    let is_lasting = site.with(|m| {
        let is_wrong = m.waits.longest() > SHOWN_AFTER && m.machines[leader].is_connected();
        m.judge.wrong_statuses = if is_wrong {
            m.judge.wrong_statuses + 1
        } else {
            0
        };
        m.judge.wrong_statuses > tolerated
    });
    if !is_lasting {
        return;
    }
    let failures = site
        .nodes()
        .map(|node| site.machine(node, Machine::failed_at));
    let awaits_checks = failures.max().flatten().is_some_and(|failed_at| {
        let checked_from = failed_at.max(site.with(|m| m.waits.moved_at()));
        now() <= checked_from + site.setup.time_to_fall() + MARGIN
    });
    let mut cold = site
        .nodes()
        .filter(|node| site.machine(*node, Machine::is_cold));
    let unknown_restart = cold.find_map(|node| site.machine(node, affinity::unknown_restart));
    site.violate_unless(
        awaits_checks
            .then_some(excuses::LATE_STATUS)
            .or(unknown_restart),
        format!("truth: the status of node-{leader} is OK while devices fail"),
    );
}

pub(super) fn on_outage_alert(site: &Site, alert: &str) {
    let has_begun = site.with(|m| !m.affinity.devices().is_empty());
    let cause = site.with(|m| m.judge.failed_at.max(m.judge.quorum_lost_at));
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
