//! The pages that add or replace a node.

use super::fields::{Fields, hidden};
use super::states::server_badge;
use super::{Frame, page};
use crate::form::encoded;
use ha_config_profiles::{JoinCommand, Profile, Shell};
use ha_proto::control::{ServerStatus, StatusReply};
use ha_proto::{JoinProgress, JoinStage, NodeState};
use maud::{Html, html};

const ROLES: [(&str, &str); 2] = [("server", "Server"), ("witness", "Witness")];
const SHELLS: [(Shell, &str); 2] = [
    (
        Shell::PowerShell,
        "Windows, in PowerShell as an administrator",
    ),
    (Shell::Posix, "Linux, as root"),
];

pub struct JoinForm<'a> {
    pub fields: Fields<'a>,
    /// The idempotency key.
    pub id: &'a str,
    pub status: &'a StatusReply,
    pub profile: Option<Profile>,
}

/// Whether the node's data is outdated, so that its own machine is likely to return.
fn must_rejoin(status: &StatusReply, name: &str) -> bool {
    let state = status
        .nodes
        .iter()
        .find(|n| n.name == name)
        .map(|n| n.state());
    matches!(state, Some(NodeState::Fenced | NodeState::Reverted))
        || status.awaited_nodes.iter().any(|n| n == name)
}

/// The name of the job that brings a lost node back.
pub fn verb(status: &StatusReply, name: &str) -> &'static str {
    if must_rejoin(status, name) {
        "Rejoin"
    } else {
        "Replace"
    }
}

pub fn form(frame: Frame<'_>, form: &JoinForm<'_>) -> Html {
    let (fields, status) = (form.fields, form.status);
    let replaced = fields.values.get("replace");
    let servers = status.servers.iter().filter(|s| s.node == replaced);
    let main = html! {
        form.ask method="post" action="/join" {
            h1 { (frame.title) }
            (fields.form_errors())
            (hidden("token", frame.token)) (hidden("id", form.id)) (hidden("replace", replaced))
            @if !must_rejoin(status, replaced) { p { "Install ha-agent and the application on the new machine. The next page shows the command to run there." } }
            @if replaced.is_empty() {
                @for lost in status.lost_nodes() {
                    p.note { (lost) " is not taking part in the cluster. To keep its servers, " a href={ "/join?replace=" (encoded(lost)) } { (verb(status, lost).to_lowercase()) " " (lost) } " instead." }
                }
                (fields.text("name", "Name", "Leave it empty to use the machine's host name."))
                (fields.text("labels", "Labels", &labels_help(form.profile)))
            } @else if must_rejoin(status, replaced) {
                p { (replaced) " sets its outdated data aside and gets that of the cluster. It keeps its name and its servers. The next page shows the command to run on it. The same command suits a new machine, once that has ha-agent and the application." }
            } @else {
                ul {
                    li { "The new machine gets the name, labels and admin state of " (replaced) "." }
                    @for server in servers { li { "It takes over as a server of " (status.backend_name(&server.backend)) " " span.identifier { "(" (server.server) ")" } "." } }
                    li { "Power the old machine off first, or stop its agent. It can return only by rejoining." }
                }
            }
            @if status.nodes.iter().all(|node| node.name != replaced) {
                (fields.select("role", "Role", "A witness votes, but carries no traffic.", &ROLES))
            }
            p.buttons { button.go { "Show the command" } a.button href="/" { "Cancel" } }
        }
    };
    page(frame, main)
}

fn labels_help(profile: Option<Profile>) -> String {
    match profile {
        Some(profile) => format!(
            "What the machine runs: any of {}, or none. A server's default is {}.",
            profile.labels().join(", "),
            profile.default_labels().join(", ")
        ),
        None => {
            "Optional, separated by commas. A service can select its servers by label.".to_owned()
        }
    }
}

pub fn command(
    frame: Frame<'_>,
    command: &JoinCommand<'_>,
    so_far: &JoinProgress,
    replaced: &str,
) -> Html {
    let main = html! {
        div.ask.join {
            h1 { (frame.title) }
            // The style sheet hides this once the join has ended.
            div.instructions {
                p {
                    "Run this on "
                    @if command.replaces { (command.name) ", or on the new machine that takes its place" } @else { "the new machine" }
                    ": in PowerShell as an administrator, or on Linux as root. It shows its plan before it changes anything."
                }
                @if command.setup(Shell::PowerShell) == command.setup(Shell::Posix) {
                    pre.command { (command.setup(Shell::Posix)) }
                } @else {
                    @for (shell, heading) in SHELLS { h2 { (heading) } pre.command { (command.setup(shell)) } }
                }
                @if !command.replaces { p { "On a machine that was removed from this cluster and still has its data, add " code { "--replace" } " to the command." } }
                p { "The token admits one machine, expires in an hour, and is not shown again. Keep it secret." }
            }
            (progress(so_far, replaced))
            noscript { a href=(frame.poll) target="_blank" { "Follow the progress in a new tab" } }
        }
    };
    page(frame, main)
}

pub fn server_state(status: &StatusReply, server: &ServerStatus) -> String {
    let state = match server.awaits_first_check() {
        true => "not checked yet".to_owned(),
        false => server_badge(status, server).1.to_lowercase(),
    };
    format!(
        "{} of {}: {state}",
        server.server,
        status.backend_name(&server.backend)
    )
}

pub fn progress_page(frame: Frame<'_>, so_far: &JoinProgress, replaced: &str) -> Html {
    page(
        frame,
        html! { div.ask.join { h1 { (frame.title) } (progress(so_far, replaced)) } },
    )
}

fn progress(progress: &JoinProgress, replaced: &str) -> Html {
    let again = format!("/join?replace={}", encoded(replaced));
    let stage = match progress.stage {
        JoinStage::Failed => "Failed",
        JoinStage::AwaitsCommand => "Step 1 of 3",
        JoinStage::AwaitsAgent => "Step 2 of 3",
        JoinStage::AwaitsServers => "Step 3 of 3",
        JoinStage::Done => "Done",
    };
    let (has_failed, is_done) = (
        progress.stage == JoinStage::Failed,
        progress.stage == JoinStage::Done,
    );
    html! {
        div role="status" {
            p #progress .note.bad[has_failed].good[is_done] {
                strong { (stage) ": " } (progress.text) ". "
                @if progress.stage == JoinStage::AwaitsAgent { "If the command failed, " a href=(again) { "start again" } "." }
                @if has_failed { a href=(again) { "Start again" } }
                @if is_done { a href="/" { "Show the services" } }
            }
        }
    }
}
