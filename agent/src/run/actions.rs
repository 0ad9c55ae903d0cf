//! Runs the actions that `agent.toml` defines on this machine.

use super::membership_check::InterventionRequired;
use crate::BoxError;
use ha_config::ActionConfig;
use ha_core::base::id::NodeId;
use ha_core::control::action_runs::{ActionRun, ActionRunner};
use ha_core::control::repair::{LocalSocket, Repairable, RunState};
use ha_core::model::PortRange;
use ha_core::routing::view::View;
use ha_core::state::incidents::{ActionOffer, RunOutcome, RunResult};
use ha_health_check::{Action, CheckContext};
use ha_node::action_runs::{ActionRuns, Actions, are_in_use, lead};
use ha_node::environment::{Boxed, Clock, Environment};
use ha_node_host::environment::Node;
use ha_node_host::platform::sockets_on;
use ha_os::process::can_switch_user;
use ha_os::users::{self, Account};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Limits the wakeups for changes of the view, which include every sticky session.
const CHANGE_PAUSE: Duration = Duration::from_millis(100);
/// The time for one query of the service manager.
const STATE_TIMEOUT: Duration = Duration::from_secs(2);

/// Blocks on user lookups, so call it before the node starts.
///
/// # Errors
/// A user does not exist or cannot be looked up, or the agent may not switch users.
pub fn resolve(actions: &[ActionConfig]) -> Result<CheckContext, BoxError> {
    let actions: Result<Vec<Action>, BoxError> = actions.iter().map(prepare).collect();
    actions.map(CheckContext::new)
}

fn prepare(action: &ActionConfig) -> Result<Action, BoxError> {
    let user = action.user.as_ref().map(|user| account(&action.name, user));
    let command = match &action.control {
        Some(control) => ha_health_check::service_command(&control.service, control.verb)
            .map_err(|why| InterventionRequired(format!("action {}: {why}", action.name)))?,
        None => action.command.clone(),
    };
    Ok(Action {
        name: action.name.clone(),
        command,
        service: action.service.clone(),
        ports: action.ports.clone(),
        by_hand: action.by_hand,
        user: user.transpose()?,
        directory: action.directory.clone(),
        timeout: action.timeout,
    })
}

fn account(action: &str, user: &str) -> Result<Account, BoxError> {
    if ha_os::WINDOWS {
        let problem =
            "on Windows an action runs as the agent's account: remove `user` in agent.toml";
        return Err(InterventionRequired(format!("action {action}: {problem}")).into());
    }
    // A directory outage can end by itself, so the service manager may restart the agent.
    let account = users::account(user).map_err(|error| {
        format!(
            "action {action}: cannot look up user {user}: {error}: check `getent passwd {user}`"
        )
    })?;
    let problem = match account {
        Some(account) if can_switch_user() => return Ok(account),
        Some(_) => format!(
            "the agent may not run anything as {user}: remove `user`, or give the service CAP_KILL, \
             CAP_SETUID and CAP_SETGID (`systemctl edit ha-agent`: AmbientCapabilities= and \
             CapabilityBoundingSet=)"
        ),
        None => format!(
            "this machine has no user {user}: check `getent passwd {user}`, or change or remove \
             `user` in agent.toml"
        ),
    };
    Err(InterventionRequired(format!("action {action}: {problem}")).into())
}

struct LocalActions {
    machine: Arc<CheckContext>,
    offers: BTreeMap<String, ActionOffer>,
    by_hand: BTreeSet<String>,
    repairable: Vec<Repairable>,
    clock: Arc<dyn Clock>,
}

/// Creates the runner for the actions that `agent.toml` allows on this node.
pub fn runner(
    me: NodeId,
    allowed: &[ActionConfig],
    machine: Arc<CheckContext>,
    clock: Arc<dyn Clock>,
) -> Arc<ActionRuns> {
    let offer = |a: &ActionConfig| ActionOffer {
        idempotent: a.idempotent,
        timeout: a.timeout,
        is_service: a.control.is_some(),
    };
    let runner = ActionRunner::new(me, rand::random::<u64>().max(1), clock.now());
    let offers = allowed.iter().map(|a| (a.name.clone(), offer(a)));
    let by_hand = allowed.iter().filter(|a| a.by_hand);
    let allowed = LocalActions {
        machine,
        offers: offers.collect(),
        by_hand: by_hand.map(|a| a.name.clone()).collect(),
        repairable: allowed
            .iter()
            .filter(|a| a.repair)
            .map(repairable)
            .collect(),
        clock,
    };
    ActionRuns::new(runner, Arc::new(allowed))
}

