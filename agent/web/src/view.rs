//! Renders the pages as HTML.
//!
//! No page has inline styles or scripts, so the content security policy can forbid them.

pub mod alerts;
mod application;
pub mod audit;
pub mod availability;
pub mod certificate;
mod checklist;
mod clients;
mod configuration;
mod confirm;
mod counters;
mod cut_jobs;
mod details;
pub mod devices;
pub mod directory;
pub mod drill;
pub mod edit;
pub mod editor;
mod events;
mod failover;
pub mod fields;
mod graph;
pub mod help;
mod hooks;
pub mod join;
mod machines;
mod mesh;
mod message;
mod navigation;
mod nodes;
pub mod patch;
mod problems;
pub mod rebalance;
pub mod removal;
pub mod restart;
mod scene;
pub mod schedule;
mod servers;
mod services;
pub mod settings;
pub mod sign_in;
mod states;
mod statistics;
mod strip;
mod summary;
mod table;
pub mod templates;
pub mod timing;
pub mod tokens;
pub mod tools;
pub mod users;
mod verdict;

pub use clients::{Search, clients, clients_of_active_server};
pub use configuration::{version, versions};
pub use confirm::{Confirmation, confirm};
pub use cut_jobs::cut_jobs;
pub use details::{node, server};
pub use events::{event_row, event_severity, events, events_csv, incident_range};
pub use graph::Graphs;
pub use message::prose;
pub use scene::Scene;
pub use services::services;
pub use statistics::statistics;
pub use summary::Summary;
pub use table::Filter;

use crate::host::WebUser;
use ha_core::base::units::{span, utc};
use ha_core::state::trust::Access;
use maud::{DOCTYPE, Html, html};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::LazyLock;

pub const STYLE: &str = include_str!("../assets/page.css");
/// The script that advances ages, applies live updates and runs the text editor.
pub const SCRIPT: &str = concat!(
    include_str!("../assets/page.js"),
    include_str!("../assets/editor.js")
);
pub const ICON: &str = include_str!("../assets/icon.svg");
/// The query of the asset URLs. Browsers cache assets for good, so it changes with their content.
static ASSETS: LazyLock<String> = LazyLock::new(|| {
    let mut hasher = DefaultHasher::new();
    [STYLE, SCRIPT, ICON].hash(&mut hasher);
    format!("?{:016x}", hasher.finish())
});

/// The reload interval for browsers without JavaScript, in seconds.
const RELOAD_S: u32 = 5;

/// The layout shared by all pages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Frame<'a> {
    pub title: &'a str,
    /// The cluster's name. Without it, the header has the product's.
    pub cluster: &'a str,
    /// The path of the page that the navigation marks.
    pub here: &'a str,
    /// The signed-in user, if any.
    pub visitor: Option<&'a WebUser>,
    /// The CSRF token. Empty for read-only access.
    pub token: &'a str,
    /// The URL of the live update stream, or empty.
    pub live: &'a str,
    /// Whether browsers without JavaScript reload the page periodically.
    pub auto_reload: bool,
    /// The URL from which the page refreshes its element `#progress`, or empty. Polling ends with
    /// the first page that has no such URL.
    pub poll: &'a str,
    pub summary: Summary,
    /// The configuration version that the user has just applied.
    pub applied: Option<u64>,
}

