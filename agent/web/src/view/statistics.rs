//! The Statistics page: the graphs and the main counters, or HAProxy's tables.

use super::application::NOT_PROXIED;
use super::counters::counters;
use super::graph::Graphs;
use super::machines::machines;
use super::scene::Scene;
use super::services::floating_ip;
use super::table::{Filter, tables};
use maud::{Html, html};

pub fn statistics(scene: &Scene<'_>, filter: &Filter, graphs: &Graphs) -> Html {
    let status = &scene.snapshot.status;
    if status.failover_only && status.servers.is_empty() {
        return html! {
            div.head { h1 { "Statistics" } }
            (scene.quorum_note())
            p { (NOT_PROXIED) }
            (machines(scene))
            section { h2 { "Services" } div.packed { @for vip in &status.virtual_ips { (floating_ip(scene, vip)) } } }
        };
    }
    let render = if filter.is_haproxy_view {
        tables
    } else {
        counters
    };
    let why = &scene.snapshot.stats_error;
    let note = html! {
        p #stats-note.note hidden[why.is_empty()] {
            "Some statistics are unavailable: " (super::prose(why))
        }
    };
    html! {
        div.title {
            p { a href="/" { "Services" } }
            div.head { h1 { "Statistics" } (views(filter)) }
        }
        (scene.quorum_note())
        (scene.part("stats-note", note))
        // The graphs cover the whole cluster, so they would mislead above filtered rows.
        @if !filter.is_haproxy_view && filter.is_empty() { (scene.part("graphs", graphs.render())) }
        (options(filter))
        @let tables = render(scene, filter).into_string();
        @if tables.is_empty() { p.card.empty { "No service or server was found." } }
        (Html::from_already_escaped(tables))
        @if filter.is_haproxy_view { (legend()) }
        @else if status.has_direct_frontend() { p.quiet { "Direct connections count only as open sessions." } }
    }
}

fn views(filter: &Filter) -> Html {
    let query = |is_haproxy_view| {
        Filter {
            is_haproxy_view,
            ..filter.clone()
        }
        .query()
    };
    html! {
        p.switch { @for (view, label) in [(false, "Overview"), (true, "HAProxy view")] {
            a href={ "/statistics" (query(view)) } aria-current=[(view == filter.is_haproxy_view).then_some("true")] { (label) }
        } }
    }
}

fn options(filter: &Filter) -> Html {
    let other = Filter {
        up: !filter.up,
        ..filter.clone()
    };
    html! {
        form.options role="search" action="/statistics" {
            label for="scope" { "Name" }
            input #scope type="search" name="scope" value=(filter.scope) placeholder="service, backend or server";
            @if filter.up { input type="hidden" name="up" value="1"; }
            @if filter.is_haproxy_view { input type="hidden" name="view" value="haproxy"; }
            button { "Filter" }
            a href={ "/statistics" (other.query()) } { @if filter.up { "Show all servers" } @else { "Hide unusable servers" } }
        }
    }
}

fn legend() -> Html {
    const COLOURS: [(&str, &str); 12] = [
        ("up", "active UP"),
        ("going_down", "active UP, going down"),
        ("going_up", "active DOWN, going up"),
        ("up backup", "backup UP"),
        ("going_down backup", "backup UP, going down"),
        ("going_up backup", "backup DOWN, going up"),
        ("down", "active or backup DOWN"),
        ("no_check", "not checked"),
        ("maintain", "active or backup DOWN for maintenance (MAINT)"),
        ("draining", "active or backup SOFT STOPPED for maintenance"),
        ("sum", "frontend, backend"),
        ("stale", "last known state, without quorum"),
    ];
    html! {
        details.legend {
            summary { "Colours" }
            ul { @for (class, label) in COLOURS { li { i class=(class) {} (label) } } }
            p { "Note: \"NOLB\"/\"DRAIN\" = UP with load-balancing disabled." }
        }
    }
}
