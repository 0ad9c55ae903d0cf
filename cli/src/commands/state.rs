//! `drain`, `ready` and `maintenance`, including `--wait`.

use std::collections::BTreeSet;
use std::time::Duration;

use ha_admin_client::{cautions, states};
use ha_core::base::units::{count, millis, span};
use ha_proto::control::{
    ApplicationStatus, ServerStatus, SetStateReply, SetStateRequest, StatusReply,
};
use ha_proto::open_sessions;
use serde_json::json;

use super::drain::{Drain, DrainParams, DrainState, End, still_serving, uncounted_cut};
use super::stale::{mark_in_memory, note_if_in_memory};
use super::wait::{from_leader, from_owner, wait, wait_on};
use super::{Context, confirm};
use crate::args::{DrainArgs, StateArgs, Sticky, Then};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::Progress;
use ha_os::process::StopSignal;

pub(super) async fn drain(ctx: &mut Context, args: DrainArgs) -> Result<Exit, Failure> {
    let mut stop = StopSignal::listen()?;
    let started_ms = clock::unix_ms();
    let change = change(&args);
    let deadline_ms = match change.deadline_ms {
        0 => 0,
        from_now => started_ms.saturating_add(from_now),
    };
    let reply = set(ctx, change).await?;
    let servers = reply.servers.clone();
    let Some(limit) = args.wait else {
        accepted(ctx, &args.target, "drain", &reply).await?;
        if args.then.is_some() && deadline_ms == 0 {
            warn_if_endless(ctx, &servers).await;
        }
        return report_sticky_clients(ctx, &args.target, reply.sticky_clients);
    };
    // A drain that has an end refuses sticky clients from then on.
    let has_end = args.then.is_some() || deadline_ms != 0;
    let sticky_clients = if has_end { 0 } else { reply.sticky_clients };
    let asked = DrainParams {
        target: &args.target,
        started_ms,
        deadline_ms,
        then: args.then.is_some(),
        ready_follows: args.then == Some(Then::Ready),
    };
    let drain = Drain::new(asked, reply);
    let end = follow(ctx, &mut stop, limit, &args.target, drain, deadline_ms).await?;
    let took_ms = clock::unix_ms().saturating_sub(started_ms);
    if ctx.out.is_json() {
        let (result, sessions) = match &end {
            End::Drained | End::Moved => ("drained", 0),
            End::Cut(cut) | End::CutUncounted(cut, _) => ("cut", *cut),
            End::Uncountable(_) => ("uncountable", 0),
            End::Overdue(left) => ("overdue", *left),
            End::StillServing(_) => ("overdue", 0),
            End::Cancelled(_) => ("taken_back", 0),
        };
        let is_partial = matches!(
            end,
            End::Moved | End::CutUncounted(..) | End::Uncountable(_)
        );
        let what = json!({ "target": args.target, "state": "drain", "servers": servers,
                           "sessions_unknown": is_partial,
                           "result": result, "sessions": sessions, "took_ms": took_ms,
                           "sticky_clients": sticky_clients });
        ctx.out.json(&what)?;
    }
    conclude(ctx, &args.target, end, took_ms)?;
    report_sticky_clients(ctx, &args.target, sticky_clients)
}

/// Warns that `--then` waits for a count that a receive-only server never has. The drain has been
/// accepted, so a failure to read the status is no error.
async fn warn_if_endless(ctx: &mut Context, servers: &[String]) {
    let status = ctx.cluster.status().await.unwrap_or_default();
    for s in status
        .servers
        .iter()
        .filter(|s| servers.contains(&s.path()))
    {
        if s.uncounted().is_some() && s.direct.as_ref().is_some_and(|d| d.receive_only) {
            Progress::new(&ctx.out).keep(&format!(
                "the drain does not end by itself, because the connections of the receive-only server {} cannot be counted: repeat the command with `--deadline`",
                s.path()
            ));
        }
    }
}

/// Says that a draining target is not safe to stop while sticky clients can return to it.
fn report_sticky_clients(ctx: &Context, target: &str, clients: u64) -> Result<Exit, Failure> {
    if clients != 0 && !ctx.out.is_json() {
        ctx.say(&format!(
            "{} can still connect to {target}; before you stop it, run `ha-cli drain {target} --sticky move --wait`",
            count(clients, "sticky client")
        ))?;
    }
    Ok(Exit::Done)
}

/// Sets the state, asking for confirmation if other hosts are already out of service. The request
/// is refused if another user changed the target in the meantime.
pub(super) async fn set(
    ctx: &mut Context,
    change: SetStateRequest,
) -> Result<SetStateReply, Failure> {
    let status = ctx.cluster.status().await?;
    if change.state != "ready"
        && let Some(caution) = cautions::before_drain(&status, &change.target)
    {
        Progress::new(&ctx.out).keep(&caution);
    }
    let change = SetStateRequest {
        expect_order: status.last_order(&change.target),
        yes: confirm::given(change.yes),
        ..change
    };
    match ctx.cluster.set_state(change.clone()).await {
        Err(failure) if failure.confirm && confirm::is_interactive(ctx) => {
            let question = format!("{}. Continue?", ctx.names.in_text(&failure.message));
            confirm::require(ctx, false, &question).await?;
            let change = SetStateRequest {
                yes: true,
                ..change
            };
            ctx.cluster.set_state(change).await
        }
        done => done,
    }
}

