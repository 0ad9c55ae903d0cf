//! The theme `site`: devices print through a shipped profile while the site's calendar unfolds.
//!
//! ```text
//!   calendar --> machines <-- proxy <-- devices
//!                    \          |         /
//!                     +-----> judge <----+---- monitor: status and alerts
//! ```
//!
//! The nodes have the product's settings. All times are milliseconds of world time.

mod absence;
mod calendar;
mod devices;
mod judge;
mod machines;
mod monitor;
mod proxy;
mod rebalancing;
mod setup;
mod tamper;

pub use calendar::must_happen;
pub use judge::EXCEPTIONS;
pub use machines::{listeners, probe};
pub use setup::{SIZES, Setup, timing_of};
pub use tamper::on_event;

use super::scheduler::{self, WORLD, world_ms, world_now};
use super::trace;
use super::universe::Universe;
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
    rebalancing: rebalancing::Observed,
    /// The devices and their judge, which end before the rebalancing.
    routine: Vec<tokio::task::AbortHandle>,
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
    devices::start(&site);
    site.spawn_routine(judge::watch(site.clone()));
    world_ms(scheduler::between(3000, 8000)).await;
    calendar::play(&site).await;
    // An outage that begins with the last repair must have time to exceed its bound.
    world_ms(site.setup.bound() + 5000).await;
    while site.with(|m| m.machines.iter().any(machines::Machine::is_cold)) {
        world_ms(1000).await;
    }
    rebalancing::run(&site).await;
    site.count(site.report().runs, 1);
}

fn now() -> u64 {
    world_now() / 1_000_000
}
