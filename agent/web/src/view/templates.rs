//! The first step of adding a service: the choice of the application.

use super::edit::sentence;
use super::{Frame, page};
use maud::{Html, html};

pub fn tiles(frame: Frame<'_>) -> Html {
    let main = html! {
        h1 { (frame.title) }
        p.lead { "Choose the application. Its template sets the ports, the health check and the sticky sessions." }
        ul.templates { @for profile in ha_config_profiles::all() {
            li { a.card href={ "/edit/service?profile=" (profile.name) } {
                h2 { (profile.title()) }
                p.quiet { (purpose(profile.about())) }
            } }
        } }
        p.buttons { a.button href=(frame.here) { "Cancel" } }
    };
    page(frame, main)
}

/// A description begins with the application's name, which the tile already has.
fn purpose(about: &str) -> String {
    sentence(about.split_once(": ").map_or(about, |(_, rest)| rest))
}
