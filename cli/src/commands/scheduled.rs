//! Scheduled maintenance: `maintenance --at`, `--cancel` and its table in `status`.

use ha_admin_client::maintenance::Action;
use ha_admin_client::names::Names;
use ha_core::base::units::millis;
use ha_proto::control::{MaintainRequest, PlannedMaintenance};
use serde_json::json;
use std::time::Duration;

use super::Context;
use super::operation::show_effects;
use crate::args::MaintenanceArgs;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::local_time;
use crate::paint::Tint;
use crate::table::{Cell, Table};

pub(super) async fn plan(
    ctx: &mut Context,
    args: MaintenanceArgs,
    at: &str,
    lasts: Duration,
) -> Result<Exit, Failure> {
    let from_ms = local_time::parse(at, clock::unix_ms())
        .map_err(|why| Failure::new(Exit::Usage, format!("--at: {why}")))?;
    let request = MaintainRequest {
        from_ms,
        lasts_ms: millis(lasts),
        drain_ms: millis(args.drain),
        reason: args.state.reason,
        ..Action::Window.on(&args.state.target)
    };
    let reply = ctx.cluster.maintain(request).await?;
    show_effects(ctx, &reply);
    let planned = &reply.planned.unwrap_or_default();
    if ctx.out.is_json() {
        let mut result = json!(planned);
        result["effects"] = reply.effects.into();
        result["risks"] = reply.risks.into();
        ctx.out.json(&result)?;
        return Ok(Exit::Done);
    }
    let PlannedMaintenance {
        target,
        drain_at_ms,
        from_ms,
        until_ms,
        ..
    } = planned;
    ctx.say(&format!(
        "maintenance of {target} is scheduled from {} until {}; check `ha-cli status` \
         to confirm that it starts",
        local_time::minute(*from_ms),
        local_time::minute(*until_ms)
    ))?;
    if drain_at_ms < from_ms {
        let drain = local_time::minute(*drain_at_ms);
        ctx.say(&format!("draining starts at {drain}"))?;
    }
    ctx.say(&format!(
        "to cancel it or end it early, run `ha-cli maintenance {target} --cancel`"
    ))?;
    Ok(Exit::Done)
}

pub(super) async fn cancel(ctx: &mut Context, target: String) -> Result<Exit, Failure> {
    ctx.cluster
        .maintain(Action::CancelWindow.on(&target))
        .await?;
    if ctx.out.is_json() {
        ctx.out
            .json(&json!({ "target": target, "result": "cancelled" }))?;
    } else {
        ctx.say(&format!("scheduled maintenance of {target} is cancelled"))?;
    }
    Ok(Exit::Done)
}

/// The table of scheduled and active maintenance.
pub(super) fn table(planned: &[PlannedMaintenance], names: &Names) -> Table {
    let mut table = Table::new(&["MAINTENANCE", "STATE", "FROM", "UNTIL", "BY", "NOTE"]);
    for p in planned {
        let (state, tint) = match p.state.as_str() {
            "planned" => ("scheduled", Tint::Plain),
            "drains" => ("draining", Tint::Held),
            "out" => ("active", Tint::Held),
            state => (state, Tint::Held),
        };
        let note = match p.waits.as_str() {
            "" => p.reason.clone(),
            waits => format!("waiting: {waits}"),
        };
        table.row([
            names.in_text(&p.target).into(),
            Cell::tinted(state, tint),
            local_time::minute(p.from_ms).into(),
            local_time::minute(p.until_ms).into(),
            p.by.as_str().into(),
            note.into(),
        ]);
    }
    table
}
