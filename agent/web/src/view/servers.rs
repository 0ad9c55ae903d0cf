//! A server's entry in the table of machines and on its node's page.

use super::edit::ORIGIN;
use super::scene::{Scene, button, is_out_alone, server_url};
use super::states::{Tone, of_server};
use super::{age, grouped, prose};
use crate::form::encoded;
use ha_admin_client::states::usability;
use ha_core::base::units::count;
use ha_core::state::trust::Access;
use ha_proto::AdminMode;
use ha_proto::control::ServerStatus;
use ha_proto::open_sessions;
use maud::{Html, html};

/// Renders the server's state as a link to its page. `caption` may be empty.
pub fn entry(scene: &Scene<'_>, server: &ServerStatus, caption: &str) -> Html {
    let snapshot = scene.snapshot;
    let status = &snapshot.status;
    let (state, reason) = of_server(snapshot, server);
    let has_failed = server.state().fails_its_checks() && server.admin() == AdminMode::Ready;
    let mut remarks = Vec::new();
    if server.backup {
        remarks.push("backup".to_owned());
    }
    if !server.role.is_empty() && !server.is_passive() {
        remarks.push(server.role.clone());
    }
    if !snapshot.is_stale() {
        remarks.push(sessions(server.sessions, server.uncounted().is_some()));
    }
    if let Some(devices) = server.sticky_clients {
        let note = if snapshot.is_stale() {
            " (last known)"
        } else {
            ""
        };
        remarks.push(count(devices, "device").replace(' ', "\u{a0}") + note);
    }
    html! {
        div.entry data-server=(server.path()) {
            p {
                a.state href=(server_url(server)) title={ "Show " (status.backend_name(&server.backend)) " on " (status.server_name(server)) } {
                    (caption) " " (state)
                }
                @if has_failed && server.since_ms > 0 { span.quiet { "for " (age(server.since_ms, snapshot.now_ms)) } }
                @if scene.allows(Access::Operator) && is_out_alone(status, server) { (button("Return", "ready", &server.path(), "small")) }
            }
            span.line.quiet { (remarks.join(" · ")) }
            @if !reason.is_empty() { span.line.bad[state.0 == Tone::Bad] { (prose(&reason)) } }
        }
    }
}

/// The form that the server's page opens.
pub fn edit_url(server: &ServerStatus) -> String {
    let (backend, name) = (encoded(&server.backend), encoded(&server.server));
    let origin = encoded(&server_url(server));
    format!("/edit/server?backend={backend}&name={name}&{ORIGIN}={origin}")
}

fn sessions(count: u64, is_lower_bound: bool) -> String {
    let plural = if count == 1 && !is_lower_bound {
        ""
    } else {
        "s"
    };
    format!(
        "{}\u{a0}session{plural}",
        open_sessions(grouped(count), is_lower_bound)
    )
}

/// Says how many of the servers are in service: `2 of 3 up`, or `1 of 1 up, 1 passive`.
pub fn share_up<'a>(servers: impl Iterator<Item = &'a ServerStatus> + Clone) -> String {
    let up = servers.clone().filter(|s| usability(s).works()).count();
    let passive = servers.clone().filter(|s| s.is_passive()).count();
    match (servers.count() - passive, passive) {
        (0, 0) => "none".to_owned(),
        (0, _) => format!("{passive} passive"),
        (others, 0) => format!("{up} of {others} up"),
        (others, _) => format!("{up} of {others} up, {passive} passive"),
    }
}