fn repairable(action: &ActionConfig) -> Repairable {
    let service = action.service.as_ref();
    Repairable {
        name: service.unwrap_or(&action.name).clone(),
        start: service.map(|service| format!("{service}:start")),
        restart: action.name.clone(),
        ports: action.ports.clone(),
    }
}

/// Starts the runner, the watch on the services, and the task with which the leader assigns runs.
pub fn start(
    turns: &Arc<ActionRuns>,
    node: &Node,
    env: &Environment,
    mut changes: watch::Receiver<Arc<View>>,
) {
    let (consensus, clock) = (node.consensus.clone(), env.clock.clone());
    let keeping = turns.clone().run(consensus.clone(), env.clone());
    let leading = lead(consensus.clone(), node.driver.clone(), clock.clone());
    let watching = turns.clone().watch(consensus.clone(), node.driver.clone());
    env.tasks.spawn("repairs", Box::pin(watching));
    env.tasks.spawn("incidents", Box::pin(leading));
    // The runner polls often, so it starts only with the first trigger or incident.
    let starting = async move {
        while !are_in_use(&consensus.facts()) {
            clock.sleep(CHANGE_PAUSE).await;
            if changes.changed().await.is_err() {
                return;
            }
        }
        keeping.await;
    };
    env.tasks.spawn("turns", Box::pin(starting));
}

impl Actions for LocalActions {
    fn offers(&self) -> BTreeMap<String, ActionOffer> {
        self.offers.clone()
    }

    fn repairable(&self) -> Vec<Repairable> {
        self.repairable.clone()
    }

    fn state_of(&self, service: &str) -> Boxed<RunState> {
        let mut all = self.repairable.iter();
        if all.any(|known| known.name == service && known.start.is_none()) {
            return Box::pin(std::future::ready(RunState::Running));
        }
        let (machine, service) = (self.machine.clone(), service.to_owned());
        Box::pin(async move { machine.run_state(&service, STATE_TIMEOUT).await })
    }

    fn sockets(&self, mut ports: Vec<PortRange>) -> Boxed<Option<Vec<LocalSocket>>> {
        let of_actions = self.machine.actions().flat_map(|action| &action.ports);
        ports.extend(of_actions.copied().map(PortRange::tcp));
        let list = move || sockets_on(&ports);
        Box::pin(async move { tokio::task::spawn_blocking(list).await.ok()?.ok() })
    }

    fn run(&self, run: ActionRun) -> Boxed<RunResult> {
        let (machine, clock) = (self.machine.clone(), self.clock.clone());
        if run.manual && !self.by_hand.contains(&run.action) {
            // The CLI checks this first, but another client may not.
            let text = "the action is not marked `manual` in agent.toml".to_owned();
            let how = RunOutcome::NotBegun;
            return Box::pin(std::future::ready(RunResult { how, text }));
        }
        let timeout = self.offers.get(&run.action).map(|o| o.timeout);
        Box::pin(async move {
            let began = clock.now();
            let within = timeout.unwrap_or_default();
            let ran = machine
                .run_with_output(&run.action, &run.variables, within)
                .await;
            let took = clock.now().saturating_since(began);
            match ran {
                // The node no longer defines an action that it offered.
                Err(why) => RunResult {
                    how: RunOutcome::NotBegun,
                    text: why.to_string(),
                },
                Ok(ran) => {
                    let how = if ran.result.passed() {
                        RunOutcome::Done
                    } else {
                        RunOutcome::Failed
                    };
                    let wrote = ran.output.trim();
                    let output = match (ran.result.code, wrote) {
                        (Some(_), wrote) => wrote,
                        (None, _) => &ran.result.text,
                    };
                    let code = ran.result.code;
                    let code = code.map_or("no exit code".to_owned(), |c| format!("exit {c}"));
                    let text = format!("{code} after {}ms: {output}", took.as_millis());
                    let text = text.trim_end_matches([':', ' ']).to_owned();
                    RunResult { how, text }
                }
            }
        })
    }
}
