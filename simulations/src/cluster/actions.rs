//! Cluster-wide actions: the product's scheduling, with simulated programs.

use super::agent::stamped;
use super::invariants::runs;
use super::plan::Theme;
use super::planted::Planted;
use super::scheduler::{self, WORLD, world_now};
use super::trace;
use super::universe::Universe;
use super::world::NodeWorld;
use ha_core::base::id::Epoch;
use ha_core::control::action_runs::{ActionRun, ActionRunner, decide, variables};
use ha_core::control::controller::RaftRole;
use ha_core::control::repair::{LocalSocket, Repairable, RunState};
use ha_core::model::{EVERY_SERVER, PortRange, ServerName, Trigger, TriggerCondition};
use ha_core::state::command::Command;
use ha_core::state::incidents::{ActionOffer, IncidentCommand, ManualRun, RunOutcome, RunResult};
use ha_node::Node;
use ha_node::action_runs::{ActionRuns, Actions, lead};
use ha_node::environment::{Boxed, Clock as _};
use std::collections::BTreeMap;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// The range of a program's run time, in milliseconds.
const TAKES: (u64, u64) = (20, 3000);
/// Exceeds any run time, including pauses.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The only action that is not idempotent.
const ONCE: &str = "forget-jobs";
/// Idempotent, but a manual run is never repeated.
const ROUTE: &str = "route";

/// Triggers for a server that is down for a second and for each change of VIP owner.
pub fn triggers() -> Vec<Trigger> {
    let when = |name: &str, on, action: &str| Trigger {
        name: name.to_owned(),
        on,
        action: action.to_owned(),
        undo: None,
        label: None,
        dry_run: false,
    };
    let down = TriggerCondition::Down {
        servers: vec![ServerName {
            backend: "ts".to_owned(),
            server: EVERY_SERVER.to_owned(),
        }],
        down_for: Duration::from_secs(1),
    };
    let moves = TriggerCondition::Events(vec!["holder-changed".to_owned()]);
    vec![
        Trigger {
            undo: Some("remember-jobs".to_owned()),
            ..when("jobs", down, ONCE)
        },
        when("route", moves, ROUTE),
    ]
}

/// Requests manual runs on random nodes until the faults end. Theme `once` only.
pub fn order(universe: &Arc<Universe>) {
    if universe.theme != Theme::Once {
        return;
    }
    let universe = universe.clone();
    scheduler::spawn_on(WORLD, async move {
        while !universe.is_calm() {
            scheduler::world_ms(scheduler::between(500, 4000)).await;
            let Some((_, running)) = universe.leader() else {
                continue;
            };
            let node = scheduler::below(universe.size() as u64) as usize + 1;
            let action = [ONCE, ROUTE][scheduler::below(2) as usize].to_owned();
            let what = format!("operator: {action} on node-{node}");
            let node = universe.id_of(node);
            let command = Command::Incident(IncidentCommand::Run {
                manual: ManualRun { node, action },
                interrupts: None,
            });
            let done = running.consensus.propose(stamped(&running, command)).await;
            trace::note(&format!("{what}: {done:?}"));
            universe.with(|s| s.counts.add("actions requested"));
        }
    });
}

struct Programs {
    me: usize,
    universe: Arc<Universe>,
    world: Arc<NodeWorld>,
}

impl Actions for Programs {
    fn offers(&self) -> BTreeMap<String, ActionOffer> {
        let offer = |name: &str| ActionOffer {
            idempotent: name != ONCE,
            timeout: TIMEOUT,
            is_service: false,
        };
        let names = [ONCE, "remember-jobs", ROUTE];
        names.map(|name| (name.to_owned(), offer(name))).into()
    }

    fn repairable(&self) -> Vec<Repairable> {
        Vec::new()
    }

    fn state_of(&self, _: &str) -> Boxed<RunState> {
        Box::pin(ready(RunState::Other))
    }

    fn sockets(&self, _: Vec<PortRange>) -> Boxed<Option<Vec<LocalSocket>>> {
        Box::pin(ready(None))
    }

