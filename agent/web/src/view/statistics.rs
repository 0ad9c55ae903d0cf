//! The Statistics page: HAProxy's tables, with their filter and legend.

use super::application::NOT_PROXIED;
use super::scene::Scene;
use super::services::floating_ip;
use super::table::{Filter, tables};
use maud::{Markup, html};

pub fn statistics(scene: &Scene<'_>, filter: &Filter) -> Markup {
    let status = &scene.snapshot.status;
    if status.failover_only && status.servers.is_empty() {
        return html! {
            div.head { h1 { "Statistics" } }
            (scene.quorum_note())
            p { (NOT_PROXIED) }
            section { h2 { "Services" } div.two { @for vip in &status.virtual_ips { (floating_ip(scene, vip)) } } }
        };
    }
    let why = &scene.snapshot.stats_error;
    let note = html! {
        p #stats-note.note hidden[why.is_empty()] {
            "Some statistics are unavailable: " (super::prose(why))
        }
    };
    html! {
        div.head { h1 { "Statistics" } (options(filter)) }
        (scene.quorum_note())
        (scene.part("stats-note", note))
        @let tables = tables(scene, filter);
        @if tables.0.is_empty() { p.card.empty { "No service or server was found." } } @else { (tables) }
        (legend())
    }
}

fn options(filter: &Filter) -> Markup {
    let other = Filter {
        up: !filter.up,
        ..filter.clone()
    };
    html! {
        form.options role="search" action="/statistics" {
            label for="scope" { "Scope" }
            input #scope type="search" name="scope" value=(filter.scope) placeholder="service, backend or server";
            @if filter.up { input type="hidden" name="up" value="1"; }
            button { "Filter" }
            a href={ "/statistics" (other.query()) } { @if filter.up { "Show all servers" } @else { "Hide DOWN servers" } }
        }
    }
}

fn legend() -> Markup {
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
