//! The statistics table, with HAProxy's columns, colours and tooltips.

use super::scene::Scene;
use super::{age, grouped};
use crate::form::{Form, encoded};
use crate::snapshot::Snapshot;
use ha_core::base::units::{bytes, span};
use ha_proto::control::{BackendStats, Stats};
use ha_proto::open_sessions;
use ha_proto::{ServerMode, ServerState};
use maud::{Html, html};

/// The column groups and their columns.
const COLUMNS: [(&str, &[&str]); 8] = [
    ("Queue", &["Cur", "Max", "Limit"]),
    ("Session rate", &["Cur", "Max", "Limit"]),
    (
        "Sessions",
        &["Cur", "Max", "Limit", "Total", "LbTot", "Last"],
    ),
    ("Bytes", &["In", "Out"]),
    ("Denied", &["Req", "Resp"]),
    ("Errors", &["Req", "Conn", "Resp"]),
    ("Warnings", &["Retr", "Redis"]),
    (
        "Server",
        &[
            "Status", "LastChk", "Wght", "Act", "Bck", "Chk", "Dwn", "Dwntme", "Thrtle",
        ],
    ),
];

/// The row filter of the statistics table, with HAProxy's parameter names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// A substring of the proxy or server name.
    pub scope: String,
    /// Whether servers that are down are hidden.
    pub up: bool,
    /// Whether the page shows HAProxy's columns.
    pub is_haproxy_view: bool,
}

impl Filter {
    /// Reads the filter from a query string.
    pub fn of(form: &Form) -> Filter {
        Filter {
            scope: form.get("scope").to_owned(),
            up: !form.get("up").is_empty(),
            is_haproxy_view: form.get("view") == "haproxy",
        }
    }

    pub fn is_empty(&self) -> bool {
        self.scope.is_empty() && !self.up
    }

    /// Returns whether a proxy or one of its servers matches the scope.
    pub fn wants(&self, proxy: &str, server: &str) -> bool {
        proxy.contains(&self.scope) || server.contains(&self.scope)
    }

    pub fn query(&self) -> String {
        let up = if self.up { "&up=1" } else { "" };
        let view = if self.is_haproxy_view {
            "&view=haproxy"
        } else {
            ""
        };
        format!("?scope={}{up}{view}", encoded(&self.scope))
    }
}

/// Returns the CSS class for HAProxy's colour of a server status.
fn class_of(status: &str, backup: bool, weight: u32) -> &'static str {
    let state = ServerState::parse(status);
    match (state.mode, state.is_changing()) {
        _ if state.is_stale => "stale",
        (ServerMode::Unchecked, _) => "no_check",
        (ServerMode::Maintenance, _) => "maintain",
        (ServerMode::Down, true) if backup => "going_up backup",
        (ServerMode::Down, true) => "going_up",
        (ServerMode::Down, false) => "down",
        (ServerMode::Drain, _) => "draining",
        (ServerMode::Up, false) if weight == 0 => "draining",
        (ServerMode::Up, false) if backup => "up backup",
        (ServerMode::Up, false) => "up",
        _ if backup => "going_down backup",
        _ => "going_down",
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Frontend,
    Server,
    Backend,
}

/// Renders a table for each frontend and backend, in configuration order.
pub fn tables(scene: &Scene<'_>, filter: &Filter) -> Html {
    let snapshot = scene.snapshot;
    let row = |kind, proxy: &str, s: &Stats| {
        scene.part(&row_id(kind, proxy, s), cells(snapshot, kind, proxy, s))
    };
    html! {
        @for f in snapshot.stats.frontends.iter().filter(|f| filter.wants(&f.name, "")) {
            (proxy(&f.name, row(Kind::Frontend, &f.name, f)))
        }
        @for b in &snapshot.stats.backends {
            @let backend = b.backend.clone().unwrap_or_default();
            @let servers: Vec<&Stats> = wanted(b, filter).collect();
            @if !servers.is_empty() || filter.is_empty() {
                (proxy(&backend.name, html! {
                    @for s in servers { (row(Kind::Server, &backend.name, s)) }
                    (row(Kind::Backend, &backend.name, &backend))
                }))
            }
        }
    }
}

