//! `hooks`: shows, previews and resumes updates of managed configuration files.

use ha_proto::control::{AdjustRequest, HookStatus, adjust_request::What};
use serde_json::json;

use super::stale::warn_if_no_quorum;
use super::{Context, choose_from};
use crate::args::HooksCommand;
use crate::exit::{Exit, Failure};
use crate::paint::Tint;
use crate::table::{Cell, Table};

pub(super) async fn run(ctx: &mut Context, command: HooksCommand) -> Result<Exit, Failure> {
    match command {
        HooksCommand::Status => {
            let status = ctx.cluster.status().await?;
            let (exit, hooks) = (warn_if_no_quorum(ctx, &status)?, status.hooks);
            if ctx.out.is_json() {
                ctx.out.json(&hooks)?;
            } else {
                let none = "no hooks: add a [[hook]] to cluster.toml";
                ctx.out.table(&table(&hooks), none)?;
            }
            return Ok(exit);
        }
        HooksCommand::Preview { name } => {
            let status = ctx.cluster.status().await?;
            let (exit, hooks) = (warn_if_no_quorum(ctx, &status)?, status.hooks);
            let known: Vec<_> = hooks.iter().map(|h| h.name.clone()).collect();
            let hook = hooks.into_iter().find(|h| h.name == name);
            let hook = hook.ok_or_else(|| {
                let found = format!("hook {name} not found");
                Failure::new(Exit::NotFound, found).remedy(choose_from(&known))
            })?;
            if ctx.out.is_json() {
                ctx.out.json(&hook)?;
            } else {
                ctx.out.text(&preview(&hook))?;
            }
            return Ok(exit);
        }
        HooksCommand::Run { name } => {
            let change = AdjustRequest {
                target: name.clone(),
                what: Some(What::HookGoesOn(true)),
                ..AdjustRequest::default()
            };
            ctx.cluster.adjust(change).await?;
            if ctx.out.is_json() {
                ctx.out.json(&json!({ "hook": name, "goes_on": true }))?;
            } else {
                ctx.out.line(&format!(
                    "hook {name} resumed; run `ha-cli hooks status` to see its progress"
                ))?;
            }
        }
    }
    Ok(Exit::Done)
}

fn table(hooks: &[HookStatus]) -> Table {
    let mut table = Table::new(&["HOOK", "LISTED NODES", "NODE", "FILE", "STATE"]);
    for hook in hooks {
        let mut row = |node: &str, state: String, tint| {
            table.row([
                hook.name.as_str().into(),
                hook.named.join(", ").into(),
                node.into(),
                hook.file.as_str().into(),
                Cell::tinted(state, tint),
            ]);
        };
        if hook.nodes.is_empty() {
            row("-", why_no_nodes(hook).to_owned(), Tint::Bad);
        }
        if !hook.stopped.is_empty() && hook.nodes.iter().all(|n| n.node != hook.turn) {
            let node = format!("{} (no longer managed)", hook.turn);
            row(&node, format!("stopped: {}", hook.stopped), Tint::Bad);
        }
        for node in &hook.nodes {
            let is_turn = hook.turn == node.node;
            let (state, tint) = if is_turn && !hook.stopped.is_empty() {
                (format!("stopped: {}", hook.stopped), Tint::Bad)
            } else if !node.heard {
                ("no data".to_owned(), Tint::Held)
            } else if !node.trouble.is_empty() {
                (node.trouble.clone(), Tint::Bad)
            } else if is_turn && hook.under_way {
                ("updating".to_owned(), Tint::Held)
            } else if node.differs.is_empty() {
                ("up to date".to_owned(), Tint::Good)
            } else if !hook.awaited.is_empty() {
                let names = hook.awaited.join(", ");
                (format!("waiting for {names} to rejoin"), Tint::Held)
            } else {
                let lines = node.differs.lines().count();
                (format!("differs by {lines} lines"), Tint::Held)
            };
            row(&node.node, state, tint);
        }
    }
    table
}

fn why_no_nodes(hook: &HookStatus) -> &str {
    match hook.trouble.as_str() {
        "" => "no node has the hook's label",
        problem => problem,
    }
}

fn preview(hook: &HookStatus) -> String {
    if hook.nodes.is_empty() {
        return format!("({})\n", why_no_nodes(hook));
    }
    let mut text = String::new();
    for node in &hook.nodes {
        let what = match (node.heard, node.trouble.as_str(), node.differs.as_str()) {
            (false, ..) => "(no data)\n",
            (_, "", "") => "(nothing to change)\n",
            (_, "", differs) => differs,
            (_, problem, _) => &format!("({problem})\n"),
        };
        text.push_str(&format!("== {} {}\n{what}", node.node, hook.file));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::paint::Painter;
    use ha_proto::control::HookNode;

    #[test]
    fn a_stop_is_shown_at_an_unreachable_or_removed_node() {
        for turn in ["node-1", "node-2"] {
            let hook = HookStatus {
                turn: turn.into(),
                stopped: "timeout".into(),
                nodes: vec![HookNode {
                    node: "node-1".into(),
                    ..HookNode::default()
                }],
                ..HookStatus::default()
            };
            let text = table(&[hook]).render(Painter::plain(), usize::MAX);
            let stops = Vec::from_iter(text.lines().filter(|l| l.contains("stopped: timeout")));
            assert!(matches!(stops[..], [line] if line.contains(turn)), "{text}");
        }
    }
}
