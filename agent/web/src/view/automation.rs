//! The overview's tables of hooks and notification channels.

use crate::snapshot::Snapshot;
use ha_proto::control::{HookNode, HookStatus, NotifyInfo};
use maud::{Markup, html};

/// Renders the hooks. The section is hidden if none is configured.
pub(super) fn hooks(snapshot: &Snapshot) -> Markup {
    let hooks = &snapshot.status.hooks;
    let rows = html! {
        @for hook in hooks {
            @for node in &hook.nodes { tr {
                th scope="row" { (hook.name) }
                td { (node.node) }
                td.wide { (file_state(hook, node, !snapshot.status.cut_off.is_empty())) }
                td { (hook.file) }
                td { (hook.named.join(", ")) }
            } }
            @if hook.nodes.is_empty() { tr {
                th scope="row" { (hook.name) }
                td.quiet colspan="4" {
                    @if hook.trouble.is_empty() { "No node has this file." }
                    @else { (hook.trouble) }
                }
            } }
        }
    };
    html! {
        section #hooks aria-labelledby="t-hooks" hidden[hooks.is_empty()] {
            h2 #t-hooks { "Hooks" }
            (table("Hook list", &["Hook", "Node", "State", "File", "Listed nodes"], &rows))
        }
    }
}

fn file_state(hook: &HookStatus, node: &HookNode, is_stale: bool) -> Markup {
    let is_turn = hook.turn == node.node;
    html! {
        @if is_stale { span.quiet { "unknown without quorum" } }
        @else if is_turn && !hook.stopped.is_empty() { strong.bad { "stopped: " (hook.stopped) } }
        @else if !node.heard { span.unsure { "no data" } }
        @else if !node.trouble.is_empty() { strong.bad { (node.trouble) } }
        @else if is_turn && hook.under_way { "updating" }
        @else if node.differs.is_empty() { "up to date" }
        @else if hook.awaited.is_empty() { span.unsure { "update pending" } }
        @else { span.unsure { "waiting for " (hook.awaited.join(", ")) " to rejoin" } }
    }
}

/// Renders the notification channels.
pub(super) fn channels(snapshot: &Snapshot) -> Markup {
    let row = |channel: &NotifyInfo| {
        html! { tr {
            th scope="row" { (channel.name) }
            td {
                @if !channel.failed.is_empty() { strong.bad { "failing" } }
                @else if channel.waiting > 0 { span.unsure { "waiting" } }
                @else { "OK" }
            }
            td { (channel.waiting) }
            td { (without_url_secrets(&channel.to)) }
            td.wide { (without_url_secrets(match channel.failed.as_str() {
                "" => &channel.waits_for,
                failed => failed,
            })) }
        } }
    };
    let columns = ["Channel", "State", "Queued", "Destination", "Note"];
    html! {
        section #channels aria-labelledby="t-channels" {
            h2 #t-channels { "Notification channels" }
            @match snapshot.channels.as_deref() {
                None => { p.quiet { "Unknown without a leader." } }
                Some([]) => { p.quiet { "None is configured, so an outage sends no alert." } }
                Some(all) => { (table("Channel list", &columns, &html! { @for one in all { (row(one)) } })) }
            }
        }
    }
}

fn table(label: &str, columns: &[&str], rows: &Markup) -> Markup {
    html! {
        div.scroll tabindex="0" role="region" aria-label=(label) {
            table.plain {
                thead { tr { @for name in columns { th scope="col" { (name) } } } }
                tbody { (rows) }
            }
        }
    }
}

/// Reduces each URL to its scheme and host. Teams and Slack have the token in the path or query.
fn without_url_secrets(text: &str) -> String {
    let reduce = |word: &str| {
        let Some((scheme, rest)) = word.split_once("://") else {
            return word.to_owned();
        };
        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let host = authority.rsplit('@').next().unwrap_or_default();
        format!("{scheme}://{host}/…")
    };
    text.split(' ').map(reduce).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_host_of_a_url_is_shown() {
        for (text, shown) in [
            (
                "webhook https://h.example/T0/key",
                "webhook https://h.example/…",
            ),
            (
                "https://u:key@h:8443?sig=key failed",
                "https://h:8443/… failed",
            ),
            ("mail to a@example.org", "mail to a@example.org"),
        ] {
            assert_eq!(without_url_secrets(text), shown);
        }
    }
}
