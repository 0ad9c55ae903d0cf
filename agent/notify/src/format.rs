//! The request bodies of each webhook format.

mod json;
mod pagerduty;
mod slack;
mod teams;

use crate::message::{LISTED_MAX, Message};
use ha_core::model::WebhookFormat;

/// The number of characters of an event that a chat message shows.
const EVENT_MAX: usize = 1000;
/// Invisible, but ends a piece of markup.
const ZERO_WIDTH_SPACE: char = '\u{200b}';

/// Returns the bodies to post, in order. Only PagerDuty has several, and uses the `secret`.
pub(crate) fn bodies(message: &Message, format: WebhookFormat, secret: &str) -> Vec<String> {
    match format {
        WebhookFormat::Json => vec![json::body(message)],
        WebhookFormat::Teams => vec![teams::body(message)],
        WebhookFormat::Slack => vec![slack::body(message)],
        WebhookFormat::PagerDuty => pagerduty::bodies(message, secret),
    }
}

/// Renders the text lines of as many events as fit into `bytes`. The newest events are kept.
fn fit(message: &Message, bytes: usize, render: impl Fn(&[String]) -> String) -> String {
    let with = |listed| render(&message.text_lines(listed, EVENT_MAX));
    let counts: Vec<usize> = (1..=message.lines.len().min(LISTED_MAX)).collect();
    with(counts.partition_point(|listed| with(*listed).len() <= bytes))
}

/// Breaks up the markup that has no escape sequence common to all chat services: mentions such as
/// `@channel`, Markdown links, and the `{{DATE()}}` functions of Adaptive Cards.
fn defuse(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    let mut previous = ' ';
    for c in text.chars() {
        if matches!((previous, c), (']', '(') | ('{', '{')) {
            safe.push(ZERO_WIDTH_SPACE);
        }
        safe.push(c);
        // An email address is no mention, and must survive copying.
        if c == '@' && !previous.is_ascii_alphanumeric() {
            safe.push(ZERO_WIDTH_SPACE);
        }
        previous = c;
    }
    safe
}
