//! Derives each node's status and critical alerts with the product's rules, as the API does.

use super::mailer::Mailer;
use super::{Site, history, mailbox, tamper, truth};
use crate::cluster::agent;
use crate::cluster::machine::Running;
use crate::cluster::scheduler::{self, world_ms};
use crate::cluster::trace;
use crate::cluster::world::{node_now, wall_of};
use ha_core::base::sync::lock;
use ha_core::base::time::{Instant, Timestamp};
use ha_core::control::conditions::{
    Change, Condition, ConditionKind, Sign, Situation, Tracker, Viewpoint,
};
use ha_core::control::controller::{Controller, RaftRole};
use ha_core::control::failover_report::ClockReading;
use ha_core::control::revert_guard::Confirmation;
use ha_core::model::Severity;
use ha_core::routing::view::Routes;
use ha_core::state::command::Command;
use ha_core::state::events::typed::TypedEvent;
use std::sync::Mutex;
use std::time::Duration;

/// How long one round waits for its notes to be committed.
const RECORD_WITHIN: Duration = Duration::from_secs(3);

/// Observes each process of a node in turn.
pub(super) async fn watch(site: Site, node: usize) {
    loop {
        if let Some(running) = site.universe.running(node) {
            super::rebalancing::spawn_rebalancer(site.clone(), node, running.clone());
            let site = site.clone();
            let process = async move {
                let timeout = site.universe.failover_timeout;
                let mut tracker = Tracker::new(&format!("node-{node}"), timeout, node_now());
                site.with(|m| tracker.resume_raised(&m.markers[node]));
                let mailer = Mailer {
                    site: &site,
                    node,
                    running: &running,
                    tracker: &Mutex::new(tracker),
                };
                let watch = async {
                    tokio::join!(observe(&mailer), history::record(&site, node, &running))
                };
                tokio::select! {
                    biased;
                    () = mailer.run(), if site.setup.has_mail() => {}
                    _ = watch => {}
                }
            };
            scheduler::spawn_on(node, process).await.ok();
        }
        world_ms(200).await;
    }
}

async fn observe(mailer: &Mailer<'_>) {
    let Mailer {
        site,
        node,
        running,
        tracker,
    } = *mailer;
    let mut traced = String::new();
    loop {
        // The agent's connection history reads this clock as often.
        running.clock.expiry_time();
        scheduler::sleep(Duration::from_secs(1)).await;
        let time = (node_now(), wall_of(node));
        let read = move |c: &Controller| {
            (
                Viewpoint::of(c, time.0),
                follows(c, time.0),
                observe_service(c, time),
            )
        };
        let Some((mut viewpoint, is_follower, seen)) = running.driver.ask(read).await else {
            return;
        };
        let (mut found, signs) = seen.unzip();
        let consensus = &running.consensus;
        if consensus.has_storage_failed() && consensus.carry_over().former_owner.is_finishing() {
            viewpoint = Viewpoint::Stale;
            found = None;
        }
        if let Some(found) = found.as_mut().filter(|_| !is_follower) {
            tamper::conditions(site.universe.planted, found);
            truth::on_status(site, node, found);
            super::hangs::check_marks(site, &consensus.facts(), found);
        }
        mailbox::on_status(mailer, found.as_deref().filter(|_| !is_follower));
        let mut found = found.unwrap_or_default();
        found.retain(|c| !site.setup.has_mail() || mailbox::is_judged(c.kind));
        let status = Vec::from_iter(found.iter().map(|c| c.text.as_str())).join("; ");
        if status != traced {
            trace::note(&format!("conditions of node-{node}: [{status}]"));
            traced = status;
        }
        tamper::conditions_for_alerts(site.universe.planted, &mut found);
        let facts = tamper::facts_for_alerts(site.universe.planted, consensus.facts());
        let (boot, wall) = time;
        let signs = signs.unwrap_or_default();
        lock(tracker).on_signs(ClockReading { boot, wall }, &facts, signs);
        let changes = lock(tracker).step(time, &facts, viewpoint, found.clone());
        if lock(tracker).needs_survey(time.0, &facts) {
            let result = running.env.addresses.survey(Vec::new()).await;
            lock(tracker).on_survey(time.0, result);
        }
        site.with(|m| m.markers[node] = lock(tracker).raised());
        mailer.follow(&lock(tracker), &changes);
        for change in &changes {
            show_to_judge(site, node, change, &found);
        }
        tokio::time::timeout(RECORD_WITHIN, record(running, changes))
            .await
            .ok();
    }
}

fn show_to_judge(site: &Site, node: usize, change: &Change, found: &[Condition]) {
    let (Change::Record(event) | Change::Raise(event) | Change::Resolve(event)) = change;
    let TypedEvent::Condition(note) = event else {
        return;
    };
    if note.severity != Severity::Critical {
        return;
    }
    trace::note(&format!("alert of node-{node}: {}", note.text));
    let key = (node, note.kind, note.subject.clone());
    site.with(|m| match change {
        Change::Raise(_) => m.truth.raised.insert(key),
        Change::Resolve(_) => m.truth.raised.remove(&key),
        Change::Record(_) => false,
    });
    if note.has_ended {
        return;
    }
    let is_early = found
        .iter()
        .any(|c| c.kind == note.kind && c.subject == note.subject && c.began.is_some());
    if note.kind == ConditionKind::QuorumLost {
        truth::on_quorum_alert(site, node);
    } else if is_early {
        truth::on_early_alert(site, &note.text);
    } else {
        truth::on_outage_alert(site, &note.text);
    }
}

async fn record(running: &Running, changes: Vec<Change>) {
    for change in changes {
        if let Change::Record(note) = change {
            let mut command = agent::stamped(running, Command::Record(note));
            command.at = running.clock.wall();
            running.consensus.propose(command).await.ok();
        }
    }
}

/// A follower shows its leader's status.
fn follows(c: &Controller, now: Instant) -> bool {
    !c.has_lost_quorum(now) && c.raft().role != RaftRole::Leader
}

/// `None` on a follower that serves no clients.
pub(super) fn observe_service(
    c: &Controller,
    (now, wall): (Instant, Timestamp),
) -> Option<(Vec<Condition>, Vec<Sign>)> {
    let has_quorum = !c.has_lost_quorum(now);
    if follows(c, now) && c.serving_without_quorum().is_none() {
        return None;
    }
    let (facts, overlay, tolerance) = (c.facts(), c.overlay(), c.fault_tolerance(now));
    let heard = c.heard_survivor(now).filter(|_| c.holding().is_none());
    let situation = Situation {
        me: c.me(),
        wall,
        facts,
        overlay: &overlay,
        routes: &Routes::from_facts(facts, &overlay),
        serving: &c.serving(now),
        owns: c.holding().is_some_and(|holding| holding.until > now),
        survivor: c.serving_without_quorum().map(|_| c.me()).or(heard),
        awaited_to_stop: &[],
        confirmation: Confirmation::Confirmed,
        probe: &c.vip_verdict(),
        links: &c.link_losses(),
        unanswered_spares: &c.unanswered_spares(),
        unreachable: &c.unreachable(),
        reports: &c
            .reachable_reports()
            .map(|(node, r)| (node, r.clone()))
            .collect(),
        tolerance: tolerance.as_ref(),
    };
    let found = if follows(c, now) {
        situation.of_survivor()
    } else if has_quorum {
        situation.conditions()
    } else {
        situation.without_quorum(&facts.node_name(c.me()), "no quorum")
    };
    Some((found, situation.onsets()))
}
