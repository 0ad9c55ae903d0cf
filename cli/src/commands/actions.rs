//! `actions`: lists, previews, retries and closes the incidents that triggers open.

use ha_core::base::units::ago;
use ha_proto::control::{AdjustRequest, IncidentStatus, WhenStatus, adjust_request::What};
use serde_json::json;

use super::stale::warn_if_no_quorum;
use super::{Context, choose_from, confirm};
use crate::args::ActionsCommand;
use crate::clock;
use crate::exit::{Exit, Failure};
use crate::paint::Tint;
use crate::table::{Cell, Table};

pub(super) async fn run(
    ctx: &mut Context,
    command: Option<ActionsCommand>,
) -> Result<Exit, Failure> {
    match command.unwrap_or(ActionsCommand::List) {
        ActionsCommand::List => {
            let status = ctx.cluster.status().await?;
            let (exit, incidents) = (warn_if_no_quorum(ctx, &status)?, status.incidents);
            if ctx.out.is_json() {
                ctx.out.json(&incidents)?;
            } else {
                let none = "no triggered actions are running or waiting; `ha-cli events --grep incident` shows past ones";
                ctx.out.table(&table(&incidents), none)?;
            }
            return Ok(exit);
        }
        ActionsCommand::Preview { name } => {
            let status = ctx.cluster.status().await?;
            let (exit, all) = (warn_if_no_quorum(ctx, &status)?, status.whens);
            let known: Vec<String> = all.iter().map(|w| w.name.clone()).collect();
            let is_meant = |w: &WhenStatus| name.is_empty() || w.name == name;
            let triggers: Vec<WhenStatus> = all.into_iter().filter(is_meant).collect();
            if triggers.is_empty() && !name.is_empty() {
                let found = format!("trigger {name} not found");
                return Err(Failure::new(Exit::NotFound, found).remedy(choose_from(&known)));
            }
            if ctx.out.is_json() {
                ctx.out.json(&triggers)?;
            } else if triggers.is_empty() {
                ctx.out
                    .line("no triggers: add a [[trigger]] to cluster.toml")?;
            } else {
                ctx.out.text(&preview(&triggers))?;
            }
            return Ok(exit);
        }
        ActionsCommand::Retry { incident } => {
            change(ctx, incident, What::IncidentRetry(true), "will be retried").await?;
        }
        ActionsCommand::Forget { incident, yes } => {
            let question = format!(
                "Close incident {incident}? No further actions will run, including its undo action."
            );
            confirm::require(ctx, yes.yes, &question).await?;
            let what = What::IncidentForget(true);
            change(
                ctx,
                incident,
                what,
                "is closed; no further actions will run",
            )
            .await?;
        }
    }
    Ok(Exit::Done)
}

async fn change(ctx: &mut Context, incident: u64, what: What, then: &str) -> Result<(), Failure> {
    let retried = matches!(what, What::IncidentRetry(_));
    let change = AdjustRequest {
        target: incident.to_string(),
        what: Some(what),
        ..AdjustRequest::default()
    };
    ctx.cluster.adjust(change).await?;
    if ctx.out.is_json() {
        ctx.out
            .json(&json!({ "incident": incident, "retried": retried }))?;
    } else {
        ctx.out.line(&format!("incident {incident} {then}"))?;
    }
    Ok(())
}

fn table(incidents: &[IncidentStatus]) -> Table {
    let mut table = Table::new(&[
        ">INCIDENT",
        "TRIGGER",
        "EVENT",
        "ACTION",
        "STATE",
        "LASTCHG",
        "NODE",
        "RESULT",
    ]);
    let now = clock::unix_ms();
    for i in incidents {
        let (state, tint) = match i.state.as_str() {
            "done" => ("done", Tint::Good),
            "waits" => ("pending", Tint::Held),
            "runs" => ("running", Tint::Held),
            "dropped" => ("not run", Tint::Held),
            state @ ("failed" | "unknown") => (state, Tint::Bad),
            state => (state, Tint::Held),
        };
        table.row([
            i.number.into(),
            i.when.as_str().into(),
            format!("{} {}", i.event, i.name).into(),
            i.action.as_str().into(),
            Cell::tinted(state, tint),
            ago(i.since_ms, now).into(),
            i.node.as_str().into(),
            i.said.as_str().into(),
        ]);
    }
    table
}

fn preview(triggers: &[WhenStatus]) -> String {
    let mut text = String::new();
    for when in triggers {
        let dry = if when.dry_run { " (dry_run)" } else { "" };
        text.push_str(&format!("== {}: when {}{dry}\n", when.name, when.on));
        let undo = match when.undo.as_str() {
            "" => String::new(),
            undo => format!("; {undo} on recovery"),
        };
        match when.nodes.first() {
            Some(node) => text.push_str(&format!("{node} runs {}{undo}\n", when.action)),
            None => text.push_str(&format!("no node can run {}{undo}\n", when.action)),
        }
        if !when.trouble.is_empty() {
            text.push_str(&format!("! {}\n", when.trouble));
        }
        for example in &when.examples {
            let state = match example.state.as_str() {
                "" => String::new(),
                state => format!(" ({state})"),
            };
            text.push_str(&format!("for {}{state}:\n", example.name));
            for variable in &example.environment {
                text.push_str(&format!("  {variable}\n"));
            }
        }
    }
    text
}
