//! The list of devices on the Clients page.

use super::scene::server_link;
use super::states::{Tone, server_badge};
use super::{grouped, prose};
use crate::form::{Form, encoded};
use ha_proto::control::{Device, DevicesReply, MissingSessions, StatusReply};
use maud::{Markup, html};

/// The number of devices per page.
pub const PAGE_SIZE: u32 = 50;

/// The number of devices before the requested page.
pub fn offset(filter: &Form) -> u32 {
    filter.get("offset").parse().unwrap_or(0)
}

pub(super) fn list(status: &StatusReply, filter: &Form, found: &DevicesReply) -> Markup {
    let client = encoded(filter.get("client"));
    let server = encoded(filter.get("server"));
    let is_filtered = !client.is_empty() || !server.is_empty();
    let url = |offset: u64| format!("/clients?client={client}&server={server}&offset={offset}");
    // Sessions may have expired since the link to this page was made.
    let start = u64::from(offset(filter)).min(found.total);
    let end = start + found.devices.len() as u64;
    html! {
        section #devices {
            div.head {
                h2 { (grouped(found.total)) @if found.total == 1 { " device" } @else { " devices" } }
                @if is_filtered { a href="/clients" { "Show all devices" } }
            }
            p.quiet { "A device is listed while it has an open connection or a sticky session." }
            @if let Some(old) = &found.may_be_old { p.note.bad { "This page may be out of date: " (prose(&old.why)) } }
            (missing(status, &found.missing))
            @if found.unexamined > 0 {
                p.note { "The list leaves out " (grouped(found.unexamined)) " open connections. A search for one address finds them." }
            }
            @if !found.devices.is_empty() {
                table.plain.stack {
                    thead { tr { @for name in ["Device", "Servers", "Connections"] { th scope="col" { (name) } } } }
                    tbody { @for device in &found.devices { (row(status, device)) } }
                }
            }
            @if start > 0 || end < found.total {
                p.buttons {
                    @if start > 0 { a.button rel="prev" href=(url(start.saturating_sub(PAGE_SIZE.into()))) { "Previous" } }
                    @if start < end { span.quiet { (grouped(start + 1)) " to " (grouped(end)) } }
                    @if end < found.total { a.button rel="next" href=(url(end)) { "Next" } }
                }
            }
        }
    }
}

fn row(status: &StatusReply, device: &Device) -> Markup {
    // The first address of a network finds the network's sticky session.
    let address = device.client.split('/').next().unwrap_or_default();
    html! {
        tr {
            th scope="row" { a href={ "/clients?client=" (encoded(address)) } { (device.client) } }
            td {
                @for path in &device.servers { div { (server(status, path)) } }
                @if device.servers.is_empty() { span.quiet { "No server" } }
            }
            td {
                @if device.open > 0 { span.badge.good { (grouped(device.open)) " open" } }
                @else if address != device.client { span.quiet { "Sticky subnet" } }
                @else { span.quiet { "Idle" } }
            }
        }
    }
}

/// Links to a server, and shows its state unless it is healthy.
fn server(status: &StatusReply, path: &str) -> Markup {
    let names = path.split_once('/');
    let found = status
        .servers
        .iter()
        .find(|s| names == Some((s.backend.as_str(), s.server.as_str())));
    let state = found.map(|server| server_badge(status, server));
    html! {
        (server_link(status, path))
        @if let Some(state) = state.filter(|state| state.0 != Tone::Good) { " " (state) }
    }
}

/// Names the servers whose direct connections are unknown.
pub(super) fn missing(status: &StatusReply, servers: &[MissingSessions]) -> Markup {
    html! {
        @for m in servers {
            p.note { "The direct connections of " (server_link(status, &m.server)) " are missing from this list: " @if !m.node.is_empty() { (m.node) ": " } (m.why) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_links_to_other_pages_keep_the_filter() {
        let found = DevicesReply {
            devices: vec![Device::default(); 50],
            total: 120,
            ..DevicesReply::default()
        };
        let filter = Form::read("client=10.0&server=app/a&offset=50");
        let page = list(&StatusReply::default(), &filter, &found).into_string();
        for offset in [0, 100] {
            let link = format!("client=10.0&amp;server=app%2Fa&amp;offset={offset}\"");
            assert!(page.contains(&link), "{page}");
        }
        assert!(page.contains("51 to 100"), "{page}");
    }
}
