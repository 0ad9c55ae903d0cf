//! The sign-in form, and the form on which users change their own password.

use super::fields::{Fields, hidden};
use super::{Frame, page};
use crate::host::{Host, WebUser};
use maud::{Html, html};

/// The one text for every refusal of a domain account, so that it reveals nothing about the account.
pub const DIRECTORY_REFUSAL: &str = "Wrong user name or password, or this account may not sign in. After three failures, a domain account must wait about 30 minutes. An admin can find the reason in the audit log.";

/// `next` is the page to return to. An empty `note` is left out.
pub fn form(fields: Fields<'_>, next: &str, note: &str, host: &dyn Host) -> Html {
    let has_directory = host.directory_domain().is_some();
    let name = fields.values.get("name");
    let main = html! {
        h1 { "Sign in to " (host.cluster_name()) }
        form.ask method="post" action="/sign-in" {
            @if !note.is_empty() { p.note role="status" { (note) } }
            (fields.form_errors())
            (hidden("next", next))
            div.field {
                label for="field-name" { "User name" }
                input #field-name type="text" name="name" value=(name) required autofocus
                    autocomplete="username" autocapitalize="off" spellcheck="false";
                @if has_directory { p.help { "Enter a domain account as DOMAIN\\name or name@domain. A local user's name has no domain, and is case-sensitive." } }
            }
            (fields.password("password", "Password", "", "current-password"))
            p.buttons { button.go { "Sign in" } }
        }
        details {
            summary { "No password, or forgotten it?" }
            @if has_directory { p { "A domain account uses its Windows password. The following applies to local users." } }
            p { "An admin can set one on the Users page. Or run one of these commands on a node, as an administrator." }
            p { "Reset a password:" }
            pre.command { "ha-cli user passwd NAME" }
            p { "Add a user:" }
            pre.command { "ha-cli user add NAME --role admin --history --web" }
            p { "Create a single-use sign-in link, which also works without quorum:" }
            pre.command { "ha-cli ui --link" }
        }
    };
    page(
        Frame {
            title: "Sign in",
            ..Frame::default()
        },
        main,
    )
}

/// Renders the fields `password` and `repeat`.
pub fn new_password(fields: Fields<'_>, label: &str) -> Html {
    html! {
        (fields.password("password", label, "At least 12 characters.", "new-password"))
        (fields.password("repeat", "Repeat the password", "", "new-password"))
    }
}

pub fn account(frame: Frame<'_>, user: &WebUser, fields: Fields<'_>) -> Html {
    let main = html! {
        h1 { (frame.title) }
        p.lead { "You are signed in as " strong { (user.name) } ", with the " (user.access.word()) " role." }
        @if user.is_directory {
            p { "This is a domain account, so change its password in Windows. Your role comes from the groups that you were in when you signed in." }
        } @else if user.has_sign_in_password {
            form.ask method="post" action="/account" {
                h2 { "Change your password" }
                (fields.form_errors())
                (hidden("token", frame.token))
                (fields.password("current", "Current password", "", "current-password"))
                (new_password(fields, "New password"))
                p { "A new password signs you out in every browser, and revokes your unused join tokens." }
                p.buttons { button.go { "Change password" } }
            }
        } @else {
            p { "You have not used a sign-in password, so there is none to change. An admin can add a user with one on the Users page." }
        }
    };
    page(frame, main)
}
