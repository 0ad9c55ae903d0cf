//! `rebalance`, and the hint that other commands give for it.

use std::time::Duration;

use ha_core::base::units::{count, millis, span};
use ha_core::control::rebalance::{DEFAULT_IDLE, IDLE_MIN};
use ha_os::process::StopSignal;
use ha_proto::RebalanceState;
use ha_proto::control::{RebalanceReply, RebalanceRequest, Spread, StatusReply};

use super::wait::{WaitError, wait};
use super::{Context, confirm};
use crate::args::RebalanceArgs;
use crate::exit::{Exit, Failure};
use crate::output::Progress;
use crate::table::Table;

pub(super) async fn run(ctx: &mut Context, args: RebalanceArgs) -> Result<Exit, Failure> {
    let request = RebalanceRequest {
        backend: args.backend.unwrap_or_default(),
        idle_ms: args.idle.map(millis),
        cancel: args.cancel,
        close_idle: args.close_idle,
        ..RebalanceRequest::default()
    };
    if args.cancel {
        let cancelled = ctx.cluster.rebalance(request).await?;
        if cancelled.is_empty() {
            say(ctx, "no rebalancing is running")?;
        }
        cancelled
            .iter()
            .try_for_each(|spread| say(ctx, &ctx.names.in_spread(spread).progress()))?;
        return finish(ctx, cancelled);
    }
    let mut spreads = ctx
        .cluster
        .rebalance(RebalanceRequest {
            dry_run: true,
            ..request.clone()
        })
        .await?;
    spreads
        .iter()
        .try_for_each(|spread| show(ctx, &ctx.names.in_spread(spread).summary(), spread))?;
    let has_options = args.idle.is_some() || args.close_idle;
    let changes = |s: &&Spread| s.can_improve() || (s.is_running() && has_options);
    let without = if args.close_idle {
        "without activity, and close its idle connections"
    } else {
        "without a connection"
    };
    let moves: u64 = spreads.iter().filter(changes).map(|s| s.moves).sum();
    if spreads.iter().any(|s| changes(&s)) && !args.dry_run {
        let (devices, idle) = (
            count(moves, "device"),
            span(millis(args.idle.unwrap_or(DEFAULT_IDLE))),
        );
        confirm::require(
            ctx,
            args.yes.yes,
            &format!("Move {devices}, each after {idle} {without}?"),
        )
        .await?;
        spreads = ctx.cluster.rebalance(request).await?;
        let activity = if args.close_idle {
            "activity"
        } else {
            "a connection"
        };
        say(
            ctx,
            &format!(
                "rebalancing: a device moves after {idle} without {activity}; `ha-cli status` shows the progress"
            ),
        )?;
    }
    match args.wait {
        Some(limit) if spreads.iter().any(Spread::is_running) => {
            spreads.retain(Spread::is_running);
            follow(ctx, spreads, limit).await
        }
        _ => finish(ctx, spreads),
    }
}

async fn follow(
    ctx: &mut Context,
    mut spreads: Vec<Spread>,
    limit: Duration,
) -> Result<Exit, Failure> {
    let (mut stop, mut progress) = (StopSignal::listen()?, Progress::new(&ctx.out));
    let names = ctx.names.clone();
    let progress_of = |spread: &Spread| names.in_text(&names.in_spread(spread).progress());
    let describe = |spreads: &[Spread]| Vec::from_iter(spreads.iter().map(progress_of)).join("; ");
    let mut config_version = None;
    let check = |status: &StatusReply, _| {
        let is_reconfigured =
            *config_version.get_or_insert(status.config_version) != status.config_version;
        for spread in &mut spreads {
            if let Some(now) = status.spreads.iter().find(|s| s.table == spread.table) {
                spread.clone_from(now);
            } else if is_reconfigured && let Some(latest) = &mut spread.rebalancing {
                latest.state = RebalanceState::Stopped.word().to_owned();
                latest.end = "stopped, because its stick table was removed".to_owned();
            }
        }
        if !spreads.iter().any(Spread::is_running) {
            return Some(());
        }
        let line = describe(&spreads);
        progress.show(&line, &line);
        None
    };
    let end = wait(ctx, &mut stop, limit, check).await;
    progress.clear();
    let unfinished = spreads.iter().find(|s| !s.is(RebalanceState::Complete));
    let failure = match end {
        Err(WaitError::Lost(failure)) => return Err(failure),
        Err(why) => Some(why.failure(
            &format!("{}; it continues", describe(&spreads)),
            &advice(&spreads),
        )),
        Ok(()) => unfinished.map(|spread| {
            let exit = if spread.is(RebalanceState::Expired) {
                Exit::Deadline
            } else {
                Exit::Cancelled
            };
            Failure::new(exit, names.in_spread(spread).progress())
                .remedy("run `ha-cli rebalance` again when all servers are in service")
        }),
    };
    spreads
        .iter()
        .try_for_each(|spread| show(ctx, &ctx.names.in_spread(spread).progress(), spread))?;
    let done = finish(ctx, spreads)?;
    failure.map_or(Ok(done), Err)
}

