//! The machines' service manager. An agent must repair what has crashed or hangs, and nothing else.

use super::bounds::Cause;
use super::machines::{QUICKEST_RESTART, Trouble};
use super::{Setup, Site, now, setup};
use crate::cluster::planted::Planted;
use crate::cluster::scheduler::{self, WORLD, world_ms};
use crate::cluster::universe::Universe;
use ha_core::control::action_runs::ActionRun;
use ha_core::control::repair::{LocalSocket, Repairable, RunState};
use ha_core::model::PortRange;
use ha_core::state::incidents::{ActionOffer, RunOutcome, RunResult};
use ha_node::action_runs::Actions;
use ha_node::environment::Boxed;
use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

const START: &str = "application:start";
const RESTART: &str = "restart-application";
/// From the moment at which nothing stands against a repair until its action runs.
const BEGINS_WITHIN: u64 = 15_000;

#[derive(Default)]
pub(super) struct Observed {
    crashed: BTreeSet<usize>,
    /// How many actions have run.
    runs: usize,
}

impl Setup {
    pub(super) fn has_repairs(&self) -> bool {
        self.has_hang() && setup::choose(self.seed, 72, &[true, false, false])
    }
}

struct ServiceManager {
    site: Site,
    node: usize,
}

/// `None` unless this run's nodes may repair their application.
pub fn service_manager(universe: &Arc<Universe>, node: usize) -> Option<Arc<dyn Actions>> {
    let setup = universe.site.clone()?;
    let is_permitted = setup.has_repairs() && universe.planted == Planted::Nothing;
    let site = Site {
        universe: universe.clone(),
        setup,
    };
    is_permitted.then(|| Arc::new(ServiceManager { site, node }) as _)
}

impl Actions for ServiceManager {
    fn offers(&self) -> BTreeMap<String, ActionOffer> {
        let offer = ActionOffer {
            idempotent: false,
            timeout: Duration::from_secs(190),
            is_service: true,
        };
        [START, RESTART].map(|name| (name.to_owned(), offer)).into()
    }

    fn repairable(&self) -> Vec<Repairable> {
        vec![Repairable {
            name: "application".to_owned(),
            start: Some(START.to_owned()),
            restart: RESTART.to_owned(),
            ports: vec![self.site.setup.polled_port().0],
        }]
    }

    fn state_of(&self, _: &str) -> Boxed<RunState> {
        let state = if self.site.with(|m| m.repairs.crashed.contains(&self.node)) {
            RunState::Crashed
        } else if self
            .site
            .machine(self.node, |m| m.has(Trouble::ApplicationStopped))
        {
            RunState::Other
        } else {
            RunState::Running
        };
        Box::pin(ready(state))
    }

    /// The site has no direct clients.
    fn sockets(&self, _: Vec<PortRange>) -> Boxed<Option<Vec<LocalSocket>>> {
        Box::pin(ready(Some(Vec::new())))
    }

    fn run(&self, run: ActionRun) -> Boxed<RunResult> {
        let work = scheduler::spawn_on(WORLD, perform(self.site.clone(), self.node, run.action));
        Box::pin(async move {
            work.await.expect("the service manager runs");
            let (how, text) = (RunOutcome::Done, "exit 0".to_owned());
            RunResult { how, text }
        })
    }
}

async fn perform(site: Site, node: usize, action: String) {
    site.count("repairs", 1);
    site.with(|m| m.repairs.runs += 1);
    if action == START {
        world_ms(QUICKEST_RESTART).await;
        return match site.with(|m| m.repairs.crashed.remove(&node)) {
            true => site.end(node, Trouble::ApplicationStopped),
            false => site.violate(format!(
                "repair: node-{node} starts a service that has not crashed"
            )),
        };
    }
    let Some(hang) = site.machine(node, |m| m.hang()) else {
        return site.violate(format!("repair: node-{node} restarts a healthy service"));
    };
    if has_job(&site, node) || site.nodes().all(|node| site.machine(node, |m| m.is_hung())) {
        site.violate(format!(
            "repair: node-{node} restarts beside a job, or while all hang"
        ));
    }
    site.end(node, hang);
    site.suffer(node, Trouble::ApplicationStopped, QUICKEST_RESTART)
        .await;
}

fn has_job(site: &Site, node: usize) -> bool {
    site.with(|m| {
        let mut own = m.sessions.open.values().filter(|route| route.node == node);
        own.any(|route| route.habit.is_job())
    })
}

/// Plays a hang, a crash that keeps recurring, and a stop.
pub(super) async fn play(site: &Site, node: usize, hang: Trouble) {
    site.begin(node, hang);
    world_ms(site.setup.bound(Cause::HungApplication)).await;
    let mut has_had_job = false;
    // A job at the first moment puts the restart off until the next trial.
    for _ in 0..70 {
        has_had_job |= has_job(site, node);
        world_ms(1000).await;
    }
    if site.machine(node, |m| m.is_hung()) {
        if !has_had_job {
            site.violate(format!("repair: node-{node} leaves its service hung"));
        }
        site.end(node, hang);
    }
    while site.with(|m| m.repairs.runs) < 2 {
        settle(site).await;
        if !crash(site, node).await {
            return site.violate(format!("repair: node-{node} leaves its crashed service"));
        }
    }
    settle(site).await;
    if crash(site, node).await {
        site.violate(format!("repair: node-{node} makes a third attempt"));
    }
    let other = node % site.universe.size() + 1;
    settle(site).await;
    site.suffer(other, Trouble::ApplicationStopped, BEGINS_WITHIN * 2)
        .await;
}

async fn settle(site: &Site) {
    world_ms(site.setup.warmup(0) + site.setup.aftermath() + super::hangs::RETURNS_WITHIN).await;
}

/// Returns whether the agent has started the service. Otherwise an administrator does.
async fn crash(site: &Site, node: usize) -> bool {
    site.with(|m| m.repairs.crashed.insert(node));
    site.begin(node, Trouble::ApplicationStopped);
    let until = now() + BEGINS_WITHIN + QUICKEST_RESTART;
    while now() < until && site.with(|m| m.repairs.crashed.contains(&node)) {
        world_ms(500).await;
    }
    let is_left = site.with(|m| m.repairs.crashed.remove(&node));
    if is_left {
        site.end(node, Trouble::ApplicationStopped);
    }
    !is_left
}
