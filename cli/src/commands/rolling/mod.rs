//! `rolling-restart` and `run-rolling`: works on each node in turn under the maintenance lock.
//!
//! ```text
//!   lock --> for each node, leader last:
//!              drain --> move leader --> command --> node rejoined, servers up --> ready
//!        --> unlock
//! ```
//! A failure stops the run and leaves the current node drained. `node` handles one node, and
//! `command` runs the user's command.

use std::time::Duration;

use ha_admin_client::maintenance::Action;
use ha_core::base::units::{millis, span};
use ha_proto::control::StatusReply;
use serde_json::json;

use super::Context;
use super::wait::{UNREACHABLE_TIMEOUT, leader_status, retry_transient};
use crate::args::StepArgs;
use crate::client::caller_identity;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::note;
use ha_os::process::StopSignal;

mod command;
mod node;

use node::{NodeStep, StepTimes};

/// The lock's lifetime, and so the longest it can outlive this process.
const LOCK_TTL: Duration = Duration::from_secs(60);
/// The renewal interval. Three renewals may fail before the lock expires.
const LOCK_RENEWAL: Duration = Duration::from_secs(15);

/// The work to do while a node is drained.
#[derive(Debug)]
pub(super) enum Work {
    /// A local shell command and its timeout.
    Command(String, Duration),
    /// The name of an action that the node's agent runs, and its timeout.
    Action(String, Duration),
}

/// Processes the nodes in `args`, or else all nodes with the leader last.
pub(super) async fn run(ctx: &mut Context, work: Work, args: StepArgs) -> Result<Exit, Failure> {
    let leader_last = args.node.is_empty();
    in_order(ctx, &work, &args, leader_last).await
}

/// Like [`run`], but `leader_last` can also reorder explicitly listed nodes.
pub(super) async fn in_order(
    ctx: &mut Context,
    work: &Work,
    args: &StepArgs,
    leader_last: bool,
) -> Result<Exit, Failure> {
    let mut stop = StopSignal::listen()?;
    let owner = format!(
        "{} {} {}",
        caller_identity(),
        std::process::id(),
        clock::unix_ms()
    );
    let left = nodes(ctx, &args.node).await?;
    let mut done = Vec::new();
    let round = Round {
        work,
        args,
        leader_last,
        owner: &owner,
    };
    let ended = each(ctx, &mut stop, &round, left, &mut done).await;
    // Release the lock, so that others need not wait for it to expire.
    if let Err(failure) = ctx.cluster.lock(owner, String::new(), 0).await {
        note(&format!(
            "cannot release the maintenance lock, which expires within {}: {failure}",
            span(millis(LOCK_TTL))
        ));
    }
    ended.map_err(|failure| with_progress(failure, &done))?;
    if ctx.out.is_json() {
        ctx.out.json(&json!({ "nodes": done }))?;
        return Ok(Exit::Done);
    }
    for d in &done {
        ctx.out.line(&format!(
            "{}: drained after {}, command took {}, back after {}",
            d.node,
            span(d.drained_ms),
            span(d.command_ms),
            span(d.back_ms)
        ))?;
    }
    super::rebalance::offer(ctx).await?;
    Ok(Exit::Done)
}

/// The `named` nodes, or else all. The run does not begin if it could not finish.
async fn nodes(ctx: &mut Context, named: &[String]) -> Result<Vec<String>, Failure> {
    let mut targets = named.to_vec();
    let status = wait_for_leader(ctx).await?;
    if named.is_empty() {
        targets.extend(status.nodes.iter().map(|node| node.name.clone()));
    }
    let mut nodes = Vec::new();
    for target in targets {
        let preview = ctx.cluster.preview(Action::Restart.on(&target)).await?;
        if status.nodes.iter().all(|node| node.name != preview.target) {
            return Err(Failure::new(
                Exit::NotFound,
                format!("{target} is not a node"),
            ));
        }
        // The leader's guards are asked at each node's turn, with the lock and the flags.
        if let Some(refusal) = preview.refusal.filter(|r| r.overrule.is_empty()) {
            let message = format!("cannot restart {target}: {}", refusal.text);
            return Err(Failure::new(Exit::Refused, message));
        }
        nodes.push(preview.target);
    }
    Ok(nodes)
}

/// The settings shared by all nodes of one run.
struct Round<'a> {
    work: &'a Work,
    args: &'a StepArgs,
    leader_last: bool,
    owner: &'a str,
}

/// Processes nodes until one fails, adding each completed node to `done`.
async fn each(
    ctx: &mut Context,
    stop: &mut StopSignal,
    round: &Round<'_>,
    mut left: Vec<String>,
    done: &mut Vec<StepTimes>,
) -> Result<(), Failure> {
    while !left.is_empty() {
        let leader = wait_for_leader(ctx).await?.leader;
        let next = left.iter().position(|n| !round.leader_last || *n != leader);
        let node = left.remove(next.unwrap_or(0));
        done.push(locked(ctx, stop, round, &node).await?);
    }
    Ok(())
}

/// Fetches the leader's status, waiting for an election if necessary.
async fn wait_for_leader(ctx: &mut Context) -> Result<StatusReply, Failure> {
    retry_transient(&ctx.out, UNREACHABLE_TIMEOUT, async || {
        leader_status(&mut ctx.cluster).await
    })
    .await
}

/// Processes one node while renewing the lock. The lock expires soon after this process exits, even
/// after a crash.
async fn locked(
    ctx: &mut Context,
    stop: &mut StopSignal,
    round: &Round<'_>,
    node: &str,
) -> Result<StepTimes, Failure> {
    let owner = round.owner;
    let purpose = format!("rolling restart, now {node}");
    retry_transient(&ctx.out, UNREACHABLE_TIMEOUT, async || {
        ctx.cluster
            .lock(owner.to_owned(), purpose.clone(), millis(LOCK_TTL))
            .await
    })
    .await?;
    let mut cluster = ctx.cluster.clone();
    let (at_work, mut over) = tokio::sync::oneshot::channel::<()>();
    // Wait for a renewal in flight. Otherwise it could arrive after the release and take the lock
    // again.
    let renewing = async {
        while tokio::time::timeout(LOCK_RENEWAL, &mut over).await.is_err() {
            // Finish this node even if the lock is lost; the next node will be refused.
            if let Err(failure) = cluster
                .lock(owner.to_owned(), purpose.clone(), millis(LOCK_TTL))
                .await
            {
                note(&format!("cannot renew the maintenance lock: {failure}"));
            }
        }
    };
    let turn = NodeStep {
        ctx,
        stop,
        args: round.args,
        work: round.work,
        owner,
        node,
    };
    let turn = async {
        let took = turn.take().await;
        drop(at_work);
        took
    };
    tokio::join!(turn, renewing).0
}

/// Adds the completed nodes to a failure's message.
fn with_progress(failure: Failure, done: &[StepTimes]) -> Failure {
    let so_far = if done.is_empty() {
        "no nodes completed".to_owned()
    } else {
        let names: Vec<&str> = done.iter().map(|d| d.node.as_str()).collect();
        format!("completed: {}", names.join(", "))
    };
    Failure {
        message: format!("{} ({so_far})", failure.message),
        ..failure
    }
}
