//! The Events page and the event lists on other pages.

use super::{Frame, age, page, prose, time};
use ha_core::base::text::printable;
use ha_core::state::events::label::label;
use ha_proto::control::EventRecord;
use maud::{Markup, html};

/// The time ranges of the search form, with their labels.
const SINCE: [(&str, &str); 5] = [
    ("", "All"),
    ("15m", "Last 15 minutes"),
    ("1h", "Last hour"),
    ("1d", "Last 24 hours"),
    ("7d", "Last 7 days"),
];

/// Renders the search form and its results.
pub fn events(
    frame: Frame<'_>,
    found: &[EventRecord],
    grep: &str,
    since: &str,
    has_quorum: bool,
    now_ms: u64,
) -> Markup {
    page(
        frame,
        html! {
            h1 { "Events" }
            @if !has_quorum { p.note {
                "This node had no quorum when the page was loaded, so the latest events may be missing. "
                a href="/" { "Services" } " shows the current state."
            } }
            form.options role="search" {
                label { "Contains" input #grep type="search" name="grep" value=(grep) placeholder="health, node-2, alice ..."; }
                label { "Time range" select #since name="since" {
                    @for (value, words) in SINCE {
                        option value=(value) selected[value == since] { (words) }
                    }
                } }
                button { "Search" }
            }
            (list(found, now_ms))
        },
    )
}

pub fn list(events: &[EventRecord], now_ms: u64) -> Markup {
    html! {
        ol.events data-newest=(events.first().map_or(0, |e| e.seq)) {
            @for event in events { (event_row(event, now_ms)) }
            @if events.is_empty() { li.quiet { "No events." } }
        }
    }
}

pub fn event_row(event: &EventRecord, now_ms: u64) -> Markup {
    html! {
        li id={ "event-" (event.seq) } class={ "event k-" (event.kind) } {
            span.when { (time(event.at_ms)) }
            span.kind title=(printable(&event.kind)) { (label(&event.kind)) }
            span.what {
                (prose(&event.text))
                @if !event.by.is_empty() { " " span.quiet { "by " (printable(&event.by)) } }
            }
            span.quiet.ago { (age(event.at_ms, now_ms)) " ago" }
        }
    }
}