fn change(args: &DrainArgs) -> SetStateRequest {
    let sticky = match args.sticky {
        Sticky::Honour => "honour",
        Sticky::Move => "move",
    };
    let then = match args.then {
        None => "",
        Some(Then::Maintenance) => "maintenance",
        Some(Then::Ready) => "ready",
    };
    SetStateRequest {
        target: args.target.clone(),
        state: "drain".into(),
        deadline_ms: args.deadline.map_or(0, millis),
        sticky: sticky.into(),
        then: then.into(),
        reason: args.reason.clone(),
        force: args.force,
        yes: args.yes.yes,
        ..SetStateRequest::default()
    }
}

/// Shows the remaining sessions until the drain ends.
pub(super) async fn follow(
    ctx: &mut Context,
    stop: &mut StopSignal,
    limit: Duration,
    target: &str,
    mut drain: Drain,
    deadline_ms: u64,
) -> Result<End, Failure> {
    let mut progress = Progress::new(&ctx.out);
    let names = ctx.names.clone();
    let mut explained = BTreeSet::new();
    let look = |status: &_, now_ms: u64| match drain.observe(status, now_ms) {
        DrainState::Ended(end) => Some(end),
        DrainState::Serving(state) => {
            let line = format!("{target} is {state}");
            progress.show(&line, &line);
            None
        }
        DrainState::Waiting { left, servers } => {
            let on = if servers.is_empty() {
                String::new()
            } else {
                format!(" ({})", servers.join(", "))
            };
            let ends = match deadline_ms {
                0 => "waits until they can be counted; `--deadline` sets a limit",
                _ => "lasts until its `--deadline` unless they can be counted",
            };
            for (server, why) in drain.uncounted() {
                if explained.insert(server.clone()) {
                    progress.keep(&format!(
                        "the connections of {server} are unknown because {why}, so the drain {ends}"
                    ));
                }
            }
            let is_known = drain.uncounted().is_empty();
            let sessions = match is_known {
                true => count(left, "session"),
                false => format!("{} sessions", open_sessions(left, true)),
            };
            let line = names.in_text(&format!("draining {target}: {sessions} left{on}"));
            let until = match deadline_ms.saturating_sub(now_ms) {
                _ if left == 0 && is_known => String::new(),
                0 => String::new(),
                ms => format!(", deadline in {}", span(ms)),
            };
            progress.show(&line, &format!("{line}{until}"));
            None
        }
    };
    let end = wait(ctx, stop, limit, look).await;
    progress.clear();
    end.map_err(|why| {
        why.failure(
            &format!("the drain of {target} continues"),
            &format!("run `ha-cli ready {target}` to cancel it"),
        )
    })
}

fn conclude(ctx: &Context, target: &str, end: End, took_ms: u64) -> Result<Exit, Failure> {
    match end {
        End::Drained | End::Moved if ctx.out.is_json() => Ok(Exit::Done),
        End::Moved => {
            ctx.say(&format!(
                "{target} is drained after {}; the virtual IP has moved",
                span(took_ms)
            ))?;
            Ok(Exit::Done)
        }
        End::Drained => {
            ctx.say(&format!(
                "{target} is drained after {}; no sessions were interrupted",
                span(took_ms)
            ))?;
            Ok(Exit::Done)
        }
        End::Cut(cut) => {
            let message = format!(
                "{target} is drained, but the deadline closed {}",
                count(cut, "session")
            );
            Err(Failure::new(Exit::Deadline, message))
        }
        End::CutUncounted(cut, servers) => {
            let message = format!("{target} is drained, but {}", uncounted_cut(cut, &servers));
            Err(Failure::new(Exit::Deadline, message))
        }
        End::Uncountable(server) => {
            let message = format!(
                "cannot wait for the drain of {target}, which continues: the connections of the receive-only server {server} cannot be counted"
            );
            Err(Failure::new(Exit::Deadline, message).remedy(format!(
                "watch the connections on that server, or run `ha-cli drain {target} --deadline 30m --wait`"
            )))
        }
        End::Overdue(left) => {
            let message = format!(
                "the drain deadline of {target} has passed with {} still open",
                count(left, "session")
            );
            Err(Failure::new(Exit::Deadline, message)
                .remedy(format!("run `ha-cli maintenance {target}` to close them")))
        }
        End::StillServing(why) => Err(still_serving(target, &why)),
        End::Cancelled(server) => {
            let message = format!("the drain was cancelled: {server} was set to ready or removed");
            Err(Failure::new(Exit::Cancelled, message)
                .remedy("run `ha-cli events --since 10m` to see who changed it"))
        }
    }
}

