//! Removes secrets from error text that quotes a server, which may repeat what it was sent.

use std::collections::HashSet;

const MARKER: &str = "[redacted]";
/// The shortest part of a secret that is redacted. A shorter secret must match as a whole.
const RUN: usize = 6;

/// Replaces each of `secrets` in `text`, even if the server has truncated it.
///
/// Add the server's name to the text afterwards, because a gap in a well-known name would reveal
/// what the secret contains.
pub(crate) fn redact(text: &str, secrets: &[impl AsRef<str>]) -> String {
    let mut hidden = vec![false; text.len()];
    for secret in secrets {
        let secret = secret.as_ref().as_bytes();
        let length = secret.len().clamp(1, RUN);
        let runs: HashSet<&[u8]> = secret.windows(length).collect();
        for (at, run) in text.as_bytes().windows(length).enumerate() {
            if runs.contains(run) {
                hidden[at..at + length].fill(true);
            }
        }
    }
    let mut result = String::new();
    for (at, c) in text.char_indices() {
        if !hidden[at..at + c.len_utf8()].contains(&true) {
            result.push(c);
        } else if !result.ends_with(MARKER) {
            result.push_str(MARKER);
        }
    }
    result
}
