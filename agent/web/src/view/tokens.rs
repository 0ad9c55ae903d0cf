//! The unused join tokens. Only their IDs are shown, because the cluster does not store a token.

use super::fields::hidden;
use super::{Frame, page, time};
use crate::form::encoded;
use ha_core::base::text::printable;
use ha_proto::control::TokenInfo;
use maud::{Html, html};

pub(super) fn unused(tokens: &[TokenInfo]) -> Html {
    let open = Vec::from_iter(tokens.iter().filter(|token| token.state == "open"));
    html! {
        section #tokens hidden[open.is_empty()] { @if !open.is_empty() {
            h2 { "Unused join tokens" }
            p.quiet { "Each token admits one machine to the cluster until it expires." }
            table.plain.stack {
                thead { tr {
                    @for name in ["ID", "Role", "Created by", "Expires"] { th scope="col" { (name) } }
                    th scope="col" { span.sr { "Actions" } }
                } }
                tbody { @for token in &open { tr id={ "token-" (token.id) } {
                    th.mono scope="row" { (token.id) }
                    td data-label="Role" { (token.role) }
                    td data-label="Created by" { (printable(&token.by)) }
                    td data-label="Expires" { (time(token.expires_ms)) }
                    td.actions { p.buttons {
                        a.button.small href={ "/tokens/" (encoded(&token.id)) "/revoke" } aria-label={ "Revoke " (token.id) } { "Revoke" }
                    } }
                } } }
            }
        } }
    }
}

pub fn confirm(frame: Frame<'_>, token_id: &str, form_id: &str) -> Html {
    let main = html! {
        form.ask method="post" {
            h1 { (frame.title) }
            (hidden("token", frame.token)) (hidden("id", form_id))
            p { "No machine can then join with the token " code { (printable(token_id)) } ". The cluster's nodes are not affected." }
            p.buttons { button.go { "Revoke" } a.button href="/#tokens" { "Cancel" } }
        }
    };
    page(frame, main)
}
