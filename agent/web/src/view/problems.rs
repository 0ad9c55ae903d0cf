//! The card of a problem: what happened, what it means, what to do, and a button that leads there.

use super::failover::OWNER_HISTORY;
use super::graph::clock;
use super::scene::server_url;
use super::states::Tone;
use super::{age, prose, rebalance, restart, time};
use crate::form::encoded;
use crate::manual::{topics, url_of};
use ha_core::control::availability::port_of_subject;
use ha_core::control::conditions::ConditionKind::{self, *};
use ha_proto::control::{NodeOffers, Problem, StatusReply};
use maud::{Html, html};

/// The start of an older problem is shown with its date.
const RECENT_MS: u64 = 12 * 3_600_000;

/// `is_admin` says whether the user can add and rejoin nodes at present.
pub(super) fn card(
    status: &StatusReply,
    offers: &[NodeOffers],
    problem: &Problem,
    now_ms: u64,
    is_admin: bool,
) -> Html {
    let (tone, severity, label) = match problem.severity.as_str() {
        "crit" => (Tone::Bad, "critical", "Critical"),
        "notice" => (Tone::Planned, "notice", "Notice"),
        _ => (Tone::Warning, "warning", "Warning"),
    };
    // The condition of an uneven backend adds only the command that the button replaces.
    let has_details = problem.details().next().is_some() && problem.kind != Uneven.word();
    let is_explained = !problem.effect.is_empty() || !problem.next_step.is_empty();
    let links = links(status, problem, is_admin);
    html! {
        li class={ "problem " (tone.class()) } data-kind=(problem.kind) data-severity=(severity) {
            div {
                p {
                    span class={ "badge " (tone.class()) } { (label) } " "
                    @if is_explained { strong { (prose(&problem.what)) } } @else { (prose(&problem.what)) }
                }
                @if problem.since_ms > 0 { (since(problem.since_ms, now_ms)) }
                @if !problem.cause.is_empty() { p.quiet { (prose(&problem.cause)) } }
                @if !problem.effect.is_empty() { p { (prose(&problem.effect)) } }
                @if !problem.next_step.is_empty() { p { b { "What to do: " } (prose(&problem.next_step)) } }
                (restart::buttons(status, offers, problem))
                @if has_details { details {
                    summary { "Technical details" }
                    ul.quiet { @for symptom in problem.details() { li { (prose(&symptom.text)) } } }
                } }
            }
            p.buttons {
                @for (text, url) in &links { a.button.small href=(url) { (text) } }
                a.button.small rel="help" href=[url_of(topics::of_problem(&problem.kind))] { "Help" }
            }
        }
    }
}

/// Renders `Since 02:14, for 12m 5s`.
fn since(at_ms: u64, now_ms: u64) -> Html {
    let is_recent = now_ms.saturating_sub(at_ms) < RECENT_MS;
    let start = if is_recent { clock(at_ms) } else { time(at_ms) };
    html! { p.since.quiet { "Since " (start) ", for " (age(at_ms, now_ms)) } }
}

/// The text and the URL of each button.
fn links(status: &StatusReply, problem: &Problem, is_admin: bool) -> Vec<(String, String)> {
    let subject = &problem.subject;
    let is = |kinds: &[ConditionKind]| kinds.iter().any(|kind| kind.word() == problem.kind);
    let link = |text: &str, url: &str| vec![(text.to_owned(), url.to_owned())];
    let rejoin = |name: &String| {
        (
            format!("Rejoin {name}"),
            format!("/join?replace={}", encoded(name)),
        )
    };
    match problem.kind.as_str() {
        Problem::REJOIN if is_admin => status.awaited_nodes.iter().map(rejoin).collect(),
        Problem::NOT_JOINED if is_admin => link("Add node", "/join"),
        Problem::REJOIN | Problem::NOT_JOINED => link("Show nodes", "#machines"),
        Problem::VIP_FLAPPING => link("Show failovers", OWNER_HISTORY),
        Problem::ALERTS_HELD => link("Show alerts", "/alerts"),
        Problem::FRONTEND_FULL => link("Show statistics", "/statistics"),
        Problem::TIMING_CHANGE => link("Show progress", "/settings/timing"),
        _ if is(&[StopPending]) => link("Show quorum policy", "/settings#policy"),
        _ if is(&[LeftOut]) => link(
            &format!("Show {subject}"),
            &format!("/patch/{}", encoded(subject)),
        ),
        _ if is(&[NodeStale]) && is_admin => vec![rejoin(subject)],
        _ if is(&[RedundancyLost]) && is_admin && status.nodes.len() == 2 => {
            link("Add node", "/join")
        }
        _ if is(&[
            NodeDown,
            NodeOverdue,
            NodeStale,
            NodeIneligible,
            DiskFault,
            AdapterFault,
            SegmentFault,
            ProbeMissing,
            BackupFailed,
        ]) =>
        {
            link(
                &format!("Show {subject}"),
                &format!("/nodes/{}", encoded(subject)),
            )
        }
        _ if is(&[QuorumLost, VipDown, VipUnreachable, RedundancyLost]) => {
            link("Show nodes", "#machines")
        }
        _ if is(&[ServerDown, DirectFailed, BackendDown, PortDown, ExtraActive]) => match status
            .servers
            .iter()
            .find(|s| subject.split_once('/') == Some((s.backend.as_str(), s.server.as_str())))
        {
            Some(server) => link("Show server", &server_url(server)),
            None => link("Show servers", "#machines"),
        },
        _ if is(&[PacketLoss]) => link("Show nodes", "#machines"),
        _ if is(&[ServerHung]) => {
            // An outage concerns all servers, although its subject names only the first.
            let path = port_of_subject(subject).filter(|_| problem.severity != "crit");
            match path.and_then(|(path, _)| status.servers.iter().find(|s| s.path() == path)) {
                Some(server) => link("Show server", &server_url(server)),
                None => link("Show servers", "#machines"),
            }
        }
        _ if is(&[Connectivity]) => link("Show connectivity", "#mesh"),
        _ if is(&[HookFailed]) => link("Show managed files", "#hooks"),
        _ if is(&[ChannelFailed]) => link("Show alerts", "/alerts"),
        _ if is(&[Uneven]) => {
            let is_running = status
                .spreads
                .iter()
                .any(|s| s.backend() == subject && s.is_running());
            link(
                if is_running {
                    "Show progress"
                } else {
                    "Rebalance"
                },
                &rebalance::url(subject),
            )
        }
        _ => Vec::new(),
    }
}
