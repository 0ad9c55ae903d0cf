//! The confirmation and the result of a node's removal.

use super::edit::sentence;
use super::fields::hidden;
use super::scene::change_url;
use super::{Frame, page, prose};
use crate::form::encoded;
use ha_admin_client::redundancy::Fallback;
use ha_admin_client::states::enforced_usability;
use ha_core::base::units::count;
use ha_proto::control::{ServerStatus, StatusReply};
use maud::{Html, html};
use std::collections::BTreeSet;
use tonic::{Code, Status};

pub fn confirm(
    frame: Frame<'_>,
    status: &StatusReply,
    name: &str,
    id: &str,
    refused: Option<&Status>,
) -> Html {
    let (own, rest): (Vec<&ServerStatus>, Vec<&ServerStatus>) =
        status.servers.iter().partition(|s| s.node == name);
    let backends = BTreeSet::from_iter(own.iter().map(|s| s.backend.as_str()));
    let names = Vec::from_iter(backends.iter().map(|b| status.backend_name(b)));
    let remaining = status.nodes.iter().filter(|n| n.name != name).count();
    let obstacle = obstacle(status, name, remaining);
    let main = html! {
        form.ask method="post" {
            h1 { (frame.title) }
            (hidden("token", frame.token)) (hidden("id", id))
            @if let Some(error) = refused { p.note.bad role="alert" { (prose(&sentence(error.message()))) } }
            @if let Some(why) = &obstacle { p.note.bad { (why) } } @else {
                @for backend in backends.iter().filter(|b| matches!(Fallback::of(status, b, &rest), Fallback::Nothing)) {
                    p.note.bad { (status.backend_name(backend)) " will have no usable server, so its clients cannot connect." }
                }
                ul {
                    li { (quorum(remaining)) }
                    @if !names.is_empty() {
                        li { (name) " stops serving " (names.join(", ")) ". Its clients must use other servers, which may not have their print jobs." }
                    }
                    @if own.iter().any(|s| enforced_usability(s).works()) {
                        li { (name) " still gets clients. To let their sessions finish, " a href=(change_url("patch", name)) { "empty it with Patch" } " first." }
                    }
                    li { "The cluster deletes the node's labels and the servers that they create. To keep them for another machine, " a href={ "/join?replace=" (encoded(name)) } { "replace the node" } " instead." }
                    li { "Afterwards, you stop or uninstall the agent on the machine. It can return only with a new join token." }
                }
                @if refused.is_some_and(|error| error.code() == Code::FailedPrecondition) {
                    label.check { input type="checkbox" name="force" value="1"; " Proceed even if a reachable voter has not caught up. Quorum is still required." }
                }
            }
            p.buttons {
                @if obstacle.is_none() { button.go.danger { "Remove " (name) } }
                a.button href="/" { "Cancel" }
            }
        }
    };
    page(frame, main)
}

fn obstacle(status: &StatusReply, name: &str, remaining: usize) -> Option<Html> {
    if remaining == 0 {
        Some(
            html! { (name) " is the only node, so it cannot be removed. To retire the cluster, uninstall the agent." },
        )
    } else if !status.cut_off.is_empty() {
        Some(
            html! { "A removal needs a leader, and this node cannot reach one. " a href="/" { "Services" } " shows what to do." },
        )
    } else if let Some(missing) = voters_to_start(status, name) {
        Some(
            html! { "Without " (name) ", the cluster would have no quorum. First bring back or remove " (missing.join(" or ")) "." },
        )
    } else if status.leader == name {
        Some(
            html! { (name) " is the VIP owner. " a href=(change_url("lead", name)) { "Move the VIP away" } " first, and then remove the node." },
        )
    } else {
        None
    }
}

/// The other voters that are down, if the rest of them would be no majority.
fn voters_to_start<'a>(status: &'a StatusReply, name: &str) -> Option<Vec<&'a str>> {
    let others = Vec::from_iter(status.nodes.iter().filter(|n| n.voter && n.name != name));
    let down = others.iter().filter(|n| !n.state().is_reachable());
    let down = Vec::from_iter(down.map(|n| n.name.as_str()));
    (!down.is_empty() && down.len() * 2 >= others.len()).then_some(down)
}

/// The number of voters is odd, and at most seven.
fn quorum(remaining: usize) -> String {
    match remaining {
        0 | 1 => "One node remains. If it fails, all services are down.".to_owned(),
        2 => "2 nodes remain, and only one of them votes. If that node fails, the cluster loses quorum.".to_owned(),
        n => format!("{n} nodes remain. The cluster keeps quorum with at most {} down.", count((n.min(7) as u64 - 1) / 2, "voter")),
    }
}

pub fn removed(frame: Frame<'_>, name: &str, is_this_node: bool) -> Html {
    let main = html! {
        div.ask {
            h1 { (frame.title) }
            p { "Stop and disable the agent on " (name) ", or uninstall it." }
            h2 { "Windows, in PowerShell as an administrator" }
            pre.command { "Stop-Service ha-agent\nSet-Service ha-agent -StartupType Disabled" }
            h2 { "Linux, as root" }
            pre.command { "systemctl disable --now ha-agent" }
            p { "A server that names " (name) " in the configuration stays down until you remove it on the Services page." }
            @if is_this_node { p.note { (name) " served this page. Open the web UI at the virtual IP to continue." } }
            @else { p.buttons { a.button.go href="/" { "Back to Services" } } }
        }
    };
    page(frame, main)
}
