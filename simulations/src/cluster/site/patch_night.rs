//! An update tool reboots each machine in turn, and no administrator acts.

use super::absence::stop_agent;
use super::bounds::MARGIN;
use super::calendar::{SiteEvent, on_all, reboot, until};
use super::cuts::{self, STOP_WAIT};
use super::machines::Trouble;
use super::proxy::Route;
use super::{Site, TICK, kept, now};
use crate::cluster::scheduler::{self, world_ms};
use ha_core::control::conditions::ConditionKind;
use ha_core::model::Severity;
use ha_core::state::events::rating::rated;
use ha_node::shutdown::Preparation;
use std::time::Duration;

/// The time that a stop needs beyond its wait for jobs, for the voters and the handover.
const LAST_STEPS: u64 = 10_000;
/// A kept connection counts as idle within this time after its job, and a young poller within 60 s.
const IDLE_WITHIN: u64 = 65_000;

pub(super) async fn play(site: &Site, event: SiteEvent, nodes: Vec<usize>) {
    let earlier_events = site
        .universe
        .leader()
        .map_or(0, |(_, l)| l.consensus.facts().events.last_seq());
    for (turn, &node) in nodes.iter().enumerate() {
        // Only the first reboot meets the other fault.
        match event {
            SiteEvent::PatchNightWithDeath if turn == 0 => {
                tokio::join!(shut_down(site, node, false), async {
                    world_ms(site.between(0, 80_000)).await;
                    reboot(site, nodes[1], site.between(8000, 50_000), 0).await;
                });
            }
            SiteEvent::PatchNightWithoutQuorum if turn == 0 => {
                on_all(site, |site, other| async move {
                    if other == node {
                        world_ms(site.between(0, 15_000)).await;
                        shut_down(&site, node, false).await;
                    } else {
                        site.suffer(other, Trouble::AgentCrashed, 40_000).await;
                    }
                })
                .await;
            }
            SiteEvent::PatchNightWithSecondReboot if turn == 0 => {
                shut_down(site, node, true).await;
                world_ms(site.between(5000, 30_000)).await;
                shut_down(site, node, true).await;
            }
            _ => shut_down(site, node, true).await,
        }
        let are_back = || site.nodes().all(|node| site.is_in_service(node, now()));
        if until(site, |facts| facts.restarts.is_empty() && are_back())
            .await
            .is_none()
        {
            return site.violate(format!(
                "liveness: node-{node} does not return from its restart"
            ));
        }
    }
    if matches!(
        event,
        SiteEvent::PatchNight | SiteEvent::PatchNightWithSecondReboot
    ) {
        check_silence(site, earlier_events);
    }
}

/// With `is_alone`, every other machine is in service.
async fn shut_down(site: &Site, node: usize, is_alone: bool) {
    let began_at = now();
    site.begin(node, Trouble::Restarting);
    site.begin(node, Trouble::ShuttingDown);
    if let Some(agent) = site.universe.running(node) {
        let limit = Duration::from_millis(STOP_WAIT);
        let prepare = async move { agent.consensus.prepare_shutdown(&agent.driver, limit).await };
        let result = tokio::select! {
            biased;
            result = scheduler::spawn_on(node, prepare) => result.ok(),
            () = watch_delay(site, node), if is_alone => None,
        };
        if is_alone {
            check_jobs(site, node, began_at);
        }
        site.count(
            "machines emptied by a shutdown",
            (result == Some(Preparation::Finished)).into(),
        );
    }
    stop_agent(site, node, began_at).await;
    if now() > began_at + STOP_WAIT + LAST_STEPS {
        site.violate(format!("liveness: node-{node} has delayed its shutdown"));
    }
    // An agent without a successor loses the VIP when its process ends.
    let has_kept_vip = site.universe.owner() == Some(node);
    if has_kept_vip {
        site.begin(node, Trouble::AgentCrashed);
    }
    site.end(node, Trouble::ShuttingDown);
    // Unlike a power loss, a shutdown closes the application's connections.
    tokio::join!(
        site.suffer(node, Trouble::ApplicationStopped, 5000),
        async {
            world_ms(site.between(500, 4000)).await;
            let rebooting = reboot(site, node, site.between(8000, 50_000), 0);
            tokio::join!(rebooting, async {
                // The agent must start only with the boot.
                if has_kept_vip {
                    world_ms(1000).await;
                    site.end(node, Trouble::AgentCrashed);
                }
            });
        }
    );
    site.end(node, Trouble::Restarting);
}

/// Completes with a violation if a shutdown goes on although it has had no job for a long time.
async fn watch_delay(site: &Site, node: usize) {
    let mut job_at = now();
    while now() < job_at + IDLE_WITHIN {
        world_ms(TICK).await;
        let is_awaited = |route: &Route| {
            let is_job = route.habit.is_job() || route.habit.is_light_job();
            is_job && (route.node == node || route.owner == node)
        };
        if site.with(|m| m.sessions.open.values().any(is_awaited)) {
            job_at = now();
        }
    }
    site.violate(format!(
        "liveness: polls hold up the shutdown of node-{node}"
    ));
}

/// The application may stop now. Only an old job that has had the whole wait may still be there.
fn check_jobs(site: &Site, node: usize, began_at: u64) {
    let has_waited = cuts::has_waited(site, node, began_at);
    if !has_waited {
        kept::check_closed(site, node, began_at);
    }
    for route in site.with(|m| Vec::from_iter(m.sessions.open.values().copied())) {
        let is_job = route.habit.is_job() || cuts::is_answered_light_job(site, route);
        let is_new = route.opened_at > began_at + MARGIN;
        if route.node == node && is_job && (is_new || !has_waited) {
            let (device, opened_at) = (route.device, route.opened_at);
            site.violate(format!(
                "job: node-{node} shuts down under a job of device {device}, which began at {opened_at} ms"
            ));
        }
    }
}

/// No warning may go to email, Teams or Slack.
fn check_silence(site: &Site, earlier_events: u64) {
    let Some((_, leader)) = site.universe.leader() else {
        return site.violate("liveness: no node leads after the patch night".to_owned());
    };
    let facts = leader.consensus.facts();
    for rated in rated(&facts).filter(|r| r.event.seq > earlier_events) {
        // The model has no passive application, so PaperCut's profile always has that warning.
        let is_of_model = rated
            .change
            .is_some_and(|c| c.kind == ConditionKind::ExtraActive);
        if !is_of_model && rated.severity >= Severity::Warning && rated.restart_of.is_none() {
            site.violate(format!(
                "truth: a patch night has sent a mail: {}",
                rated.event.what
            ));
        }
    }
}
