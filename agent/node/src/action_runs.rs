//! Runs cluster-wide actions. The leader records in the log which node runs each one, and that node
//! runs it. `ha_core::control::action_runs` decides what is due.
//!
//! ```text
//!   lead:       all reports --decide--> log
//!   ActionRuns: log --step--> Actions::run --result--> this node's report, until the log has it
//! ```

mod repairs;

use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use crate::environment::{Boxed, Clock, Environment};
use futures_util::future::{Either, select};
use ha_core::base::id::Epoch;
use ha_core::base::sync::lock;
use ha_core::base::time::Instant;
use ha_core::control::action_runs::{ActionReport, ActionRun, ActionRunner, decide};
use ha_core::control::controller::RaftRole;
use ha_core::control::repair::{LocalSocket, Repairable, RunState};
use ha_core::model::PortRange;
use ha_core::state::Facts;
use ha_core::state::command::Command;
use ha_core::state::incidents::{ActionOffer, IncidentCommand, RunResult};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Interval between checks for due work.
const INTERVAL: Duration = Duration::from_millis(250);
/// The same while only the request of a repair can come.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for committing a step. The step is then decided again.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(5);
/// How long shutdown waits for running actions.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
const SHUTDOWN_POLL: Duration = Duration::from_millis(50);

/// The actions that this machine can run.
pub trait Actions: Send + Sync + 'static {
    /// All available actions, by name.
    fn offers(&self) -> BTreeMap<String, ActionOffer>;
    /// Runs an action and returns its result. The implementation enforces the timeout.
    fn run(&self, run: ActionRun) -> Boxed<RunResult>;

    /// The services that this node may repair.
    fn repairable(&self) -> Vec<Repairable>;

    /// The state of one of those.
    fn state_of(&self, service: &str) -> Boxed<RunState>;

    /// The TCP connections to these ports or to those of an action, on any address of this machine.
    /// `None` if they cannot be listed.
    fn sockets(&self, ports: Vec<PortRange>) -> Boxed<Option<Vec<LocalSocket>>>;
}

/// The cluster-wide actions that this node runs, and their reported state.
pub struct ActionRuns {
    runner: Mutex<ActionRunner>,
    report: Mutex<ActionReport>,
    requests: Mutex<Vec<IncidentCommand>>,
    actions: Arc<dyn Actions>,
    /// The agent is shutting down and offers no more actions.
    stopping: AtomicBool,
}

impl ActionRuns {
    pub fn new(runner: ActionRunner, actions: Arc<dyn Actions>) -> Arc<ActionRuns> {
        Arc::new(ActionRuns {
            report: Mutex::new(report_of(&runner, BTreeMap::new(), Instant::ZERO)),
            runner: Mutex::new(runner),
            requests: Mutex::default(),
            actions,
            stopping: AtomicBool::new(false),
        })
    }

    /// The state to include in this node's report.
    pub fn report(&self) -> ActionReport {
        let mut report = lock(&self.report).clone();
        report.requests.clone_from(&lock(&self.requests));
        report
    }

    /// Starts the actions assigned to this node, until the node stops.
    pub async fn run<R: Runtime>(self: Arc<Self>, consensus: Consensus<R>, env: Environment) {
        loop {
            env.clock.rest(INTERVAL).await;
            let facts = consensus.facts();
            let named = |action: &String| {
                let mut triggers = facts.config.triggers.iter();
                let mut wanted = facts.incidents.open.values();
                triggers.any(|w| w.action == *action || w.undo.as_ref() == Some(action))
                    || wanted.any(|i| i.manual.as_ref().is_some_and(|m| m.action == *action))
            };
            let mut offers = self.actions.offers();
            offers.retain(|action, _| named(action) && !self.stopping.load(Ordering::Relaxed));
            let runs = self.with(|runner| runner.step(&facts, env.clock.now()));
            for run in runs {
                self.clone().begin(run, consensus.clone(), &env);
            }
            let reported = self.with(|runner| report_of(runner, offers, env.clock.now()));
            *lock(&self.report) = reported;
        }
    }

