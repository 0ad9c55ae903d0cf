//! The list of devices on the Clients page, and its CSV export.

use super::scene::server_link;
use super::states::{Tone, server_badge};
use super::{grouped, prose, time};
use crate::form::{Form, encoded};
use ha_admin_client::csv::{BYTE_ORDER_MARK, quoted};
use ha_core::base::text::printable;
use ha_core::base::units::utc;
use ha_os::dns::HostName;
use ha_proto::control::{Device, DevicesReply, MissingSessions, StatusReply};
use maud::{Html, html};
use std::collections::HashMap;
use std::net::IpAddr;

/// The number of devices per page.
pub const PAGE_SIZE: u32 = 50;
const UNKNOWN: &str = "unknown";
const OMITS_DIRECT: &str = "The history does not record direct connections, so they do not count as contacts once they have ended.";
const BEFORE_HISTORY: &str =
    "The history does not reach back to the time that you entered, so devices may be missing.";

/// The devices that match a search.
#[derive(Default)]
pub struct DeviceList {
    pub found: DevicesReply,
    pub names: HashMap<IpAddr, HostName>,
    /// Whether the connection history was read.
    pub has_contacts: bool,
    /// Only devices without a contact since this time are listed.
    pub absent_since_ms: Option<u64>,
}

impl DeviceList {
    /// A sticky subnet has no name.
    fn name(&self, device: &Device) -> &HostName {
        let address = device.client.parse().ok();
        let name = address.and_then(|address| self.names.get(&address));
        name.unwrap_or(&HostName::Missing)
    }

    fn is_before_history(&self) -> bool {
        self.absent_since_ms
            .is_some_and(|since| since <= self.found.complete_since_ms)
    }
}

/// The number of devices before the requested page.
pub fn offset(filter: &Form) -> u32 {
    filter.get("offset").parse().unwrap_or(0)
}

