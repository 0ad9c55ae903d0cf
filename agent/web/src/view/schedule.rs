//! The maintenance windows of a machine, and the form that schedules one.

use super::edit::sentence;
use super::fields::{Fields, hidden};
use super::{Frame, may_change, page, prose, time};
use crate::form::encoded;
use ha_admin_client::names::Names;
use ha_admin_client::schedule::{cancel_target, overlap_warning, windows_of};
use ha_core::base::text::printable;
use ha_proto::control::{MaintainReply, PlannedMaintenance, StatusReply};
use maud::{Html, html};

const DURATIONS: [(&str, &str); 10] = [
    ("30m", "30 minutes"),
    ("1h", "1 hour"),
    ("2h", "2 hours"),
    ("3h", "3 hours"),
    ("4h", "4 hours"),
    ("6h", "6 hours"),
    ("8h", "8 hours"),
    ("12h", "12 hours"),
    ("1d", "1 day"),
    ("2d", "2 days"),
];
const DRAINS: [(&str, &str); 5] = [
    ("0", "no drain"),
    ("5m", "5 minutes"),
    ("30m", "30 minutes"),
    ("1h", "1 hour"),
    ("2h", "2 hours"),
];

pub fn url(machine: &str) -> String {
    format!("/patch/{}/windows", encoded(machine))
}

/// The next window, for the machine's row on Services.
pub(super) fn summary(status: &StatusReply, machine: &str) -> Html {
    let windows = windows_of(status, machine);
    html! {
        @if let [next, later @ ..] = &windows[..] {
            span.line.quiet {
                a href=(url(machine)) { "Maintenance window" } " " (period(next))
                @if !later.is_empty() { ", and " (later.len()) " more" }
            }
            @if !next.waits.is_empty() { span.line.bad { "It is waiting: " (prose(&next.waits)) } }
            @if windows.iter().any(|w| overlap_warning(status, w).is_some()) {
                span.line.bad { "Overlaps the window of another machine" }
            }
        }
    }
}

fn period(window: &PlannedMaintenance) -> Html {
    html! { "from " (time(window.from_ms)) " until " (time(window.until_ms)) }
}

/// `id` is part of the idempotency key of a cancellation.
pub fn form(
    frame: Frame<'_>,
    status: &StatusReply,
    preview: &MaintainReply,
    fields: Fields<'_>,
    id: &str,
) -> Html {
    let machine = preview.target.as_str();
    let can_change = frame
        .visitor
        .is_some_and(|user| may_change(user, frame.token));
    let windows = windows_of(status, machine);
    let names = Names::of(status);
    let main = html! {
        section #windows .ask {
            h1 { (frame.title) }
            (fields.form_errors())
            @if windows.is_empty() { p { "No window is scheduled." } }
            @for window in windows {
                p {
                    strong { (names.in_text(&window.target.replace(',', ", "))) } ": " (period(window)) span data-zone {} "."
                    span.line.quiet {
                        "Drains from " (time(window.drain_at_ms)) ". Scheduled by " (printable(&window.by))
                        @if !window.reason.is_empty() { " (" (printable(&window.reason)) ")" } "."
                    }
                }
                @if window.state != "planned" { p { a href={ "/patch/" (encoded(machine)) } { "Progress" } } }
                @if !window.waits.is_empty() { p.note { "It is waiting: " (prose(&window.waits)) } }
                @if let Some(warning) = overlap_warning(status, window) { p.note role="alert" { (sentence(&warning)) } }
                @if can_change && cancel_target(status, window).is_some() {
                    form method="post" action={ (url(machine)) "/cancel" } {
                        (hidden("token", frame.token)) (hidden("id", id))
                        (hidden("from", &window.from_ms.to_string())) (hidden("order", &preview.order.to_string()))
                        button { @if window.state == "planned" { "Cancel this window" } @else { "End it and return to service" } }
                    }
                }
            }
        }
        @if can_change {
            form.ask method="post" action=(url(machine)) {
                h2 { "Schedule a window" }
                p { (names.in_text(&preview.effects.join(" "))) }
                (hidden("token", frame.token))
                (fields.text("at", "Start", "A time such as 22:00 for its next occurrence, or a date and time such as 2027-03-09 22:00."))
                (fields.text("zone", "Time zone of the start", "A region and a city, such as America/New_York or Europe/Berlin, or UTC."))
                (fields.select("for", "Duration", "", &DURATIONS))
                (fields.select("drain", "Drain before the start", "If the start is nearer than this, the drain begins at once. Sessions that remain after it are closed.", &DRAINS))
                (fields.text("reason", "Reason", "Other users see it."))
                p.buttons { button.go { "Schedule" } a.button href="/" { "Close" } }
            }
        }
    };
    page(frame, main)
}
