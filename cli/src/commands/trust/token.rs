//! `token`: manages single-use join tokens.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use ha_core::base::units::{ago, millis, span};

use super::{print_message, with_hint};
use crate::args::TokenCommand;
use crate::clock;
use crate::commands::member::{join_address, setup_command};
use crate::commands::stale::warn_if_stale;
use crate::commands::wait::retry_transient;
use crate::commands::{Context, confirm};
use crate::exit::{Exit, Failure};
use crate::output::note;
use crate::paint::Tint;
use crate::table::{Cell, Table};

const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

pub(in crate::commands) async fn run(
    ctx: &mut Context,
    command: TokenCommand,
) -> Result<Exit, Failure> {
    match command {
        TokenCommand::Create { ttl, role } => create(ctx, ttl, &role).await?,
        TokenCommand::List => return list(ctx).await,
        TokenCommand::Revoke { id, yes } => {
            let question = format!("Revoke token {id}? No node will be able to join with it.");
            confirm::if_interactive(ctx, yes.yes, &question).await?;
            let revoked = ctx.cluster.revoke_token(id).await;
            let message =
                revoked.map_err(|f| with_hint(f, "run `ha-cli token list` to list the IDs"))?;
            print_message(ctx, message)?;
        }
    }
    Ok(Exit::Done)
}

async fn create(ctx: &mut Context, ttl: Duration, role: &str) -> Result<(), Failure> {
    // Wait for a leader, so that scripts can call this right after starting the agent.
    let made = retry_transient(&ctx.out, LEADER_TIMEOUT, async || {
        ctx.cluster.create_token(millis(ttl), role.to_owned()).await
    })
    .await?;
    // The token exists and cannot be shown again, so a failure here must not hide it.
    let status = ctx.cluster.status().await.unwrap_or_default();
    let member = join_address(&status).unwrap_or_else(|| "HOST:PORT".to_owned());
    let setup = setup_command(ctx, &status, &member, role).await;
    if ctx.out.is_json() {
        let mut reply = serde_json::to_value(&made).map_err(io::Error::from)?;
        reply["setup"] = format!("{setup} --token {}", made.token).into();
        return ctx.out.json(&reply);
    }
    // Only the token goes to standard output, so that it can be piped.
    ctx.out.line(&made.token)?;
    let left = span(made.expires_ms.saturating_sub(clock::unix_ms()));
    note(&format!(
        "this token (ID {}) is valid for one node and expires in {left}; it will not be shown again",
        made.id
    ));
    // A script that captures the token may log standard error.
    let is_read = ctx.out.is_terminal() && io::stderr().is_terminal();
    let token = if is_read { &made.token } else { "TOKEN" };
    note(&format!(
        "run this on the new server, as an administrator or root:\n  {setup} --token {token}"
    ));
    Ok(())
}

async fn list(ctx: &mut Context) -> Result<Exit, Failure> {
    let reply = ctx.cluster.tokens().await?;
    let exit = warn_if_stale(ctx, reply.may_be_old.as_ref())?;
    if ctx.out.is_json() {
        return ctx.out.json(&reply).map(|()| exit);
    }
    let now = clock::unix_ms();
    let mut table = Table::new(&[
        "ID",
        "ROLE",
        "STATE",
        "CREATED",
        "EXPIRES IN",
        "BY",
        "USED BY",
    ]);
    for t in reply.tokens {
        let open = t.state == "open";
        let left = if open {
            span(t.expires_ms.saturating_sub(now))
        } else {
            String::new()
        };
        let state = if open {
            Cell::tinted("unused", Tint::Good)
        } else {
            Cell::tinted(t.state, Tint::Quiet)
        };
        table.row([
            t.id.into(),
            t.role.into(),
            state,
            ago(t.made_ms, now).into(),
            left.into(),
            t.by.into(),
            t.used_by.into(),
        ]);
    }
    ctx.out.table(&table, "no tokens")?;
    Ok(exit)
}