/// Returns the servers of a backend that match the filter.
fn wanted<'a>(b: &'a BackendStats, filter: &'a Filter) -> impl Iterator<Item = &'a Stats> {
    let name = b.backend.as_ref().map_or("", |b| b.name.as_str());
    let shown =
        move |s: &&Stats| filter.wants(name, &s.name) && !(filter.up && s.state().is_down());
    b.servers.iter().filter(shown)
}

/// Returns HAProxy's anchor, such as `paragon/Frontend` or `terminal-servers/primary-1`.
fn row_id(kind: Kind, proxy: &str, s: &Stats) -> String {
    match kind {
        Kind::Frontend => format!("{proxy}/Frontend"),
        Kind::Backend => format!("{proxy}/Backend"),
        Kind::Server => format!("{proxy}/{}", s.name),
    }
}

fn proxy(name: &str, rows: Html) -> Html {
    html! {
        section {
            h2 { (name) }
            div.scroll tabindex="0" role="region" aria-label=(name) {
                table.stats {
                    thead {
                        tr {
                            th scope="col" rowspan="2" { "Name" }
                            @for (group, columns) in COLUMNS {
                                th scope="colgroup" colspan=(columns.len()) { (group) }
                            }
                        }
                        tr {
                            @for (group, columns) in COLUMNS {
                                @for (n, column) in columns.iter().enumerate() {
                                    th.first[n == 0].status[*column == "Status"] scope="col" title={ (group) ": " (column) } { (column) }
                                }
                            }
                        }
                    }
                    tbody { (rows) }
                }
            }
        }
    }
}

fn cells(snapshot: &Snapshot, kind: Kind, proxy: &str, s: &Stats) -> Html {
    let (front, server) = (kind == Kind::Frontend, kind == Kind::Server);
    let class = match kind {
        _ if snapshot.is_stale() => "stale",
        Kind::Server => class_of(&s.status, s.backup > 0, s.weight),
        _ => "sum",
    };
    let now = snapshot.now_ms;
    let since = |seconds: u64| now.saturating_sub(seconds * 1000);
    let averages = format!(
        "Cum. sessions: {}\nMax / Avg over last 1024 success. conn.\n- Queue time: {} / {} ms\n- Connect time: {} / {} ms\n- Total time: {} / {} ms",
        s.sessions_total,
        s.queue_ms_max,
        s.queue_ms,
        s.connect_ms_max,
        s.connect_ms,
        s.total_ms_max,
        s.total_ms
    );
    let aborts = format!(
        "Connection resets during transfers: {} client, {} server",
        s.client_aborts, s.server_aborts
    );
    let of = |there: bool, count: u64| number_cell(there.then_some(count), "", None);
    let first = |there: bool, count: u64| number_cell(there.then_some(count), "first", None);
    let limit = |count: u32| number_cell((count > 0).then_some(u64::from(count)), "", None);
    html! {
        tr id=(row_id(kind, proxy, s)) class=(class) {
            th scope="row" title=(about(kind, s)) {
                @match kind {
                    Kind::Frontend => { "Frontend" @if s.direct { " (direct)" } }
                    Kind::Backend => { "Backend" }
                    Kind::Server => {
                        a href={ "/servers/" (encoded(proxy)) "/" (encoded(&s.name)) } { (s.name) }
                        @if let Some(role) = role(snapshot, proxy, &s.name) { " (" (role) ")" }
                    }
                }
            }
            (first(!front, s.queue.into())) (of(!front, s.queue_max.into())) (limit(s.queue_limit))
            (first(true, s.rate.into())) (of(true, s.rate_max.into())) (limit(s.rate_limit))
            @if s.sessions_unknown {
                td.first title="Some direct connections cannot be counted" { (open_sessions(grouped(s.sessions.into()), true)) }
            } @else { (first(true, s.sessions.into())) }
            (of(true, s.sessions_max.into())) (limit(s.sessions_limit))
            (number_cell(Some(s.sessions_total), "", (!front).then_some(averages.as_str())))
            (of(!front, s.balanced))
            td { @if !front { @match s.last_session_s {
                Some(seconds) => { (age(since(seconds), now)) }
                None => { "?" }
            } } }
            td.first title=(s.bytes_in) { (bytes(s.bytes_in)) }
            td title=(s.bytes_out) { (bytes(s.bytes_out)) }
            (first(true, s.denied_connections + s.denied_sessions)) (of(true, 0))
            (first(front, s.request_errors)) (of(!front, s.connect_errors))
            (number_cell((!front).then_some(s.response_errors), "", Some(&aborts)))
            (first(!front, s.retries)) (of(!front, s.redispatches))
            (state(snapshot, kind, s))
            td { @if server && !s.check_status.is_empty() {
                span title={ (s.check_text) } { (s.check_status) " in " (s.check_ms) "ms" }
            } }
            td { @if !front { (s.weight) "/" (s.weight_configured) } }
            td { @match kind { Kind::Server => { (mark(s.active)) } Kind::Backend => { (s.active) } Kind::Frontend => {} } }
            td { @match kind { Kind::Server => { (mark(s.backup)) } Kind::Backend => { (s.backup) } Kind::Frontend => {} } }
            (number_cell(server.then_some(s.check_failures), "", Some("Failed Health Checks")))
            (of(!front, s.check_downs))
            td { @if !front { (span(s.downtime_s * 1000).replace("0 ms", "0s")) } }
            td { @if server { @if s.throttle > 0 { (s.throttle) "%" } @else { "-" } } }
        }
    }
}

