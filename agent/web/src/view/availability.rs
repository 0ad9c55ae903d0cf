//! The monthly availability report.

use super::events::events_around;
use super::fields::hidden;
use super::strip::{anchor, bar, tone};
use super::{Frame, page, prose, time};
use crate::form::encoded;
use ha_admin_client::availability::{
    Incident, NO_HISTORY, Report, Scope, ServiceReport, devices, fault_label, fault_ms, months,
};
use ha_config::month::Day;
use ha_core::base::units::measured;
use maud::{Html, html};

/// The headings of `ServiceReport::figures` after the availability.
const FIGURES: [&str; 5] = [
    "Outages",
    "Downtime",
    "Unknown",
    "Planned",
    "Without planned",
];
/// The headings of `ServerReport::figures`.
const SERVER_FIGURES: [&str; 7] = [
    "Failures", "Downtime", "Planned", "Hangs", "Hung", "Devices", "Jobs cut",
];
/// The rows of one table.
const INCIDENTS_MAX: usize = 1000;
/// The number of services, and of causes, that an incident's row lists.
const LISTED_MAX: usize = 8;

pub fn report(
    frame: Frame<'_>,
    cluster: &str,
    scope: &Scope,
    report: &Report,
    now_ms: u64,
) -> Html {
    let days = scope.month.days(&scope.zone);
    let main = html! {
        div.head {
            h1 { "Availability in " (scope.month.name()) }
            form.options method="get" action="/availability" {
                label { "Month" select name="month" {
                    @for month in months(now_ms, &scope.zone) {
                        option value=(month.to_string()) selected[month == scope.month] { (month.name()) }
                    }
                } }
                (hidden("zone", &report.time_zone))
                button { "Show" }
                a.button href={ "/availability.csv?month=" (report.month) "&zone=" (encoded(&report.time_zone)) } { "Export CSV" }
                button.print type="button" { "Print" }
            }
        }
        p.lead { "This report covers the cluster " strong { (cluster) } " as of " (time(now_ms)) "." }
        @if !report.may_be_old.is_empty() {
            p.note { strong { "Recent periods may be missing or wrong: " } (prose(&report.may_be_old)) }
        }
        @if report.services.is_empty() { div.card.empty { p { (NO_HISTORY) } } } @else {
            div.two { @for service in &report.services { (card(service, &days)) } }
            (incidents(report))
        }
        p.lead { (report.method()) }
    };
    page(frame, main)
}

fn card(service: &ServiceReport, days: &[Day]) -> Html {
    let history = &service.history;
    let [availability, figures @ ..] = service.figures();
    let began_later = days
        .first()
        .is_some_and(|day| day.bounds.start < history.since_ms);
    let axis = html! {
        p.dates aria-hidden="true" { @for date in 1..=days.len() { span { (date) } } }
    };
    html! {
        section.card.outages id=(anchor(history)) {
            div.head {
                h2 {
                    (service.name)
                    @if history.is_floating_ip { " " span.tag { "floating IP" } }
                    @if history.is_removed { " " span.tag { "removed" } }
                }
                p { strong { (availability) } span.quiet { " available" } }
            }
            div.strip { (bar(history, days, &axis)) }
            dl { @for (name, figure) in FIGURES.iter().zip(figures) { div { dt { (name) } dd { (figure) } } } }
            @if began_later || history.is_removed {
                p.line.quiet {
                    "Recorded from " (time(history.since_ms))
                    @if history.is_removed { " until " (time(history.until_ms)) } "."
                }
            }
        }
    }
}

fn incidents(report: &Report) -> Html {
    let (drills, others): (Vec<_>, Vec<_>) =
        report.incidents().into_iter().partition(|i| i.is_drill);
    let has_drills = !drills.is_empty() || !report.faults(true).is_empty();
    html! {
        section #incidents {
            h2 { "Incidents" }
            @if others.is_empty() { div.card.empty { p { "No service had an outage" @if !drills.is_empty() { " outside a drill" } "." } } }
            (incident_table(report, &others))
        }
        section #server-faults {
            h2 { "Servers" }
            (server_table(report))
            (fault_table(report, false))
        }
        @if has_drills {
            section #drill-faults {
                h2 { "Drills" }
                (incident_table(report, &drills))
                (fault_table(report, true))
            }
        }
    }
}

