//! `move-leader`.

use std::time::Duration;

use ha_admin_client::cautions;
use ha_core::base::units::{count, measured};
use ha_proto::control::StatusReply;

use super::Context;
use super::wait::wait;
use crate::exit::{Exit, Failure};
use crate::output::{Progress, note};
use ha_os::process::StopSignal;

fn warn_of_segment(ctx: &Context, status: &StatusReply, node: &str) {
    if let Some(caution) = cautions::before_move(status, node).filter(|_| !ctx.out.is_json()) {
        note(&format!("warning: {caution}"));
    }
}

/// Transfers leadership. With a `limit`, waits until the new leader owns the virtual IPs.
pub(super) async fn transfer(
    ctx: &mut Context,
    node: Option<String>,
    limit: Option<Duration>,
) -> Result<Exit, Failure> {
    let mut stop = StopSignal::listen()?;
    ctx.cluster.extend_timeout(Duration::from_secs(15));
    let to = node.unwrap_or_default();
    let before = ctx.cluster.status().await?;
    if to.is_empty() {
        warn_of_move(ctx, &before, &before.leader);
    } else if to != before.leader {
        warn_of_move(ctx, &before, &to);
    }
    warn_of_segment(ctx, &before, &to);
    let moved = ctx
        .cluster
        .move_leader_from(before.leader.clone(), before.term, to.clone())
        .await?;
    if to.is_empty() {
        warn_of_segment(ctx, &before, &moved.to);
    }
    let mut owns_vip = false;
    if let Some(limit) = limit {
        let mut progress = Progress::new(&ctx.out);
        let look = |status: &StatusReply, _: u64| {
            let held = status.virtual_ips.is_empty() || status.holder == moved.to;
            if status.leader == moved.to && held {
                return Some(status.holder == moved.to);
            }
            let line = if status.leader == moved.to {
                format!("waiting for {} to acquire the VIP", moved.to)
            } else {
                format!("waiting for {} to become the leader", moved.to)
            };
            progress.show(&line, &line);
            None
        };
        let end = wait(ctx, &mut stop, limit, look).await;
        progress.clear();
        let goes_on = format!("leadership was transferred to {}", moved.to);
        owns_vip = end.map_err(|why| {
            why.failure(
                &goes_on,
                "run `ha-cli explain vip` to see which node owns the VIP and why",
            )
        })?;
    }
    if ctx.out.is_json() {
        ctx.out.json(&moved)?;
    } else if moved.from == moved.to {
        ctx.out
            .line(&format!("{} is already the leader", moved.to))?;
    } else {
        let also = if owns_vip { " and VIP owner" } else { "" };
        ctx.out.line(&format!(
            "{} is now the leader{also} (was {}); the transfer took {}",
            moved.to,
            moved.from,
            measured(moved.took_ms)
        ))?;
    }
    Ok(Exit::Done)
}

/// Warns of the downtime and the resets of a move to `node`, or away from it if it leads.
fn warn_of_move(ctx: &Context, status: &StatusReply, node: &str) {
    // With JSON, scripts parse standard error. A stale status has no reliable count.
    if ctx.out.is_json() || !status.cut_off.is_empty() {
        return;
    }
    if let Some(caution) = cautions::slow_disks(status) {
        note(&format!("warning: {caution}"));
    }
    if let Some((open @ 1.., why)) = status.resets_on_move(node) {
        let open = count(open, "open connection");
        note(&format!(
            "warning: the move of the virtual IP resets {open}, because {why}"
        ));
    }
}