    fn run(&self, run: ActionRun) -> Boxed<RunResult> {
        let (me, universe, world) = (self.me, self.universe.clone(), self.world.clone());
        Box::pin(async move {
            let once = run.action == ONCE || run.manual;
            universe.with(|s| {
                s.counts.add("actions run");
                let outcome = s.invariants.runs.on_begun(me, &run, once);
                s.check(outcome);
            });
            let (from, to) = TAKES;
            let takes = Duration::from_millis(scheduler::between(from, to));
            world.sleep(takes).await;
            universe.with(|s| s.invariants.runs.on_ended(me, &run));
            RunResult {
                how: RunOutcome::Done,
                text: format!("exit 0 after {}ms", takes.as_millis()),
            }
        })
    }
}

pub fn turns(me: usize, universe: &Arc<Universe>, world: &Arc<NodeWorld>) -> Arc<ActionRuns> {
    let programs = Programs {
        me,
        universe: universe.clone(),
        world: world.clone(),
    };
    let actions = super::site::service_manager(universe, me).unwrap_or_else(|| Arc::new(programs));
    // Unique, because a machine never starts two processes at the same instant.
    let life = world_now() + me as u64 + 1;
    let runner = ActionRunner::new(universe.id_of(me), life, world.now());
    ActionRuns::new(runner, actions)
}

/// Starts the agent's action tasks and those of a planted bug.
pub fn begin(
    turns: &Arc<ActionRuns>,
    node: &Node<super::runtime::NodeRuntime>,
    me: usize,
    universe: &Arc<Universe>,
    world: &Arc<NodeWorld>,
) {
    let outside = world.clone().outside();
    let (consensus, clock) = (node.consensus.clone(), outside.clock.clone());
    scheduler::spawn_on(me, turns.clone().run(consensus.clone(), outside.clone()));
    scheduler::spawn_on(me, lead(consensus.clone(), node.driver.clone(), clock));
    if universe.theme != Theme::Once {
        scheduler::spawn_on(
            me,
            turns.clone().watch(consensus.clone(), node.driver.clone()),
        );
    }
    match universe.planted {
        Planted::TwoRunners => {
            let twin = self::turns(me, universe, world);
            scheduler::spawn_on(me, twin.run(consensus, outside));
        }
        Planted::BegunNotCommitted => {
            let (turns, universe, world) = (turns.clone(), universe.clone(), world.clone());
            scheduler::spawn_on(me, hasty(turns, consensus, me, universe, world));
        }
        _ => {}
    }
}

/// Planted bug: the leader starts an action before it is committed.
async fn hasty(
    turns: Arc<ActionRuns>,
    consensus: ha_node::consensus::Consensus<super::runtime::NodeRuntime>,
    me: usize,
    universe: Arc<Universe>,
    world: Arc<NodeWorld>,
) {
    loop {
        world.sleep(Duration::from_millis(50)).await;
        let (facts, news) = (consensus.facts(), consensus.raft_status());
        if news.role != RaftRole::Leader {
            continue;
        }
        let id = universe.id_of(me);
        let reported = turns.report();
        let own = |node| (node == id).then_some(&reported);
        for order in decide(&facts, world.wall(), Epoch(news.term), own) {
            let IncidentCommand::Begin { number, .. } = order else {
                continue;
            };
            let incident = &facts.incidents.open[&number];
            let run = ActionRun {
                number,
                turn: incident.turn.map_or(0, |t| t.number) + 1,
                action: incident.action(&facts).unwrap_or_default().to_owned(),
                variables: variables(&facts, number, incident),
                manual: incident.manual.is_some(),
                repair: None,
            };
            let (universe, world) = (universe.clone(), world.clone());
            let programs = Programs {
                me,
                universe,
                world,
            };
            programs.run(run).await;
        }
    }
}

/// Describes an action that is still unresolved after the faults.
pub fn unsettled(universe: &Universe) -> Option<String> {
    let (_, leader) = universe.leader()?;
    let facts = leader.consensus.facts();
    universe.with(|s| runs::unsettled(&s.invariants.runs, &facts))
}
