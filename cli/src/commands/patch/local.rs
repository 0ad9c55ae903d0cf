//! Finds the agent on this machine, and waits for it after a boot.

use std::path::Path;
use std::time::Duration;

use crate::args::ReturnArgs;
use crate::client::Cluster;
use crate::commands::wait::retry_transient;
use crate::commands::{Context, local_sockets};
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::{clock, context, stopped_agent};

/// A client for the agent on this machine alone.
pub(super) fn agent(ctx: &Context) -> Result<Cluster, Failure> {
    ctx.cluster.local().ok_or_else(|| {
        Failure::usage("--local and --for-reboot need the socket of the agent on this machine")
            .remedy("run the command on the node while its agent runs, without --context or a network --address")
    })
}

/// The target on the command line or, with `--local`, the local agent's node.
pub(super) async fn target(ctx: &Context, named: Option<&str>) -> Result<String, Failure> {
    match named {
        Some(target) => Ok(target.to_owned()),
        None => agent(ctx)?.node_name().await,
    }
}

/// Waits until an installed agent has created its default socket. The time counts towards
/// `--back-within`.
pub(in crate::commands) async fn await_socket(out: &Output, args: &mut ReturnArgs) {
    let is_installed = Path::new(ha_os::paths::agent_config()).exists();
    let can_ask_others = !args.local && context::default_path().is_some();
    if !is_installed || can_ask_others || stopped_agent::must_rejoin(Exit::Usage).is_some() {
        return;
    }
    let find = async || match local_sockets() {
        (open, None) if open.is_empty() => Err(Failure::new(
            Exit::Unreachable,
            "the agent has not started yet",
        )),
        _ => Ok(()),
    };
    // The attempt to connect reports a socket that is still missing.
    retry_within(out, &mut args.back_within, find).await.ok();
}

/// Waits until the agent answers, if it is on this machine. The time counts towards `--back-within`.
pub(in crate::commands) async fn await_agent(
    ctx: &Context,
    args: &mut ReturnArgs,
) -> Result<(), Failure> {
    let mut cluster = match ctx.cluster.local() {
        Some(local) if args.local => local,
        Some(_) => ctx.cluster.clone(),
        None => return Ok(()),
    };
    let ask = async || cluster.status().await.map(drop);
    retry_within(&ctx.out, &mut args.back_within, ask).await
}

/// Retries after transient failures, and deducts the whole seconds that this took from `left`.
pub(super) async fn retry_within<T>(
    out: &Output,
    left: &mut Duration,
    attempt: impl AsyncFnMut() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let began = clock::now();
    let result = retry_transient(out, *left, attempt).await;
    *left = left.saturating_sub(Duration::from_secs(began.elapsed().as_secs()));
    result
}

/// The local agent, if it is the node of that name.
pub(in crate::commands) async fn agent_of(ctx: &Context, machine: &str) -> Option<Cluster> {
    let mut agent = ctx.cluster.local()?;
    let name = agent.node_name().await.ok()?;
    name.eq_ignore_ascii_case(machine).then_some(agent)
}
