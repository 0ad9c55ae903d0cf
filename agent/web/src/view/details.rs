//! The detail pages of a server and of a node.

use super::clients::connected;
use super::events::list;
use super::graph::Graphs;
use super::nodes::{remove_button, replace_button, role};
use super::scene::{Scene, change_url, node_buttons, node_link, server_buttons};
use super::servers::{edit_url, entry};
use super::states::{Tone, of_node, of_server, server_badge};
use super::{age, grouped, prose, time};
use crate::form::encoded;
use crate::snapshot::Snapshot;
use ha_admin_client::names::Names;
use ha_core::base::units::{bytes, count, measured};
use ha_core::state::trust::Access;
use ha_proto::control::{EventRecord, NodeStatus, ServerStatus, SessionsReply};
use ha_proto::open_sessions;
use ha_proto::{AdminMode, NodeState, ServerDetail};
use maud::{Html, html};

/// The admin states: their form value and their label.
const ADMIN_STATES: [(&str, &str); 3] = [
    ("drain", "Drain"),
    ("maint", "Maintenance"),
    ("ready", "Ready"),
];

fn admin_label(admin: &str) -> &str {
    let found = ADMIN_STATES.iter().find(|(word, _)| *word == admin);
    found.map_or(admin, |(_, label)| label)
}

/// Folds away the actions other than Patch and Return. `others` follow the admin states.
fn more_actions(target: &str, admin: AdminMode, others: Html) -> Html {
    html! {
        details #more-actions {
            summary { "More actions" }
            dl.card {
                (action(target, "drain", "Drain", "Sends its devices to other servers, and lets its jobs finish."))
                (action(target, "maint", "Maintenance", "Drains it, and then stops its health checks."))
                // Where Ready changes nothing, it would look like a repair.
                @if admin != AdminMode::Ready { (action(target, "ready", "Ready", "Undoes Drain or Maintenance.")) }
                (others)
            }
        }
    }
}

fn action(target: &str, word: &str, label: &str, effect: &str) -> Html {
    html! { dt { a.button.small href=(change_url(word, target)) { (label) } } dd { (effect) } }
}

fn server_actions(scene: &Scene<'_>, s: &ServerStatus) -> Html {
    let path = s.path();
    let is_forced = s.forced_until_ms > 0 || s.state().detail == ServerDetail::Forced;
    let others = html! {
        (action(&path, "weight", "Weight", "Changes its share of the new clients."))
        (action(&path, "up", "Force up", "Sends clients here, whatever the health check finds."))
        (action(&path, "down", "Force down", "Treats the server as failed, whatever the health check finds."))
    };
    html! {
        p.buttons {
            (server_buttons(&scene.snapshot.status, s, "go"))
            @if is_forced { a.button href=(change_url("checks", &path)) { "Clear override" } }
            @if scene.allows(Access::Admin) { a.button href=(edit_url(s)) { "Edit" } }
        }
        (more_actions(&path, s.admin(), others))
    }
}

fn node_actions(scene: &Scene<'_>, n: &NodeStatus) -> Html {
    let others = html! {
        @if n.name == scene.snapshot.status.leader {
            (action(&n.name, "lead", "Move VIP away", "Makes another node the VIP owner."))
        } @else if n.role != "witness" && n.state() != NodeState::Unreachable {
            (action(&n.name, "lead", "Move VIP here", "Makes this node the VIP owner."))
        }
        @if scene.allows(Access::Admin) {
            dt { (remove_button(scene, &n.name, "small")) } dd { "Takes the node out of the cluster permanently." }
        }
    };
    html! {
        p.buttons {
            (node_buttons(n, "go"))
            @if n.deadline_ms > 0 || n.drain_runs { a.button href={ "/patch/" (encoded(&n.name)) } { "Progress" } }
            (replace_button(scene, &n.name, ""))
        }
        (more_actions(&n.name, n.admin(), others))
    }
}

