//! The servers of a failover-only cluster: one is active, and the others stand by.

use super::prose;
use super::scene::{Scene, node_buttons, node_link};
use super::states::{State, Tone};
use crate::form::encoded;
use ha_core::state::trust::Access;
use ha_proto::control::ApplicationStatus;
use maud::{Markup, html};

pub(super) const NOT_PROXIED: &str = "Clients connect straight to the application on the active server, so the cluster keeps no sessions, statistics or history for them.";

pub(super) fn state(application: &ApplicationStatus) -> State {
    match application.state.as_str() {
        "active" => State(Tone::Good, "Active"),
        "standby" => State(Tone::Good, "Standby"),
        "passive" => State(Tone::Planned, "Passive"),
        "warming" => State(Tone::Planned, "Warming up"),
        "draining" => State(Tone::Warning, "Active, draining"),
        "drained" => State(Tone::Planned, "Drained"),
        "maint" => State(Tone::Planned, "Maintenance"),
        "failed" => State(Tone::Bad, "Down"),
        "unreachable" => State(Tone::Bad, "Unreachable"),
        _ => State(Tone::Unknown, "Unknown"),
    }
}

pub(super) fn servers(scene: &Scene<'_>) -> Markup {
    html! {
        ul.servers { @for (node, application) in scene.snapshot.status.applications() {
            @let state = state(application);
            li data-node=(node.name) {
                div.name { (node_link(&node.name)) }
                div.condition {
                    (state)
                    @if application.deadline_ms > 0 { " " a href={ "/patch/" (encoded(&node.name)) } { "Progress" } }
                }
                p.buttons { @if scene.allows(Access::Operator) { (node_buttons(node, "small")) } }
                @if !application.detail.is_empty() { p.reason.bad[state.0 == Tone::Bad] { (prose(&application.detail)) } }
            }
        } }
    }
}
