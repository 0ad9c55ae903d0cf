//! The pages of a configuration change: its form, its review, and its success or failure.

use super::directory::{TEST_NAME, test_fields};
use super::fields::{FieldError, Fields, hidden};
use super::{Frame, page, prose};
use crate::form::{Form, encoded};
use crate::response::local_path;
use ha_config_edit::{ChannelKind, EditForm, Field, Input, Job, Setting};
use ha_core::state::trust::Access;
use ha_proto::control::ApplyReply;
use maud::{Html, html};

/// The query parameter with which a page confirms a new configuration version.
pub const APPLIED: &str = "applied";
/// The query parameter and the field that name the page on which a change began, if that is not
/// the page that the navigation marks.
pub const ORIGIN: &str = "origin";

pub struct EditPage<'a> {
    pub frame: Frame<'a>,
    pub action: String,
    /// Each page submits all of these values again.
    pub state: &'a Form,
}

/// What a change would do.
pub struct Review<'a> {
    pub title: &'a str,
    pub reply: &'a ApplyReply,
    /// What the user asked for. Only `reply` has the side effects. A rollback has no summary.
    pub summary: &'a [String],
    pub lines: &'a [(char, String)],
    /// The result of a test of the new settings.
    pub test: Option<Html>,
    /// Whether there is a form to go back to.
    pub has_form: bool,
}

/// Whether to offer a change that needs `role`.
pub fn allows(frame: Frame<'_>, role: Access) -> bool {
    !frame.token.is_empty() && frame.visitor.is_some_and(|v| v.access >= role)
}

