//! The body for a Slack incoming webhook.

use super::{defuse, fit};
use crate::message::Message;
use serde_json::json;

/// Slack recommends at most 4000 characters for `text`.
const TEXT_MAX: usize = 4000;

pub(super) fn body(message: &Message) -> String {
    let title = message.subject();
    let text = fit(message, TEXT_MAX, |lines| {
        // Slack reads `<...>` as a mention or link, and decodes only these three entities.
        defuse(&format!("{title}\n{}", lines.join("\n")))
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;")
    });
    json!({ "text": text, "mrkdwn": false, "unfurl_links": false, "unfurl_media": false })
        .to_string()
}
