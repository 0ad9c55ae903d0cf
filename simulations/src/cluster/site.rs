//! The theme `site`: devices print through a shipped profile while the site's calendar unfolds.
//!
//! ```text
//!   calendar --> machines <-- proxy <-- devices
//!                    \          |         /
//!                     +-----> judge <----+---- monitor: status, alerts, mail and outage history
//! ```
//!
//! The nodes have the product's settings. All times are milliseconds of world time.

mod absence;
mod affinity;
mod bounds;
mod calendar;
mod coincidences;
mod cuts;
mod devices;
mod excuses;
mod former_owner;
mod hangs;
mod history;
mod host;
mod judge;
mod kept;
mod lasting_faults;
mod machines;
mod mailbox;
mod mailer;
mod monitor;
mod naming;
mod patch_night;
mod pauses;
mod proxy;
mod rebalancing;
mod repairs;
mod scenario;
mod services;
mod session;
mod setup;
mod strangers;
mod tamper;
mod truth;
mod waits;

pub use calendar::must_happen;
pub use excuses::EXCUSES;
pub use former_owner::watch_list;
pub use host::Host;
pub use machines::{
    identify_listeners, listeners, probe, save_listeners, saved_listeners, shortage,
};
pub use repairs::service_manager;
pub use scenario::Scenario;
pub use setup::{SIZES, Setup, timing_of};
pub use tamper::on_event;

use super::scheduler::{self, WORLD, world_ms, world_now};
use super::trace;
use super::universe::Universe;
use ha_core::base::hash::mix;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Lets a new member get its vote, and a server with `init_state = "down"` pass its checks.
const SETTLES_IN: u64 = 12_000;
/// The interval at which sessions and the judge look at the world.
const TICK: u64 = 100;

/// The true state of the site.
#[derive(Default)]
pub struct Model {
    /// Indexed like the nodes, from 1.
    machines: [machines::Machine; 4],
    sessions: proxy::Sessions,
    judge: judge::Judge,
    waits: waits::Waits,
    services: services::Services,
    truth: truth::Truth,
    history: history::History,
    markers: [String; 4],
    mailers: [mailer::Memory; 4],
    mailbox: mailbox::Mailbox,
    affinity: affinity::Affinity,
    ends: naming::Ends,
    /// The exceptions that this run has met.
    excuses: BTreeSet<excuses::Excuse>,
    /// How many numbers the calendar has drawn.
    draws: u64,
    rebalancing: rebalancing::Observed,
    repairs: repairs::Observed,
    /// No healthy device connects.
    is_quiet: bool,
    have_strangers_left: bool,
    /// The devices and their judge, which end before the rebalancing.
    routine: Vec<tokio::task::AbortHandle>,
}

impl Model {
    pub fn on_release(&mut self, node: usize) {
        self.waits.on_release(node);
    }
}

/// What every task of the theme needs.
#[derive(Clone)]
struct Site {
    universe: Arc<Universe>,
    setup: Arc<Setup>,
}

impl Site {
    fn with<T>(&self, look: impl FnOnce(&mut Model) -> T) -> T {
        self.universe.with(|s| look(&mut s.site))
    }

    fn spawn_routine(&self, task: impl Future<Output = ()> + Send + 'static) {
        let task = scheduler::spawn_on(WORLD, task);
        self.with(|m| m.routine.push(task.abort_handle()));
    }

    /// A number in `low..high` for the calendar. The nodes draw from another sequence, so that a seed
    /// keeps its faults when the product changes.
    fn between(&self, low: u64, high: u64) -> u64 {
        let draw = self.with(|m| {
            m.draws += 1;
            m.draws
        });
        low + mix(mix(!self.setup.seed) ^ draw) % (high - low)
    }

    fn happens(&self, per_mille: u64) -> bool {
        self.between(0, 1000) < per_mille
    }

    /// `None` while the node's agent does not run.
    fn host(&self, node: usize) -> Option<Arc<Host>> {
        self.universe
            .with(|s| s.nodes[node].running.as_ref()?.vip_control.host.clone())
    }

    /// After a failed write, a former owner restarts only when its jobs have ended.
    fn awaits_restart(&self) -> bool {
        let mut agents = self.nodes().filter_map(|node| self.universe.running(node));
        agents.any(|a| a.consensus.has_storage_failed() && a.vip_control.gate.is_finishing())
    }

    /// The status tells the administrator to restart a survivor whose write has failed.
    async fn restart_failed_survivors(&self) {
        for node in self.nodes() {
            let agent = self.universe.running(node);
            if agent.is_some_and(|a| a.consensus.has_storage_failed() && a.is_survivor()) {
                self.suffer(node, machines::Trouble::AgentCrashed, 1000)
                    .await;
                world_ms(self.setup.aftermath()).await;
            }
        }
    }

    fn nodes(&self) -> std::ops::RangeInclusive<usize> {
        1..=self.universe.size()
    }
}

pub async fn run(universe: &Arc<Universe>, setup: Arc<Setup>) {
    trace::note(&setup.to_string());
    let site = Site {
        universe: universe.clone(),
        setup,
    };
    for node in site.nodes() {
        scheduler::spawn_on(WORLD, monitor::watch(site.clone(), node));
    }
    world_ms(SETTLES_IN).await;
    site.spawn_routine(devices::start(site.clone()));
    site.spawn_routine(judge::watch(site.clone()));
    strangers::start(&site);
    world_ms(site.between(3000, 8000)).await;
    calendar::play(&site).await;
    strangers::leave(&site).await;
    while site.awaits_restart() {
        world_ms(1000).await;
    }
    // An outage that begins with the last repair must have time to exceed its bound.
    world_ms(site.setup.aftermath()).await;
    site.restart_failed_survivors().await;
    while site.with(|m| m.machines.iter().any(machines::Machine::is_cold)) {
        world_ms(1000).await;
    }
    while !naming::is_settled(&site) {
        world_ms(1000).await;
    }
    naming::check(&site);
    mailbox::await_agreement(&site).await;
    history::check(&site);
    rebalancing::run(&site).await;
    site.count(site.report().runs, 1);
}

fn now() -> u64 {
    world_now() / 1_000_000
}
