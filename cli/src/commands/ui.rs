//! `ui`: serves the web UI on a local port, tunnelled over the user's connection to the agents. The
//! agents need no extra port, and the browser needs no CA certificate.

use ha_core::base::units::span;
use serde_json::json;

use super::Context;
use crate::args::UiArgs;
use crate::browser::{listen, open};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::local_time;
use crate::output::note;
use crate::tunnel::{self, Gate};
use ha_os::process::StopSignal;

pub(super) async fn run(ctx: &mut Context, args: UiArgs) -> Result<Exit, Failure> {
    if let Some(command) = args.command {
        if args.link || args.open || args.port != 0 {
            let message =
                "--link, --open and --port of `ha-cli ui` do not apply to its subcommands";
            return Err(Failure::new(Exit::Usage, message)
                .remedy("to set the nodes' port, use `ha-cli ui enable --port PORT`"));
        }
        return super::ui_access::run(ctx, command).await;
    }
    if args.link {
        return link(ctx).await;
    }
    // Report connection and permission errors here rather than in the browser.
    let now = ctx.cluster.status().await?;
    let mut stop = StopSignal::listen()?;
    let listener = listen(args.port).await?;
    let at = listener.local_addr()?;
    let (gate, link) = Gate::new(at)?;
    if ctx.out.is_json() {
        ctx.out
            .json_line(&json!({ "url": link, "cluster": now.cluster }))?;
    } else {
        ctx.out.line(&link)?;
        note("the link works once, in a browser on this machine; press Ctrl-C to stop");
        if std::env::var_os("SSH_CONNECTION").is_some() {
            note(
                "if your browser is on another machine, run `ha-cli ui --port 8404` \
                 here and `ssh -L 8404:127.0.0.1:8404` there",
            );
        }
    }
    // The file is deleted when the command exits.
    let _redirect_file = if args.open { open(&link) } else { None };
    tokio::select! {
        biased;
        () = stop.received() => Ok(Exit::Done),
        () = tunnel::serve(listener, gate, ctx.cluster.clone()) => Ok(Exit::Done),
    }
}

/// Prints a sign-in link to the web UI that the responding node serves.
async fn link(ctx: &mut Context) -> Result<Exit, Failure> {
    let made = ctx.cluster.page_link().await?;
    if ctx.out.is_json() {
        let made = json!({ "url": made.url, "expires_ms": made.expires_ms });
        ctx.out.json(&made)?;
        return Ok(Exit::Done);
    }
    ctx.out.line(&made.url)?;
    let left = made.expires_ms.saturating_sub(clock::unix_ms());
    note(&format!(
        "the link signs one browser in as you; it works once and expires in {} ({})",
        span(left),
        local_time::seconds(made.expires_ms)
    ));
    Ok(Exit::Done)
}