pub(super) fn list(status: &StatusReply, filter: &Form, list: &DeviceList) -> Html {
    let found = &list.found;
    let is_filtered = ["client", "server", "since"].map(|name| filter.get(name)) != [""; 3];
    let query = query(filter, list);
    let url = |offset: u64| format!("/clients?{query}&offset={offset}");
    // Sessions may have expired since the link to this page was made.
    let start = u64::from(offset(filter)).min(found.total);
    let end = start + found.devices.len() as u64;
    html! {
        section #devices {
            div.head {
                h2 { (heading(list)) }
                div.buttons {
                    @if is_filtered { a href="/clients" { "Show all devices" } }
                    @if !list.has_contacts { a.button href={ "/clients?" (query) "&contacts=1" } { "Show last contacts" } }
                    a.button href={ "/clients.csv?" (query) } { "Export CSV" }
                }
            }
            (notes(status, list))
            @if !found.devices.is_empty() {
                table.plain.stack {
                    thead { tr {
                        @for name in ["Device", "Servers", "Connections"] { th scope="col" { (name) } }
                        @if list.has_contacts { th scope="col" { "Last contact" } th scope="col" { "Previous server" } }
                    } }
                    tbody { @for device in &found.devices { (row(status, list, device)) } }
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

/// The query that selects the same devices again.
fn query(filter: &Form, list: &DeviceList) -> String {
    let client = encoded(filter.get("client"));
    let server = encoded(filter.get("server"));
    let mut query = format!("client={client}&server={server}");
    if let Some(since_ms) = list.absent_since_ms {
        // What the user typed, such as `2h`, would mean another time on the next page.
        query += &format!("&since={}", encoded(&utc(since_ms)));
    } else if list.has_contacts {
        query += "&contacts=1";
    }
    query
}

fn heading(list: &DeviceList) -> Html {
    let total = list.found.total;
    let devices = html! { (grouped(total)) @if total == 1 { " device" } @else { " devices" } };
    html! {
        @match list.absent_since_ms {
            None => (devices),
            Some(since_ms) if list.found.uncertain => { "Devices not seen since " (time(since_ms)) ": " (UNKNOWN) }
            Some(since_ms) => { (devices) " not seen since " (time(since_ms)) }
        }
    }
}

fn notes(status: &StatusReply, list: &DeviceList) -> Html {
    let found = &list.found;
    html! {
        p.quiet {
            @if list.has_contacts {
                "A device is listed while it is in the connection history, or has an open connection or a sticky session."
                " The history covers the time since " (time(found.complete_since_ms)) ". Devices that went silent before then may be missing."
                @if found.omits_direct { " " (OMITS_DIRECT) }
            } @else {
                "A device is listed while it has an open connection or a sticky session. Last contacts also cover the other devices, and that lookup is recorded in the audit log."
            }
        }
        @if let Some(old) = &found.may_be_old { p.note.bad { "This page may be out of date: " (prose(&old.why)) } }
        @if list.is_before_history() { p.note.bad { (BEFORE_HISTORY) } }
        @for silent in &found.silent {
            p.note.bad { "Last contacts are " (UNKNOWN) ", and devices may be missing. " (silent.node) ": " (silent.why) "." }
        }
        (missing(status, &found.missing))
        @if found.unexamined > 0 {
            p.note { "The list leaves out " (grouped(found.unexamined)) " open connections. A search for one address finds them." }
        }
        @if found.uncertain && list.absent_since_ms.is_some() && found.total > 0 {
            p { "The devices below (" (grouped(found.total)) ") have no known contact since then, but they may have come back." }
        }
        @if list.names.values().any(|name| *name == HostName::Unknown) {
            p.quiet { "The DNS server has not answered for some devices. Reload the page to see their names." }
        }
    }
}

fn row(status: &StatusReply, list: &DeviceList, device: &Device) -> Html {
    // The first address of a network finds the network's sticky session.
    let address = device.client.split('/').next().unwrap_or_default();
    html! {
        tr {
            th scope="row" {
                a href={ "/clients?client=" (encoded(address)) } { (device.client) }
                @if let HostName::Found(name) = list.name(device) { " " span.host { (printable(name)) } }
            }
            td {
                @for path in &device.servers { div { (server(status, path)) } }
                @if device.servers.is_empty() { span.quiet { "No server" } }
            }
            td {
                @if device.open > 0 { span.badge.good { (grouped(device.open)) " open" } }
                @else if address != device.client { span.quiet { "Sticky subnet" } }
                @else { span.quiet { "Idle" } }
            }
            @if list.has_contacts {
                td data-label="Last contact" {
                    @if device.open > 0 { "Now" }
                    @else if device.last_contact_ms > 0 { (time(device.last_contact_ms)) }
                    @else { span.quiet { (UNKNOWN) } }
                }
                td data-label="Previous server" {
                    @for path in &device.previous_servers { div { (server_link(status, path)) } }
                    @if device.previous_unknown { span.quiet { (UNKNOWN) } }
                }
            }
        }
    }
}

/// Renders the list as a file. Whatever may hide devices gets a last row, so that a file without
/// devices cannot pass for a complete answer.
pub fn csv(list: &DeviceList) -> String {
    let mut file = format!(
        "{BYTE_ORDER_MARK}Device,Name,Servers,Open connections,Last contact (UTC),Previous servers,Note\r\n"
    );
    for device in &list.found.devices {
        let name = match list.name(device) {
            HostName::Found(name) => name,
            HostName::Missing => "",
            HostName::Unknown => UNKNOWN,
        };
        let last_contact = if device.last_contact_ms > 0 {
            utc(device.last_contact_ms).replace('Z', "")
        } else {
            UNKNOWN.to_owned()
        };
        let mut previous = device.previous_servers.clone();
        if !list.has_contacts || device.previous_unknown {
            previous.push(UNKNOWN.to_owned());
        }
        let servers = device.servers.join(" ");
        let open = device.open.to_string();
        file += &quoted(&[
            &device.client,
            name,
            &servers,
            &open,
            &last_contact,
            &previous.join(" "),
            "",
        ]);
        file += "\r\n";
    }
    if list.has_contacts {
        let since = utc(list.found.complete_since_ms).replace('Z', " UTC");
        let note = format!(
            "The history covers the time since {since}. Devices that went silent before then may be missing."
        );
        file += &quoted(&["", "", "", "", "", "", &note]);
        file += "\r\n";
    }
    for note in omissions(list) {
        file += &quoted(&[UNKNOWN, "", "", "", "", "", &note]);
        file += "\r\n";
    }
    file
}

fn omissions(list: &DeviceList) -> Vec<String> {
    let found = &list.found;
    let mut notes = Vec::new();
    if list.is_before_history() {
        notes.push(BEFORE_HISTORY.to_owned());
    }
    if found.omits_direct {
        notes.push(OMITS_DIRECT.to_owned());
    }
    if let Some(old) = &found.may_be_old {
        notes.push(format!("This list may be out of date: {}", old.why));
    }
    for silent in &found.silent {
        notes.push(format!(
            "Devices may be missing. {}: {}",
            silent.node, silent.why
        ));
    }
    for missing in &found.missing {
        notes.push(format!(
            "The direct connections of {} are missing: {}",
            missing.server, missing.why
        ));
    }
    if found.unexamined > 0 {
        notes.push(format!(
            "The list leaves out {} open connections",
            found.unexamined
        ));
    }
    notes
}

/// Links to a server, and shows its state unless it is healthy.
fn server(status: &StatusReply, path: &str) -> Html {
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
pub(super) fn missing(status: &StatusReply, servers: &[MissingSessions]) -> Html {
    html! {
        @for m in servers {
            p.note { "The direct connections of " (server_link(status, &m.server)) " are missing from this list: " @if !m.node.is_empty() { (m.node) ": " } (m.why) }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::JournalSilence;

    fn page(filter: &str, devices: &DeviceList) -> String {
        list(&StatusReply::default(), &Form::read(filter), devices).into_string()
    }

    #[test]
    fn the_links_to_other_pages_keep_the_filter() {
        let mut devices = DeviceList::default();
        devices.found.devices = vec![Device::default(); 50];
        devices.found.total = 120;
        let page = page("client=10.0&server=app/a&offset=50", &devices);
        for offset in [0, 100] {
            let link = format!("client=10.0&amp;server=app%2Fa&amp;offset={offset}\"");
            assert!(page.contains(&link), "{page}");
        }
        assert!(page.contains("51 to 100"), "{page}");
    }

    #[test]
    fn an_empty_list_is_no_answer_while_a_node_is_silent() {
        let mut devices = DeviceList {
            has_contacts: true,
            absent_since_ms: Some(5000),
            ..DeviceList::default()
        };
        assert!(page("", &devices).contains("0 devices not seen since"));
        assert_eq!(csv(&devices).lines().count(), 2);
        devices.found.uncertain = true;
        devices.found.silent.push(JournalSilence {
            node: "node-2".into(),
            why: "its agent is unreachable".into(),
        });
        let page = page("", &devices);
        assert!(page.contains(": unknown</h2>"), "{page}");
        assert!(page.contains("node-2: its agent is unreachable"), "{page}");
        assert!(!page.contains("0 devices"), "{page}");
        let note = r#""unknown","","","","","","Devices may be missing. node-2: its agent is unreachable""#;
        assert_eq!(csv(&devices).lines().nth(2), Some(note));
    }

    #[test]
    fn the_page_and_the_export_say_what_the_history_does_not_cover() {
        let mut devices = DeviceList {
            has_contacts: true,
            absent_since_ms: Some(5000),
            ..DeviceList::default()
        };
        devices.found.complete_since_ms = 7000;
        devices.found.omits_direct = true;
        for text in [page("", &devices), csv(&devices)] {
            for part in ["1970-01-01 00:00:07 UTC", BEFORE_HISTORY, OMITS_DIRECT] {
                assert!(text.contains(part), "{part}: {text}");
            }
        }
    }

    #[test]
    fn an_unknown_previous_server_differs_from_none() {
        for previous_unknown in [false, true] {
            let mut devices = DeviceList {
                has_contacts: true,
                ..DeviceList::default()
            };
            devices.found.devices.push(Device {
                last_contact_ms: 1,
                previous_unknown,
                ..Device::default()
            });
            assert_eq!(page("", &devices).contains(UNKNOWN), previous_unknown);
            assert_eq!(csv(&devices).contains(UNKNOWN), previous_unknown);
        }
    }
}
