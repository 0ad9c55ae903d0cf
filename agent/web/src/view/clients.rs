//! The Clients page: the search form, and the sessions and history of one client.

use super::application::NOT_PROXIED;
use super::devices::DeviceList;
use super::fields::{Fields, hidden};
use super::scene::{node_link, server_link};
use super::{Frame, age, devices, page, time};
use crate::form::encoded;

use ha_admin_client::names::Names;
use ha_core::base::network::{Network, typed_client};
use ha_core::base::units::{bytes, span};
use ha_proto::control::{
    BindingInfo, JournalReply, ServerStatus, SessionsReply, StatusReply, WhereisReply,
};
use ha_proto::last_uses;
use maud::{Html, html};
use std::net::IpAddr;

/// A client's connection history or the lookup error. `None` if it was not requested.
type HistoryResult<'a> = Option<&'a Result<JournalReply, String>>;

/// A search and its results.
#[derive(Default)]
pub struct Search {
    /// The client's address. Empty for a list of devices.
    pub address: String,
    /// Limits the list of devices.
    pub network: Option<Network>,
    /// Limits the list to the devices without a contact since then.
    pub absent_since_ms: Option<u64>,
    pub devices: Option<DeviceList>,
    /// Further addresses of the host name that was entered.
    pub other_addresses: Vec<IpAddr>,
    /// The time of interest. `None` means now.
    pub at_ms: Option<u64>,
    pub assigned: Option<WhereisReply>,
    pub open: SessionsReply,
    pub past: Option<Result<JournalReply, String>>,
}

/// Renders the search form and, unless the search failed, its results.
pub fn clients(
    frame: Frame<'_>,
    fields: Fields<'_>,
    status: &StatusReply,
    search: Option<&Search>,
    now_ms: u64,
) -> Html {
    let entered = fields.values.get("client");
    let is_list = search.is_some_and(|search| search.address.is_empty());
    let list = search.and_then(|search| search.devices.as_ref());
    let has_contacts = list.is_some_and(|list| list.has_contacts);
    let main = html! {
        h1 { "Clients" }
        form.card role="search" action="/clients" {
            (fields.form_errors())
            div.row {
                (fields.text("client", "IP address or host name", "For a subnet, enter 10.0.7 or 10.0.4.0/22."))
                // After an error, the filters keep what was entered.
                @if is_list || search.is_none() {
                    (server_filter(status, fields))
                    (fields.text("since", "Not seen since", "Such as 9:30, 2h or 2026-12-18. This search is recorded in the audit log."))
                }
            }
            details open[!is_list] {
                summary { "Search the past" }
                (fields.text("at", "Time", "Such as 9:30, 7:11 PM or 2026-12-18 10:15. A search in the past is recorded in the audit log."))
                noscript { p.quiet { "Without JavaScript, the time is in UTC." } }
            }
            (hidden("zone", ""))
            @if has_contacts { (hidden("contacts", "1")) }
            p.buttons { button.go { "Search" } }
        }
        @if let Some(search) = search {
            @if let Some(found) = &search.devices { (devices::list(status, fields.values, found)) }
            @else { (results(status, entered, search, now_ms)) }
        }
    };
    page(frame, main)
}

fn server_filter(status: &StatusReply, fields: Fields<'_>) -> Html {
    let names = Names::of(status);
    let paths = Vec::from_iter(status.servers.iter().map(|server| server.path()));
    let mut options = vec![("", "All servers")];
    options.extend(paths.iter().map(|path| (path.as_str(), names.server(path))));
    fields.select("server", "Server", "", &options)
}

/// Replaces the search in a failover-only cluster, where all clients use the same server.
pub fn clients_of_active_server(frame: Frame<'_>, status: &StatusReply) -> Html {
    let main = html! {
        section.ask {
            h1 { "Clients" }
            p {
                @if !status.knows_owner() { "The active server is unknown, because this node has no quorum." }
                @else if status.holder.is_empty() { span.bad { "No server is active." } }
                @else { "All clients go to " strong { (node_link(&status.holder)) } "." }
            }
            p { (NOT_PROXIED) }
            p { "The " a href=(super::failover::OWNER_HISTORY) { "failovers" } " show which server was active at an earlier time." }
        }
    };
    page(frame, main)
}