    /// At shutdown, waits for running actions to finish and be reported. Otherwise their result
    /// would be unknown.
    pub async fn shutdown(&self, clock: &dyn Clock) {
        self.stopping.store(true, Ordering::Relaxed);
        let until = clock.now() + SHUTDOWN_TIMEOUT;
        while self.with(|runner| runner.is_busy()) && clock.now() < until {
            clock.sleep(SHUTDOWN_POLL).await;
        }
    }

    fn begin<R: Runtime>(
        self: Arc<Self>,
        run: ActionRun,
        consensus: Consensus<R>,
        env: &Environment,
    ) {
        tracing::info!(incident = run.number, action = %run.action, "cluster action started");
        let running = async move {
            let (number, turn) = (run.number, run.turn);
            let ended = match run.repair.clone() {
                Some(repair) => repairs::carry_out(&consensus, &*self.actions, run, &repair).await,
                None => self.actions.run(run).await,
            };
            tracing::info!(incident = number, how = ?ended.how, "cluster action finished: {}", ended.text);
            self.with(|runner| runner.ended(number, turn, ended));
        };
        env.tasks.spawn("action", Box::pin(running));
    }

    fn with<T>(&self, ask: impl FnOnce(&mut ActionRunner) -> T) -> T {
        ask(&mut lock(&self.runner))
    }
}

/// The ticket's age dates the offers, and is left out if there are none. The report then stays the
/// same, so that the leader need not decode and evaluate it again.
fn report_of(
    runner: &ActionRunner,
    offers: BTreeMap<String, ActionOffer>,
    now: Instant,
) -> ActionReport {
    let mut report = runner.report(offers, now);
    if report.offers.is_empty() {
        report.ticket.age = 0;
    }
    report
}

/// Whether [`ActionRuns::run`] can have work.
pub fn are_in_use(facts: &Facts) -> bool {
    !facts.config.triggers.is_empty() || !facts.incidents.open.is_empty()
}

/// Commits each step to the log while this node is the leader.
pub async fn lead<R: Runtime>(
    consensus: Consensus<R>,
    driver: DriverHandle,
    clock: Arc<dyn Clock>,
) {
    loop {
        let is_busy = are_in_use(&consensus.facts());
        clock
            .rest(if is_busy { INTERVAL } else { IDLE_INTERVAL })
            .await;
        let (facts, news) = (consensus.facts(), consensus.raft_status());
        if news.role != RaftRole::Leader {
            continue;
        }
        let reported = driver.ask(|c| {
            let heard = c
                .reachable_reports()
                .map(|(id, report)| (id, report.details.runs.clone()));
            heard.collect::<BTreeMap<_, _>>()
        });
        let Some(reported) = reported.await else {
            return;
        };
        let (now, epoch) = (clock.wall(), Epoch(news.term));
        for order in decide(&facts, now, epoch, |id| reported.get(&id)) {
            let proposing = consensus.propose(Command::Incident(order).stamp(now, ""));
            let late = clock.sleep(COMMIT_TIMEOUT);
            match select(Box::pin(proposing), late).await {
                Either::Left((Ok(Ok(_)), _)) => {}
                // The step lost a race, or there is no quorum. The next round decides again.
                Either::Left((refused, _)) => {
                    tracing::debug!(?refused, "failed to commit an incident step");
                    break;
                }
                Either::Right(_) => break,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::base::id::NodeId;

    #[test]
    fn the_report_changes_with_time_only_while_it_has_offers() {
        let runner = ActionRunner::new(NodeId::from_random(1), 7, Instant::ZERO);
        let later = Instant::ZERO + Duration::from_secs(3);
        let idle = report_of(&runner, BTreeMap::new(), later);
        assert_eq!(idle, report_of(&runner, BTreeMap::new(), Instant::ZERO));
        assert_eq!(idle.ticket.life, 7, "a restart is still recognised");
        let offer = ActionOffer {
            is_service: false,
            idempotent: true,
            timeout: Duration::from_secs(1),
        };
        let offers = BTreeMap::from([("restart".to_owned(), offer)]);
        assert_eq!(report_of(&runner, offers, later).ticket.age, 3000);
    }
}
