//! The plain tables of the Statistics page: one for the services, and one for each backend.

use super::grouped;
use super::scene::{Scene, server_url};
use super::states::{of_service, server_badge};
use super::table::Filter;
use ha_core::base::units::bytes;
use ha_proto::control::{FrontendStatus, ServerStatus};
use ha_proto::open_sessions;
use maud::{Html, html};

type Columns = [&'static str; 5];

const OF_SERVICE: Columns = [
    "Open sessions",
    "Total sessions",
    "From clients",
    "To clients",
    "Denied",
];
const OF_SERVER: Columns = [
    "Open sessions",
    "Total sessions",
    "From clients",
    "To clients",
    "Failed connections",
];

pub(super) fn counters(scene: &Scene<'_>, filter: &Filter) -> Html {
    let status = &scene.snapshot.status;
    let scope = filter.scope.to_lowercase();
    let is_wanted = |names: &[&str]| {
        names
            .iter()
            .any(|name| name.to_lowercase().contains(&scope))
    };
    let services: Vec<&FrontendStatus> = status
        .frontends
        .iter()
        .filter(|f| is_wanted(&[f.name.as_str(), status.service_name(&f.name)]))
        .collect();
    let servers: Vec<&ServerStatus> = status
        .servers
        .iter()
        .filter(|s| {
            is_wanted(&[
                s.path().as_str(),
                s.node.as_str(),
                status.backend_name(&s.backend),
            ])
        })
        .filter(|s| !(filter.up && s.state().is_down()))
        .collect();
    let backends = servers.chunk_by(|a, b| a.backend == b.backend);
    html! {
        @if !services.is_empty() { section {
            h2 { "Services" }
            (table("Service", OF_SERVICE, services.iter().map(|f| service(scene, f))))
        } }
        @for members in backends {
            @let backend = members[0].backend.as_str();
            section {
                h2 title=(backend) { (status.backend_name(backend)) }
                (table("Server", OF_SERVER, members.iter().map(|s| server(scene, s))))
            }
        }
    }
}

fn table(subject: &str, columns: Columns, rows: impl Iterator<Item = Html>) -> Html {
    html! {
        table.plain.stack.counters {
            thead { tr {
                th scope="col" { (subject) } th scope="col" { "State" }
                @for name in columns { th scope="col" { (name) } }
            } }
            tbody { @for row in rows { (row) } }
        }
    }
}

/// A node without quorum does not know the VIP owner's counters.
fn cells(scene: &Scene<'_>, columns: Columns, values: [String; 5]) -> Html {
    html! {
        @for (label, value) in columns.into_iter().zip(values) {
            td data-label=(label) { @if scene.snapshot.is_stale() { "–" } @else { (value) } }
        }
    }
}

fn service(scene: &Scene<'_>, f: &FrontendStatus) -> Html {
    let (status, id) = (&scene.snapshot.status, format!("{}/Frontend", f.name));
    let mut all = scene.snapshot.stats.frontends.iter();
    let stats = all.find(|s| s.name == f.name && scene.snapshot.stats_error.is_empty());
    let values = [
        open_sessions(grouped(f.sessions), f.sessions_unknown),
        grouped(f.sessions_total),
        stats.map_or("–".to_owned(), |s| bytes(s.bytes_in)),
        stats.map_or("–".to_owned(), |s| bytes(s.bytes_out)),
        grouped(f.denied + f.limited),
    ];
    let name = status.service_name(&f.name);
    let row = html! {
        tr id=(id) {
            th scope="row" title=(f.name) { (name) }
            td data-label="State" { (of_service(status, f)) }
            (cells(scene, OF_SERVICE, values))
        }
    };
    scene.part(&id, row)
}

fn server(scene: &Scene<'_>, s: &ServerStatus) -> Html {
    let (status, id) = (&scene.snapshot.status, s.path());
    let values = [
        open_sessions(grouped(s.sessions), s.uncounted().is_some()),
        grouped(s.sessions_total),
        bytes(s.bytes_in),
        bytes(s.bytes_out),
        grouped(s.connect_errors),
    ];
    let name = status.server_name(s);
    let row = html! {
        tr id=(id) {
            th scope="row" { a href=(server_url(s)) title=(id) { (name) } }
            td data-label="State" { (server_badge(status, s)) }
            (cells(scene, OF_SERVER, values))
        }
    };
    scene.part(&id, row)
}
