//! The Tools page.

use super::edit::allows;
use super::fields::{Fields, hidden};
use super::settings::Policies;
use super::{Frame, page, time};
use crate::host::Host;
use ha_admin_client::drill::StoredReport;
use ha_config_edit::interval_label;
use ha_core::state::trust::Access;
use maud::{Html, html};

/// `backup` has the errors of the backup form. `policies` is `None` if they cannot be read.
pub fn tools(
    frame: Frame<'_>,
    host: &dyn Host,
    backup: Fields<'_>,
    policies: Option<&Policies>,
    drills: &[StoredReport],
) -> Html {
    let requires = |role: Access, controls: Html| {
        html! {
            @if frame.visitor.is_none_or(|user| user.access < role) {
                p.quiet { "This needs the " (role.word()) " role." }
            } @else if frame.token.is_empty() {
                p.quiet { "Sign in to use this." }
            } @else {
                (controls)
            }
        }
    };
    let main = html! {
        h1 { (frame.title) }
        div.cards.tools {
            section.card #backup {
                h2 { "Backup" }
                p { "An encrypted file from which " code { "ha-agent setup --restore" } " rebuilds a lost cluster. It contains the cluster's CA private key, so store it securely." }
                (requires(Access::Admin, html! {
                    form.ask method="post" action="/tools/backup" {
                        (hidden("token", frame.token))
                        (backup.form_errors())
                        (backup.password("passphrase", "Passphrase", "At least 12 characters. Nobody can restore the backup without it.", "new-password"))
                        (backup.password("repeat", "Repeat the passphrase", "", "new-password"))
                        p.buttons { button.go { "Download backup" } }
                    }
                }))
                (schedule(frame, host, policies))
            }
            section.card #bundle {
                h2 { "Support bundle" }
                p { "A text file with the cluster's status, events and configuration. For operators and admins, it also has the log and the system data of " strong { (host.node()) } "." }
                p { "It contains addresses, but no passwords or keys. Its first lines say what the agent could not collect." }
                (requires(Access::Viewer, html! {
                    form method="post" action="/tools/bundle" {
                        (hidden("token", frame.token))
                        p.buttons { button.go { "Download support bundle" } }
                    }
                }))
            }
            section.card #drill {
                h2 { "Failover drill" }
                p { "The drill takes the virtual IP from each node in three ways, and measures the downtime." }
                p { strong { "A drill interrupts print jobs." } " You review its plan before it starts." }
                (requires(Access::Admin, html! {
                    p.buttons { a.button.go href="/tools/drill" { "Plan a drill" } }
                }))
            }
        }
        @if !drills.is_empty() { (super::drill::list(drills)) }
        (script())
    };
    page(frame, main)
}

fn schedule(frame: Frame<'_>, host: &dyn Host, policies: Option<&Policies>) -> Html {
    html! {
        h3 { "Scheduled backups" }
        p #backups {
            @match policies.map(|policies| &policies.backup) {
                Some(Some(schedule)) => { strong { (interval_label(schedule)) "." } " Each node keeps the last " (schedule.keep) "." }
                Some(None) => strong { "Off." }
                None => "The schedule cannot be read at present."
            }
            @if let Some(at) = host.latest_backup() { span.line { (host.node()) " wrote its latest at " (time(at.0)) "." } }
            span.line.quiet { "A node with a schedule in its " code { "agent.toml" } " follows that instead." }
        }
        @if allows(frame, Access::Admin) { p.buttons { a.button href="/edit/backups" { "Schedule backups" } } }
    }
}

pub fn script() -> Html {
    html! { script src="/tools.js" defer {} }
}
