//! The monthly availability report.

use super::events::events_around;
use super::fields::hidden;
use super::strip::{anchor, bar, tone};
use super::{Frame, page, prose, time};
use crate::form::encoded;
use ha_admin_client::availability::{Incident, NO_HISTORY, Report, Scope, ServiceReport, months};
use ha_config::month::Day;
use ha_core::base::units::measured;
use maud::{Markup, html};

/// The headings of `ServiceReport::figures` after the availability.
const FIGURES: [&str; 5] = [
    "Outages",
    "Downtime",
    "Unknown",
    "Planned",
    "Without planned",
];
const INCIDENTS_MAX: usize = 1000;
/// The number of services, and of causes, that an incident's row lists.
const LISTED_MAX: usize = 8;

pub fn report(
    frame: Frame<'_>,
    cluster: &str,
    scope: &Scope,
    report: &Report,
    now_ms: u64,
) -> Markup {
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

fn card(service: &ServiceReport, days: &[Day]) -> Markup {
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

fn incidents(report: &Report) -> Markup {
    let all = report.incidents();
    html! {
        section #incidents {
            h2 { "Incidents" }
            @if all.is_empty() { div.card.empty { p { "No service had an outage." } } } @else {
                table.plain.stack {
                    thead { tr { @for name in ["Type", "Start", "Length", "Services", "Cause"] { th scope="col" { (name) } } } }
                    tbody { @for incident in all.iter().rev().take(INCIDENTS_MAX) { (row(report, incident)) } }
                }
            }
            @if all.len() > INCIDENTS_MAX {
                p.quiet { "The table has the latest " (INCIDENTS_MAX) " of " (all.len()) " incidents. The totals and the CSV export include all of them." }
            }
        }
    }
}

fn row(report: &Report, incident: &Incident<'_>) -> Markup {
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
