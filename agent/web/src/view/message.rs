//! Adapts a message that was written for a terminal to the browser.

use super::failover::OWNER_HISTORY;
use super::{rebalance, schedule};
use crate::form::encoded;
use crate::manual::url_of;
use ha_core::base::text::printable;
use maud::{Html, html};

/// How a `Timestamp` is displayed, with `0` for any digit.
const TIMESTAMP: &[u8] = b"0000-00-00T00:00:00.000Z";

/// Renders a message. Text between backticks becomes code, or a link if a page replaces that
/// command. A cited page of the manual becomes a link too. The script converts the times to the
/// browser's time zone.
pub fn prose(message: &str) -> Html {
    let message = printable(message);
    let parts: Vec<&str> = message.split('`').collect();
    html! {
        @for (n, part) in parts.iter().enumerate() {
            @if n % 2 == 0 {
                @let is_before_link = n + 2 < parts.len() && page_for(parts[n + 1]).is_some();
                @match part.strip_suffix("run ").filter(|_| is_before_link) {
                    Some(start) => { (with_citations(start)) "use " }
                    None => { (with_citations(part)) }
                }
            } @else if n + 1 == parts.len() {
                "`" (part)
            } @else if let Some((url, text)) = page_for(part) {
                a href=(url) { (text) }
            } @else {
                code { (part) }
            }
        }
    }
}

/// Renders a message in plain words. Its `original` is folded away, if it differs.
pub fn with_original(plain: &str, label: &str, original: &str) -> Html {
    html! {
        (prose(plain))
        @if plain != original { details.quiet { summary { (label) } (prose(original)) } }
    }
}

/// The URL and the name of what replaces a command. Every role may open these pages, except
/// Users, which only the messages for admins name.
fn page_for(command: &str) -> Option<(String, &'static str)> {
    let words = Vec::from_iter(command.strip_prefix("ha-cli ")?.split(' '));
    let (url, text) = match words[..] {
        ["status"] => ("/", "the cluster status"),
        ["failovers"] => (OWNER_HISTORY, "the failovers"),
        ["events"] => ("/events", "the event log"),
        ["events", "--grep", word] => {
            return Some((format!("/events?grep={}", encoded(word)), "the event log"));
        }
        ["config", "history" | "show"] => ("/configuration", "the Configuration page"),
        ["config", "edit"] => ("/configuration", "the editor on the Configuration page"),
        ["history", "--cut"] => ("/clients?cut=1", "the page of cut jobs"),
        ["hooks", "status"] => ("/#hooks", "the table of managed files"),
        ["maintenance", target, "--cancel"] => {
            return Some((schedule::url(target), "its button on the page of windows"));
        }
        ["move-leader", ..] => ("/#machines", "Move VIP here on the node's page"),
        ["ready", ..] | ["return", _] => ("/#machines", "the Return button"),
        ["rebalance", backend] => return Some((rebalance::url(backend), "the Rebalance page")),
        ["token", "create", "--replace", _] => {
            ("/#machines", "the node's Rejoin or Replace button")
        }
        ["user", "list"] | ["user", "passwd", _] | ["user", "add", .., "--web"] => {
            ("/users", "the Users page")
        }
        ["ui", "status"] => ("/settings", "the Settings page"),
        ["notify", "test", _] => ("/alerts", "the test on the Alerts page"),
        ["member", "remove", ..] => ("/#machines", "the node's Remove button"),
        ["ui", "enable", "--new-ca"] => ("/settings#certificate", "Create a new CA in Settings"),
        ["ui", "enable", "--certificate", ..] => {
            ("/settings#certificate", "Upload a certificate in Settings")
        }
        _ => return None,
    };
    Some((url.to_owned(), text))
}

fn with_citations(text: &str) -> Html {
    html! {
        @for word in text.split_inclusive([' ', '(']) {
            @let citation = word.trim_end_matches([' ', '.', ',', ';', ':', ')']);
            @if let Some(url) = url_of(citation) {
                a href=(url) { "the manual" } (word[citation.len()..])
            } @else {
                (with_times(word))
            }
        }
    }
}

fn with_times(mut text: &str) -> Html {
    let fits =
        |(byte, wanted): (&u8, &u8)| byte == wanted || (*wanted == b'0' && byte.is_ascii_digit());
    let is_time = |bytes: &[u8]| bytes.iter().zip(TIMESTAMP).all(fits);
    let mut pieces = Vec::new();
    while let Some(at) = text.as_bytes().windows(TIMESTAMP.len()).position(is_time) {
        let (before, rest) = text.split_at(at);
        pieces.push((before, &rest[..TIMESTAMP.len() - ".000Z".len()]));
        text = &rest[TIMESTAMP.len()..];
    }
    html! {
        @for (before, utc) in pieces {
            (before) time data-local datetime={ (utc) "Z" } { (utc.replace('T', " ")) " UTC" }
        }
        (text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ha_core::state::command::Rejection;

    #[test]
    fn times_become_local_and_commands_become_links() {
        let html = prose("<é> at 2026-12-29T01:14:08.046Z: see `ha-cli failovers`").into_string();
        assert_eq!(
            html,
            r#"&lt;é&gt; at <time data-local datetime="2026-12-29T01:14:08Z">2026-12-29 01:14:08 UTC</time>: see <a href="/events?grep=VIP+owner">the failovers</a>"#
        );
    }

    #[test]
    fn a_cited_page_becomes_a_link() {
        assert_eq!(
            prose("é (see docs/reference/states.md#nodes). Next").into_string(),
            r#"é (see <a href="/help/reference/states#nodes">the manual</a>). Next"#
        );
        let outside = "docs/../SECURITY.md";
        assert_eq!(prose(outside).into_string(), outside);
    }

    #[test]
    fn the_refusals_of_a_form_name_no_command() {
        let name = || "x-1".to_owned();
        for rejection in [
            Rejection::UserUnknown(name()),
            Rejection::UserMoved(name()),
            Rejection::NodeUnknown(name()),
            Rejection::PlanUnderWay(name()),
            Rejection::NothingPlanned(name()),
            Rejection::WebUiMoved,
        ] {
            let html = prose(&rejection.to_string()).into_string();
            assert!(html.contains("<a ") && !html.contains("ha-cli"), "{html}");
        }
    }

    #[test]
    fn only_a_command_without_a_page_is_to_be_run() {
        assert_eq!(
            prose("run `ha-cli notify test a`, or run `ha-cli recover`").into_string(),
            r#"use <a href="/alerts">the test on the Alerts page</a>, or run <code>ha-cli recover</code>"#
        );
    }
}
