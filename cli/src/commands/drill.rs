//! `drill`: confirms and runs the drill of `ha-admin-client`, holds its lock, and prints its report.
//! `drills` prints the stored reports.

use std::cell::Cell;

use ha_admin_client::CallError;
use ha_admin_client::drill::{
    self, Drill, LOCK_PURPOSE, LOCK_RENEWAL, LOCK_TTL, Outcome, Plan, REQUEST_TIMEOUT, Refusal,
    Report, StoredReport, Verdict,
};
use ha_core::base::units::millis;
use ha_os::process::StopSignal;
use ha_proto::control as pb;
use serde::Serialize;

use super::wait::leader_status;
use super::{Context, confirm};
use crate::args::DrillArgs;
use crate::client::{Cluster, new_request};
use crate::exit::{Exit, Failure};
use crate::local_time;
use crate::output::{Output, Progress};
use crate::paint::Tint;
use crate::table::{self, Table};

pub(super) async fn run(ctx: &mut Context, args: DrillArgs) -> Result<Exit, Failure> {
    ctx.cluster.extend_timeout(REQUEST_TIMEOUT);
    let before = leader_status(&mut ctx.cluster).await?;
    drill::check_cluster(&before).map_err(refused)?;
    let survey = ctx.cluster.drill_survey(false).await?;
    let plan = Plan::new(&survey, &args.node, &args.step).map_err(refused)?;
    let mut progress = Progress::new(&ctx.out);
    for line in plan.describe(&before) {
        progress.keep(&line);
    }
    confirm::require(ctx, args.yes.yes, "Run the drill and interrupt clients?").await?;

    let mut stop = StopSignal::listen()?;
    let mut drill = Drill::new(plan, &before, &new_request()?.id, args.healthy_within);
    take_lock(&mut ctx.cluster, &drill.lock).await?;
    let interrupted = Cell::new(false);
    let interrupted_twice = async {
        stop.received().await;
        interrupted.set(true);
        progress.keep("interrupted: finishing the current step and restoring the VIP owner; press Ctrl-C again to leave that to the cluster");
        stop.received().await;
    };
    tokio::select! {
        biased;
        () = interrupted_twice => {}
        () = run_locked(ctx, &mut drill, &interrupted) => {}
    }
    drill.interrupted = interrupted.get();
    let report = drill.report();
    let printed = print(&ctx.out, &report);
    // A user who has pressed Ctrl-C twice does not want to wait for the cluster.
    if drill.is_over() {
        let stored = tokio::select! {
            stored = ctx.cluster.store_drill_report(drill.store_request()) => stored.map(drop),
            _ = stop.received() => Err(Failure::new(Exit::Cancelled, "interrupted")),
        };
        if let Err(failure) = stored {
            progress.keep(&format!(
                "cannot store the report in the cluster: {failure}"
            ));
        }
    }
    match (printed, report.outcome()) {
        // A closed pipe must not turn a failed drill into a success.
        (Err(failure), _) if !failure.quiet => Err(failure),
        (_, Outcome::Passed) => Ok(Exit::Done),
        (_, Outcome::Incomplete) => Ok(Exit::Deadline),
        (_, Outcome::Interrupted) => Ok(Exit::Cancelled),
        (_, Outcome::Failed) => Ok(Exit::Unexpected),
    }
}

pub(super) async fn stored(ctx: &mut Context, number: Option<u64>) -> Result<Exit, Failure> {
    let all = StoredReport::all(&ctx.cluster.drill_reports().await?);
    let Some(number) = number else {
        return list(&ctx.out, &all).map(|()| Exit::Done);
    };
    let found = all.iter().find(|r| r.number == number).ok_or_else(|| {
        Failure::new(
            Exit::NotFound,
            format!("drill report {number} is not stored"),
        )
        .remedy("list the reports with `ha-cli drills`")
    })?;
    if ctx.out.is_json() {
        ctx.out.json(found)?;
    } else {
        let (by, at) = (&found.by, local_time::seconds(found.at_ms));
        ctx.out
            .line(&format!("Drill {number}, run by {by}, ended at {at}."))?;
        print(&ctx.out, &found.report)?;
    }
    Ok(Exit::Done)
}

fn list(out: &Output, all: &[StoredReport]) -> Result<(), Failure> {
    if out.is_json() {
        return out.json(&serde_json::json!({ "reports": all }));
    }
    let mut table = Table::new(&[
        ">NUMBER",
        "ENDED",
        "RESULT",
        "STEPS",
        ">LONGEST DOWNTIME",
        "BY",
    ]);
    for stored in all {
        let cells = [
            stored.number.to_string(),
            local_time::seconds(stored.at_ms),
            stored.result.to_owned(),
            stored.report.tally(),
            stored.report.longest_downtime(),
            stored.by.clone(),
        ];
        table.row(cells.map(table::Cell::from));
    }
    out.table(&table, "No drill report is stored.")
}

