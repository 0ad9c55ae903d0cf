//! The text editor for `cluster.toml`.

use super::edit::{EditPage, diff, sentence};
use super::prose;
use crate::form::BODY_MAX;
use ha_proto::control::{ConfigProblem, ConfigVersion};
use maud::{Html, html};

pub const URL: &str = "/edit/text";
pub const TITLE: &str = "Edit cluster.toml";
/// The name of the field with the draft.
pub const TEXT: &str = "text";
pub const TOO_LARGE: &str =
    "The text is too large for the web UI. Shorten it, or apply it as a file with `ha-cli apply`.";

/// The limit of the encoded text, which leaves room in a request for the other fields.
const ENCODED_MAX: usize = BODY_MAX - 1024;

/// Why the editor is shown again.
#[derive(Clone, Copy)]
pub enum Feedback<'a> {
    None,
    Failure(&'a str),
    Problems(&'a [ConfigProblem]),
    /// The active version, and its difference from the version on which the draft began.
    Outdated(&'a ConfigVersion, Option<&'a [(char, String)]>),
}

/// Whether a browser can submit `text` in a form.
pub fn fits(text: &str) -> bool {
    let encoded_len = |byte: u8| match byte {
        _ if byte.is_ascii_alphanumeric() || b" *-._".contains(&byte) => 1,
        b'\r' => 0,
        b'\n' => "%0D%0A".len(),
        _ => "%XX".len(),
    };
    text.bytes().map(encoded_len).sum::<usize>() <= ENCODED_MAX
}

pub fn editor(page: &EditPage<'_>, feedback: Feedback<'_>) -> Html {
    let text = page.state.exact(TEXT);
    let body = html! {
        @match feedback {
            Feedback::None => {}
            Feedback::Failure(why) => { p.note.bad.refusal role="alert" { (prose(&sentence(why))) } }
            Feedback::Problems(all) => { @for one in all { (problem(one, text)) } }
            Feedback::Outdated(now, lines) => {
                p.note.bad role="alert" {
                    "The configuration changed while you were editing: " (now.by) " applied "
                    a href={ "/configuration/" (now.version) } target="_blank" { "version " (now.version) }
                    ". Your text is kept. Make the same change in it, or applying your text will undo the change."
                }
                @if let Some(lines) = lines { (diff(lines)) }
            }
        }
        p.quiet {
            "Nothing changes until you have reviewed and applied the text. "
            a href="/help/reference/cluster-toml" target="_blank" { "All keys" }
        }
        noscript { p.note { "Without JavaScript, your text is lost if your session has ended or the text is too large. Keep a copy." } }
        div.editor.mono {
            div #line-numbers aria-hidden="true" {}
            // Browsers save a field with autocompletion to disk, and some check its spelling online.
            textarea #field-text name=(TEXT) aria-label="cluster.toml" wrap="off"
                autocomplete="off" autocapitalize="off" autocorrect="off" spellcheck="false"
                data-max=(ENCODED_MAX) data-too-large=(TOO_LARGE) {
                // HTML drops the first line break of a text area.
                "\n" (text)
            }
        }
    };
    let buttons = html! { button.go name="step" value="review" { "Review the change" } };
    page.render(TITLE, &[TEXT], body, buttons)
}

fn problem(problem: &ConfigProblem, text: &str) -> Html {
    let index = (problem.line as usize).checked_sub(1);
    let line = index.and_then(|index| text.split('\n').nth(index));
    html! {
        p.note.bad.refusal role="alert" {
            @if line.is_some() { a href="#field-text" data-line=(problem.line) { "Line " (problem.line) } ": " }
            @if !problem.key.is_empty() { code { (problem.key) } ": " }
            (prose(&format!("found {}; {}.", problem.found, problem.remedy)))
            @if let Some(line) = line { span.line.mono { (format!("{:.200}", line.trim())) } }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_quotes_its_line_if_it_has_one() {
        let at = |line| {
            let found = ConfigProblem {
                line,
                ..ConfigProblem::default()
            };
            problem(&found, "first\r\n<second>\r\n").into_string()
        };
        assert!(at(2).contains("Line 2") && at(2).contains("&lt;second&gt;"));
        assert!(!at(0).contains("Line") && !at(9).contains("Line"));
    }
}
