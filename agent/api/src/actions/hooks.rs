//! The status of hooks (managed configuration files), and the leader's task that assigns turns.

use crate::context::quorum::ControllerStatus;
use crate::context::{Context, internal_command};
use crate::cross_checks::unknown_label;
use ha_core::control::hooks::{
    self, INSPECT_INTERVAL, NodeDetails, SettleTimer, awaited_nodes, is_written_on, listed_nodes,
};
use ha_core::model::Hook;
use ha_core::state::Facts;
use ha_core::state::command::Command;
use ha_core::state::hooks::HookCommand;
use ha_proto::control as pb;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Commit timeout for a hook command.
const PROPOSED_WITHIN: Duration = Duration::from_secs(5);
/// Delay after a rejected proposal, for example while another node is in maintenance.
const AGAIN: Duration = Duration::from_secs(10);

/// Whether the hook cannot succeed before a node rejoins, because its file would list none.
pub(crate) fn needs_rejoin(facts: &Facts, hook: &Hook) -> bool {
    let last_turn = facts.hooks.get(&hook.name);
    let has_stopped = last_turn.is_some_and(|turn| !turn.failed.is_empty());
    !has_stopped && listed_nodes(facts, hook).is_empty() && !awaited_nodes(facts, hook).is_empty()
}

pub(crate) fn hook_statuses(facts: &Facts, snapshot: &ControllerStatus) -> Vec<pb::HookStatus> {
    let hooks = facts.config.hooks.iter();
    let status = |hook: &Hook| {
        let turn = facts.hooks.get(&hook.name);
        let nodes = facts.members.values();
        let mut nodes: Vec<_> = nodes
            .filter(|m| is_written_on(facts, hook, m.id))
            .map(|m| {
                let report = snapshot.reachable_report(m.id);
                let reported = report.and_then(|r| r.details.hooks.get(&hook.name));
                pb::HookNode {
                    node: m.name.clone(),
                    heard: reported.is_some(),
                    differs: reported.map_or_else(String::new, |s| s.differs.clone()),
                    trouble: reported.map_or_else(String::new, |s| s.problem.clone()),
                }
            })
            .collect();
        nodes.sort_by(|a, b| a.node.cmp(&b.node));
        pb::HookStatus {
            name: hook.name.clone(),
            of: hook.of.clone(),
            file: hook.file.clone(),
            named: listed_nodes(facts, hook)
                .into_iter()
                .map(|(m, _)| m.name.clone())
                .collect(),
            turn: turn.map_or_else(String::new, |t| facts.node_name(t.node)),
            under_way: turn.is_some_and(|t| t.ended.is_none()),
            since_ms: turn.map_or(0, |t| t.ended.unwrap_or(t.since).0),
            stopped: turn.map_or_else(String::new, |t| t.failed.clone()),
            awaited: awaited_nodes(facts, hook)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            trouble: unknown_label(facts, &hook.label)
                .or_else(|| unknown_label(facts, &hook.of))
                .unwrap_or_default(),
            nodes,
        }
    };
    hooks.map(status).collect()
}

/// The command that resumes a stopped hook.
pub(crate) fn resume_hook(r: &pb::AdjustRequest) -> Command {
    Command::Hook {
        hook: r.target.clone(),
        order: HookCommand::GoOn,
    }
}

/// On the leader, assigns the turns in which nodes write their files.
pub(crate) async fn assign_hook_turns(cx: Arc<Context>) {
    let mut unchanged = SettleTimer::default();
    loop {
        cx.env.clock.rest(INSPECT_INTERVAL).await;
        let (facts, now) = (cx.consensus.facts(), cx.env.clock.wall());
        if !cx.is_leader() {
            // A new leader must first receive the members' reports.
            unchanged = SettleTimer::default();
            continue;
        }
        let unchanged = unchanged.note(&facts, cx.env.clock.now());
        let reported = cx.driver.ask(|c| {
            let heard = c.reachable_reports().map(|(id, report)| {
                // Copy only what is needed: this runs on the lease thread.
                let reported = NodeDetails {
                    node_labels: report.details.node_labels.clone(),
                    hooks: report.details.hooks.clone(),
                    ..NodeDetails::default()
                };
                (id, reported)
            });
            heard.collect::<BTreeMap<_, _>>()
        });
        let Some(reported) = reported.await else {
            return;
        };
        for command in hooks::decide(&facts, now, unchanged, |id| reported.get(&id)) {
            let stamped = internal_command(now, command);
            let proposing = cx.consensus.propose(stamped);
            let written = tokio::time::timeout(PROPOSED_WITHIN, proposing).await;
            if !matches!(written, Ok(Ok(Ok(_)))) {
                tracing::debug!(?written, "hook command not committed yet");
                cx.env.clock.rest(AGAIN).await;
            }
        }
    }
}
