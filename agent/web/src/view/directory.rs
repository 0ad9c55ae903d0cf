//! The settings for Active Directory, and their test sign-in.

use super::fields::Fields;
use ha_core::model::directory::Directory;
use maud::{Html, html};

pub const TEST_NAME: &str = "test_name";
pub const TEST_PASSWORD: &str = "test_password";

pub(super) fn summary(directory: Option<&Directory>, may_change: bool) -> Html {
    let Some(directory) = directory else {
        return html! {
            p { strong { "Off" } }
            p.quiet { "People can sign in with their domain accounts, and get a role from their groups. Local users keep working." }
            @if may_change { p.buttons { a.button href="/edit/directory" { "Set up" } } }
        };
    };
    let servers = Vec::from_iter(directory.servers.iter().map(ToString::to_string));
    html! {
        p {
            strong { (directory.domain) }
            span.line { "Controllers: " (servers.join(", ")) }
            span.line { "Their certificates must come from " @if directory.ca.is_empty() { "the system's CAs" } @else { "the uploaded CA" } }
        }
        ul { @for group in &directory.groups { li {
            strong { @if group.name.is_empty() { (group.sid.0) } @else { (group.name) } }
            ": " (group.access.word()) @if group.journal { ", with connection history" }
        } } }
        p.quiet { "Keep one local admin, who can sign in while the domain controllers are down." }
        @if may_change { p.buttons {
            a.button href="/edit/directory" { "Change or test" }
            a.button.danger href="/edit/directory?remove=1" { "Turn off" }
        } }
    }
}

pub(super) fn test_fields(fields: Fields<'_>) -> Html {
    html! {
        fieldset {
            legend { "Test sign-in" }
            (fields.text(TEST_NAME, "Domain account", "A member of one of these groups, such as j.smith@example.org or EXAMPLE\\j.smith."))
            // A browser would otherwise fill in the local admin's password.
            (fields.password(TEST_PASSWORD, "Password", "The node uses it once, to sign in and look up the groups. It is not stored.", "new-password"))
        }
    }
}

pub fn test_result(success: &str, unusable: &[String]) -> Html {
    html! {
        p #tested .note.good role="status" { (success) }
        @for failure in unusable { p.note.unusable { "Cannot use the controller " (failure) "." } }
    }
}
