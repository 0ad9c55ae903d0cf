//! `drain`, `ready` and `maintenance`, including `--wait`.

use std::time::Duration;

use ha_admin_client::maintenance::{Action, Outcome};
use ha_core::base::units::{count, millis, span};
use ha_os::process::StopSignal;
use ha_proto::control::MaintainRequest;
use serde_json::json;

use super::operation::{DEADLINE_GRACE, Operation};
use super::wait::WaitError;
use super::{Context, patch};
use crate::args::{DrainArgs, MaintenanceArgs, ReadyArgs, StateArgs, Sticky, Then};
use crate::clock;
use crate::exit::{Exit, Failure};

/// Without `--wait`, `maintenance` still waits this long, in which an idle target gets there.
const IDLE_WITHIN: Duration = Duration::from_secs(3);

fn request(action: Action, args: StateArgs) -> MaintainRequest {
    MaintainRequest {
        reason: args.reason,
        force: args.force,
        yes: args.yes.yes,
        ..action.on(&args.target)
    }
}

pub(super) async fn drain(ctx: &mut Context, args: DrainArgs) -> Result<Exit, Failure> {
    let mut stop = StopSignal::listen()?;
    let sticky = match args.sticky {
        Sticky::Honour => "honour",
        Sticky::Move => "move",
    };
    let then = match args.then {
        None => "",
        Some(Then::Maintenance) => "maintenance",
        Some(Then::Ready) => "ready",
    };
    let request = MaintainRequest {
        deadline_ms: args.deadline.map_or(0, millis),
        sticky: sticky.into(),
        then: then.into(),
        ..request(Action::Drain, args.state)
    };
    let mut drain = Operation::begin(ctx, request).await?;
    let target = drain.reply.target.clone();
    let mut sticky_clients = drain.reply.sticky_clients;
    match args.wait {
        None => accepted(ctx, &drain, "drain").await?,
        Some(limit) => {
            // A drain that has an end refuses sticky clients from then on.
            if args.then.is_some() || args.deadline.is_some() {
                sticky_clients = 0;
            }
            drain.reply.sticky_clients = sticky_clients;
            await_drain(ctx, &mut stop, &mut drain, limit).await?;
        }
    }
    if sticky_clients != 0 && args.sticky == Sticky::Honour && !ctx.out.is_json() {
        ctx.say(&format!(
            "{} can still connect to {target}; before you stop it, run `ha-cli drain {target} --wait`",
            count(sticky_clients, "sticky client")
        ))?;
    }
    Ok(Exit::Done)
}

async fn await_drain(
    ctx: &mut Context,
    stop: &mut StopSignal,
    drain: &mut Operation,
    limit: Duration,
) -> Result<(), Failure> {
    let began = clock::now();
    let target = drain.reply.target.clone();
    let deadline = Some(drain.request.deadline_ms).filter(|ms| *ms > 0);
    let overdue_after = deadline.map(|ms| Duration::from_millis(ms).saturating_add(DEADLINE_GRACE));
    let limit = overdue_after.map_or(limit, |after| after.min(limit));
    let end = match drain.finish(ctx, stop, limit).await {
        Ok(end) => Some(end),
        Err(WaitError::TimedOut(after)) if Some(after) == overdue_after => None,
        Err(why) => return Err(drain.unfinished(why)),
    };
    let took_ms = millis(began.elapsed());
    let last = &drain.last;
    let (result, sessions) = match end.as_ref().map(|end| (Outcome::of(end), end.was_cut)) {
        None => ("overdue", last.sessions),
        Some((Outcome::Cancelled, _)) => ("taken_back", 0),
        Some((Outcome::Endless, _)) => ("uncountable", 0),
        Some((_, true)) => ("cut", drain.cut_sessions()),
        Some((_, false)) => ("drained", 0),
    };
    // The VIP can also leave a failover-only node because of a fault, which resets its connections.
    let has_moved = last.serves && (last.sessions > 0 || !last.uncounted.is_empty());
    if ctx.out.is_json() {
        let is_partial = match result {
            "drained" => has_moved,
            _ => !last.uncounted.is_empty(),
        };
        let what = json!({ "target": target, "state": "drain", "result": result, "took_ms": took_ms,
                           "sessions": sessions, "sessions_unknown": is_partial,
                           "sticky_clients": drain.reply.sticky_clients });
        drain.print_json(ctx, what)?;
    }
    let Some(end) = end else {
        return Err(overdue(drain));
    };
    drain.check(&end)?;
    if end.was_cut {
        let message = format!("{target} is drained, but {}", drain.describe_cut());
        return Err(Failure::new(Exit::Deadline, message));
    }
    if ctx.out.is_json() {
        return Ok(());
    }
    let remark = if has_moved {
        "the virtual IP has moved"
    } else {
        "no job was interrupted"
    };
    ctx.say(&format!(
        "{target} is drained after {}; {remark}",
        span(took_ms)
    ))
}

