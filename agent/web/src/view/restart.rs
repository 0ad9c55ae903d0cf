//! The restart of a service: its buttons on a problem card, its confirmation and its result.

use super::fields::hidden;
use super::states::{countdown, server_badge};
use super::{Confirmation, Frame, page, prose};
use crate::form::encoded;
use ha_admin_client::states::restarts_of;
use ha_core::base::text::printable;
use ha_core::base::units::count;
use ha_proto::control::{FailedService, IncidentStatus, NodeOffers, Offer, Problem, StatusReply};
use maud::{Html, html};

/// The name of a restart in the forms and URLs of `/change`.
pub const WORD: &str = "restart";
/// The buttons or servers that a page lists for one node.
const LISTED_MAX: usize = 12;

pub fn url(incident: u64) -> String {
    format!("/restarts/{incident}")
}

/// The latest manual run or repair with an action, unless it has ended.
fn running<'a>(status: &'a StatusReply, node: &str, action: &str) -> Option<&'a IncidentStatus> {
    let mut runs = status
        .incidents
        .iter()
        .filter(|i| i.when.is_empty() && is_running(i));
    runs.rfind(|i| i.name == node && i.action == action)
}

fn is_running(run: &IncidentStatus) -> bool {
    matches!(run.state.as_str(), "waits" | "runs")
}

/// `offers` is empty for a user who cannot restart anything at present.
pub(super) fn buttons(status: &StatusReply, offers: &[NodeOffers], problem: &Problem) -> Html {
    let names_node = problem.failed_services.len() > 1;
    html! {
        @for failed in &problem.failed_services {
            @if let Some(node) = offers.iter().find(|n| n.node == failed.node && !n.offers.is_empty()) {
                (buttons_of_node(status, &node.offers, failed, names_node))
            }
        }
    }
}

fn buttons_of_node(
    status: &StatusReply,
    offers: &[Offer],
    failed: &FailedService,
    names_node: bool,
) -> Html {
    let node = &failed.node;
    let mut shown = Vec::from_iter(restarts_of(offers, failed));
    let is_known = !shown.is_empty();
    // Where the actions name their ports, the others belong to services that do not listen.
    if !is_known && (failed.ports.is_empty() || offers.iter().all(|offer| offer.ports.is_empty())) {
        shown.extend(offers);
    }
    if shown.is_empty() {
        return html! {};
    }
    let label = |offer: &Offer| match shown.len() {
        _ if !is_known => offer.service.clone(),
        1 if names_node => format!("Restart on {node}"),
        1 => "Restart".to_owned(),
        _ => format!("Restart {} on {node}", offer.service),
    };
    html! {
        @if !is_known { p.quiet { "You can restart these services on " (node) ", but the one that fails may not be among them:" } }
        p.buttons.restarts {
            @for offer in shown.iter().take(LISTED_MAX) {
                @if let Some(run) = running(status, node, &offer.action) {
                    a.button.small href=(url(run.number)) { "Show the restart on " (node) }
                } @else {
                    a.button.small.go[is_known] href={ "/change?do=" (WORD) "&target=" (encoded(node)) "&name=" (encoded(&offer.action)) } { (label(offer)) }
                }
            }
            @if shown.len() > LISTED_MAX { span { "For the others, use " code { "ha-cli run" } "." } }
        }
    }
}

pub fn confirmation(status: &StatusReply, node: &str, offer: &Offer, id: String) -> Confirmation {
    let running = running(status, node, &offer.action);
    Confirmation {
        word: WORD,
        target: node.to_owned(),
        title: format!("Restart {} on {node}?", offer.service),
        button: "Restart",
        effects: vec![
            open_jobs(status, node),
            "Jobs that devices send directly to the node are not counted.".to_owned(),
            "Services that depend on this one restart too.".to_owned(),
        ],
        outages: Vec::from_iter(running.map(|_| "This service is already restarting.".to_owned())),
        is_disruptive: true,
        fields: hidden("name", &offer.action),
        id,
        ..Confirmation::default()
    }
}

/// Counts every session of the node: any may be a job, and the dependent services are unknown.
fn open_jobs(status: &StatusReply, node: &str) -> String {
    const CUT: &str = "The restart cuts any job that uses this service.";
    let servers = Vec::from_iter(status.servers.iter().filter(|s| s.node == node));
    let is_counted = !servers.is_empty() && servers.iter().all(|s| s.uncounted().is_none());
    let sessions = match status.application_on(node) {
        _ if status.is_stale() => None,
        Some(application) if application.serves => application.connections,
        Some(_) => Some(0),
        None => is_counted.then(|| servers.iter().map(|s| s.sessions).sum()),
    };
    match sessions {
        None => format!("The cluster cannot count the open jobs on {node}. {CUT}"),
        Some(0) => format!("{node} has no open job through the virtual IP. {CUT}"),
        Some(open) => format!(
            "{node} has up to {}, counting idle connections. {CUT}",
            count(open, "open job")
        ),
    }
}

pub fn result(frame: Frame<'_>, status: &StatusReply, number: u64) -> Html {
    let run = status
        .incidents
        .iter()
        .find(|i| i.when.is_empty() && i.number == number);
    let main = html! {
        section #progress .ask {
            @if let Some(run) = run { (outcome(status, run)) } @else {
                h1 { "The result is not available here" }
                p { "Results move to the " a href={ "/events?grep=incident+" (number) } { "events" } " after ten minutes." }
            }
            @if !status.cut_off.is_empty() { p.note { "This is the last known state: " (prose(&status.cut_off)) } }
            p.buttons { a.button href="/" { "Close" } }
        }
    };
    page(frame, main)
}

fn outcome(status: &StatusReply, run: &IncidentStatus) -> Html {
    let node = &run.name;
    let (state, advice) = match run.state.as_str() {
        _ if is_running(run) => (
            "is in progress",
            "This can take a few minutes. You can leave this page.",
        ),
        "done" => (
            "has succeeded",
            "The application may need more time before it serves devices.",
        ),
        "failed" => (
            "has failed",
            "The service may now be stopped. Check it and its log on the machine.",
        ),
        "dropped" => (
            "did not start",
            "Check that the node's agent is running, and try again.",
        ),
        _ => (
            "has an unknown result",
            "Check the service on the machine before you try again.",
        ),
    };
    let servers = status
        .servers
        .iter()
        .filter(|s| s.node == *node && !status.is_stale());
    html! {
        h1 { "The restart on " (node) " " (state) }
        p { (advice) }
        p.quiet { "Action " (printable(&run.action)) @if !run.said.is_empty() { ": " (printable(&run.said)) } }
        ul { @for server in servers.take(LISTED_MAX) {
            li {
                strong { (status.backend_name(&server.backend)) } " " (server_badge(status, server))
                @if let Some(left) = countdown(server) { " " (left) }
            }
        } }
    }
}