fn incident_table(report: &Report, all: &[Incident<'_>]) -> Html {
    html! {
        @if !all.is_empty() {
            table.plain.stack {
                (headings(&["Type", "Start", "Length", "Services", "Cause"]))
                tbody { @for incident in all.iter().rev().take(INCIDENTS_MAX) { (row(report, incident)) } }
            }
        }
        (omitted(all.len(), "incidents"))
    }
}

fn server_table(report: &Report) -> Html {
    let servers = Vec::from_iter(report.servers.iter().filter(|server| server.has_figures()));
    html! {
        @if servers.is_empty() { div.card.empty { p { "No fault of a server or node was recorded." } } } @else {
            div.two { @for server in servers {
                section.card.outages {
                    div.head { h3 { (server.name) @if server.backend.is_empty() { " " span.tag { "node" } } } }
                    dl { @for (name, figure) in SERVER_FIGURES.iter().zip(server.figures()) { div { dt { (name) } dd { (figure) } } } }
                }
            } }
        }
    }
}

fn fault_table(report: &Report, of_drills: bool) -> Html {
    let all = report.faults(of_drills);
    html! {
        @if !all.is_empty() {
            table.plain.stack {
                (headings(&["Type", "Start", "Length", "Server", "Cause"]))
                tbody { @for (server, fault) in all.iter().rev().take(INCIDENTS_MAX) {
                    tr {
                        th scope="row" { (fault_label(fault)) }
                        td { (time(fault.start_ms)) }
                        td { (measured(fault_ms(fault))) @if fault.is_ongoing { ", " strong { "ongoing" } } }
                        td.affected {
                            strong { (server.name) }
                            @if fault.devices.is_some() { " " span.when { "(devices: " (devices(fault.devices)) ")" } }
                        }
                        td.cause { (prose(&fault.cause)) " " a href=(events_around(fault.start_ms, fault.end_ms)) { "Events" } }
                    }
                } }
            }
        }
        (omitted(all.len(), "faults"))
    }
}

fn headings(names: &[&str]) -> Html {
    html! { thead { tr { @for name in names { th scope="col" { (name) } } } } }
}

fn omitted(rows: usize, what: &str) -> Html {
    html! {
        @if rows > INCIDENTS_MAX {
            p.quiet { "The table has the latest " (INCIDENTS_MAX) " of " (rows) " " (what) ". The totals and the CSV export include all of them." }
        }
    }
}

fn row(report: &Report, incident: &Incident<'_>) -> Html {
    let length = measured(incident.end_ms - incident.start_ms);
    let has_one_length = incident.lost_ms.values().all(|ms| measured(*ms) == length);
    let unlisted = incident.lost_ms.len().saturating_sub(LISTED_MAX);
    html! {
        tr {
            th scope="row" { span class={ "badge " (tone(incident.kind)) } { (incident.kind.label()) } }
            td { (time(incident.start_ms)) }
            td { (length) @if incident.is_ongoing { ", " strong { "ongoing" } } }
            td.affected {
                @for (n, (service, ms)) in incident.lost_ms.iter().take(LISTED_MAX).enumerate() {
                    @if n > 0 { ", " }
                    strong { (report.services[*service].name) }
                    @if !has_one_length { " " span.when { "(" (measured(*ms)) ")" } }
                }
                @if unlisted > 0 { " and " (unlisted) " more" }
            }
            td.cause {
                @for cause in incident.causes.iter().take(LISTED_MAX) { (prose(cause)) " " }
                @if incident.causes.len() > LISTED_MAX { "The CSV export has further causes. " }
                a href=(events_around(incident.start_ms, incident.end_ms)) { "Events" }
            }
        }
    }
}