/// The failure of a drain that has outlasted its deadline.
pub(super) fn overdue(drain: &Operation) -> Failure {
    let target = &drain.reply.target;
    let message = format!("the drain deadline has passed, but {}", drain.last.text);
    if drain.last.serves {
        Failure::new(Exit::Refused, message).remedy(format!(
            "do not stop it; the drain continues until `ha-cli return {target}`"
        ))
    } else {
        Failure::new(Exit::Deadline, message).remedy(format!(
            "run `ha-cli maintenance {target} --now` to close its sessions"
        ))
    }
}

pub(super) async fn ready(ctx: &mut Context, args: ReadyArgs) -> Result<Exit, Failure> {
    let mut stop = StopSignal::listen()?;
    if let Some(agent) = patch::local::agent_of(ctx, &args.state.target).await {
        agent.prepare_shutdown(true).await?;
    }
    let mut ready = Operation::begin(ctx, request(Action::Ready, args.state)).await?;
    if let Some(limit) = args.wait {
        let limit = limit.saturating_add(Duration::from_millis(ready.reply.warmup_ms));
        let end = ready.finish(ctx, &mut stop, limit).await;
        ready.check(&end.map_err(|why| ready.unfinished(why))?)?;
    }
    match ctx.out.is_json() {
        true => accepted(ctx, &ready, "ready").await?,
        false => ctx.say(&format!("{} is ready", ready.reply.target))?,
    }
    Ok(Exit::Done)
}

pub(super) async fn maintenance(ctx: &mut Context, args: MaintenanceArgs) -> Result<Exit, Failure> {
    let mut stop = StopSignal::listen()?;
    let request = MaintainRequest {
        now: args.now,
        ..request(Action::Maintenance, args.state)
    };
    let mut maintenance = Operation::begin(ctx, request).await?;
    let end = maintenance
        .finish(ctx, &mut stop, args.wait.unwrap_or(IDLE_WITHIN))
        .await;
    if args.wait.is_some() {
        maintenance.check(&end.map_err(|why| maintenance.unfinished(why))?)?;
    }
    accepted(ctx, &maintenance, "maint").await?;
    Ok(Exit::Done)
}

/// Reports an accepted change, and how far it is.
async fn accepted(ctx: &mut Context, operation: &Operation, state: &str) -> Result<(), Failure> {
    let reply = &operation.reply;
    if ctx.out.is_json() {
        let what = json!({ "target": reply.target, "state": state, "result": "accepted",
                           "sticky_clients": reply.sticky_clients });
        return operation.print_json(ctx, what);
    }
    // The change has been accepted, so a failure to read its progress is no error.
    let Ok(progress) = operation.progress(ctx).await else {
        return ctx.say(&format!("{} is draining", reply.target));
    };
    ctx.say(&progress.text)?;
    match Outcome::of(&progress) {
        Outcome::Endless => ctx.say("the drain does not end by itself: use `drain --deadline`, or `maintenance --now`"),
        Outcome::Running if state == "maint" && !operation.request.now => {
            ctx.say("its maintenance begins when the jobs have ended; `--wait` waits for that, and `--now` cuts them")
        }
        _ => Ok(()),
    }
}
