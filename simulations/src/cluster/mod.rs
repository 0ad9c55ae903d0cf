//! Whole clusters of the product's `Driver`, `Controller` and `consensus` in a simulated world.
//!
//! ```text
//!   seed --> plan of faults --+                    +--> invariants
//!                             v                    |
//!   clients, users --> Universe: network, disks, clocks, segment, servers
//!                             ^ Clock, Tasks, Peers, ...
//!              Driver + Controller + consensus + binder of each node
//! ```
//!
//! A run uses one thread and tokio's paused clock, and every task belongs to a node (`scheduler`).
//! It creates the cluster, injects faults, and then requires a full recovery. The same seed always
//! gives the same trace.

mod actions;
mod address_change;
pub mod agent;
pub mod bounds;
mod claims;
mod clocks;
mod configuration;
mod connection;
pub mod counts;
pub mod direct;
pub mod disk;
mod disk_faults;
mod double_change;
pub mod evil;
pub mod fault_kinds;
pub mod faults;
mod forgery;
mod handover_faults;
pub mod invariants;
mod link_faults;
pub mod machine;
pub mod membership;
pub mod network;
pub mod operator;
mod overrides;
mod panics;
pub mod plan;
pub mod planted;
mod planted_views;
mod reader;
mod recover_alone;
mod recovery_check;
pub mod runtime;
pub mod scheduler;
pub mod segment;
pub mod sessions;
pub mod site;
pub mod slots;
mod stalls;
pub mod state;
pub mod stopped_upgrade;
pub mod survivors;
pub mod tamper;
pub mod timing;
pub mod trace;
mod tracked;
pub mod traffic;
pub mod universe;
pub mod upgrade;
mod vm_copies;
pub mod watch;
pub mod world;

use counts::Counts;
use ha_core::base::hash::mix;
use ha_core::base::id::NodeId;
use ha_core::control::lease::VoterSets;
use ha_core::model::Role;
use plan::{Fault, Theme};
use planted::Planted;
use std::collections::BTreeSet;
use std::sync::Arc;
use universe::Universe;

/// The node counts that a sweep cycles through, and whether the last node is a witness.
pub const SIZES: [(usize, bool); 5] = [(3, false), (3, true), (1, false), (5, false), (7, false)];
/// The same for the theme `direct`, in which large clusters would take most of the time.
const DIRECT_SIZES: [(usize, bool); 5] =
    [(3, false), (3, true), (1, false), (4, false), (3, false)];
/// The same for the theme `timing`.
const TIMING_SIZES: [(usize, bool); 5] =
    [(3, false), (3, true), (1, false), (2, false), (4, false)];
/// The default failover timeout, in milliseconds.
pub const FAILOVER_TIMEOUT: u64 = 300;
/// The timeout of `fence = "lifetime"`. Unlike the default, its lease outlasts an election.
pub const LONG_FAILOVER_TIMEOUT: u64 = 1600;
/// The cluster must recover within this many milliseconds after the last fault.
const RECOVERED_WITHIN: u64 = 15_000;
/// The largest clock drift: ten times that of a poor quartz.
const DRIFT_PPM: i64 = 10_000;
/// The limit for creating the cluster, in milliseconds.
const JOINED_WITHIN: u64 = 60_000;

/// The parameters that determine a run.
#[derive(Clone, Debug)]
pub struct Run {
    pub seed: u64,
    pub nodes: usize,
    pub witness: bool,
    pub length: u64,
    /// The failover timeout, in milliseconds.
    pub failover_timeout: u64,
    pub theme: Theme,
    /// Applies only to the theme `site`.
    pub scenario: site::Scenario,
    pub planted: Planted,
    /// Replaces the faults drawn from the seed.
    pub faults: Option<Vec<Fault>>,
    pub print_trace: bool,
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The first violation.
    pub violation: Option<String>,
    /// The hash and line count of the trace.
    pub trace: (u64, u64),
    pub counts: Counts,
    /// Total simulated milliseconds.
    pub simulated: u64,
    pub faults: Vec<Fault>,
}

impl Run {
    /// A run of `length` milliseconds of faults, with the seed's default size and theme.
    pub fn of(seed: u64, length: u64) -> Run {
        Run::themed(seed, length, Theme::of(seed))
    }

