//! `status`, `status --watch`, `service list` and `explain vip`.

use std::time::Duration;

use ha_admin_client::states::restarts_of;
use ha_core::base::units::millis;
use ha_proto::control::{OffersReply, OffersRequest, StatusReply};
use ha_proto::{HANDOVER_POLL, HANDOVER_WAIT, Service, Verdict, plugin_line, said};
use serde_json::json;

use super::Context;
use super::stale::{warn_if_no_quorum, warn_if_stale};
use super::status_view::{frontends, render};
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::output::{Output, note};
use crate::paint::{Tint, sanitise};
use ha_os::process::StopSignal;

/// The status does not wait longer for a node that may be hanging too.
const OFFERS_WITHIN: Duration = Duration::from_secs(1);

pub(super) async fn once(ctx: &mut Context, wide: bool) -> Result<Exit, Failure> {
    let mut status = status_after_election(ctx).await?;
    add_restart_commands(ctx, &mut status).await;
    if ctx.out.is_json() {
        ctx.out.json(&status.with_health())?;
    } else {
        ctx.out.text(&render(
            &status,
            clock::unix_ms(),
            ctx.out.painter,
            ctx.out.width(),
            wide,
        ))?;
    }
    Ok(if status.cut_off.is_empty() {
        Exit::Done
    } else {
        Exit::NoMajority
    })
}

/// Names the command that restarts a failed service. Only its node knows that service.
async fn add_restart_commands(ctx: &mut Context, status: &mut StatusReply) {
    let failed = status.problems.iter().flat_map(|p| &p.failed_services);
    let nodes = Vec::from_iter(failed.map(|service| service.node.clone()));
    // Without quorum, the command would be refused.
    if nodes.is_empty() || !status.cut_off.is_empty() {
        return;
    }
    let request = OffersRequest {
        nodes,
        without_state: true,
    };
    let asked = tokio::time::timeout(OFFERS_WITHIN, ctx.cluster.offers_of(request)).await;
    let Ok(Ok(OffersReply { nodes })) = asked else {
        return;
    };
    for problem in status.problems.iter_mut().filter(|p| p.command.is_empty()) {
        let mut commands = problem.failed_services.iter().filter_map(|failed| {
            let node = nodes.iter().find(|n| n.node == failed.node)?;
            let offer = restarts_of(&node.offers, failed).next()?;
            Some(format!("ha-cli run {} {}", failed.node, offer.action))
        });
        problem.command = commands.next().unwrap_or_default();
    }
}

/// `service list`: prints the frontends of the status.
pub(super) async fn services(ctx: &mut Context) -> Result<Exit, Failure> {
    let status = status_after_election(ctx).await?;
    let exit = warn_if_no_quorum(ctx, &status)?;
    if ctx.out.is_json() {
        ctx.out.json(&status.frontends)?;
    } else {
        let none = "no load-balanced services: `ha-cli status` shows the ports of each virtual IP, and `ha-cli service add` adds a service";
        ctx.out
            .table(&frontends(&status.observed(), !ctx.is_for_person()), none)?;
    }
    Ok(exit)
}

/// `status --check`: prints one line in the format of a monitoring plugin.
pub(super) async fn check(ctx: &mut Context) -> Result<Exit, Failure> {
    let status = status_after_election(ctx).await?;
    let Verdict { service, findings } = Verdict::of(&status);
    report_check(&ctx.out, service, &plugin_line(&status), &findings)
}

/// Reports a failure of `status --check` as the plugin result UNKNOWN.
pub fn report_unknown(out: &Output, why: Failure) -> Result<Exit, Failure> {
    let message = match why.remedy.as_str() {
        "" => why.message,
        remedy => format!("{}; {remedy}", why.message),
    };
    let line = said(Service::Unknown, &message);
    report_check(out, Service::Unknown, &line, &[message])
}

fn report_check(
    out: &Output,
    service: Service,
    line: &str,
    findings: &[String],
) -> Result<Exit, Failure> {
    if out.is_json() {
        out.json(&json!({ "result": service.word(), "findings": findings }))?;
    } else {
        out.unfolded().line(line)?;
    }
    Ok(match service {
        Service::Well => Exit::Done,
        Service::Degraded => Exit::Degraded,
        Service::None | Service::CutOff => Exit::NoService,
        Service::Unknown => Exit::Unknown,
    })
}

/// Fetches the status, waiting briefly for an election in progress.
async fn status_after_election(ctx: &mut Context) -> Result<StatusReply, Failure> {
    let began = clock::now();
    loop {
        let status = ctx.cluster.status().await?;
        let is_recent =
            |since_ms: u64| clock::unix_ms().saturating_sub(since_ms) < millis(HANDOVER_WAIT);
        if !status.vacant_since_ms().is_some_and(is_recent) || began.elapsed() > HANDOVER_WAIT {
            return Ok(status);
        }
        tokio::time::sleep(HANDOVER_POLL).await;
    }
}

/// Prints the status every second, and keeps polling while no agent is reachable.
pub(super) async fn watch(ctx: &mut Context, wide: bool) -> Result<Exit, Failure> {
    let mut stop = StopSignal::listen()?;
    let mut every = tokio::time::interval(Duration::from_secs(1));
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        let round = async {
            every.tick().await;
            let status = ctx.cluster.status().await;
            refresh(&ctx.out, status, wide)
        };
        tokio::select! {
            biased;
            () = stop.received() => return Ok(Exit::Done),
            shown = round => shown?,
        }
    }
}

/// Prints one round of `--watch`. Clears the screen first on a terminal.
fn refresh(out: &Output, status: Result<StatusReply, Failure>, wide: bool) -> Result<(), Failure> {
    match status {
        Ok(status) if out.is_json() => out.json_line(&status.with_health()),
        Ok(status) => {
            let text = sanitise(&render(
                &status,
                clock::unix_ms(),
                out.painter,
                out.width(),
                wide,
            ));
            let home = if out.takes_escapes() {
                "\x1b[H\x1b[2J"
            } else {
                ""
            };
            out.text(&format!("{home}{text}\n"))
        }
        Err(failure) => {
            note(&format!("ha-cli: {} (retrying)", failure.message));
            Ok(())
        }
    }
}

/// `explain vip`: prints the VIP owner and why it was chosen.
pub(super) async fn explain(ctx: &mut Context, name: String) -> Result<Exit, Failure> {
    let explanation = ctx.cluster.explain_vip(name).await?;
    let exit = warn_if_stale(ctx, explanation.may_be_old.as_ref())?;
    if ctx.out.is_json() {
        return ctx.out.json(&explanation).map(|()| exit);
    }
    let owner = if explanation.holder.is_empty() {
        "none"
    } else {
        &explanation.holder
    };
    ctx.out.line(&format!(
        "VIP owner  {}",
        ctx.out.painter.paint(owner, Tint::Strong)
    ))?;
    for line in &explanation.lines {
        ctx.out.line(&format!("  {line}"))?;
    }
    Ok(exit)
}