fn refused(refusal: Refusal) -> Failure {
    let exit = match refusal.is_unknown_node {
        true => Exit::NotFound,
        false => Exit::Refused,
    };
    Failure::new(exit, refusal.message).remedy(refusal.remedy)
}

async fn take_lock(cluster: &mut Cluster, lock: &str) -> Result<(), Failure> {
    cluster
        .lock(lock.to_owned(), LOCK_PURPOSE.to_owned(), millis(LOCK_TTL))
        .await
}

/// Runs the drill while renewing the lock.
async fn run_locked(ctx: &mut Context, drill: &mut Drill, interrupted: &Cell<bool>) {
    let (lock, mut agents) = (drill.lock.clone(), Agents(ctx.cluster.clone()));
    let mut progress = Progress::new(&ctx.out);
    let (running, mut over) = tokio::sync::oneshot::channel::<()>();
    // A renewal in flight is awaited. Otherwise it could take the lock again after the release.
    let renewing = async {
        while tokio::time::timeout(LOCK_RENEWAL, &mut over).await.is_err() {
            // The agents refuse the next step if the lock is lost.
            take_lock(&mut ctx.cluster, &lock).await.ok();
        }
    };
    let working = async {
        while !drill.is_over() {
            drill.interrupted = interrupted.get();
            advance(drill, &mut agents, &mut progress).await;
        }
        drop(running);
    };
    tokio::join!(working, renewing);
    if let Some(why) = &drill.obstacle {
        progress.keep(why);
    }
    if drill.is_restored()
        && let Err(failure) = ctx.cluster.lock(lock, String::new(), 0).await
    {
        progress.keep(&format!(
            "cannot release the maintenance lock, which expires within {LOCK_TTL:?}: {failure}"
        ));
    }
}

async fn advance(drill: &mut Drill, agents: &mut Agents, progress: &mut Progress) {
    let (ended, total) = (drill.done.len(), drill.plan.possible_steps().count());
    let label = match drill.current_step() {
        Some(_) => format!("[{}/{total}] ", ended + 1),
        None => String::new(),
    };
    let line = format!("{label}{}", drill.activity());
    match &drill.obstacle {
        // The reason can contain an age, which must not cause a new line each time.
        Some(why) => progress.show("obstacle", &format!("{line}: {why}")),
        None => progress.show(&line, &line),
    }
    drill.advance(agents).await;
    if let Some(done) = drill.done.get(ended) {
        progress.keep(&format!("{label}{}", done.summary()));
    }
}

fn print(out: &Output, report: &Report) -> Result<(), Failure> {
    if out.is_json() {
        #[derive(Serialize)]
        struct Json<'a> {
            result: &'a str,
            #[serde(flatten)]
            report: &'a Report,
        }
        let result = report.outcome().word();
        return out.json(&Json { result, report });
    }
    let mut table = Table::new(&[
        "NODE",
        "STEP",
        "RESULT",
        "NEW OWNER",
        ">DOWNTIME",
        "DOUBLE ANSWERS",
        "PORTS",
        "TRANSFER",
    ]);
    for step in &report.steps {
        let tint = match step.result {
            Verdict::Passed => Tint::Good,
            Verdict::Failed => Tint::Bad,
            Verdict::Skipped => Tint::Warn,
        };
        let verdict = table::Cell::tinted(step.verdict(), tint);
        let cells = [step.node.as_str().into(), step.step.word().into(), verdict];
        table.row(cells.into_iter().chain(step.figures().map(Into::into)));
    }
    out.table(&table, "No step has run.")?;
    let lines = [report.remarks(), report.conclusion()].concat();
    lines.iter().try_for_each(|line| out.line(line))
}

struct Agents(Cluster);

impl drill::Cluster for Agents {
    async fn status(&mut self) -> Result<pb::StatusReply, CallError> {
        self.0.status().await.map_err(CallError::from)
    }

    async fn survey(&mut self) -> Result<pb::DrillSurveyReply, CallError> {
        self.0.drill_survey(true).await.map_err(CallError::from)
    }

    async fn move_leader(&mut self, r: pb::MoveLeaderRequest) -> Result<(), CallError> {
        let moved = self.0.move_leader_from(r.from, r.expect_term, r.to).await;
        moved.map(drop).map_err(CallError::from)
    }

    async fn step(&mut self, r: pb::DrillStepRequest) -> Result<pb::DrillStepReply, CallError> {
        self.0.drill_step(r).await.map_err(CallError::from)
    }

    async fn result(
        &mut self,
        drill: String,
        epoch: u64,
    ) -> Result<pb::DrillResultReply, CallError> {
        self.0
            .drill_result(drill, epoch)
            .await
            .map_err(CallError::from)
    }
}