pub(super) async fn ready(ctx: &mut Context, args: StateArgs) -> Result<Exit, Failure> {
    set_and_wait(ctx, args, "ready", "is not UP yet", ends_ready_wait).await
}

pub(super) async fn maintenance(ctx: &mut Context, args: StateArgs) -> Result<Exit, Failure> {
    set_and_wait(
        ctx,
        args,
        "maint",
        "still has sessions",
        ends_maintenance_wait,
    )
    .await
}

fn ends_ready_wait(server: &ServerStatus) -> bool {
    server.has_returned()
}

fn ends_maintenance_wait(server: &ServerStatus) -> bool {
    server.state().is_in_maintenance() && server.sessions == 0 && server.is_count_settled()
}

/// Sets a state. With `--wait`, polls until `reached` is true for every affected server.
async fn set_and_wait(
    ctx: &mut Context,
    args: StateArgs,
    state: &str,
    not_yet: &str,
    reached: impl Fn(&ServerStatus) -> bool,
) -> Result<Exit, Failure> {
    let mut stop = StopSignal::listen()?;
    let StateArgs {
        target,
        reason,
        force,
        yes,
        wait: limit,
    } = args;
    let change = SetStateRequest {
        target: target.clone(),
        state: state.into(),
        reason,
        force,
        yes: yes.yes,
        ..SetStateRequest::default()
    };
    let reply = set(ctx, change).await?;
    note_if_in_memory(reply.in_memory);
    let servers = &reply.servers;
    if let Some(mut limit) = limit {
        if state == "ready" {
            limit = limit.saturating_add(Duration::from_millis(reply.warmup_ms));
        }
        let mut progress = Progress::new(&ctx.out);
        let names = ctx.names.clone();
        let is_for_person = ctx.is_for_person();
        let look = |status: &StatusReply, _: u64| {
            let state_of = |server: &ServerStatus| {
                if is_for_person {
                    states::of_awaited(status, server)
                } else {
                    server.status.clone()
                }
            };
            let concerned = status
                .servers
                .iter()
                .filter(|server| servers.contains(&server.path()));
            let mut missing: Vec<String> = concerned
                .filter(|s| !reached(s))
                .map(|s| match (s.direct_problem(), s.uncounted()) {
                    (Some(problem), _) => format!("{} ({}; {problem})", s.path(), state_of(s)),
                    (_, Some(why)) => format!("{} ({}; no count: {why})", s.path(), state_of(s)),
                    _ => format!("{} ({})", s.path(), state_of(s)),
                })
                .collect();
            let is_awaited = |a: &&ApplicationStatus| match state {
                "ready" => !a.is_settled(),
                _ => a.may_serve(),
            };
            let application = status.application_on(&target).filter(is_awaited);
            missing.extend(application.map(|a| format!("{target} ({})", a.describe())));
            if missing.is_empty() {
                return Some(());
            }
            let line = names.in_text(&format!("waiting: {} {not_yet}", missing.join(", ")));
            progress.show(&line, &line);
            None
        };
        let source = if state == "ready" {
            from_owner
        } else {
            from_leader
        };
        let end = wait_on(ctx, &mut stop, limit, source, look).await;
        progress.clear();
        end.map_err(|why| {
            why.failure(
                &format!("{target} remains set to {state}"),
                "run `ha-cli status` to see why",
            )
        })?;
    }
    accepted(ctx, &target, state, &reply).await
}

/// Reports the accepted change and the servers it affects.
async fn accepted(
    ctx: &mut Context,
    target: &str,
    state: &str,
    reply: &SetStateReply,
) -> Result<Exit, Failure> {
    let servers = reply.servers.as_slice();
    if ctx.out.is_json() {
        let what = json!({ "target": target, "state": state, "servers": servers,
                           "result": "accepted", "sticky_clients": reply.sticky_clients });
        ctx.out.json(&mark_in_memory(what, reply.in_memory))?;
        return Ok(Exit::Done);
    }
    let word = match state {
        "maint" => "in maintenance",
        "drain" => "draining",
        _ => "ready",
    };
    let servers = match servers {
        [] if target.contains('/') => "no servers".into(),
        // The change has been accepted, so a failure to read the status is no error.
        [] => match ctx
            .cluster
            .status()
            .await
            .unwrap_or_default()
            .application_on(target)
        {
            None => "no servers".into(),
            Some(application) if state == "ready" => application.describe(),
            Some(application) if application.serves => {
                format!("it still serves the clients: {}", application.detail)
            }
            Some(_) => String::new(),
        },
        [one] if one == target => String::new(),
        many => many.join(", "),
    };
    let servers = if servers.is_empty() {
        String::new()
    } else {
        format!(" ({servers})")
    };
    ctx.say(&format!("{target} is {word}{servers}"))?;
    Ok(Exit::Done)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_waits_end_rightly_for_every_state() {
        ha_test_support::states::check("servers", "maint", |row| {
            ends_maintenance_wait(&ha_test_support::server_of!(row))
        });
        ha_test_support::states::check("servers", "ready", |row| {
            ends_ready_wait(&ha_test_support::server_of!(row))
        });
    }
}
