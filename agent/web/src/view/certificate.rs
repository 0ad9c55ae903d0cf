//! The web UI's certificate, and the forms that replace it.

use super::edit::sentence;
use super::fields::{Fields, hidden};
use super::{Frame, notice, page, prose, time};
use ha_proto::control::WebUiStatusReply;
use maud::{Html, html};

pub const DISABLED: &str = "The cluster's HTTPS port is not enabled, so it uses no certificate. To enable it, run `ha-cli ui enable --allow NETWORK` on a node.";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Issuer {
    Own,
    BuiltIn,
}

pub(super) fn summary(web: &WebUiStatusReply, may_change: bool) -> Html {
    if !web.enabled {
        return html! { p.quiet { (prose(DISABLED)) } };
    }
    let is_built_in = !web.ca_certificate.is_empty();
    html! {
        p { strong { @if is_built_in { "Issued by the built-in CA" } @else { "Your own certificate" } } }
        @for warning in &web.warnings { p.note { (prose(&sentence(warning))) } }
        p {
            "The certificate expires on " (time(web.certificate_expires_ms)) ". "
            @if is_built_in { "The cluster renews it automatically." } @else { "Upload its successor before then." }
        }
        dl { dt { "SHA-256 fingerprint" } dd.mono { (web.certificate_fingerprint) } }
        @if is_built_in { details {
            summary { "Trust it on Windows" }
            ol.steps {
                li { "Press " strong { "Download CA" } ", and open the file." }
                li { "Under " strong { "Details" } ", check that the thumbprint is " span.mono { (web.ca_thumbprint) } ". On a network that you do not trust, compare it on a node too." }
                li { "Press " strong { "Install Certificate" } ", and choose the store " strong { "Trusted Root Certification Authorities" } ". Group Policy can do this for many PCs." }
                li { "Restart Edge or Chrome." }
            }
            p.quiet { "This CA can certify only " (web.ca_constraints.join(", ")) "." }
        } }
        p.buttons {
            @if is_built_in { a.button href="/settings/ca" { "Download CA" } }
            @if may_change {
                a.button href="/settings/certificate/own" { "Upload a certificate" }
                a.button href="/settings/certificate/built-in" { @if is_built_in { "Create a new CA" } @else { "Use the built-in CA" } }
            }
        }
    }
}

pub fn form(frame: Frame<'_>, issuer: Issuer, id: &str, fields: Fields<'_>) -> Html {
    let main = html! {
        form.ask method="post" {
            h1 { (frame.title) }
            (fields.form_errors())
            (hidden("token", frame.token)) (hidden("id", id))
            @match issuer {
                Issuer::Own => {
                    p { "All nodes use the certificate within seconds, and the cluster deletes its built-in CA. The services are not interrupted." }
                    (fields.secret_file("certificate", "PFX file or certificate chain", "The certificate must allow server authentication, and list every name and address that users open. After an error, choose the files again."))
                    (fields.password("password", "Password of the PFX file", "The cluster does not store it.", "new-password"))
                    (fields.secret_file("key", "Private key (PEM, without a password)", "Not needed with a PFX file. The cluster stores the key encrypted and never shows it."))
                }
                Issuer::BuiltIn => {
                    p.note { "The cluster discards its current certificate. Every browser shows a warning until it trusts the new CA. The services are not interrupted." }
                    (fields.text("names", "DNS names (optional)", "The names that users open, such as print.example.com. The cluster adds its IP addresses itself."))
                }
            }
            p.buttons { button.go { "Replace the certificate" } a.button href="/settings" { "Cancel" } }
        }
    };
    page(frame, main)
}

pub fn replaced(frame: Frame<'_>, issuer: Issuer) -> Html {
    let message = match issuer {
        Issuer::Own => {
            "All nodes use your certificate within seconds. The status warns 30 days before it expires."
        }
        Issuer::BuiltIn => {
            "Your browser will warn about the new certificate. Download the new CA from Settings and trust it, and delete any earlier one from your PCs."
        }
    };
    notice(
        frame,
        message,
        html! { p.buttons { a.button.go href="/settings" { "Back to Settings" } } },
    )
}