    /// Like [`Run::of`], in the given theme.
    pub fn themed(seed: u64, length: u64, theme: Theme) -> Run {
        let sizes = match theme {
            Theme::Direct => DIRECT_SIZES,
            Theme::Survivors => survivors::SIZES,
            Theme::Timing => TIMING_SIZES,
            Theme::Site => site::SIZES,
            _ => SIZES,
        };
        let (nodes, witness) = sizes[(seed % sizes.len() as u64) as usize];
        Run {
            seed,
            nodes,
            witness,
            length,
            failover_timeout: match theme {
                Theme::Site => site::timing_of(seed).failover_timeout().as_millis() as u64,
                _ => FAILOVER_TIMEOUT,
            },
            theme,
            scenario: site::Scenario::default(),
            planted: Planted::Nothing,
            faults: None,
            print_trace: false,
        }
    }

    /// The last node is a witness if requested or if it is compromised.
    fn role_of(&self, node: usize) -> Role {
        let is_evil = self.theme == Theme::Evil && self.nodes > 2;
        if node == self.nodes && (self.witness || is_evil) {
            Role::Witness
        } else {
            Role::Server
        }
    }

    fn faults(&self) -> Vec<Fault> {
        self.faults
            .clone()
            .unwrap_or_else(|| plan::draw(self.seed, self.nodes, self.length, self.theme))
    }
}

/// Simulates a run on a new thread, so that runs share no thread-local state.
pub fn run(mut run: Run) -> Outcome {
    if run.theme.copies_machines() || run.theme == Theme::Survivors {
        // One node has no member to diverge from, and two nodes always have a sole voter.
        run.nodes = run.nodes.max(2);
        run.witness &= run.nodes > 2 || run.theme != Theme::Survivors;
    }
    if run.theme == Theme::Site {
        run.nodes = run.nodes.clamp(run.scenario.nodes_min(), 3);
        run.witness = false;
        run.failover_timeout = Run::themed(run.seed, run.length, run.theme).failover_timeout;
    }
    panics::install_hook();
    let name = format!("seed {}", run.seed);
    let panicked = |run: &Run| Outcome {
        violation: Some("the run panicked; see above".to_owned()),
        faults: run.faults(),
        ..Outcome::default()
    };
    let (for_thread, again) = (run.clone(), run);
    match std::thread::Builder::new()
        .name(name)
        .spawn(move || on_this_thread(&for_thread))
    {
        Ok(thread) => thread.join().unwrap_or_else(|_| panicked(&again)),
        Err(error) => Outcome {
            violation: Some(format!("cannot start a thread: {error}")),
            ..Outcome::default()
        },
    }
}

fn on_this_thread(run: &Run) -> Outcome {
    trace::begin(run.print_trace);
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => {
            return Outcome {
                violation: Some(format!("cannot start a runtime: {error}")),
                ..Outcome::default()
            };
        }
    };
    let faults = run.faults();
    tracing::subscriber::with_default(trace::Log, || {
        runtime.block_on(async {
            let drift = |node: usize| {
                let drawn = mix(run.seed ^ mix(node as u64 + 77));
                match run.planted {
                    // Far beyond the lease's safety margin of one fifth.
                    Planted::DriftBeyondMargin => {
                        if drawn & 1 == 0 {
                            -300_000
                        } else {
                            300_000
                        }
                    }
                    _ => (drawn % (2 * DRIFT_PPM as u64 + 1)) as i64 - DRIFT_PPM,
                }
            };
            scheduler::begin(
                run.seed,
                &(1..=run.nodes + 1).map(drift).collect::<Vec<_>>(),
            );
            let universe = Universe::new(run);
            if run.theme == Theme::Site {
                // A machine that has just booted would warm up.
                (1..=run.nodes).for_each(|node| {
                    scheduler::set_uptime(
                        node,
                        std::time::Duration::from_secs(86_400 * node as u64),
                    )
                });
            }
            let found = tokio::time::timeout(
                std::time::Duration::from_millis(JOINED_WITHIN),
                agent::found(&universe),
            )
            .await;
            match found {
                Ok(Ok(())) => live(&universe, &faults, run.length).await,
                Ok(Err(why)) => universe
                    .with(|s| s.check(Err(format!("liveness: cannot create the cluster: {why}")))),
                Err(_) => universe.with(|s| {
                    s.check(Err(format!(
                        "liveness: the nodes have not joined within {JOINED_WITHIN} ms"
                    )))
                }),
            }
            let (violation, counts) = universe.with(|s| {
                for node in &s.nodes {
                    s.counts
                        .add_many("log truncations", node.disk.truncations());
                }
                (s.violation.clone(), s.counts.clone())
            });
            universe.end();
            Outcome {
                violation,
                trace: trace::hash(),
                counts,
                simulated: scheduler::world_now() / 1_000_000,
                faults: faults.clone(),
            }
        })
    })
}

