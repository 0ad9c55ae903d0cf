//! `override`, `weight`, `activate`, `clear-sticky`, `pin` and `unpin`: runtime changes outside
//! cluster.toml.

use ha_core::base::units::{millis, span};

use super::stale::{mark_in_memory, note_if_in_memory};
use super::{Context, confirm};
use crate::args::{Forced, OverrideArgs};
use crate::exit::{Exit, Failure};
use ha_proto::control::{AdjustReply, AdjustRequest, Override, adjust_request::What};
use serde_json::json;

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
    let (what, phrase, text) = match args.state {
        Forced::Up => (force(true), "taken for UP", "forced UP"),
        Forced::Down => (force(false), "taken for DOWN", "forced DOWN"),
        Forced::End => (
            What::EndOverride(true),
            "what the checks say again",
            "override cleared; health checks apply",
        ),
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
    let (phrase, text) = (format!("{phrase}{until}"), format!("{text}{until}"));
    adjust(ctx, change, &phrase, &text).await
}

pub(super) async fn weight(
    ctx: &mut Context,
    target: String,
    weight: &str,
) -> Result<Exit, Failure> {
    let (what, phrase, text) = match weight {
        "reset" => (
            What::EndWeight(true),
            "as it is configured",
            "the configured value",
        ),
        other => (What::Weight(other.to_owned()), other, other),
    };
    let change = AdjustRequest {
        target,
        what: Some(what),
        ..AdjustRequest::default()
    };
    let phrase = format!("of weight {phrase}");
    adjust(ctx, change, &phrase, &format!("weight set to {text}")).await
}

/// Sends the change and prints `text`. `phrase` is the value of `now` in the JSON output. Scripts
/// may compare it, so its wording is fixed.
async fn adjust(
    ctx: &mut Context,
    change: AdjustRequest,
    phrase: &str,
    text: &str,
) -> Result<Exit, Failure> {
    let target = change.target.clone();
    let AdjustReply {
        servers, in_memory, ..
    } = ctx.cluster.adjust(change).await?;
    note_if_in_memory(in_memory);
    if ctx.out.is_json() {
        let reply = json!({ "target": target, "servers": servers, "now": phrase });
        ctx.out.json(&mark_in_memory(reply, in_memory))?;
        return Ok(Exit::Done);
    }
    ctx.say(&format!("{}: {text}", servers.join(", ")))?;
    Ok(Exit::Done)
}

pub(super) async fn unbind(ctx: &mut Context, client: String, yes: bool) -> Result<Exit, Failure> {
    let question = format!(
        "Clear the sticky sessions of {client}? Its next connection may go to another server."
    );
    confirm::require(ctx, yes, &question).await?;
    let servers = ctx.cluster.unbind(client.clone()).await?;
    if ctx.out.is_json() {
        let reply = json!({ "client": client, "servers": servers });
        ctx.out.json(&reply)?;
        return Ok(Exit::Done);
    }
    // The list is empty if an earlier attempt succeeded but its reply was lost.
    let line = match servers.as_slice() {
        [] => format!("sticky sessions of {client} cleared"),
        servers => format!(
            "sticky sessions of {client} cleared (was on {})",
            servers.join(", ")
        ),
    };
    ctx.say(&line)?;
    Ok(Exit::Done)
}

/// The active server is a pin of all clients, so any other kind of backend must be refused here.
pub(super) async fn activate(ctx: &mut Context, server: String) -> Result<Exit, Failure> {
    let status = ctx.cluster.status().await?;
    let Some(found) = status.servers.iter().find(|s| s.path() == server) else {
        let failure = Failure::new(Exit::NotFound, format!("server {server} not found"));
        return Err(failure.remedy("write BACKEND/SERVER as `ha-cli status` lists it"));
    };
    let backend = &found.backend;
    if found.role.is_empty() {
        let message = format!("cannot activate {server}: backend {backend} is not active/passive");
        let remedy = "set `balance = \"active-passive\"` in the backend, or use `ha-cli pin`";
        return Err(Failure::new(Exit::Refused, message).remedy(remedy));
    }
    ctx.cluster
        .pin("0.0.0.0/0".to_owned(), server.clone(), true)
        .await?;
    let line =
        format!("{server} is the active server; sessions on other servers of {backend} are reset");
    pinned(ctx, &json!({ "backend": backend, "server": server }), &line)
}

pub(super) async fn pin(
    ctx: &mut Context,
    clients: String,
    server: String,
) -> Result<Exit, Failure> {
    let clients = ctx.cluster.pin(clients, server.clone(), true).await?;
    let line =
        format!("{clients} is pinned to {server}; open sessions on other servers are not affected");
    let reply = json!({ "clients": clients, "server": server });
    pinned(ctx, &reply, &line)
}

pub(super) async fn unpin(
    ctx: &mut Context,
    clients: String,
    backend: String,
) -> Result<Exit, Failure> {
    let clients = ctx.cluster.pin(clients, backend.clone(), false).await?;
    let line = format!("{clients} is no longer pinned in backend {backend}");
    let reply = json!({ "clients": clients, "backend": backend });
    pinned(ctx, &reply, &line)
}

fn pinned(ctx: &Context, reply: &serde_json::Value, line: &str) -> Result<Exit, Failure> {
    if ctx.out.is_json() {
        ctx.out.json(reply)?;
    } else {
        ctx.say(line)?;
    }
    Ok(Exit::Done)
}