impl EditPage<'_> {
    pub(super) fn render(&self, title: &str, visible: &[&str], body: Html, buttons: Html) -> Html {
        let is_shown = |name| ["token", "step"].contains(&name) || visible.contains(&name);
        // With the object in the URL, the browser's Back button can fetch the form again.
        let target = self.state.get("target");
        let main = html! {
            form.ask.edit method="post" action={ (self.action) @if !target.is_empty() { "?" (target) } } {
                h1 { (title) }
                (hidden("token", self.frame.token))
                @for (name, value) in self.state.iter().filter(|(name, _)| !is_shown(*name)) { (hidden(name, value)) }
                (body)
                p.buttons { (buttons) a.button href=(self.origin()) { "Cancel" } }
            }
        };
        page(
            Frame {
                title,
                ..self.frame
            },
            main,
        )
    }

    /// `has_secret` says that the node holds what the user entered in a secret field.
    pub fn form(
        &self,
        job: &Job,
        form: &EditForm,
        errors: &[FieldError],
        has_secret: impl Fn(&str) -> bool,
    ) -> Html {
        let errors = Vec::from_iter(
            errors
                .iter()
                .map(|e| FieldError::new(&e.field, sentence(&e.message))),
        );
        let fields = Fields {
            values: self.state,
            errors: &errors,
        };
        let has_test = matches!(job, Job::ChangeSetting(Setting::Directory(_)));
        let body = html! {
            (fields.form_errors())
            (introduction(job))
            @for note in &form.notes { p.note { (prose(&sentence(note))) } }
            @if let Job::ChangeServer { backend, .. } | Job::ChangeCheck { backend, .. } = job {
                @for name in &form.related {
                    a.related href={ (self.action) "?backend=" (encoded(backend)) "&name=" (encoded(name)) } { "Edit " (backend) "/" (name) }
                }
            }
            @for field in &form.fields {
                @let control = widget(fields, field, has_secret(field.name));
                @if let Some(kinds) = &field.kinds { div data-kinds=(kinds.join(" ")) { (control) } } @else { (control) }
            }
            @if has_test { (test_fields(fields)) }
        };
        let buttons = html! {
            button.go name="step" value="review" { @if has_test { "Test and review" } @else { "Review the change" } }
            @if matches!(job, Job::ChangeService(_) | Job::ChangeServer { .. } | Job::ChangeChannel(_)) {
                a.button.danger href={ (self.action) "?" (self.state.get("target")) "&remove=1" } { "Remove" }
            }
        };
        let visible = Vec::from_iter(form.fields.iter().map(|f| f.name).chain([TEST_NAME]));
        self.render(&form.title, &visible, body, buttons)
    }

    pub fn review(&self, review: &Review<'_>) -> Html {
        let reply = review.reply;
        let (stated, settings) = match review.summary {
            [] => (reply.changes.as_slice(), None),
            summary => (summary, Some(&reply.changes)),
        };
        let removes = stated.iter().any(|line| line.starts_with("- "));
        let body = html! {
            @if let Some(test) = &review.test { (test) }
            @for p in &reply.problems {
                p.note.bad role="alert" { (prose(&format!("`{}`: found {}; {}.", p.key, p.found, p.remedy))) }
            }
            @for warning in &reply.warnings { p.note.bad { (prose(&sentence(warning))) } }
            @if !reply.changes.is_empty() {
                p { "Nothing changes until you apply this:" }
                ul #changes { @for line in stated { li { (change(line)) } } }
                @for note in &reply.notes { p.note { (prose(&sentence(note))) } }
                @if let Some(settings) = settings {
                    // To remove one server of a label, an edit adds the others, which would confuse.
                    details #affected open[review.has_form] {
                        summary { "All affected settings" }
                        ul.quiet { @for line in settings { li { (change(line)) } } }
                    }
                }
                details {
                    summary { "Show the difference in cluster.toml" }
                    // A rollback can restore a multi-line string, in which `#` begins no comment.
                    @if settings.is_some() { (diff(&without_comments(review.lines))) } @else { (diff(review.lines)) }
                }
            } @else if reply.problems.is_empty() {
                p.note #changes { "This changes nothing." }
                // A note says why, if a rollback's versions differ only in the timing.
                @if !review.has_form { @for note in &reply.notes { p.note { (prose(&sentence(note))) } } }
            }
        };
        let buttons = html! {
            @if !reply.changes.is_empty() { button.go.danger[removes] name="step" value="apply" { "Apply" } }
            @if review.has_form { button name="step" value="back" { "Back" } }
        };
        self.render(review.title, &[], body, buttons)
    }

    /// The page to which Cancel and Apply return.
    fn origin(&self) -> &str {
        match self.state.get(ORIGIN) {
            "" => self.frame.here,
            named => local_path(named),
        }
    }

    /// The URL that confirms the change. A change applies only to the version that was reviewed,
    /// so it has created the next one.
    pub fn applied_url(&self) -> String {
        let reviewed: u64 = self.state.get("version").parse().unwrap_or_default();
        applied_url(self.origin(), reviewed.saturating_add(1))
    }

    pub fn retry(&self, why: &str) -> Html {
        let body = html! {
            p.note.bad role="alert" { (prose(&sentence(why))) }
            p { "Your input is kept. Another attempt cannot apply the change twice." }
        };
        let buttons =
            html! { button.go name="step" value=(self.state.get("step")) { "Try again" } };
        self.render("The request did not complete", &[], body, buttons)
    }
}

fn widget(fields: Fields<'_>, field: &Field, has_secret: bool) -> Html {
    let Field {
        name, label, help, ..
    } = field;
    match &field.input {
        Input::Choice(options) => {
            let options = Vec::from_iter(options.iter().map(|(value, text)| (&**value, &**text)));
            fields.select(name, label, help, &options)
        }
        Input::List(options) => fields.list(name, label, help, options),
        Input::Certificates => fields.file(name, label, help, fields.values.get(name)),
        Input::Flag => fields.checkbox(name, label, help),
        Input::Secret => {
            let help = if has_secret {
                "Leave this empty to use what you entered before."
            } else {
                help
            };
            fields.password(name, label, help, "new-password")
        }
        _ => fields.text(name, label, help),
    }
}