fn recent(scene: &Scene<'_>, events: &[EventRecord]) -> Html {
    let events = list(events, None, scene.snapshot.now_ms);
    scene.part(
        "last",
        html! { section #last { h2 { "Recent events" } (events) } },
    )
}

pub fn server(
    scene: &Scene<'_>,
    s: &ServerStatus,
    graphs: &Graphs,
    sessions: Option<&SessionsReply>,
    events: &[EventRecord],
) -> Html {
    let snapshot = scene.snapshot;
    let (state, reason) = of_server(snapshot, s);
    let title = html! {
        div #title.title {
            p.quiet { a href="/" { "Services" } " / " (snapshot.status.backend_name(&s.backend)) }
            h1 { (Names::of(&snapshot.status).server(&s.path())) " " (state) }
            @if !reason.is_empty() { p.bad[state.0 == Tone::Bad] { (prose(&reason)) } }
            @if scene.allows(Access::Operator) { (server_actions(scene, s)) }
        }
    };
    html! {
        (scene.part("title", title))
        (scene.quorum_note())
        (scene.part("facts", server_facts(snapshot, s)))
        (scene.part("graphs", graphs.render()))
        @if let Some(sessions) = sessions {
            (scene.part("connected", html! { div #connected { (connected(&snapshot.status, "", sessions)) } }))
        }
        (recent(scene, events))
        (scene.part("technical", server_details(s)))
    }
}

fn server_facts(snapshot: &Snapshot, s: &ServerStatus) -> Html {
    html! {
        dl #facts.facts {
            div { dt { "Address" } dd {
                strong { (super::scene::server_address(s)) }
                @if !s.dns_name.is_empty() { span.line { (s.dns_name) } }
                @if !s.node.is_empty() { span.line { "on " (node_link(&s.node)) } }
            } }
            div { dt { "State" } dd {
                strong { (server_badge(&snapshot.status, s).1) }
                @if s.since_ms > 0 { span.line { "last change: " (time(s.since_ms)) } }
            } }
            div #admin-state { dt { "Admin state" } dd {
                strong { (admin_label(&s.admin)) }
                @if s.admin_since_ms > 0 { " for " (age(s.admin_since_ms, snapshot.now_ms)) }
                span.line { "weight " (s.weight) @if s.backup { ", backup" } @if !s.role.is_empty() { ", " (s.role) } }
            } }
            div { dt { "Sessions" } dd {
                @if snapshot.is_stale() { strong.quiet { "Unknown" } }
                @else { strong { (open_sessions(grouped(s.sessions), s.uncounted().is_some())) " open" } }
                @if s.queued > 0 { ", " (s.queued) " queued" }
                span.line { (grouped(s.sessions_total)) " total, " (bytes(s.bytes_in)) " in, " (bytes(s.bytes_out)) " out" }
            } }
            @if let Some(direct) = &s.direct { div { dt { "Direct mode" } dd {
                @if direct.problem.is_empty() { strong { (direct.phase) } } @else { strong.bad { "Failed" } }
                @match direct.connections {
                    Some(n) => span.line { (count(n, "direct connection")) ", not included in the totals" }
                    None => span.line { "connections unknown: " (direct.uncounted) }
                }
            } } }
        }
    }
}

fn server_details(s: &ServerStatus) -> Html {
    technical_details(html! {
        div { dt { "Identifier" } dd { (s.path()) } }
        div { dt { "HAProxy status" } dd { (s.status) } }
        @if !s.check.is_empty() { div { dt { "Last check" } dd { (s.check) } } }
    })
}

fn technical_details(facts: Html) -> Html {
    html! { details #technical { summary { "Technical details" } dl.facts { (facts) } } }
}

pub fn node(scene: &Scene<'_>, n: &NodeStatus, events: &[EventRecord]) -> Html {
    let status = &scene.snapshot.status;
    let is_about_it = |kind: &str| kind.starts_with("node-") || kind.ends_with("-fault");
    let faults = status
        .conditions
        .iter()
        .filter(|c| c.subject == n.name && is_about_it(&c.kind));
    let title = html! {
        div #title.title {
            p { a href="/" { "Services" } }
            h1 { (n.name) " " (of_node(status, n)) @if n.name == status.holder { " " span.tag { "VIP owner" } } }
            @for fault in faults { p { (prose(&fault.text)) } }
            @if scene.allows(Access::Operator) { (node_actions(scene, n)) }
        }
    };
    let on_it: Vec<_> = status.servers.iter().filter(|s| s.node == n.name).collect();
    let name = |s: &ServerStatus| match status.server_name(s) == n.name {
        true => status.backend_name(&s.backend).to_owned(),
        false => format!("{}: {}", status.backend_name(&s.backend), s.server),
    };
    let servers = html! {
        section #servers hidden[on_it.is_empty()] {
            h2 { "Servers" }
            div.facts { @for server in &on_it { (entry(scene, server, &name(server))) } }
        }
    };
    html! {
        (scene.part("title", title))
        (scene.quorum_note())
        (scene.part("facts", node_facts(scene.snapshot, n)))
        (scene.part("servers", servers))
        (recent(scene, events))
        (scene.part("technical", consensus(scene.snapshot, n)))
    }
}

fn node_facts(snapshot: &Snapshot, n: &NodeStatus) -> Html {
    html! {
        dl #facts.facts {
            div { dt { "Address" } dd { strong { (n.address) } } }
            div { dt { "Admin state" } dd { strong { (admin_label(&n.admin)) } span.line { (n.role) } } }
            div { dt { "Agent version" } dd { strong { (n.version) } } }
            div { dt { "Machine pauses" } dd {
                strong { (n.stalls) } span.line { "since the agent started" }
                @if n.stalls > 0 { span.line { "last pause: " (measured(n.stalled_ms)) ", " (age(n.stalled_at_ms, snapshot.now_ms)) " ago" } }
            } }
        }
    }
}

fn consensus(snapshot: &Snapshot, n: &NodeStatus) -> Html {
    let s = &snapshot.status;
    // The remaining time changes with every poll, so only show that the lease is valid.
    let lease = match n.name == s.leader && s.lease_left_ms > 0 {
        true => "valid",
        false if snapshot.is_stale() => "unknown",
        false => "none",
    };
    technical_details(html! {
        div { dt { "Raft state" } dd { (n.state) span.line { (role(n)) ", term " (s.term) } } }
        div { dt { "Lease" } dd {
            (lease) @if !s.holder.is_empty() { span.line { "epoch " (s.epoch) } }
            @if n.name == s.holder { span.line { (prose(&s.holder_reason)) } }
        } }
        div { dt { "Fence" } dd { @if n.fence.is_empty() { "unknown" } @else { (n.fence) } } }
        div { dt { "Reported by" } dd {
            (s.answered_by) " (" (s.version) ")"
            span.line { a href="/configuration" { "configuration version " (s.config_version) } }
        } }
    })
}
