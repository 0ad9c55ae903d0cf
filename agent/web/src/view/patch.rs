//! The progress of emptying a machine or a server, and of returning it to service.

use super::scene::change_url;
use super::states::{countdown, server_badge};
use super::{Frame, may_change, page, prose, time};
use crate::form::encoded;
use ha_admin_client::maintenance::{Action, Phase};
use ha_admin_client::names::Names;
use ha_admin_client::states::spread_to_offer;
use ha_core::base::text::printable;
use ha_core::base::units::count;
use ha_proto::control::{MaintainReply, MaintainRequest, MaintainStart, StatusReply};
use maud::{Html, html};
use std::collections::BTreeSet;

/// The page that shows the progress of a request.
pub fn url(request: &MaintainRequest, started: &MaintainStart) -> String {
    format!(
        "/patch/{}?do={}&sticky={}&began={}",
        encoded(&request.target),
        request.action,
        encoded(&request.sticky),
        started.began_ms
    )
}

pub fn progress(
    frame: Frame<'_>,
    action: Action,
    reply: &MaintainReply,
    status: &StatusReply,
) -> Html {
    let progress = reply.progress.clone().unwrap_or_default();
    let phase = Phase::of(&progress);
    let target = &reply.target;
    let names = Names::of(status);
    let is_back = matches!(phase, Phase::Returning | Phase::InService);
    let uneven = spread_to_offer(status).filter(|_| is_back);
    let deadline = Some(progress.deadline_ms).filter(|at| *at > 0);
    let paths = BTreeSet::from_iter(&reply.servers);
    let servers = status.servers.iter().filter(|s| paths.contains(&s.path()));
    let main = html! {
        section #progress .ask {
            h1 { (prose(&names.in_text(&progress.text))) }
            @if progress.was_cut && !is_back { p.note.bad { "The deadline has closed the remaining sessions." } }
            @match (phase, deadline) {
                (Phase::Draining, Some(at)) if progress.serves => p { "If another node can take over, the virtual IP moves by " (time(at)) ". You can leave this page." }
                (Phase::Draining, Some(at)) => p { "The remaining sessions are closed at " (time(at)) ". You can leave this page." }
                (Phase::Empty, _) if action == Action::Patch => p { "Patch and restart the machine now. Return it to service when its application has started." }
                (Phase::OwnsVip | Phase::NeededForQuorum, _) => p.note { "If this lasts, check that the other " a href="/#machines" { "nodes" } " are running and in service." }
                _ => {}
            }
            @if phase != Phase::Unknown {
                ul { @for server in servers {
                    li {
                        strong { (status.backend_name(&server.backend)) }
                        @if status.server_name(server) != target { " " span.identifier { (server.server) } }
                        " " (server_badge(status, server)) " "
                        @if let Some(left) = countdown(server) { (left) ", " }
                        @if server.uncounted().is_some() { "connections unknown" } @else { (count(server.sessions, "open session")) }
                        @if !server.reason.is_empty() { span.quiet { " (" (printable(&server.reason)) ")" } }
                    }
                } }
            }
            @if let Some(spread) = uneven { p { "Devices do not move back by themselves, so those of " (Vec::from_iter(spread.backends.iter().map(|b| status.backend_name(b))).join(", ")) " are spread unevenly. Rebalance them after you have patched the last machine." } }
            p.buttons {
                @if phase != Phase::Unknown && frame.visitor.is_some_and(|user| may_change(user, frame.token)) {
                    @if !is_back { a.button href=(change_url("return", target)) { "Return " (names.in_text(target)) " to service" } }
                    @if uneven.is_some() { a.button href="/rebalance" { "Rebalance" } }
                }
                a.button href="/" { "Close" }
            }
        }
    };
    page(frame, main)
}