fn results(status: &StatusReply, entered: &str, search: &Search, now_ms: u64) -> Html {
    let client = &search.address;
    html! {
        @if let Some(old) = &search.open.may_be_old { p.note.bad { "This page may be out of date: " (super::prose(&old.why)) } }
        @if typed_client(entered) != *client {
            p {
                (entered) " now has the address " (client) "."
                @for other in &search.other_addresses {
                    " It also has " a href={ "/clients?client=" (other) } { (other) } "."
                }
            }
        }
        @match (search.at_ms, &search.past) {
            (Some(at_ms), Some(Ok(past))) => section #last-used {
                h2 { (client) " at " (time(at_ms)) }
                @let uses = last_uses(past, &search.open, at_ms, now_ms);
                @if !past.silent.is_empty() { p { "The server is " strong { "unknown" } ", because an unreachable node may have forwarded the client's last connection." } }
                @else if !past.next.is_empty() { p.quiet { "This answer covers only the sessions listed below." } }
                @else if uses.is_empty() { p { "The history has no connection to a server up to that time. It does not record direct connections." } }
                @for last in uses {
                    p { "The client had last connected to " strong { (server_link(status, &last.server)) } " at " (time(last.began_ms)) "." }
                }
            }
            (Some(_), _) => {}
            (None, _) => {
                @if let Some(assigned) = &search.assigned { (whereis(status, client, assigned, now_ms)) }
                (connected(status, client, &search.open))
            }
        }
        (history(status, client, search.past.as_ref()))
    }
}

fn whereis(status: &StatusReply, client: &str, found: &WhereisReply, now_ms: u64) -> Html {
    html! {
        section {
            div.head { h2 { (client) } a href="/clients" { "Show all devices" } }
            @for choice in &found.direct {
                p {
                    @if choice.server.is_empty() { span.bad { "No server of backend " (status.backend_name(&choice.backend)) " accepts its direct connections" } }
                    @else { "New direct connections go to " strong { (server_link(status, &choice.server)) } }
                    @match (choice.by.as_str(), choice.bucket) {
                        ("denied", _) => ": allow or deny excludes the client.",
                        ("pin", _) => ", by its pin.",
                        (_, Some(bucket)) => { ", by bucket " (bucket) "." }
                        _ => ", by its sticky session.",
                    }
                }
            }
            @for p in &found.pins {
                p {
                    "Pinned in backend " (status.backend_name(&p.backend)) " to " strong { (server_link(status, &p.server)) } " by rule " span.mono { (p.clients) } ", "
                    @if !p.by.is_empty() { "set by " (p.by) ", " (age(p.since_ms, now_ms)) " ago" }
                    @else if p.since_ms > 0 { "set automatically, " (age(p.since_ms, now_ms)) " ago" }
                    @else { "set in the configuration" }
                    @if !p.usable { span.bad { ". That server is unavailable, so the client's connections are refused" } }
                }
            }
            @if found.bindings.is_empty() && found.pins.is_empty() {
                p { "No sticky session: the client has not connected, its entry has expired, or the backend has no persistence." }
            }
            @for b in &found.bindings {
                div.card {
                    p {
                        "The client was assigned to " strong { (server_link(status, &b.server)) } " " (age(b.bound_at_ms, now_ms)) " ago."
                        @if !b.usable { " " span.warning { "That server is unavailable now." } }
                    }
                    @for other in servers_beside(status, b) { p { "The same sticky session leads to " strong { (server_link(status, &other)) } "." } }
                    details {
                        summary { "Sticky session" }
                        p { "The entry in stick table " (b.table) " names " (b.address) ". It expires in " (span(b.expires_in_ms)) ", unless the client connects again." }
                    }
                }
            }
        }
    }
}

