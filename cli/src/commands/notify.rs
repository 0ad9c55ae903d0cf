//! `notify`: lists and tests notification channels.

use std::time::Duration;

use ha_core::base::units::measured;

use super::Context;
use super::trust::with_hint;
use crate::args::NotifyCommand;
use crate::exit::{Exit, Failure};
use crate::table::Table;

/// Long enough for a mail server that scans the message before it replies.
const TEST_TIMEOUT: Duration = Duration::from_secs(90);

pub(super) async fn run(ctx: &mut Context, command: NotifyCommand) -> Result<Exit, Failure> {
    match command {
        NotifyCommand::Edit(command) => super::edit::channel(ctx, command).await,
        NotifyCommand::List => list(ctx).await,
        NotifyCommand::Test { name } => test(ctx, name).await,
    }
}

async fn list(ctx: &mut Context) -> Result<Exit, Failure> {
    let reply = ctx.cluster.notifies().await?;
    let exit = super::stale::warn_if_stale(ctx, reply.may_be_old.as_ref())?;
    if ctx.out.is_json() {
        return ctx.out.json(&reply).map(|()| exit);
    }
    let mut table = Table::new(&["NAME", "DESTINATION", "QUEUED", "WAITING FOR", "LAST ERROR"]);
    let mut dropped = Vec::new();
    for n in reply.notifies {
        if n.dropped > 0 {
            let (name, count, last) = (&n.name, n.dropped, &n.last_dropped);
            dropped.push(format!("{name}: {count} dropped, most recently at {last}"));
        }
        table.row([
            n.name.into(),
            n.to.into(),
            n.waiting.to_string().into(),
            n.waits_for.into(),
            n.failed.into(),
        ]);
    }
    let none = "no notification channels: add one with `ha-cli notify add`";
    ctx.out.table(&table, none)?;
    for line in dropped {
        ctx.out.line(&line)?;
    }
    Ok(exit)
}

async fn test(ctx: &mut Context, name: String) -> Result<Exit, Failure> {
    ctx.cluster.extend_timeout(TEST_TIMEOUT);
    let tested = ctx.cluster.notify_test(name).await;
    let tested = tested.map_err(|failure| match failure.exit {
        Exit::Deadline => Failure::new(
            Exit::Refused,
            format!("test notification was not confirmed in time: {failure}"),
        )
        .remedy("the message may still arrive, because a mail server can take 10 minutes to accept it; check the mailbox before you test again"),
        _ => with_hint(failure, "run `ha-cli notify list` to list the names"),
    })?;
    if ctx.out.is_json() {
        ctx.out.json(&tested)?;
    }
    if !tested.failed.is_empty() {
        let message = format!(
            "test notification failed ({}): {}",
            tested.to, tested.failed
        );
        return Err(Failure::new(Exit::Refused, message).remedy(format!(
            "check the [[notify]] settings and that the leader, {}, can reach the destination",
            tested.node
        )));
    }
    if !ctx.out.is_json() {
        let took = measured(tested.took_ms);
        let line = format!("{}: sent by {} in {took}", tested.to, tested.node);
        ctx.out.line(&line)?;
    }
    Ok(Exit::Done)
}
