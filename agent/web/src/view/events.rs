//! The Events page and the event lists on other pages.

use super::message::with_original;
use super::states::{State, Tone};
use super::{Frame, age, failover, page, time};
use crate::form::{Form, encoded};
use ha_admin_client::availability::fault_summary;
use ha_admin_client::csv::BYTE_ORDER_MARK;
use ha_admin_client::names::{event_text, is_server_title};
use ha_core::base::text::printable;
use ha_core::base::units::utc;
use ha_core::model::Severity;
use ha_core::state::events::EVENTS_MAX;
use ha_core::state::events::label::label;
use ha_proto::control::{EventRecord, Failover};
use maud::{Html, html};
use std::ops::Range;

/// The time ranges of the search form, with their labels.
const SINCE: [(&str, &str); 5] = [
    ("", "All"),
    ("15m", "Last 15 minutes"),
    ("1h", "Last hour"),
    ("1d", "Last 24 hours"),
    ("7d", "Last 7 days"),
];

/// The lowest severities that the search form offers, with their labels.
const LEVELS: [(Severity, &str); 4] = [
    (Severity::Info, "All"),
    (Severity::Notice, "Notice or higher"),
    (Severity::Warning, "Warning or higher"),
    (Severity::Critical, "Critical"),
];

/// The number of events on the page. The export has all.
const SHOWN_MAX: usize = 300;

/// The cause of an incident can precede it, and the recovery is logged after it.
const INCIDENT_MARGIN_MS: u64 = 60_000;

/// The URL of an incident's events.
pub(super) fn events_around(start_ms: u64, end_ms: u64) -> String {
    let start = start_ms.saturating_sub(INCIDENT_MARGIN_MS);
    let end = end_ms.saturating_add(INCIDENT_MARGIN_MS);
    format!("/events?since={start}..{end}")
}

/// Reads the time range in such a URL. `None` for the other values of `since`, which have no end.
pub fn incident_range(since: &str) -> Option<Range<u64>> {
    let (start, end) = since.split_once("..")?;
    Some(start.parse().ok()?..end.parse().ok()?)
}

/// Reads the severity of an event or of the search form. An unknown word means the lowest.
pub fn event_severity(word: &str) -> Severity {
    let found = Severity::ALL.into_iter().find(|s| s.word() == word);
    found.unwrap_or(Severity::Info)
}

fn badge(event: &EventRecord) -> State {
    match event_severity(&event.severity) {
        Severity::Info => State(Tone::Unknown, "Info"),
        Severity::Notice => State(Tone::Planned, "Notice"),
        Severity::Warning => State(Tone::Warning, "Warning"),
        Severity::Critical => State(Tone::Bad, "Critical"),
    }
}

/// Renders the search form and its results.
pub fn events(
    frame: Frame<'_>,
    found: &[EventRecord],
    reports: Option<&[Failover]>,
    query: &Form,
    has_quorum: bool,
    now_ms: u64,
) -> Html {
    let (grep, since) = (query.get("grep"), query.get("since"));
    let least = event_severity(query.get("severity"));
    let incident = incident_range(since);
    let shown = &found[..found.len().min(SHOWN_MAX)];
    page(
        frame,
        html! {
            div.head {
                h1 { "Events" }
                a.button href={ "/events?format=csv&grep=" (encoded(grep)) "&since=" (encoded(since)) "&severity=" (least.word()) } { "Export CSV" }
            }
            p.lead { "A total outage may leave no event here. " a href="/availability" { "Availability" } " lists each outage and its duration." }
            @if !has_quorum { p.note {
                "This node had no quorum when the page was loaded, so the latest events may be missing. "
                a href="/" { "Services" } " shows the current state."
            } }
            form.options role="search" {
                label { "Contains" input #grep type="search" name="grep" value=(grep) placeholder="health, node-2, alice ..."; }
                label { "Severity" select #severity name="severity" {
                    @for (level, words) in LEVELS {
                        option value=(level.word()) selected[level == least] { (words) }
                    }
                } }
                label { "Time range" select #since name="since" {
                    @if incident.is_some() { option value=(since) selected { "Around the incident" } }
                    @for (value, words) in SINCE {
                        option value=(value) selected[value == since] { (words) }
                    }
                } }
                button { "Search" }
            }
            @if let Some(range) = &incident { p.quiet {
                "The list covers " (time(range.start)) " to " (time(range.end)) "."
                @if found.is_empty() { " The cluster keeps only its latest " (EVENTS_MAX) " events." }
            } }
            @if is_server_title(grep) { p.quiet {
                "This name finds only the server's health changes. For its other events, search for the identifier under Technical details."
            } }
            (list(shown, reports, now_ms))
            @if found.len() > shown.len() { p.quiet { "Older events are not shown. Narrow the search, or export all " (found.len()) "." } }
        },
    )
}

pub fn events_csv(found: &[EventRecord]) -> String {
    let mut file = format!("{BYTE_ORDER_MARK}Time (UTC),Severity,Kind,Event,User\r\n");
    for e in found {
        let (at, kind) = (utc(e.at_ms), label(&e.kind));
        let cells: [&str; 5] = [at.trim_end_matches('Z'), badge(e).1, &kind, &e.text, &e.by];
        file += &ha_admin_client::csv::quoted(&cells);
        file += "\r\n";
    }
    file
}

pub fn list(events: &[EventRecord], reports: Option<&[Failover]>, now_ms: u64) -> Html {
    html! {
        ol.events data-newest=(events.first().map_or(0, |e| e.seq)) {
            @for event in events { (event_row(event, reports, now_ms)) }
            @if events.is_empty() { li.quiet { "No events." } }
        }
    }
}

pub fn event_row(event: &EventRecord, reports: Option<&[Failover]>, now_ms: u64) -> Html {
    html! {
        li id={ "event-" (event.seq) } class={ "event k-" (event.kind) } {
            span.when { (time(event.at_ms)) }
            span.level { (badge(event)) }
            span.kind title=(printable(&event.kind)) { (label(&event.kind)) }
            div.what {
                (with_original(event_text(event), "Technical details", &event.text))
                @if let Some(fault) = &event.fault {
                    span.line.quiet { "Began at " (time(fault.start_ms)) ", " (fault_summary(fault)) "." }
                }
                (failover::report(event, reports))
                (super::cut_jobs::link(event))
                @if !event.by.is_empty() { span.line.quiet { "User: " (printable(&event.by)) } }
            }
            span.quiet.ago { (age(event.at_ms, now_ms)) " ago" }
        }
    }
}
