//! The tabs in the header, and the row of pages below a tab that has several.

use super::editor;
use ha_core::state::trust::Access::{self, Admin, Viewer};
use maud::{Html, html};

/// A page's path, its name, and the role that it needs.
type Page = (&'static str, &'static str, Access);

/// Each tab with its pages. The tab opens the first one, which every role may see.
const TABS: [(&str, &[Page]); 6] = [
    ("Services", &[("/", "Services", Viewer)]),
    ("Clients", &[("/clients", "Clients", Viewer)]),
    (
        "History",
        &[
            ("/events", "Events", Viewer),
            ("/availability", "Availability", Viewer),
            ("/configuration", "Configuration", Viewer),
            ("/audit", "Audit log", Viewer),
        ],
    ),
    ("Tools", &[("/tools", "Tools", Viewer)]),
    (
        "Settings",
        &[
            ("/settings", "General", Viewer),
            ("/alerts", "Alerts", Viewer),
            ("/users", "Users", Admin),
            (editor::URL, editor::TITLE, Admin),
        ],
    ),
    ("Help", &[("/help", "Help", Viewer)]),
];

fn contains(pages: &[Page], here: &str) -> bool {
    pages.iter().any(|(path, ..)| *path == here)
}

pub(super) fn tabs(here: &str) -> Html {
    html! {
        nav aria-label="Pages" {
            @for (name, pages) in TABS {
                @let (path, ..) = pages[0];
                a href=(path) aria-current=[contains(pages, here).then_some("true")] { (name) }
            }
        }
    }
}

/// Renders the pages of the current tab that `role` may open, unless the tab has only one.
pub(super) fn pages(here: &str, role: Access) -> Html {
    let tab = TABS.iter().find(|(_, pages)| contains(pages, here));
    html! {
        @if let Some((name, pages)) = tab.filter(|(_, pages)| pages.len() > 1) {
            nav.pages aria-label=(name) {
                @for (path, name, _) in pages.iter().filter(|(.., needed)| role >= *needed) {
                    a href=(path) aria-current=[(*path == here).then_some("page")] { (name) }
                }
            }
        }
    }
}
