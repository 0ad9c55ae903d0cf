//! `patch` and `return`: take a whole machine out of service, and put it back.

use std::time::Duration;

use ha_admin_client::maintenance::{Action, Outcome, Phase};
use ha_core::base::units::{millis, span};
use ha_os::process::StopSignal;
use ha_proto::control::{MaintainProgress, MaintainRequest};
use serde_json::json;

use super::Context;
use super::operation::Operation;
use crate::args::{PatchArgs, ReturnArgs};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::Progress;

pub(super) mod local;
mod reboot;

/// How long the virtual IP and the vote may take to move after the drain.
const HANDOVER: Duration = Duration::from_secs(60);
const TURN_POLL: Duration = Duration::from_secs(1);

pub(super) async fn empty(ctx: &mut Context, args: PatchArgs) -> Result<Exit, Failure> {
    if args.for_reboot {
        return reboot::prepare(ctx).await;
    }
    let mut stop = StopSignal::listen()?;
    let target = local::target(ctx, args.target.as_deref()).await?;
    let request = MaintainRequest {
        // In a request, 0 means no deadline.
        deadline_ms: millis(args.deadline).max(1),
        take_turns: args.take_turns.is_some(),
        reason: args.reason,
        force: args.force,
        yes: args.yes.yes,
        ..Action::Patch.on(&target)
    };
    let mut patch = match args.take_turns {
        Some(limit) => begin_in_turn(ctx, &mut stop, request, limit).await?,
        None => Operation::begin(ctx, request).await?,
    };
    let has_drained = |now: &MaintainProgress| {
        Outcome::of(now) != Outcome::Running
            || !matches!(Phase::of(now), Phase::Draining | Phase::Finishing)
    };
    let limit = args.deadline.saturating_add(HANDOVER);
    let mut end = patch.follow(ctx, &mut stop, limit, has_drained).await;
    let cut = patch.describe_cut();
    if end
        .as_ref()
        .is_ok_and(|end| Outcome::of(end) == Outcome::Running)
    {
        end = patch.finish(ctx, &mut stop, HANDOVER).await;
    }
    let end = end.map_err(|why| patch.unfinished(why));
    let end = end.and_then(|end| patch.check(&end).map(|()| end));
    // Exit code 3 must mean that the machine is empty.
    let end = end.map_err(|mut failure| {
        if failure.exit == Exit::Deadline {
            failure.exit = Exit::Refused;
        }
        failure
    })?;
    report(ctx, &patch, &end)?;
    if !ctx.out.is_json() {
        ctx.out
            .line(&format!("next: ha-cli return {}", patch.reply.target))?;
    }
    match end.was_cut {
        true => Err(Failure::new(Exit::Deadline, cut)),
        false => Ok(Exit::Done),
    }
}

/// Unlike other waits, this one outlasts any absence of the agent or the leader.
async fn begin_in_turn(
    ctx: &mut Context,
    stop: &mut StopSignal,
    request: MaintainRequest,
    limit: Duration,
) -> Result<Operation, Failure> {
    let target = &request.target;
    let mut progress = Progress::new(&ctx.out);
    let began = clock::now();
    loop {
        let refusal = ctx
            .cluster
            .preview(request.clone())
            .await
            .map(|p| p.refusal);
        let why = match refusal.map(|refusal| refusal.filter(|r| r.overrule != "yes")) {
            Ok(Some(refusal)) if refusal.lasting => {
                let message = format!("{target} cannot take turns: {}", refusal.text);
                return Err(Failure::new(Exit::Refused, message).remedy(
                    "add another machine, or accept an outage and patch it without --take-turns",
                ));
            }
            Ok(Some(refusal)) => refusal.text,
            Ok(None) => match Operation::begin(ctx, request.clone()).await {
                // Another machine has taken the turn since the preview.
                Err(failure) if failure.needs_force || failure.is_transient() => failure.message,
                begun => return begun,
            },
            Err(failure) if failure.is_transient() => failure.message,
            Err(failure) => return Err(failure),
        };
        let left = limit.saturating_sub(began.elapsed());
        if left.is_zero() {
            // Exit code 3 would tell a script that the machine is empty.
            let message = format!(
                "{target} did not get its turn within {}: {why}",
                span(millis(limit))
            );
            return Err(Failure::new(Exit::Refused, message)
                .remedy("do not restart it; run `ha-cli status` to see the cause"));
        }
        let line = format!("{target} is waiting for its turn: {why}");
        progress.show(&line, &line);
        tokio::select! {
            biased;
            () = stop.received() => {
                return Err(Failure::new(Exit::Cancelled, format!("interrupted; {target} did not get its turn")));
            }
            () = tokio::time::sleep(TURN_POLL.min(left)) => {}
        }
    }
}

pub(super) async fn put_back(ctx: &mut Context, mut args: ReturnArgs) -> Result<Exit, Failure> {
    let out = ctx.out;
    let mut identify = async || {
        let target = local::target(ctx, args.target.as_deref()).await?;
        let request = Action::Return.on(&target);
        let agent = if args.local {
            Some(local::agent(ctx)?)
        } else {
            let machine = ctx.cluster.preview(request.clone()).await?.target;
            local::agent_of(ctx, &machine).await
        };
        let is_local = agent.is_some();
        if let Some(agent) = agent {
            agent.prepare_shutdown(true).await?;
        }
        Ok::<_, Failure>((request, is_local))
    };
    let (request, is_local) = if args.local {
        local::retry_within(&out, &mut args.back_within, identify).await?
    } else {
        identify().await?
    };
    // After a boot, this machine's agent may not have its quorum yet.
    let mut patience = if is_local {
        args.back_within
    } else {
        Duration::ZERO
    };
    let begin = async || Operation::begin(ctx, request.clone()).await;
    let mut operation = local::retry_within(&out, &mut patience, begin).await?;
    let left = if is_local { patience } else { args.back_within };
    let limit = left.saturating_add(Duration::from_millis(operation.reply.warmup_ms));
    let end = operation
        .finish(ctx, &mut StopSignal::listen()?, limit)
        .await;
    let end = end.map_err(|why| operation.unfinished(why))?;
    operation.check(&end)?;
    report(ctx, &operation, &end)?;
    super::rebalance::offer(ctx).await?;
    Ok(Exit::Done)
}

fn report(ctx: &Context, operation: &Operation, end: &MaintainProgress) -> Result<(), Failure> {
    if !ctx.out.is_json() {
        return ctx.say(&end.text);
    }
    let result = json!({ "machine": operation.reply.target, "result": end.phase });
    operation.print_json(ctx, result)
}
