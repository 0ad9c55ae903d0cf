//! Watches this node's services, requests their repairs and carries them out.
//! [`ha_core::control::repair`] decides.

use super::{ActionRuns, Actions};
use crate::consensus::Consensus;
use crate::consensus::types::Runtime;
use crate::driver::DriverHandle;
use futures_util::future::join_all;
use ha_core::base::sync::lock;
use ha_core::base::version::RecordVersion;
use ha_core::control::action_runs::ActionRun;
use ha_core::control::controller::Controller;
use ha_core::control::repair::{
    Deferral, RunState, is_local_job, job_ports, may_be_passive, next_step,
};
use ha_core::routing::jobs::{JobCount, JobQuery};
use ha_core::state::incidents::{IncidentCommand, RunOutcome, RunResult};
use ha_core::state::repairs::{Repair, ServiceFault};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const REPAIRS_FROM: RecordVersion = RecordVersion(7);
const INTERVAL: Duration = Duration::from_secs(1);
/// A service manager can report the start of a program that ends a moment later.
const SETTLES_IN: Duration = Duration::from_secs(5);

impl ActionRuns {
    /// Keeps the repairs that are due in this node's report, until the node stops.
    pub async fn watch<R: Runtime>(self: Arc<Self>, consensus: Consensus<R>, driver: DriverHandle) {
        let (services, clock) = (self.actions.repairable(), consensus.env.clock.clone());
        let mut deferrals = vec![Deferral::default(); services.len()];
        while !services.is_empty() {
            clock.rest(INTERVAL).await;
            if consensus.facts().active_version < REPAIRS_FROM {
                continue;
            }
            let Some(hung) = driver.ask(Controller::own_confirmed_hangs).await else {
                return;
            };
            let mut requests = Vec::new();
            for (service, deferral) in services.iter().zip(&mut deferrals) {
                let state = self.actions.state_of(&service.name).await;
                let (facts, me) = (consensus.facts(), consensus.me());
                match next_step(&facts, me, (service, state), &hung, clock.wall()) {
                    Some(IncidentCommand::Repair { ref repair, .. })
                        if !is_possible(&consensus, &*self.actions, repair, deferral).await => {}
                    step => requests.extend(step),
                }
            }
            *lock(&self.requests) = requests;
        }
    }
}

/// Runs the action of a repair, and checks that the service keeps running.
pub(super) async fn carry_out<R: Runtime>(
    consensus: &Consensus<R>,
    actions: &dyn Actions,
    run: ActionRun,
    repair: &Repair,
) -> RunResult {
    // Any member can write to the log, but only this node's `agent.toml` permits a repair.
    let is_permitted = actions.repairable().iter().any(|service| {
        let mut own = service.start.iter().chain([&service.restart]);
        service.name == repair.service && own.any(|action| *action == run.action)
    });
    // The request has taken about a second, in which a job or an administrator may have come.
    let deferral = &mut Deferral::default();
    if !is_permitted || !is_possible(consensus, actions, repair, deferral).await {
        let text = "the repair was no longer due".to_owned();
        let how = RunOutcome::NotBegun;
        return RunResult { how, text };
    }
    let result = actions.run(run).await;
    if result.how != RunOutcome::Done {
        return result;
    }
    consensus.env.clock.sleep(SETTLES_IN).await;
    if actions.state_of(&repair.service).await == RunState::Running {
        return result;
    }
    let text = "it has ended again".to_owned();
    let how = RunOutcome::Failed;
    RunResult { how, text }
}

async fn is_possible<R: Runtime>(
    consensus: &Consensus<R>,
    actions: &dyn Actions,
    repair: &Repair,
    deferral: &mut Deferral,
) -> bool {
    let has_fault = match (repair.fault, actions.state_of(&repair.service).await) {
        (ServiceFault::Crashed, RunState::Crashed) => true,
        (ServiceFault::Hung, RunState::Running) => {
            let count = count_jobs(consensus, actions, repair).await;
            tracing::debug!(
                service = repair.service,
                ?count,
                "counted the jobs before a restart"
            );
            let now = consensus.env.clock.now();
            count.is_some_and(|count| deferral.is_over(now, count.stalled > 0) && count.jobs == 0)
        }
        _ => false,
    };
    let (facts, me) = (consensus.facts(), consensus.me());
    has_fault
        && !consensus.is_leaving()
        && !may_be_passive(&facts, me)
        && facts.permits_repair(me, repair.fault, consensus.env.clock.wall())
}

/// The jobs on this machine. `None` if they are unknown.
async fn count_jobs<R: Runtime>(
    consensus: &Consensus<R>,
    actions: &dyn Actions,
    repair: &Repair,
) -> Option<JobCount> {
    let (facts, me) = (consensus.facts(), consensus.me());
    let owner = consensus.raft_status().leader?;
    let mut services = actions.repairable().into_iter();
    let hung = BTreeSet::from_iter(services.find(|s| s.name == repair.service)?.ports);
    let query = JobQuery {
        min_age: Duration::ZERO,
        hung_ports: Some(hung.clone()),
    };
    let nodes = facts.members.keys().copied();
    let nodes = Vec::from_iter(nodes.filter(|node| facts.is_server(*node)));
    let answers = join_all(nodes.iter().map(|node| consensus.query_jobs(*node, &query))).await;
    let mut sum = JobCount::default();
    for (node, answer) in nodes.into_iter().zip(answers) {
        // The owner also counts the listed jobs of a former owner, until it gives those up.
        let count = answer.or_else(|| (node != owner).then(Default::default))?;
        sum.jobs = sum.jobs.saturating_add(count.jobs);
        sum.stalled = sum.stalled.saturating_add(count.stalled);
    }
    let sockets = actions.sockets(job_ports(&facts, me)).await?;
    for socket in sockets
        .iter()
        .filter(|s| is_local_job(&facts, me, s, &hung))
    {
        let is_own = hung.contains(&socket.connection.vip.port());
        sum.jobs = sum.jobs.saturating_add(1);
        sum.stalled = sum.stalled.saturating_add(is_own.into());
    }
    Some(sum)
}
