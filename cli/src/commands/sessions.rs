//! `sessions`, `endpoints` and `whereis`.

use ha_core::base::text::printable_lines;
use ha_core::base::units::{ago, bytes, span};

use super::Context;
use super::direct::{describe_choice, warn_if_incomplete};
use super::stale::warn_if_stale;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::paint::Tint;
use crate::table::{Cell, Table};
use ha_proto::control::{SessionInfo, WhereisReply};
use ha_proto::{ListForm, listed};

pub(super) async fn list(
    ctx: &mut Context,
    client: String,
    server: String,
    limit: u32,
) -> Result<Exit, Failure> {
    let found = ctx.cluster.sessions(client, server, limit).await?;
    let exit = warn_if_stale(ctx, found.may_be_old.as_ref())?;
    warn_if_incomplete(ctx, &found.missing)?;
    if ctx.out.is_json() {
        return ctx.out.json(&found).map(|()| exit);
    }
    if found.sessions.is_empty() && !found.missing.is_empty() {
        return ctx.out.line("no known sessions").map(|()| exit);
    }
    table(ctx, &found.sessions)?;
    let shown = found.sessions.len() as u64;
    if shown < found.total {
        ctx.say(&format!(
            "{shown} of {} shown; --limit 0 shows all",
            found.total
        ))?;
    }
    Ok(exit)
}

pub(super) fn table(ctx: &Context, sessions: &[SessionInfo]) -> Result<(), Failure> {
    let mut table = Table::new(&[
        "CLIENT", "FRONTEND", ">PORT", "SERVER", "ADDRESS", ">AGE", ">IN", ">OUT", ">ID",
    ]);
    for s in sessions {
        table.row([
            s.client.as_str().into(),
            ctx.names.service(&s.frontend).into(),
            port(s).into(),
            ctx.names
                .server(&format!("{}/{}", s.backend, s.server))
                .into(),
            s.server_address.as_str().into(),
            match s.forward.as_str() {
                // The kernel does not record when a socket was opened.
                "direct" => format!("direct, idle {}", span(s.idle_ms)).into(),
                _ => span(s.age_ms).into(),
            },
            bytes(s.bytes_in).into(),
            bytes(s.bytes_out).into(),
            Cell::tinted(s.id.to_string(), Tint::Quiet),
        ]);
    }
    ctx.out.table(&table, "no sessions")
}

/// The port in the notation of cluster.toml.
fn port(s: &SessionInfo) -> String {
    match s.protocol.as_str() {
        "" | "tcp" => s.port.to_string(),
        other => format!("{other}/{}", s.port),
    }
}

/// `endpoints`: prints a frontend's addresses in a format that clients can read.
pub(super) async fn endpoints(
    ctx: &mut Context,
    frontend: String,
    format: &str,
) -> Result<Exit, Failure> {
    let reply = ctx.cluster.endpoints(frontend).await?;
    if ctx.out.is_json() {
        ctx.out.json(&reply)?;
        return Ok(Exit::Done);
    }
    let form = ListForm::from_word(format).unwrap_or(ListForm::Plain);
    ctx.out.text(&printable_lines(&listed(&reply, form)))?;
    Ok(Exit::Done)
}

pub(super) async fn whereis(ctx: &mut Context, client: String) -> Result<Exit, Failure> {
    let found = ctx.cluster.whereis(client.clone()).await?;
    let exit = assignments(ctx, &client, &found)?;
    warn_if_incomplete(ctx, &found.missing)?;
    if !found.connections.is_empty() && !ctx.out.is_json() {
        ctx.out.line("")?;
        ctx.out.line("open direct connections:")?;
        table(ctx, &found.connections)?;
    }
    Ok(exit)
}

/// Prints the client's servers in direct mode, its pins and its sticky sessions.
pub(super) fn assignments(
    ctx: &Context,
    client: &str,
    found: &WhereisReply,
) -> Result<Exit, Failure> {
    let exit = warn_if_stale(ctx, found.may_be_old.as_ref())?;
    let has_other =
        !found.pins.is_empty() || !found.direct.is_empty() || !found.active_node.is_empty();
    if found.bindings.is_empty() && !has_other && exit == Exit::Done {
        return Err(
            Failure::new(Exit::NotFound, format!("{client} has no sticky session")).remedy(
                "the client has not connected, its sticky session expired, or its \
                 backend has no persistence",
            ),
        );
    }
    if ctx.out.is_json() {
        return ctx.out.json(found).map(|()| exit);
    }
    if !found.active_node.is_empty() {
        ctx.say(&format!("{client} goes to {}, the active server, like every client of this failover-only cluster", found.active_node))?;
    }
    for choice in &found.direct {
        ctx.say(&describe_choice(choice))?;
    }
    for p in &found.pins {
        let now = if p.usable {
            "usable"
        } else {
            "unusable: connections are refused"
        };
        let who = match p.by.as_str() {
            "" if p.since_ms == 0 => "in cluster.toml".to_owned(),
            "" => format!("automatically, {}", ago(p.since_ms, clock::unix_ms())),
            by => format!("by {by}, {}", ago(p.since_ms, clock::unix_ms())),
        };
        ctx.say(&format!(
            "backend {}: pinned to {} ({now}) as {}, {who}; sticky sessions do not apply",
            p.backend, p.server, p.clients
        ))?;
    }
    if found.bindings.is_empty() && has_other {
        return Ok(exit);
    }
    let now_ms = clock::unix_ms();
    let mut table = Table::new(&[
        "CLIENT",
        "TABLE",
        "SERVER",
        "ADDRESS",
        "CREATED",
        "EXPIRES IN",
        "STATE",
    ]);
    for b in &found.bindings {
        let now = if b.usable {
            Cell::tinted("usable", Tint::Good)
        } else {
            Cell::tinted(
                "unusable: the next connection goes to another server",
                Tint::Warn,
            )
        };
        table.row([
            b.client.as_str().into(),
            b.table.as_str().into(),
            ctx.names.server(&b.server).into(),
            b.address.as_str().into(),
            ago(b.bound_at_ms, now_ms).into(),
            span(b.expires_in_ms).into(),
            now,
        ]);
    }
    ctx.out.table(&table, "no sticky sessions")?;
    Ok(exit)
}