fn introduction(job: &Job) -> Html {
    match job {
        Job::AddService { profile } => html! {
            p.quiet {
                @if let Ok(profile) = ha_config_profiles::find(profile) { (profile.about()) ". " }
                a href="/edit/service" { "Choose another application" }
            }
        },
        Job::AddChannel(ChannelKind::Microsoft365) => html! {
            p.note.planned {
                "This form needs an application in Microsoft Entra. If your scanners send through Microsoft 365 without a login, use "
                a href="/edit/email" { "Add email" } " with their mail server instead."
            }
        },
        Job::AddServer { .. } => html! {
            p.note.planned {
                "This form adds an existing node, or a machine without ha-agent. For a new machine that should join the cluster, use "
                a href="/join" { "Add node" } ". If this service selects its servers by label, as it does after setup, that also adds the server."
            }
        },
        _ => html! {},
    }
}

/// The URL of the page `origin` with the banner for `version`.
pub fn applied_url(origin: &str, version: u64) -> String {
    let path = origin.split(['?', '#']).next().unwrap_or_default();
    format!("{path}?{APPLIED}={version}")
}

/// The banner that confirms a change.
pub(super) fn applied(version: u64) -> Html {
    html! {
        aside #applied aria-label="Confirmation" {
            p.note.good role="status" {
                strong { "The change was applied" } " as configuration version " (version) ". "
                a href="/configuration" { "View or roll back" }
            }
        }
    }
}

/// The comments of a template cite the vendor's documents, which does not help to judge a change.
fn without_comments(lines: &[(char, String)]) -> Vec<(char, &str)> {
    let settings = lines
        .iter()
        .filter(|(_, line)| !line.trim_start().starts_with('#'));
    settings
        .map(|(sign, line)| (*sign, before_comment(line)))
        .collect()
}

fn before_comment(line: &str) -> &str {
    let (mut quote, mut is_escaped) = (None, false);
    for (at, c) in line.char_indices() {
        match (quote, c) {
            _ if is_escaped => is_escaped = false,
            (Some('"'), '\\') => is_escaped = true,
            (None, '#') => return line[..at].trim_end(),
            (None, '"' | '\'') => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            _ => {}
        }
    }
    line
}

/// Renders a line of the agent's list of changes.
pub(super) fn change(line: &str) -> Html {
    let verbs = [("+ ", "Add "), ("- ", "Remove "), ("~ ", "Change ")];
    let found = verbs
        .iter()
        .find_map(|(sign, verb)| Some((*verb, line.strip_prefix(sign)?)));
    let (verb, rest) = found.unwrap_or(("", line));
    let nouns = [
        ("notify ", "alert channel "),
        ("frontend ", "service "),
        ("virtual_ip ", "virtual IP "),
    ];
    let found = nouns
        .iter()
        .find_map(|(table, noun)| Some((*noun, rest.strip_prefix(table)?)));
    let (noun, rest) = found.unwrap_or(("", rest));
    html! { strong { (verb) } (noun) (prose(rest)) }
}

/// Makes a sentence of a message for a terminal. A first word such as `node-1` stays as it is.
pub fn sentence(message: &str) -> String {
    let mut text = format!("{}.", message.trim_end_matches('.'));
    let first = message.split(' ').next().unwrap_or_default();
    if first.chars().all(|c| c.is_ascii_lowercase()) {
        text[..1].make_ascii_uppercase();
    }
    text
}

/// Renders lines that are marked with `+`, `-` or a space.
pub fn diff(lines: &[(char, impl AsRef<str>)]) -> Html {
    html! {
        pre.changed { @for (sign, line) in lines {
            @match sign {
                '+' => { ins { "+ " (line.as_ref()) "\n" } }
                '-' => { del { "- " (line.as_ref()) "\n" } }
                _ => { span { "  " (line.as_ref()) "\n" } }
            }
        } }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_review_omits_comments_but_no_part_of_a_value() {
        let setting = r##"a = ["\"#", '#\']"##;
        let lines =
            ["# [paper]".to_owned(), format!("{setting} # [paper]")].map(|line| ('+', line));
        assert_eq!(without_comments(&lines), [('+', setting)]);
    }
}
