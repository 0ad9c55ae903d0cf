//! The servers of a failover-only cluster: one is active, and the others stand by.

use super::message::with_original;
use super::states::{State, Tone};
use ha_admin_client::states::application_note;
use ha_proto::ApplicationState;
use ha_proto::control::ApplicationStatus;
use maud::{Html, html};

pub(super) const NOT_PROXIED: &str = "Clients connect straight to the application on the active server, so the cluster keeps no sessions, statistics or history for them.";

fn state(application: &ApplicationStatus, is_restarting: bool) -> State {
    match application.known_state() {
        Some(ApplicationState::Active) => State(Tone::Good, "Active"),
        Some(ApplicationState::Standby) => State(Tone::Good, "Standby"),
        Some(ApplicationState::Passive) => State(Tone::Planned, "Passive"),
        Some(ApplicationState::Warming) => State(Tone::Planned, "Warming up"),
        Some(ApplicationState::Draining) => State(Tone::Warning, "Active, draining"),
        Some(ApplicationState::Drained) => State(Tone::Planned, "Drained"),
        Some(ApplicationState::Maintenance) => State(Tone::Planned, "Maintenance"),
        Some(ApplicationState::Failed | ApplicationState::Unreachable) if is_restarting => {
            State(Tone::Planned, "Restarting")
        }
        Some(ApplicationState::Failed) => State(Tone::Bad, "Down"),
        Some(ApplicationState::Unreachable) => State(Tone::Bad, "Unreachable"),
        _ => State(Tone::Unknown, "Unknown"),
    }
}

pub(super) fn entry(application: &ApplicationStatus, is_restarting: bool) -> Html {
    let state = state(application, is_restarting);
    html! {
        div.entry {
            p { (state) }
            div.line.bad[state.0 == Tone::Bad] {
                (with_original(application_note(application), "Technical details", &application.detail))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_check_code_is_folded_away() {
        for (detail, shown) in [
            ("(tcp 515) fails (L4CON)", ">(tcp 515) fails<details"),
            ("wanted 200 (L7STS/503)", ">wanted 200<details"),
            ("patch day (KB5031)", ">patch day (KB5031)</div>"),
        ] {
            let application = ApplicationStatus {
                detail: detail.into(),
                ..ApplicationStatus::default()
            };
            let html = entry(&application, false).into_string();
            assert!(html.contains(shown) && html.contains(detail), "{html}");
        }
    }
}
