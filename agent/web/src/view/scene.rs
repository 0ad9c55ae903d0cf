//! What the live pages share while they are rendered.

use super::prose;
use crate::form::encoded;
use crate::snapshot::Snapshot;
use ha_admin_client::names::server_title;
use ha_core::state::trust::Access;
use ha_proto::AdminMode;
use ha_proto::Machine;
use ha_proto::control::{NodeStatus, ServerStatus, StatusReply};
use maud::{Html, html};
use std::cell::RefCell;

/// The cluster as one user sees it.
pub struct Scene<'a> {
    pub(super) snapshot: &'a Snapshot,
    role: Access,
    parts: RefCell<Vec<(String, String)>>,
}

impl<'a> Scene<'a> {
    pub fn new(snapshot: &'a Snapshot, role: Access) -> Scene<'a> {
        Scene {
            snapshot,
            role,
            parts: RefCell::default(),
        }
    }

    /// Marks the element `id` as a fragment that a live update can replace alone.
    pub(super) fn part(&self, id: &str, element: Html) -> Html {
        self.parts
            .borrow_mut()
            .push((id.to_owned(), element.clone().into_string()));
        element
    }

    /// Returns the fragments with their ids, in the order of the page.
    pub fn into_parts(self) -> Vec<(String, String)> {
        self.parts.into_inner()
    }

    /// Whether a change that needs `role` would be accepted now.
    pub(super) fn allows(&self, role: Access) -> bool {
        self.role >= role && self.snapshot.status.cut_off.is_empty()
    }

    /// Renders the warning of a page whose data cannot be confirmed. It is hidden with quorum.
    pub(super) fn quorum_note(&self) -> Html {
        let (why, is_stale) = (&self.snapshot.status.cut_off, self.snapshot.is_stale());
        self.part(
            "quorum",
            html! {
                p #quorum.note.bad[is_stale] hidden[why.is_empty()] {
                    @if is_stale { strong { "This page shows the last known state: " } }
                    (prose(why))
                }
            },
        )
    }
}

pub fn node_link(name: &str) -> Html {
    html! { a href={ "/nodes/" (encoded(name)) } { (name) } }
}

/// The status has a question mark for a node that has not joined, or a name that is not resolved.
pub fn server_address(server: &ServerStatus) -> &str {
    if server.address.starts_with('?') {
        "no address yet"
    } else {
        &server.address
    }
}

pub fn server_url(server: &ServerStatus) -> String {
    format!(
        "/servers/{}/{}",
        encoded(&server.backend),
        encoded(&server.server)
    )
}

/// Links to `BACKEND/SERVER`, which may no longer exist.
pub fn server_link(status: &StatusReply, path: &str) -> Html {
    let Some((backend, server)) = path.split_once('/') else {
        return html! { (path) };
    };
    let found = status
        .servers
        .iter()
        .find(|s| s.backend == backend && s.server == server);
    let url = format!("/servers/{}/{}", encoded(backend), encoded(server));
    let machine = found.map_or(server, |s| status.server_name(s));
    let backend_name = status.backend_name(backend);
    if backend_name != backend {
        return html! { a href=(url) title=(path) { (server_title(backend_name, machine)) } };
    }
    let name = if machine == server { path } else { machine };
    html! { span { a href=(url) { (name) } (super::identifier(name, path)) } }
}

pub fn change_url(action: &str, target: &str) -> String {
    format!("/change?do={action}&target={}", encoded(target))
}

/// Renders Return for a node that is out of service, and Patch unless it is in maintenance.
pub fn node_buttons(node: &NodeStatus, class: &str) -> Html {
    html! {
        @if node.admin() != AdminMode::Ready { (button("Return", "return", &node.name, class)) }
        @if node.admin() != AdminMode::Maintenance { (button("Patch", "patch", &node.name, class)) }
    }
}

/// Renders Return for a server that a user took out, and Patch unless its machine is being emptied.
/// A server that is out alone returns alone.
pub fn server_buttons(status: &StatusReply, server: &ServerStatus, class: &str) -> Html {
    let path = server.path();
    let is_whole = is_machine_out(status, server);
    html! {
        @if is_whole { (button("Return", "return", &path, class)) }
        @else if is_out_alone(status, server) { (button("Return", "ready", &path, class)) }
        @if !is_whole || (server.admin() == AdminMode::Drain && server.deadline_ms == 0) {
            (button("Patch", "patch", &path, class))
        }
    }
}

/// Whether a user took out this server, and not its whole machine.
pub fn is_out_alone(status: &StatusReply, server: &ServerStatus) -> bool {
    // `admin` also follows tracked servers and agent checks, which Return cannot change.
    let is_out = server.admin() != AdminMode::Ready && server.admin_since_ms > 0;
    is_out && !is_machine_out(status, server)
}

/// Whether the server returns with its machine.
fn is_machine_out(status: &StatusReply, server: &ServerStatus) -> bool {
    server.admin() != AdminMode::Ready
        && Machine::find(status, &server.path()).is_some_and(|machine| machine.is_out())
}

pub fn button(label: &str, action: &str, target: &str, class: &str) -> Html {
    html! {
        a class={ "button " (class) } href=(change_url(action, target)) aria-label={ (label) " " (target) } { (label) }
    }
}