/// An entry of a shared stick table also selects the other backends' servers on its machine.
fn servers_beside(status: &StatusReply, binding: &BindingInfo) -> Vec<String> {
    let bound = status.servers.iter().find(|s| s.path() == binding.server);
    let spread = status.spreads.iter().find(|s| s.table == binding.table);
    let (Some(bound), Some(spread)) = (bound, spread) else {
        return Vec::new();
    };
    let servers = status.servers.iter();
    servers
        .filter(|s| s.host == bound.host && s.backend != bound.backend)
        .filter(|s| spread.backends.contains(&s.backend))
        .map(ServerStatus::path)
        .collect()
}

fn history(status: &StatusReply, client: &str, past: HistoryResult<'_>) -> Html {
    html! {
        section #history {
            h2 { "Connection history" }
            @match past {
                None => p {
                    a href={ "/clients?history=1&client=" (encoded(client)) "#history" } { "Show connection history" }
                    span.line.quiet { "This lookup is recorded in the audit log." }
                }
                Some(Err(why)) => p.quiet { (super::prose(why)) }
                Some(Ok(found)) => (earlier(status, found))
            }
        }
    }
}

fn earlier(status: &StatusReply, found: &JournalReply) -> Html {
    html! {
        @for s in &found.silent {
            p.note.bad { (s.node) " is unreachable: its sessions are missing from this list" }
        }
        @if found.sessions.is_empty() { p { "No connection history for this client." } } @else {
            div.scroll tabindex="0" role="region" aria-label="Connection history" {
                table.plain.stack {
                    thead { tr { @for name in ["Start", "Duration", "Service", "Port", "Server", "Through node", "Bytes in", "Bytes out", "Termination"] { th scope="col" { (name) } } } }
                    tbody { @for s in &found.sessions { tr {
                        th scope="row" { (time(s.began_ms)) }
                        td data-label="Duration" { (span(s.ended_ms.saturating_sub(s.began_ms))) }
                        td data-label="Service" { (status.service_name(&s.frontend)) }
                        td data-label="Port" { @if s.protocol == "udp" { "udp/" } (s.port) }
                        td data-label="Server" { @if s.server.is_empty() { "none" } @else { (server_link(status, &s.server)) } }
                        td data-label="Through node" { (s.node) }
                        td data-label="Bytes in" { (bytes(s.bytes_in)) }
                        td data-label="Bytes out" { (bytes(s.bytes_out)) }
                        td data-label="Termination" { (s.why) }
                    } } }
                }
            }
        }
        @if !found.next.is_empty() { p.quiet { "For older sessions, search with an earlier time." } }
    }
}

/// Renders the open sessions and their total.
pub(super) fn connected(status: &StatusReply, client: &str, found: &SessionsReply) -> Html {
    let (shown, total) = (found.sessions.len() as u64, found.total);
    html! {
        section {
            h2 { "Open sessions" @if !client.is_empty() { ": " (client) } }
            (devices::missing(status, &found.missing))
            p.quiet {
                @if total == 0 && !found.missing.is_empty() { "No known sessions." }
                @else if total == 0 { "No open sessions." } @else if shown < total { (shown) " of " (total) " sessions" } @else { (ha_core::base::units::count(total, "session")) }
            }
            @if shown > 0 { div.scroll tabindex="0" role="region" aria-label="Sessions" {
                table.plain.stack {
                    thead { tr { @for name in ["Client", "Service", "Port", "Server", "Age", "Bytes in", "Bytes out"] { th scope="col" { (name) } } } }
                    tbody { @for s in &found.sessions { tr {
                        th scope="row" { a href={ "/clients?client=" (encoded(&address(&s.client))) } { (s.client) } }
                        td data-label="Service" { (status.service_name(&s.frontend)) }
                        td data-label="Port" { @if !matches!(s.protocol.as_str(), "" | "tcp") { (s.protocol) "/" } (s.port) }
                        td data-label="Server" { @if s.server.is_empty() { "queued" } @else { (server_link(status, &format!("{}/{}", s.backend, s.server))) } }
                        td data-label="Age" { @if s.forward == "direct" { "direct, idle " (span(s.idle_ms)) } @else { (span(s.age_ms)) } }
                        td data-label="Bytes in" { (bytes(s.bytes_in)) }
                        td data-label="Bytes out" { (bytes(s.bytes_out)) }
                    } } }
                }
            } }
        }
    }
}

