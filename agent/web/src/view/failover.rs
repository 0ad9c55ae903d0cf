//! The report of a failover, which is shown with its event.

use super::prose;
use ha_admin_client::vip_moves;
use ha_core::base::units::{count, measured};
use ha_proto::control::{EventRecord, Failover};
use maud::{Html, html};

/// The events about the VIP owner.
pub(super) const OWNER_HISTORY: &str = "/events?grep=VIP+owner";

/// Renders the report of a change of the VIP owner, and nothing for any other event. `reports` is
/// `None` on a page that has not fetched them.
pub(super) fn report(event: &EventRecord, reports: Option<&[Failover]>) -> Html {
    // The kind of an owner change covers other events too.
    if event.kind != "holder" || !vip_moves::is_owner_change(&event.text) {
        return html! {};
    }
    let Some(reports) = reports else {
        return html! { a.line href=(OWNER_HISTORY) { "Show the failovers" } };
    };
    // The event and its report have the same timestamp.
    let found = reports
        .iter()
        .find(|f| f.kind == event.kind && f.at_ms == event.at_ms);
    html! { @if let Some(report) = found { (timeline(report)) } }
}

fn timeline(f: &Failover) -> Html {
    let gap = match f.gap_ms {
        Some(ms) => format!("Downtime {}", measured(ms)),
        None if f.told => "Downtime not measured".to_owned(),
        None => "Failover report pending: reload the page".to_owned(),
    };
    html! {
        details.course {
            summary { (gap) @if let Some(n) = f.sessions_lost { ", " (count(n.into(), "session")) " lost" } @if f.jobs_cut > 0 { ", " (count(f.jobs_cut.into(), "job")) " cut" } }
            table { tbody { @for line in &f.lines { tr {
                td.quiet { (line.after_ms) " ms" }
                td { b { (line.node) } " " (prose(&line.text)) }
            } } } }
            @if !f.unheard.is_empty() { p.quiet { "No data from: " (f.unheard.join(", ")) } }
        }
    }
}
