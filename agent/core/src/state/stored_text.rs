//! Texts that are stored in the replicated state, and their wording for display.
//!
//! Every string that [`apply`](super::ClusterState::apply) stores is part of the record format:
//! notes, reasons and the fields of cached rejections. Changing one would make nodes of different
//! versions diverge. To improve such a text, list it here and change only its displayed form.

use std::borrow::Cow;
use std::fmt::Display;

/// A stored template and its displayed form. Both have the same `{}` values in the same order.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StoredText {
    /// Part of the record format. It must never change.
    pub(crate) stored: &'static str,
    shown: &'static str,
}

macro_rules! stored_texts {
    ($($name:ident: $stored:literal => $shown:literal,)*) => {
        $(pub(crate) const $name: StoredText = StoredText { stored: $stored, shown: $shown };)*
        const ALL: &[StoredText] = &[$($name),*];
    };
}

stored_texts! {
    DNS_CHANGED: "{} is {} from now on ({} before)" => "{} now resolves to {} (previously {})",
    HISTORY_ERASED: "{} is erased from the journals of clients"
        => "{} erased from the connection history",
    LABEL_SERVER_ADDED: "{} is there: its node has the label"
        => "server {} added: its node has the label",
    LABEL_SERVER_REMOVED: "{} is gone: no node has the label for it"
        => "server {} removed: no node has its label",
    HOOK_STARTED: "{}: {} writes {} anew" => "{}: {} is updating {}",
    HOOK_RESUMED: "{}: goes on" => "{}: rollout resumed",
    STALLED: "{} stalled for {} s (number {} since its agent started): its machine ran nothing"
        => "{} stalled for {} s (number {} since its agent started): its machine was paused or overloaded",
    CHECK_RECOVERED: "well again" => "recovered",
    RUN_SUCCEEDED: "{} on {} is done: {}" => "{} on {} succeeded: {}",
    RUN_NOT_STARTED: "{} on {} was not begun: {}" => "{} on {} did not start: {}",
    RUN_FAILED: "{} on {} failed: {}" => "{} on {} failed: {}",
    RUN_FAILED_RETRYING: "{} on {} failed, and is run again: {}"
        => "{} on {} failed and will be retried: {}",
    RUN_LOST: "{} on {} was perhaps done: {}" => "{} on {} has an unknown outcome: {}",
    RUN_LOST_RETRYING: "{} on {} was perhaps done, and is run again: {}"
        => "{} on {} has an unknown outcome and will be retried: {}",
    RUN_UNNECESSARY: "{} is back before {} was run" => "{} recovered before {} ran",
    RUN_NOT_OFFERED: "{} does not offer it, or is not heard: nothing was run"
        => "{} does not offer the action or is unreachable: nothing was run",
    RUN_RETRIED: "{} is to be run again" => "retry of {} requested",
    RUN_REQUESTED: "{} is to be run on {}" => "manual run of {} requested on {}",
    RUN_CANCELLED: "somebody said that it is not to be run" => "cancelled by a user",
    RUN_SKIPPED: "{} is not run for {} of {}: {} incidents are not over"
        => "{} was not run for {} of {}: {} incidents are already open",
    INCIDENT_DROPPED: "nothing more is run for it" => "no further action will run",
    CAUSE_MANUAL: "an operator wants it" => "requested by a user",
    CAUSE_SERVER_DOWN: "server {} is down since {}" => "server {} has been down since {}",
    PLAN_SUPERSEDED: "an operator has ordered something else since" => "a user changed its state",
    PLAN_TARGET_REMOVED: "it is not there any more" => "the target no longer exists",
    PLAN_MISSED: "its time had passed unseen" => "the window passed before it could start",
    PLAN_BLOCKED: "it could not begin in its time" => "it was blocked for the whole window",
    PLAN_COMPLETED: "its time is over" => "the window is over",
    BLOCKED_BY_LAST_SERVER: "backend {} would have no usable server left: make another one ready first, or say --force"
        => "backend {} would have no usable server left: make another server ready",
    BLOCKED_BY_NODE: "{} is out already (by {}): one node at a time, `ha-cli ready {}` brings it back first (drain and maintenance take --force)"
        => "{} is already out of service (by {}), and only one node may be out at a time: run `ha-cli ready {}`",
    BLOCKED_BY_LOCK: "{} holds the maintenance lock ({}), for {} s more at most: wait for its end (drain and maintenance take --force)"
        => "{} holds the maintenance lock ({}) for up to {} s more",
    CERTIFICATE_NO_TLS: "nothing speaks TLS at port {} ({}): say where, certificate = { port = ... }"
        => "the TLS handshake on port {} failed ({}): set the TLS port with `certificate = { port = ... }`",
    TABLE_ERASURES: "erasures that a node has not carried out yet" => "pending erasures",
    TABLE_INCIDENTS: "incidents that are not over" => "open incidents",
    TABLE_PLANS: "plans for maintenance" => "maintenance plans",
    TABLE_TOKENS: "join tokens that were not used" => "unused join tokens",
    TABLE_USERS: "operators" => "users",
}

