//! `token`: manages single-use join tokens.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use ha_config_profiles::JoinCommand;
use ha_core::base::units::{ago, millis, span};
use ha_os::process::StopSignal;
use ha_proto::{JoinProgress, JoinStage};

use super::{print_message, with_hint};
use crate::args::TokenCommand;
use crate::clock;
use crate::commands::member::{SHELL, profile};
use crate::commands::stale::warn_if_stale;
use crate::commands::wait::{
    UNREACHABLE_TIMEOUT, WaitError, from_leader, leader_status, retry_transient,
};
use crate::commands::{Context, confirm};
use crate::exit::{Exit, Failure};
use crate::output::{Progress, note};
use crate::paint::Tint;
use crate::table::{Cell, Table};

const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long `--wait` allows for the agent and its servers, once the token is used.
const UP_WITHIN: Duration = Duration::from_secs(15 * 60);

pub(in crate::commands) async fn run(
    ctx: &mut Context,
    command: TokenCommand,
) -> Result<Exit, Failure> {
    match command {
        TokenCommand::Create {
            ttl,
            role,
            replace,
            wait,
        } => {
            let role = match &replace {
                Some(node) => role_of_lost(ctx, node).await?.unwrap_or(role),
                None => role,
            };
            let id = create(ctx, ttl, &role, replace.as_deref()).await?;
            if wait {
                let mut stop = StopSignal::listen_respecting_nohup()?;
                tokio::select! {
                    biased;
                    () = stop.received() => {
                        let remedy = format!("run `ha-cli token revoke {id}` if no node should join");
                        return Err(WaitError::Interrupted.failure("the join can continue", &remedy));
                    }
                    followed = follow(ctx, &id) => followed?,
                }
            }
        }
        TokenCommand::List => return list(ctx).await,
        TokenCommand::Revoke { id, yes } => {
            let question = format!("Revoke token {id}? No node will be able to join with it.");
            confirm::require(ctx, yes.yes, &question).await?;
            let revoked = ctx.cluster.revoke_token(id).await;
            let message =
                revoked.map_err(|f| with_hint(f, "run `ha-cli token list` to list the IDs"))?;
            print_message(ctx, message)?;
        }
    }
    Ok(Exit::Done)
}

/// The role of a node that can be replaced. The cluster does not know it after a recovery.
async fn role_of_lost(ctx: &mut Context, name: &str) -> Result<Option<String>, Failure> {
    let ask = async || match ctx.cluster.status().await? {
        status if status.is_from_survivor() => Ok(status),
        status => from_leader(status),
    };
    let status = retry_transient(&ctx.out, LEADER_TIMEOUT, ask).await?;
    if status.is_from_survivor() {
        let others = status
            .nodes
            .iter()
            .filter(|node| node.name != status.survivor);
        let flags =
            Vec::from_iter(others.map(|node| format!("--switched-off {}", node.name))).join(" ");
        let remedy = format!(
            "restore quorum first, or power off the other nodes and run `ha-cli recover {flags}` on {}",
            status.survivor
        );
        let cause = format!(
            "cannot replace {name}, because {} is serving without quorum",
            status.survivor
        );
        return Err(Failure::new(Exit::NoMajority, cause).remedy(remedy));
    }
    match status.nodes.iter().find(|node| node.name == name) {
        Some(node) if node.is_lost() => Ok(Some(node.role.clone())),
        Some(_) => Err(Failure::new(
            Exit::Refused,
            format!("cannot replace {name}, which is still running"),
        )
        .remedy("stop its agent or power it off first")),
        None if status.lost_nodes().contains(&name) => Ok(None),
        None => Err(
            Failure::new(Exit::NotFound, format!("no node is named {name}"))
                .remedy("see `ha-cli member list`, or omit --replace to add a node"),
        ),
    }
}

/// Returns the token's ID.
async fn create(
    ctx: &mut Context,
    ttl: Duration,
    role: &str,
    replaced: Option<&str>,
) -> Result<String, Failure> {
    // Wait for a leader, so that scripts can call this right after starting the agent.
    let made = retry_transient(&ctx.out, LEADER_TIMEOUT, async || {
        ctx.cluster.create_token(millis(ttl), role.to_owned()).await
    })
    .await?;
    // The token exists and cannot be shown again, so a failure here must not hide it.
    let status = ctx.cluster.status().await.unwrap_or_default();
    let mut join = JoinCommand {
        member: status.join_address().unwrap_or("HOST:PORT"),
        profile: profile(ctx, &status).await,
        is_witness: role == "witness",
        replaces: replaced.is_some(),
        name: replaced.unwrap_or_default(),
        token: &made.token,
        ..JoinCommand::default()
    };
    if ctx.out.is_json() {
        let mut reply = serde_json::to_value(&made).map_err(io::Error::from)?;
        reply["setup"] = join.setup(SHELL).into();
        reply["rejoin"] = join.rejoin(SHELL).into();
        return ctx.out.json(&reply).map(|()| made.id);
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
    if !is_read {
        join.token = "TOKEN";
    }
    let machine = match replaced {
        Some(name) => format!("{name} or on the machine that replaces it"),
        None => "the new server".to_owned(),
    };
    note(&format!(
        "run this on {machine}, as an administrator or root:\n  {}",
        join.setup(SHELL)
    ));
    let lost = status.lost_nodes().join(" or ");
    if replaced.is_none() && !lost.is_empty() {
        note(&format!(
            "to replace or rejoin {lost}, add --replace, and --name with that name"
        ));
    }
    Ok(made.id)
}

/// Shows the progress of the join that uses the token `id`, until it has ended.
async fn follow(ctx: &mut Context, id: &str) -> Result<(), Failure> {
    let (mut shown, mut unused_at) = (Progress::new(&ctx.out), clock::now());
    let mut last = String::new();
    loop {
        let ask = async || {
            let tokens = ctx.cluster.tokens().await?.tokens;
            let status = leader_status(&mut ctx.cluster).await?;
            Ok(JoinProgress::of(
                tokens.iter().find(|t| t.id == id),
                &status,
            ))
        };
        let JoinProgress { stage, text } =
            retry_transient(&ctx.out, UNREACHABLE_TIMEOUT, ask).await?;
        match stage {
            JoinStage::Done => {
                shown.keep(&text);
                return Ok(());
            }
            JoinStage::Failed => {
                return Err(Failure::new(Exit::Refused, text).remedy("create another token"));
            }
            JoinStage::AwaitsCommand => unused_at = clock::now(),
            _ if unused_at.elapsed() > UP_WITHIN => {
                return Err(WaitError::TimedOut(UP_WITHIN).failure(&text, "see `ha-cli status`"));
            }
            JoinStage::AwaitsAgent | JoinStage::AwaitsServers => {}
        }
        if text != last {
            shown.keep(&text);
            last = text;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