fn state(snapshot: &Snapshot, kind: Kind, s: &Stats) -> Html {
    let arrow = match class_of(&s.status, false, 1) {
        "going_up" => " ↑",
        "going_down" if s.state().is_changing() => " ↓",
        _ => "",
    };
    let changed = snapshot.now_ms.saturating_sub(s.changed_s * 1000);
    html! {
        td.status.first title=[Some(&s.direct_problem).filter(|problem| !problem.is_empty())] {
            @if kind != Kind::Frontend && s.changed_s > 0 { (age(changed, snapshot.now_ms)) " " }
            b class=[(kind != Kind::Server && !snapshot.is_stale() && !["OPEN", "UP", ""].contains(&s.status.as_str())).then_some("bad")] {
                (s.status) (arrow)
            }
        }
    }
}

/// `active` or `standby` for a server of an active/passive backend.
fn role<'a>(snapshot: &'a Snapshot, backend: &str, server: &str) -> Option<&'a str> {
    let mut with_role = snapshot
        .status
        .servers
        .iter()
        .filter(|s| !s.role.is_empty());
    let found = with_role.find(|s| s.backend == backend && s.server == server)?;
    Some(&found.role)
}

/// Renders a numeric cell.
fn number_cell(count: Option<u64>, class: &str, title: Option<&str>) -> Html {
    let class = Some(class).filter(|class| !class.is_empty());
    html! { td class=[class] title=[title] { @if let Some(count) = count { (grouped(count)) } } }
}

const fn mark(count: u32) -> &'static str {
    if count > 0 { "Y" } else { "-" }
}

fn about(kind: Kind, s: &Stats) -> String {
    let mode = if s.mode.is_empty() { "tcp" } else { &s.mode };
    match kind {
        Kind::Frontend => format!(
            "cap: frontend, mode: {mode}, id: {}, ports: {}",
            s.id, s.address
        ),
        Kind::Backend => format!(
            "cap: backend, mode: {mode}, id: {}, balancing: {}",
            s.id, s.balance
        ),
        Kind::Server if s.tracked.is_empty() => format!("{}: {}, id: {}", s.name, s.address, s.id),
        Kind::Server => format!("{}: {}, id: {}, via {}", s.name, s.address, s.id, s.tracked),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_has_haproxys_colour() {
        let rows = [
            ("UP", false, 1, "up"),
            ("UP", true, 1, "up backup"),
            ("UP", false, 0, "draining"),
            ("UP 2/3", false, 1, "going_down"),
            ("DOWN 1/2", false, 1, "going_up"),
            ("DOWN 1/2", true, 1, "going_up backup"),
            ("DOWN", true, 1, "down"),
            ("DOWN (agent)", false, 1, "down"),
            ("DRAIN", false, 0, "draining"),
            ("DRAIN 2/3", false, 0, "draining"),
            ("MAINT (via a/b)", false, 1, "maintain"),
            ("no check", false, 1, "no_check"),
            ("UP (stale)", false, 1, "stale"),
        ];
        for (status, backup, weight, class) in rows {
            assert_eq!(class_of(status, backup, weight), class, "{status}");
        }
    }

    #[test]
    fn the_row_is_right_for_every_state() {
        ha_test_support::states::check("servers", "row", |row| class_of(&row["state"], false, 1));
    }
}