/// The kinds of note that contain stored texts.
const NOTE_KINDS: &[&str] = &[
    "action",
    "action-failed",
    "admin",
    "certificate",
    "dns",
    "stall",
    "hook",
    "journal",
    "label",
    "mesh",
    "same",
];

impl StoredText {
    /// Builds the text to store.
    pub(crate) fn fill(self, values: &[&dyn Display]) -> String {
        fill(self.stored, values)
    }

    /// Extracts the values if `text` was built from this template. Only a value at the very end
    /// or in parentheses may contain `": "`, so that a template cannot swallow a prefix.
    fn parse(self, text: &str) -> Option<Vec<&str>> {
        let mut literals = self.stored.split("{}");
        let mut rest = text.strip_prefix(literals.next()?)?;
        let mut values = Vec::new();
        for literal in literals {
            let (value, after) = match literal {
                "" => (rest, ""),
                _ => rest
                    .split_once(literal)
                    .filter(|(v, _)| literal.starts_with(')') || !v.contains(": "))?,
            };
            values.push(value);
            rest = after;
        }
        rest.is_empty().then_some(values)
    }
}

fn fill(template: &str, values: &[impl Display]) -> String {
    debug_assert_eq!(template.matches("{}").count(), values.len(), "{template}");
    let values = values
        .iter()
        .map(ToString::to_string)
        .chain([String::new()]);
    let parts = template.split("{}").zip(values);
    parts
        .map(|(literal, value)| literal.to_owned() + &value)
        .collect()
}

/// The displayed form of a stored text, which may follow prefixes that end in `": "`. Any other
/// text is returned unchanged.
pub fn reword(text: &str) -> Cow<'_, str> {
    let after_prefixes = text.match_indices(": ").map(|(at, _)| at + 2);
    for at in std::iter::once(0).chain(after_prefixes) {
        let (prefix, rest) = text.split_at(at);
        if let Some((known, values)) = ALL.iter().find_map(|t| Some((t, t.parse(rest)?))) {
            return Cow::Owned(prefix.to_owned() + &fill(known.shown, &values));
        }
    }
    Cow::Borrowed(text)
}

/// The displayed form of a note's text.
pub(super) fn reword_note<'a>(kind: &str, text: &'a str) -> Cow<'a, str> {
    if NOTE_KINDS.contains(&kind) {
        reword(text)
    } else {
        Cow::Borrowed(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_stored_text_is_reworded_with_its_values() {
        for text in ALL {
            let values = &["a", "b", "c", "d"][..text.stored.matches("{}").count()];
            let (stored, shown) = (fill(text.stored, values), fill(text.shown, values));
            assert_eq!(reword(&stored), shown);
            let prefixed = format!("incident 3, fence: {stored}");
            assert_eq!(reword(&prefixed), format!("incident 3, fence: {shown}"));
        }
    }

    #[test]
    fn action_output_and_other_notes_are_not_reworded() {
        let failed = "incident 1: fence on node-1 failed: exit 1: its time is over";
        assert_eq!(reword_note("action-failed", failed), failed);
        assert_eq!(reword_note("claim", "well again"), "well again");
    }
}
