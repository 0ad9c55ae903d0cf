//! The configuration history and the diff between consecutive versions.

use super::edit::{ORIGIN, allows};
use super::{Frame, page, time};
use ha_core::state::trust::Access;
use ha_proto::control::ConfigVersion;
use maud::{Html, html};

/// Renders all versions, of which the first is the active one.
pub fn versions(frame: Frame<'_>, all: &[ConfigVersion]) -> Html {
    let main = html! {
        h1 { "Configuration" }
        p.lead {
            "Each change creates a version. The pages " a href="/" { "Services" } ", " a href="/alerts" { "Alerts" } " and " a href="/settings" { "Settings" }
            " have forms for the common settings."
            @if allows(frame, Access::Admin) { " For all others, " a href={ (super::editor::URL) "?" (ORIGIN) "=/configuration" } { "edit cluster.toml" } "." }
            " A rollback restores everything in a version except the timing."
        }
        table.plain.stack.versions {
            thead { tr { @for name in ["Version", "Applied", "User", "Changes", "State"] { th scope="col" { (name) } } } }
            tbody { @for (age, v) in all.iter().enumerate() { tr {
                th scope="row" { a href={ "/configuration/" (v.version) } { "Version " (v.version) } }
                td data-label="Applied" { (time(v.at_ms)) }
                td.text data-label="User" { (v.by) }
                td.text data-label="Changes" { @if !v.summary.is_empty() { div { @for line in v.summary.split("; ") { p { (super::edit::change(line)) } } } } }
                td {
                    @if age == 0 { span.badge.good { "Active" } }
                    @else if allows(frame, Access::Admin) {
                        a.button.small href={ "/configuration/" (v.version) "/rollback" } { "Roll back to " (v.version) }
                    }
                }
            } } }
        }
    };
    page(frame, main)
}

/// Renders a version with its `diff` against the previous one, if that is still retained.
pub fn version(
    frame: Frame<'_>,
    this: &ConfigVersion,
    before: Option<&ConfigVersion>,
    diff: Html,
) -> Html {
    let main = html! {
        h1 { "Configuration version " (this.version) }
        p.lead {
            (time(this.at_ms)) @if !this.by.is_empty() { " by " (this.by) }
            @match before {
                Some(before) => { ", compared with " a href={ "/configuration/" (before.version) } { "version " (before.version) } }
                None => { ", the oldest retained version" }
            }
        }
        (diff)
    };
    page(frame, main)
}
