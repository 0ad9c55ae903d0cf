//! `drill`: proves that failover works, by taking the VIP from each node in three ways.
//!
//! ```text
//!   plan --> confirm --> lock --> for each step:
//!                                   move the VIP --> fault --> node back --> verdict --> health
//!                             --> VIP back to its initial owner --> unlock --> report
//! ```
//! `plan` and `evaluate` decide, `steps` acts, and `report` prints. If this process vanishes, the
//! lock expires and the leader restores the initial owner.

use std::cell::Cell;
use std::time::Duration;

use ha_core::base::units::millis;
use ha_core::control::drill::lock_owner;
use ha_os::process::StopSignal;

use super::wait::leader_status;
use super::{Context, confirm};
use crate::args::DrillArgs;
use crate::client::{Cluster, new_request};
use crate::exit::{Exit, Failure};
use crate::output::Progress;

mod evaluate;
mod plan;
mod report;
mod steps;

use evaluate::{StepReport, Verdict};
use plan::Plan;
use report::Report;
use steps::Drill;

/// Exceeds the renewal interval plus the longest suspension of the local agent.
const LOCK_TTL: Duration = Duration::from_secs(30);
const LOCK_RENEWAL: Duration = Duration::from_secs(5);
const LOCK_PURPOSE: &str = "failover drill";
/// The leader waits 4 s for a node that does not answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(6);

pub(super) async fn run(ctx: &mut Context, args: DrillArgs) -> Result<Exit, Failure> {
    ctx.cluster.extend_timeout(REQUEST_TIMEOUT);
    let before = leader_status(&mut ctx.cluster).await?;
    plan::check_release(&before)?;
    if let Some(why) = plan::health_problem(&before) {
        let failure = Failure::new(Exit::Refused, format!("cannot start the drill: {why}"));
        return Err(failure
            .remedy("a drill needs a healthy cluster that can lose a node: see `ha-cli status`"));
    }
    let survey = ctx.cluster.drill_survey(false).await?;
    let plan = Plan::new(&survey, &args.node, &args.step)?;
    let mut progress = Progress::new(&ctx.out);
    for line in plan.describe(&before) {
        progress.keep(&line);
    }
    confirm::require(ctx, args.yes.yes, "Run the drill and interrupt clients?").await?;

    let mut stop = StopSignal::listen()?;
    let lock = lock_owner(&new_request()?.id, &plan.initial_owner);
    take_lock(&mut ctx.cluster, &lock).await?;
    let mut report = Report {
        initial_owner: plan.initial_owner.clone(),
        restored: false,
        interrupted: false,
        excluded: plan.excluded.clone(),
        steps: Vec::new(),
    };
    let (interrupted, out) = (Cell::new(false), ctx.out);
    let drill = Drill {
        cluster: ctx.cluster.clone(),
        progress,
        plan: &plan,
        before: &before,
        lock: &lock,
        healthy_within: args.healthy_within,
        interrupted: &interrupted,
    };
    let interrupted_twice = async {
        stop.received().await;
        interrupted.set(true);
        Progress::new(&out).keep("interrupted: finishing the current step and restoring the VIP owner; press Ctrl-C again to leave that to the cluster");
        stop.received().await;
    };
    tokio::select! {
        biased;
        () = interrupted_twice => {}
        () = run_locked(&mut ctx.cluster, drill, &mut report) => {}
    }
    report.interrupted = interrupted.get();
    add_missing_steps(&plan, &mut report);
    report.print(&out)
}

async fn take_lock(cluster: &mut Cluster, lock: &str) -> Result<(), Failure> {
    cluster
        .lock(lock.to_owned(), LOCK_PURPOSE.to_owned(), millis(LOCK_TTL))
        .await
}

/// Runs the drill while renewing the lock. A failed restoration leaves the lock to expire, so that
/// the leader tries again.
async fn run_locked(cluster: &mut Cluster, mut drill: Drill<'_>, report: &mut Report) {
    let lock = drill.lock;
    let (running, mut over) = tokio::sync::oneshot::channel::<()>();
    // A renewal in flight is awaited. Otherwise it could take the lock again after the release.
    let renewing = async {
        while tokio::time::timeout(LOCK_RENEWAL, &mut over).await.is_err() {
            // The agents refuse the next step if the lock is lost.
            take_lock(cluster, lock).await.ok();
        }
    };
    let working = async {
        drill.run(report).await;
        drop(running);
    };
    tokio::join!(working, renewing);
    if report.restored
        && let Err(failure) = cluster.lock(lock.to_owned(), String::new(), 0).await
    {
        let line = format!(
            "cannot release the maintenance lock, which expires within {LOCK_TTL:?}: {failure}"
        );
        drill.progress.keep(&line);
    }
}

/// Reports the steps that did not run as skipped, and sorts the report like the plan.
fn add_missing_steps(plan: &Plan, report: &mut Report) {
    let ended = match report.interrupted {
        true => "the drill was interrupted",
        false => "the drill stopped after a failed step",
    };
    let complete = |step: &plan::Step| {
        let mut done = report.steps.iter();
        let done = done.find(|done| done.node == step.node && done.step == step.fault);
        let why = step.skip.as_deref().unwrap_or(ended);
        let skipped = || StepReport::without_data(step, Verdict::Skipped, why);
        done.cloned().unwrap_or_else(skipped)
    };
    report.steps = plan.steps.iter().map(complete).collect();
}