/// Strips the port from a client address.
fn address(client: &str) -> String {
    let whole = client.parse::<std::net::SocketAddr>();
    whole.map_or_else(|_| client.to_owned(), |at| at.ip().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_proto::control::{JournalSession, JournalSilence};

    #[test]
    fn direct_mode_shows_the_bucket_and_the_missing_servers() {
        let (mut found, mut open) = (WhereisReply::default(), SessionsReply::default());
        found.direct.push(ha_proto::control::DirectChoice {
            server: "ts/primary-1".to_owned(),
            bucket: Some(77),
            ..Default::default()
        });
        open.missing.push(ha_proto::control::MissingSessions {
            server: "ts/primary-2".to_owned(),
            node: "node-2".to_owned(),
            why: "<silent>".to_owned(),
        });
        let search = Search {
            assigned: Some(found),
            open,
            ..Search::default()
        };
        let page = results(&StatusReply::default(), "", &search, 9).into_string();
        for part in [
            "by bucket 77",
            "node-2: &lt;silent&gt;",
            "No known sessions",
        ] {
            assert!(page.contains(part), "{part}: {page}");
        }
    }

    #[test]
    fn a_shared_sticky_session_names_each_application_of_its_machine() {
        let mut status = StatusReply::default();
        for (backend, host) in [("a", "1"), ("b", "1"), ("b", "2"), ("c", "1")] {
            status.servers.push(ServerStatus {
                backend: backend.to_owned(),
                server: host.to_owned(),
                host: host.to_owned(),
                ..ServerStatus::default()
            });
        }
        status.spreads.push(ha_proto::control::Spread {
            table: "shared".to_owned(),
            backends: vec!["a".to_owned(), "b".to_owned()],
            ..Default::default()
        });
        let binding = BindingInfo {
            table: "shared".to_owned(),
            server: "a/1".to_owned(),
            ..BindingInfo::default()
        };
        assert_eq!(servers_beside(&status, &binding), ["b/1"]);
    }

    #[test]
    fn a_search_in_the_past_names_no_server_while_a_node_is_silent() {
        let mut past = JournalReply::default();
        past.sessions.push(JournalSession {
            server: "ts/primary-2".to_owned(),
            ..JournalSession::default()
        });
        let page = |past: &JournalReply| {
            let search = Search {
                at_ms: Some(5),
                past: Some(Ok(past.clone())),
                ..Search::default()
            };
            results(&StatusReply::default(), "", &search, 9).into_string()
        };
        assert!(page(&past).contains("had last connected"));
        past.silent.push(JournalSilence::default());
        let page = page(&past);
        assert!(page.contains("<strong>unknown</strong>"), "{page}");
        assert!(!page.contains("had last connected"), "{page}");
    }

    #[test]
    fn history_is_shown_on_request_if_permitted() {
        let page = |past: HistoryResult<'_>| {
            let search = Search {
                address: "10.0.7.21".to_owned(),
                past: past.cloned(),
                ..Search::default()
            };
            results(&StatusReply::default(), "10.0.7.21", &search, 9).into_string()
        };
        assert!(page(None).contains("/clients?history=1&amp;client=10.0.7.21#history"));
        assert!(page(Some(&Err("requires <b>".to_owned()))).contains("requires &lt;b&gt;"));
        let mut reply = JournalReply::default();
        assert!(page(Some(&Ok(reply.clone()))).contains("No connection history"));
        reply.sessions.push(JournalSession {
            server: "ts/primary-2".to_owned(),
            node: "node-2".to_owned(),
            ..JournalSession::default()
        });
        reply.silent.push(JournalSilence {
            node: "node-3".to_owned(),
            why: String::new(),
        });
        let page = page(Some(&Ok(reply)));
        for part in ["/servers/ts/primary-2", "node-3 is unreachable", "node-2"] {
            assert!(page.contains(part), "{part}: {page}");
        }
    }
}