/// Wraps `main` in the shared layout.
pub fn page(frame: Frame<'_>, main: Html) -> Html {
    let brand = if frame.cluster.is_empty() {
        "ha-agent"
    } else {
        frame.cluster
    };
    html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                title data-page={ (frame.title) " · ha-agent" } {
                    @if let Some(words) = frame.summary.words() { (words) " · " }
                    (frame.title) " · ha-agent"
                }
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                link rel="stylesheet" href={ "/page.css" (*ASSETS) };
                link rel="icon" href={ "/icon.svg" (*ASSETS) };
                script src={ "/page.js" (*ASSETS) } defer {}
                @if frame.auto_reload {
                    noscript { meta http-equiv="refresh" content=(RELOAD_S); }
                }
            }
            body data-live=[(!frame.live.is_empty()).then_some(frame.live)]
                data-poll=[(!frame.poll.is_empty()).then_some(frame.poll)] {
                a.skip href="#main" { "Skip to content" }
                header.top {
                    a.brand href="/" { img src={ "/icon.svg" (*ASSETS) } alt="" width="26" height="26"; (brand) }
                    @if let Some(visitor) = frame.visitor {
                        details.menu { summary { "Menu" } }
                        (navigation::tabs(frame.here))
                        (frame.summary)
                        div.who {
                            @let role = visitor.access.word();
                            @let user = html! { strong { (visitor.name) } @if visitor.name != role { " (" (role) ")" } };
                            @if frame.token.is_empty() { span { (user) } a href="/sign-in" { "Sign in" } } @else {
                                a href="/account" title="Your account" { (user) }
                                form method="post" action="/leave" {
                                    input type="hidden" name="token" value=(frame.token);
                                    button { "Sign out" }
                                }
                            }
                        }
                    } @else if frame.here == "/help" {
                        a href="/" { "Sign in" }
                    } @else {
                        a href="/help" { "Help" }
                    }
                }
                @if let Some(visitor) = frame.visitor { (navigation::pages(frame.here, visitor.access)) }
                p #connection role="status" {}
                // The banner is outside `main`, which a live update can replace.
                @if let Some(version) = frame.applied { (edit::applied(version)) }
                (main_element(frame.visitor.is_none(), &main))
                footer.quiet hidden[frame.visitor.is_none()] { "Times are in " span #time-zone { "UTC" } "." }
            }
        }
    }
}

/// Wraps a page's content. The pages of a guest, who has not signed in, are narrow and centred.
pub fn main_element(is_guest: bool, content: &Html) -> Html {
    html! { main #main.guest[is_guest] tabindex="-1" { (content) } }
}

/// Renders an error or notice page.
pub fn notice(frame: Frame<'_>, message: &str, help: Html) -> Html {
    page(
        frame,
        html! {
            section.sorry {
                h1 { (frame.title) }
                p { (prose(&edit::sentence(message))) }
                (help)
            }
        },
    )
}

/// Renders a date and time in UTC, which the script converts to the browser's time zone.
pub fn time(at_ms: u64) -> Html {
    let utc = utc(at_ms);
    html! {
        @if at_ms == 0 { "–" } @else {
            time data-local datetime=(utc.replace(' ', "T")) { (utc.replace('Z', " UTC")) }
        }
    }
}

/// Renders the time since `at_ms`, which the script keeps current.
fn age(at_ms: u64, now_ms: u64) -> Html {
    html! {
        @if at_ms == 0 { "–" } @else {
            time data-at=(at_ms) title=(utc(at_ms)) { (span(now_ms.saturating_sub(at_ms))) }
        }
    }
}

/// Renders the identifier that commands and events use, unless it is also the display name.
fn identifier(display_name: &str, id: &str) -> Html {
    html! { @if display_name != id { " " span.identifier { (id) } } }
}

/// Formats a number with thousands separators: `262 116`.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + 4);
    for (n, digit) in digits.chars().enumerate() {
        if n > 0 && (digits.len() - n).is_multiple_of(3) {
            text.push('\u{202f}');
        }
        text.push(digit);
    }
    text
}

fn may_change(visitor: &WebUser, token: &str) -> bool {
    visitor.access >= Access::Operator && !token.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn thousands_are_separated() {
        let rows = [
            (0, "0"),
            (999, "999"),
            (1000, "1 000"),
            (1_234_567, "1 234 567"),
        ];
        for (number, text) in rows {
            assert_eq!(grouped(number).replace('\u{202f}', " "), text);
        }
    }
}
