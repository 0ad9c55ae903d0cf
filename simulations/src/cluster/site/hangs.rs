//! Applications that pass their checks and answer nobody. Each must be marked, and no other.

use super::bounds::Cause;
use super::calendar::SiteEvent;
use super::machines::{Machine, QUICKEST_RESTART, Trouble};
use super::{Setup, Site, now, pauses, repairs, setup, strangers};
use crate::cluster::scheduler::world_ms;
use ha_core::base::units::millis;
use ha_core::control::availability::port_of_subject;
use ha_core::control::conditions::{Condition, ConditionKind};
use ha_core::model::Severity;
use ha_core::routing::replies::OVERDUE_AFTER;
use ha_core::state::{Facts, placement};
use std::collections::BTreeMap;

/// A poller gives up a request to a hung application after this time.
pub(super) const PATIENCE: u64 = 5000;
/// A minute until the next trial, the time until a new device connects, and the alert's delay.
pub(super) const RETURNS_WITHIN: u64 = 90_000;

impl Setup {
    /// A hang of all servers is uncertain for a minute, because a visitor that does not ask again
    /// might have been served.
    pub(super) fn hang_doubted_for(&self) -> u64 {
        if self.event == SiteEvent::UnseenHangOfAll {
            millis(OVERDUE_AFTER)
        } else {
            0
        }
    }

    /// Each port needs its own evidence, and real devices poll one port.
    pub(super) fn polled_port(&self) -> (u16, usize) {
        let mut ports = self.ports().into_iter();
        ports
            .find(|(port, _)| *port != 9100)
            .expect("a port with replies")
    }

    pub(super) fn has_hang(&self) -> bool {
        matches!(
            self.event,
            SiteEvent::UnseenHang | SiteEvent::UnseenHangOfAll
        )
    }
}

pub(super) async fn play(site: &Site, event: SiteEvent, node: usize) {
    let is_total = event == SiteEvent::UnseenHangOfAll;
    let hung = Vec::from_iter(site.nodes().filter(|other| is_total || *other == node));
    let kinds = match site.happens(500) {
        true => [Trouble::Hung, Trouble::HungForNew],
        false => [Trouble::ResetsRequests, Trouble::ClosesRequests],
    };
    let trouble = setup::choose(site.setup.seed, 73, &kinds);
    strangers::pass_quiet_hours(site).await;
    if !is_total && repairs::service_manager(&site.universe, node).is_some() {
        return repairs::play(site, node, trouble).await;
    }
    let severity = if is_total {
        Severity::Critical
    } else {
        Severity::Warning
    };
    let expected = BTreeMap::from_iter(hung.iter().map(|node| (*node, severity)));
    let began_at = now();
    hung.iter().for_each(|node| site.begin(*node, trouble));
    world_ms(site.setup.bound(Cause::HungApplication) + site.setup.hang_doubted_for()).await;
    expect_alerts(site, &expected);
    if is_total && !site.with(|m| m.history.has_outage(began_at + PATIENCE..now() - PATIENCE)) {
        site.violate("hang: the history lacks the outage".to_owned());
    }
    if site.happens(333) {
        pauses::move_vip(site);
    }
    world_ms(site.between(10_000, 60_000)).await;
    expect_alerts(site, &expected);
    hung.iter().for_each(|node| site.end(*node, trouble));
    let repaired_at = now();
    if !is_total && site.happens(333) {
        site.suffer(node, Trouble::ApplicationStopped, QUICKEST_RESTART)
            .await;
        world_ms(site.setup.warmup(0)).await;
    }
    world_ms(RETURNS_WITHIN).await;
    expect_alerts(site, &BTreeMap::new());
    for node in hung {
        if !site.with(|m| m.affinity.has_device_since(node, repaired_at)) {
            site.violate(format!("hang: node-{node} gets no device after its repair"));
        }
    }
}

fn expect_alerts(site: &Site, expected: &BTreeMap<usize, Severity>) {
    let Some((_, leader)) = site.universe.leader() else {
        return site.violate("liveness: the cluster has no leader during a hang".to_owned());
    };
    let facts = leader.consensus.facts();
    let open = facts.open_of(ConditionKind::ServerHung).into_iter();
    let alerted = BTreeMap::from_iter(
        open.map(|(subject, open)| (node_of(site, &facts, subject), open.severity)),
    );
    if alerted != *expected {
        site.violate(format!(
            "hang: the alerts name the nodes {alerted:?}, and not {expected:?}"
        ));
    }
}

/// Judges a status in every run.
pub(super) fn check_marks(site: &Site, facts: &Facts, conditions: &[Condition]) {
    let has_hung = |machine: &Machine| {
        let mut troubles = machine.troubles_since(now().saturating_sub(RETURNS_WITHIN));
        troubles.any(|e| e.trouble.is_hang() || e.trouble == Trouble::Stalled)
    };
    for mark in conditions
        .iter()
        .filter(|c| c.kind == ConditionKind::ServerHung)
    {
        if !site.machine(node_of(site, facts, &mark.subject), has_hung) {
            site.violate(format!("false hang: {}", mark.text));
        }
    }
}

fn node_of(site: &Site, facts: &Facts, subject: &str) -> usize {
    let (server, _) = port_of_subject(subject).expect("a mark names a port");
    let place = placement::all(facts).find(|place| place.name() == server);
    let node = place.and_then(|place| site.universe.node_with(place.address()?));
    node.expect("a mark names a server")
}
