//! The servers of a failover-only cluster: one is active, and the others stand by.

use super::prose;
use super::states::{State, Tone};
use ha_proto::ApplicationState;
use ha_proto::control::ApplicationStatus;
use maud::{Markup, html};

pub(super) const NOT_PROXIED: &str = "Clients connect straight to the application on the active server, so the cluster keeps no sessions, statistics or history for them.";

pub(super) fn state(application: &ApplicationStatus) -> State {
    match application.known_state() {
        Some(ApplicationState::Active) => State(Tone::Good, "Active"),
        Some(ApplicationState::Standby) => State(Tone::Good, "Standby"),
        Some(ApplicationState::Passive) => State(Tone::Planned, "Passive"),
        Some(ApplicationState::Warming) => State(Tone::Planned, "Warming up"),
        Some(ApplicationState::Draining) => State(Tone::Warning, "Active, draining"),
        Some(ApplicationState::Drained) => State(Tone::Planned, "Drained"),
        Some(ApplicationState::Maintenance) => State(Tone::Planned, "Maintenance"),
        Some(ApplicationState::Failed) => State(Tone::Bad, "Down"),
        Some(ApplicationState::Unreachable) => State(Tone::Bad, "Unreachable"),
        _ => State(Tone::Unknown, "Unknown"),
    }
}

pub(super) fn entry(application: &ApplicationStatus) -> Markup {
    let state = state(application);
    html! {
        div.entry {
            p { (state) }
            span.line.bad[state.0 == Tone::Bad] { (prose(&application.detail)) }
        }
    }
}
