//! The list of users, and the forms that add, change and remove one.

use super::fields::{Fields, hidden};
use super::sign_in::new_password;
use super::{Frame, page, prose, time};
use crate::form::encoded;
use ha_proto::control::{UserInfo, UsersReply};
use maud::{Html, html};

/// What an admin can do with a user.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Job {
    Add,
    Role,
    Password,
    Remove,
    /// Ends the sessions of a domain account.
    SignOut,
}

impl Job {
    pub const ALL: [Job; 5] = [
        Job::Add,
        Job::Role,
        Job::Password,
        Job::Remove,
        Job::SignOut,
    ];

    /// The last segment of the form's path.
    pub fn word(self) -> &'static str {
        match self {
            Job::Add => "add",
            Job::Role => "role",
            Job::Password => "password",
            Job::Remove => "remove",
            Job::SignOut => "sign-out",
        }
    }

    pub fn label(self) -> &'static str {
        match self {
            Job::Add => "Add user",
            Job::Role => "Change role",
            Job::Password => "Reset password",
            Job::Remove => "Remove user",
            Job::SignOut => "End sessions",
        }
    }

    fn result(self) -> &'static str {
        match self {
            Job::Add => "The user was added and can sign in.",
            Job::Role => "The role was saved. The user must sign in again.",
            Job::Password => "The password was reset. The user must sign in again.",
            Job::Remove => "The user was removed.",
            Job::SignOut => "The sessions have ended.",
        }
    }
}

pub fn list(frame: Frame<'_>, reply: &UsersReply, done: Option<Job>) -> Html {
    let main = html! {
        div.head {
            h1 { "Users" }
            p.buttons { a.button.go href="/users/add" { (Job::Add.label()) } }
        }
        p.lead { (prose("An administrator of a node can always use `ha-cli` there, and needs no entry here.")) }
        @if reply.users.iter().any(|user| user.directory) {
            p.quiet { "A domain account is listed for a while after it signs in. Its role comes from its groups in " a href="/settings#directory" { "Active Directory" } "." }
        }
        @if let Some(job) = done { p.note.good role="status" { (job.result()) } }
        @if let Some(old) = &reply.may_be_old { p.note.bad { "This list may be out of date: " (prose(&old.why)) } }
        div {
            @if reply.users.is_empty() { p { "There are no users yet." } } @else {
                table.plain.stack {
                    thead { tr {
                        th { "Name" } th { "Role" } th { "Credentials" } th { "Last change" }
                        th { span.sr { "Actions" } }
                    } }
                    tbody { @for user in &reply.users { (row(user, frame.visitor.is_some_and(|own| own.is_user(&user.name)))) } }
                }
            }
        }
    };
    page(frame, main)
}

fn row(user: &UserInfo, is_own: bool) -> Html {
    let button = |job: Job| {
        html! {
            a.button.small.danger[job == Job::Remove] href={ "/users/" (job.word()) "?name=" (encoded(&user.name)) } {
                (job.label()) span.sr { ": " (user.name) }
            }
        }
    };
    html! {
        tr {
            th scope="row" { (user.name) }
            td data-label="Role" { (user.role) @if user.journal { ", with connection history" } }
            td data-label="Credentials" {
                @if user.directory { "Domain account" } @else if user.sign_in { "Sign-in password" } @else { "Credentials file or read-only password" }
            }
            td data-label="Last change" { span { (time(user.since_ms)) @if !user.by.is_empty() { br; span.quiet { "by " (user.by) } } } }
            td { p.buttons {
                @if user.sign_in { (button(Job::Role)) (button(Job::Password)) }
                @if !is_own { (button(if user.directory { Job::SignOut } else { Job::Remove })) }
            } }
        }
    }
}

/// `id` is the idempotency key.
pub fn form(frame: Frame<'_>, job: Job, fields: Fields<'_>, id: &str) -> Html {
    let name = fields.values.get("name");
    let main = html! {
        h1 { (frame.title) @if job != Job::Add { ": " (name) } }
        form.ask method="post" action={ "/users/" (job.word()) } {
            (fields.form_errors())
            (hidden("token", frame.token))
            (hidden("id", id))
            @if job != Job::Add { (hidden("name", name)) }
            @match job {
                Job::Add => {
                    (fields.text("name", "User name", "For example j.smith. The name is case-sensitive."))
                    (permissions(fields))
                    (new_password(fields, "Password"))
                }
                Job::Role => {
                    @for old in ["old_role", "old_history"] { (hidden(old, fields.values.get(old))) }
                    (permissions(fields))
                }
                Job::Password => (new_password(fields, "New password")),
                Job::Remove => p { "The user's credentials and unused join tokens stop working at once." },
                Job::SignOut => p { "The account can sign in again, unless you disable it or take it out of its groups in Active Directory. Its unused join tokens stop working, but local users that it has added remain." },
            }
            @if job != Job::Add { p { "This signs " (name) " out in every browser." } }
            @if matches!(job, Job::Role | Job::Password) { p { "A new password or a demotion also revokes the user's unused join tokens." } }
            p.buttons {
                button.go.danger[job == Job::Remove] { (job.label()) }
                a.button href="/users" { "Cancel" }
            }
        }
    };
    page(frame, main)
}

fn permissions(fields: Fields<'_>) -> Html {
    let roles = [
        ("viewer", "Viewer"),
        ("operator", "Operator"),
        ("admin", "Admin"),
    ];
    let help = "A viewer can read. An operator can also patch servers and move the virtual IP. An admin can also change the configuration, nodes and users.";
    html! {
        (fields.select("role", "Role", help, &roles))
        (fields.checkbox("history", "Allow reading the connection history", "The history shows which server a client used at a given time. No role includes it."))
    }
}
