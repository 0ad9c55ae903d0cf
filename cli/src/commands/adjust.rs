//! `override`, `weight`, `unbind` and `pin`: what stands beside the configuration for single servers and clients.

use super::{Context, confirm};
use crate::args::{Forced, OverrideArgs};
use crate::exit::{Exit, Failure};
use crate::human::span;
use ha_proto::control::{AdjustRequest, Override, adjust_request::What};
use serde_json::json;
use std::time::Duration;

pub(super) async fn override_health(
    ctx: &mut Context,
    args: OverrideArgs,
) -> Result<Exit, Failure> {
    let ends_after_ms = args.until.map_or(0, millis);
    let force = |up| {
        What::Override(Override {
            up,
            ends_after_ms,
            reason: args.reason.clone(),
        })
    };
    let (what, word) = match args.state {
        Forced::Up => (force(true), "taken for UP"),
        Forced::Down => (force(false), "taken for DOWN"),
        Forced::End => (What::EndOverride(true), "what the checks say again"),
    };
    let until = match (args.state, ends_after_ms) {
        (Forced::End, _) | (_, 0) => String::new(),
        (_, ms) => format!(" for {}", span(ms)),
    };
    let change = AdjustRequest {
        target: args.target.clone(),
        what: Some(what),
        force: args.force,
        ..AdjustRequest::default()
    };
    done(ctx, change, &format!("{word}{until}")).await
}

pub(super) async fn weight(
    ctx: &mut Context,
    target: String,
    weight: &str,
) -> Result<Exit, Failure> {
    let (what, text) = match weight {
        "reset" => (What::EndWeight(true), "as it is configured".to_owned()),
        other => (What::Weight(other.to_owned()), other.to_owned()),
    };
    let change = AdjustRequest {
        target,
        what: Some(what),
        ..AdjustRequest::default()
    };
    done(ctx, change, &format!("of weight {text}")).await
}

async fn done(ctx: &mut Context, change: AdjustRequest, now: &str) -> Result<Exit, Failure> {
    let target = change.target.clone();
    let servers = ctx.cluster.adjust(change).await?.servers;
    if ctx.out.is_json() {
        let reply = json!({ "target": target, "servers": servers, "now": now });
        ctx.out.json(&reply)?;
        return Ok(Exit::Done);
    }
    let verb = if servers.len() == 1 { "is" } else { "are" };
    ctx.out
        .line(&format!("{} {verb} {now}", servers.join(", ")))?;
    Ok(Exit::Done)
}

pub(super) async fn unbind(ctx: &mut Context, client: String, yes: bool) -> Result<Exit, Failure> {
    let question = format!("Its next connection may go to another server. Unbind {client}?");
    confirm::meant(ctx, yes, &question).await?;
    let servers = ctx.cluster.unbind(client.clone()).await?;
    if ctx.out.is_json() {
        let reply = json!({ "client": client, "servers": servers });
        ctx.out.json(&reply)?;
        return Ok(Exit::Done);
    }
    // An earlier attempt whose answer was lost has done it: then nobody knows any more where it was.
    let line = match servers.as_slice() {
        [] => format!("{client} is not bound any more"),
        servers => format!("{client} is not bound to {} any more", servers.join(", ")),
    };
    ctx.out.line(&line)?;
    Ok(Exit::Done)
}

pub(super) async fn pin(
    ctx: &mut Context,
    clients: String,
    server: String,
) -> Result<Exit, Failure> {
    let clients = ctx.cluster.pin(clients, server.clone(), true).await?;
    let line = format!("{clients} is pinned to {server}; sessions that are elsewhere go on there");
    let reply = json!({ "clients": clients, "server": server });
    pinned(ctx, &reply, &line)
}

pub(super) async fn unpin(
    ctx: &mut Context,
    clients: String,
    backend: String,
) -> Result<Exit, Failure> {
    let clients = ctx.cluster.pin(clients, backend.clone(), false).await?;
    let line = format!("{clients} is not pinned in backend {backend} any more");
    let reply = json!({ "clients": clients, "backend": backend });
    pinned(ctx, &reply, &line)
}

fn pinned(ctx: &Context, reply: &serde_json::Value, line: &str) -> Result<Exit, Failure> {
    if ctx.out.is_json() {
        ctx.out.json(reply)?;
    } else {
        ctx.out.line(line)?;
    }
    Ok(Exit::Done)
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}