/// Says what would move the remaining devices.
fn advice(spreads: &[Spread]) -> String {
    let mut steps = Vec::new();
    for (spread, latest) in spreads
        .iter()
        .filter_map(|s| Some((s, s.rebalancing.as_ref()?)))
    {
        if latest.early {
            steps.push(format!(
                "wait longer, because no device moves in the first {}",
                span(latest.idle_ms)
            ));
        }
        if latest.suggested_idle_ms > 0 {
            let (backend, seconds) = (spread.backend(), latest.suggested_idle_ms / 1000);
            let close = if latest.close_idle {
                " --close-idle"
            } else {
                ""
            };
            steps.push(format!("`ha-cli rebalance {backend} --idle {seconds}s{close}` would move the devices that pause, so run it when nobody is signed in at them"));
        }
    }
    let mut remaining = spreads
        .iter()
        .flat_map(|s| &s.rebalancing)
        .filter(|r| !r.close_idle)
        .flat_map(|r| &r.remaining);
    if remaining.any(|c| c.longest_idle_ms < millis(IDLE_MIN)) {
        steps.push(
            "no --idle moves a device that is always connected: add --close-idle to close its idle connections"
                .to_owned(),
        );
    }
    steps.push("`ha-cli rebalance --cancel` ends the rebalancing".to_owned());
    steps.join("; ")
}

fn show(ctx: &Context, heading: &str, spread: &Spread) -> Result<(), Failure> {
    say(ctx, heading)?;
    if ctx.out.is_json() || !spread.refusal.is_empty() {
        return Ok(());
    }
    let mut servers = Table::new(&["SERVER", ">DEVICES", ">TARGET", "NOTE"]);
    for s in &spread.servers {
        servers.row([
            ctx.names.server(&s.server).into(),
            s.clients.into(),
            s.target.into(),
            ctx.names.in_text(&s.note()).into(),
        ]);
    }
    ctx.out.table(&servers, "no servers")?;
    let mut remaining = Table::new(&["NOT IDLE YET", "SERVER", "LONGEST PAUSE"]);
    for c in spread.rebalancing.iter().flat_map(|r| &r.remaining) {
        remaining.row([
            c.client.as_str().into(),
            ctx.names.server(&c.server).into(),
            span(c.longest_idle_ms).into(),
        ]);
    }
    if !remaining.is_empty() {
        ctx.out.line("")?;
        ctx.out.table(&remaining, "")?;
    }
    ctx.out.line("")
}

fn say(ctx: &Context, line: &str) -> Result<(), Failure> {
    if ctx.out.is_json() {
        Ok(())
    } else {
        ctx.say(line)
    }
}

fn finish(ctx: &Context, spreads: Vec<Spread>) -> Result<Exit, Failure> {
    if ctx.out.is_json() {
        ctx.out.json(&RebalanceReply { spreads })?;
    }
    Ok(Exit::Done)
}

/// Suggests a rebalancing after servers have returned. The work is done, so a missing hint is no
/// failure.
pub(super) async fn offer(ctx: &mut Context) -> Result<(), Failure> {
    let status = ctx.cluster.status().await.unwrap_or_default();
    match ha_admin_client::states::spread_to_offer(&status) {
        Some(spread) => {
            say(ctx, &ctx.names.in_spread(spread).imbalance())?;
            say(
                ctx,
                "next, when no other server needs maintenance: ha-cli rebalance",
            )
        }
        None => Ok(()),
    }
}