async fn live(universe: &Arc<Universe>, faults: &[Fault], length: u64) {
    trace::note("the cluster is complete");
    let scenario = async {
        if let Some(setup) = &universe.site {
            return site::run(universe, setup.clone()).await;
        }
        match (universe.theme, universe.survivors) {
            (Theme::StoppedUpgrade, _) => stopped_upgrade::run(universe).await,
            (_, Some(setup)) => survivors::run(universe, setup).await,
            (Theme::Reverts | Theme::Clones, _) => vm_copies::run(universe).await,
            (Theme::Direct, _) => direct::run(universe, faults, length).await,
            (Theme::Timing, _) => timing::run(universe).await,
            _ => serve_under_faults(universe, faults).await,
        }
    };
    tokio::select! {
        biased;
        () = watch_for_errors(universe.clone()) => {}
        () = scenario => {}
    }
}

async fn serve_under_faults(universe: &Arc<Universe>, faults: &[Fault]) {
    let served = traffic::start(universe);
    // In these themes, a user's commands would be a second reason for the VIP to move.
    if !matches!(universe.theme, Theme::Quiet | Theme::Stalls) {
        operator::start(universe);
        overrides::start(universe);
        actions::order(universe);
        reader::start(universe);
    }
    evil::start(universe);
    if universe.theme == Theme::Upgrading {
        upgrade::upgrade_outdated(universe);
    }
    faults::carry_out(universe, faults).await;
    recovery_check::recover(universe, &served).await;
}

/// Returns at the first violation.
async fn watch_for_errors(universe: Arc<Universe>) {
    let (mut term, mut membership) = (0, None);
    loop {
        // A site's runs last minutes.
        scheduler::world_ms(if universe.site.is_some() { 500 } else { 20 }).await;
        if let Some(error) = trace::errors().into_iter().next() {
            universe.with(|s| s.check(Err(format!("ERROR was logged: {error}"))));
        }
        if let Some((at, leader)) = universe.leader() {
            let news = leader.consensus.raft_status();
            if news.term > term {
                term = news.term;
                universe.with(|s| s.counts.add("elections"));
            }
            let now = (news.voters, news.learners);
            if membership.as_ref() != Some(&now) {
                trace::note(&format!("node-{at}: {}", describe(&universe, &now)));
                membership = Some(now);
            }
        }
        check_slots(&universe);
        if universe.with(|s| s.violation.is_some()) {
            return;
        }
    }
}

fn check_slots(universe: &Universe) {
    if universe.slots_each == 0 {
        return;
    }
    for node in 1..=universe.size() {
        let Some(running) = universe.running(node) else {
            continue;
        };
        let (process, pools) = (running.slots.process(), running.slots.pools());
        let (now, still) = (scheduler::world_now(), scheduler::is_paused(node));
        universe.with(|s| {
            let outcome = s.invariants.slots.on_look(process, now, still, &pools);
            s.check(outcome);
        });
    }
}

/// Lists the voters and learners by node number.
fn describe(universe: &Universe, (voters, learners): &(VoterSets, BTreeSet<NodeId>)) -> String {
    let numbers = |set: &BTreeSet<NodeId>| {
        let known = (1..=universe.size())
            .filter(|n| set.contains(&universe.id_of(*n)))
            .map(|n| n.to_string());
        known.collect::<Vec<_>>().join(" ")
    };
    let voters: Vec<String> = voters.iter().map(numbers).collect();
    format!(
        "voters {}; learners {}",
        voters.join(" and "),
        numbers(learners)
    )
}
