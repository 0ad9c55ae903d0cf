//! The plan and the progress of a rebalancing.

use super::fields::{Fields, hidden};
use super::scene::server_link;
use super::{Frame, grouped, may_change, page, prose, time};
use crate::form::encoded;
use ha_admin_client::names::Names;
use ha_core::base::units::span;
use ha_proto::control::{Rebalancing, Spread, StatusReply};
use maud::{Html, html};

pub fn url(backend: &str) -> String {
    format!("/rebalance?backend={}", encoded(backend))
}

pub fn plan(frame: Frame<'_>, status: &StatusReply, fields: Fields<'_>) -> Html {
    let is_running = status.spreads.iter().any(Spread::is_running);
    let can_start = status.spreads.iter().any(Spread::can_improve);
    let has_form = (is_running || can_start)
        && status.cut_off.is_empty()
        && frame
            .visitor
            .is_some_and(|user| may_change(user, frame.token));
    let main = html! {
        form.ask method="post" action="/rebalance" {
            h1 { "Rebalance devices" }
            // The script reloads the page when this id disappears, which also updates the buttons.
            section id=[is_running.then_some("progress")] {
                @if !status.cut_off.is_empty() { p.note { "No device moves at present: " (prose(&status.cut_off)) } }
                @for spread in &status.spreads { (table(status, spread)) }
                @if status.spreads.is_empty() { p { "There are no sticky sessions to rebalance." } }
            }
            @if has_form {
                p { "A device moves only while it is idle, and no job is cut. You can leave this page: the cluster continues for at most one day, and stops if a server fails or is taken out." }
                (hidden("token", frame.token)) (hidden("backend", fields.values.get("backend")))
                (fields.text("idle", "Idle time", "How long a device must have had no connection, such as 5m or 30s. A short time can move a printer at which someone is signed in."))
                (fields.checkbox("close_idle", "Close idle connections", "Also moves clients that stay connected, such as those of ImageNow. They must connect again by themselves."))
            }
            p.buttons {
                @if has_form {
                    button.go { @if can_start { "Rebalance" } @else { "Change idle time" } }
                    @if is_running { button name="cancel" value="1" { "Cancel rebalancing" } }
                }
                a.button href="/" { "Close" }
            }
        }
    };
    page(frame, main)
}

fn table(status: &StatusReply, spread: &Spread) -> Html {
    let names = Names::of(status);
    let named = names.in_spread(spread);
    // The other summaries begin with a name, which keeps its case.
    let summary = match spread.is_running() {
        true => super::edit::sentence(&named.summary()),
        false => named.summary(),
    };
    html! {
        p { strong { (prose(&names.in_text(&summary))) } }
        div.scroll { table.plain.stack {
            thead { tr { th scope="col" { "Server" } th scope="col" { "Devices" } th scope="col" { "Target" } } }
            tbody { @for server in &spread.servers { tr {
                th scope="row" { (server_link(status, &server.server)) span.line.quiet { (names.in_text(&server.note())) } }
                td data-label="Devices" { (grouped(server.clients)) }
                td data-label="Target" { (grouped(server.target)) }
            } } }
        } }
        @if let Some(latest) = &spread.rebalancing {
            @if spread.is_running() { (remaining(status, latest)) } @else {
                p { "The last rebalancing, from " (time(latest.since_ms)) ", " (names.in_text(&latest.end)) "." }
            }
        }
    }
}

fn remaining(status: &StatusReply, latest: &Rebalancing) -> Html {
    html! {
        @if !latest.remaining.is_empty() {
            p {
                "These devices have not been idle for " (span(latest.idle_ms)) " yet."
                @if latest.suggested_idle_ms > 0 && !latest.early { " An idle time of " (latest.suggested_idle_ms / 1000) "s would move those that pause." }
            }
            ul { @for c in &latest.remaining {
                li { (c.client) " on " (server_link(status, &c.server)) span.quiet { " (longest pause: " (span(c.longest_idle_ms)) ")" } }
            } }
        }
    }
}
