//! The confirmation page for a change.

use super::{Frame, page};
use maud::{Html, html};

/// A requested change and its effects.
#[derive(Clone, Debug, Default)]
pub struct Confirmation {
    /// The action's name in forms.
    pub word: &'static str,
    pub target: String,
    pub title: String,
    pub button: &'static str,
    /// The effects, one per line.
    pub effects: Vec<String>,
    /// The jobs that would be cut, and the services that may stop, one per line.
    pub outages: Vec<String>,
    /// The action ends sessions at once, or overrides the health checks.
    pub is_disruptive: bool,
    /// The action can also be scheduled as a maintenance window.
    pub can_schedule: bool,
    /// Additional form fields.
    pub fields: Html,
    /// The form's id, which is part of its idempotency key.
    pub id: String,
    /// The target's last change. After another one, the form is refused.
    pub order: u64,
    /// Why the action would be refused, or the previous attempt was.
    pub refused: String,
    /// The name of the check box with which the user can overrule that refusal.
    pub overrule: Option<&'static str>,
}

pub fn confirm(frame: Frame<'_>, q: &Confirmation) -> Html {
    let is_dangerous = q.is_disruptive || !q.outages.is_empty() || q.overrule.is_some();
    page(
        frame,
        html! {
            form.ask method="post" action="/change" {
                h1 { (q.title) }
                @if !q.refused.is_empty() { p.note.bad role="alert" { (super::prose(&q.refused)) } }
                @for line in &q.outages { p.note.bad { (line) } }
                ul { @for line in &q.effects { li { (line) } } }
                input type="hidden" name="token" value=(frame.token);
                input type="hidden" name="do" value=(q.word);
                input type="hidden" name="target" value=(q.target);
                input type="hidden" name="id" value=(q.id);
                input type="hidden" name="order" value=(q.order);
                (q.fields)
                @if let Some(name) = q.overrule {
                    label.check { input type="checkbox" name=(name) value="1" required; " Proceed anyway" }
                }
                p.buttons {
                    button.go.danger[is_dangerous] { (q.button) }
                    @if q.can_schedule { a.button href=(super::schedule::url(&q.target)) { "Schedule a window" } }
                    a.button href="/" { "Cancel" }
                }
            }
        },
    )
}
