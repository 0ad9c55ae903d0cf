//! The table of hooks: the state of each managed file on each node.

use super::prose;
use crate::snapshot::Snapshot;
use ha_proto::control::{HookNode, HookStatus};
use maud::{Html, html};

/// Renders the hooks. The folded section is hidden if none is configured.
pub(super) fn hooks(snapshot: &Snapshot) -> Html {
    let hooks = &snapshot.status.hooks;
    let rows = html! {
        @for hook in hooks {
            @for node in &hook.nodes { tr {
                th scope="row" { (hook.name) }
                td data-label="Node" { (node.node) }
                td.wide data-label="State" { (file_state(hook, node, !snapshot.status.cut_off.is_empty())) }
                td data-label="File" { (hook.file) }
                td data-label="Listed nodes" { (hook.named.join(", ")) }
            } }
            @if !hook.stopped.is_empty() && hook.nodes.iter().all(|n| n.node != hook.turn) { tr {
                th scope="row" { (hook.name) }
                td data-label="Node" { (hook.turn) " (no longer managed)" }
                td.wide data-label="State" colspan="3" { strong.bad { "stopped: " (prose(&hook.stopped)) } }
            } }
            @if hook.nodes.is_empty() { tr {
                th scope="row" { (hook.name) }
                td.quiet colspan="4" {
                    @if hook.trouble.is_empty() { "No node has this file." }
                    @else { (prose(&hook.trouble)) }
                }
            } }
        }
    };
    let has_fault = hooks.iter().any(|hook| {
        !hook.stopped.is_empty() || hook.nodes.iter().any(|node| !node.trouble.is_empty())
    });
    html! {
        details #hooks .fold open[has_fault] hidden[hooks.is_empty()] {
            summary { "Managed files" }
            table.plain.stack {
                thead { tr { @for name in ["Hook", "Node", "State", "File", "Listed nodes"] { th scope="col" { (name) } } } }
                tbody { (rows) }
            }
        }
    }
}

fn file_state(hook: &HookStatus, node: &HookNode, is_stale: bool) -> Html {
    let is_turn = hook.turn == node.node;
    html! {
        @if is_stale { span.quiet { "unknown without quorum" } }
        @else if is_turn && !hook.stopped.is_empty() { strong.bad { "stopped: " (prose(&hook.stopped)) } }
        @else if !node.heard { span.warning { "no data" } }
        @else if !node.trouble.is_empty() { strong.bad { (prose(&node.trouble)) } }
        @else if is_turn && hook.under_way { "updating" }
        @else if node.differs.is_empty() { "up to date" }
        @else if hook.awaited.is_empty() { span.warning { "update pending" } }
        @else { span.warning { "waiting for " (hook.awaited.join(", ")) " to rejoin" } }
    }
}
