//! Converts `tcp-check` sequences.

use super::syntax::{COMMENT, REMEDY, expectation, text_pattern, warn_about_secrets};
use super::{Action, CheckPart, PARTS_MAX};
use crate::findings::{Ledger, LineId};
use crate::haproxy::words::{Parsed, SEE_MANUAL, Words, invalid, unsupported};
use crate::pattern;
use crate::value::{Table, TableExt as _};
use ha_core::base::hex;

/// Maximum bytes sent in one step.
const SEND_MAX: usize = 4096;
/// HAProxy searches a whole buffer for the pattern. This is its default `tune.bufsize`.
const BUFFER: u32 = 16_384;

/// Parses a `send` or `expect` rule.
pub(super) fn read_rule(words: &mut Words<'_>) -> Parsed<Action> {
    let bytes = match words.value("tcp-check")? {
        "expect" => return expected(words).map(Action::Expect),
        "send-binary" => words.converted("send-binary", hex::read)?,
        word @ ("send" | "send-lf") => {
            let text = words.value(word)?;
            if word == "send-lf" && text.contains('%') {
                return unsupported("checks cannot send variable data", REMEDY);
            }
            warn_about_secrets(text, words);
            text.as_bytes().to_vec()
        }
        _ => return unsupported("unsupported `tcp-check` rule", REMEDY),
    };
    words.skip_option(COMMENT, &[])?;
    Ok(Action::Send(bytes))
}

fn expected(words: &mut Words<'_>) -> Parsed<String> {
    match expectation(words)? {
        (true, ..) => unsupported("negated matches are not supported", REMEDY),
        (_, "binary", digits) => {
            let Some(bytes) = hex::read(digits) else {
                return invalid("the pattern is not hexadecimal", SEE_MANUAL);
            };
            Ok(pattern::from_binary(&bytes))
        }
        (_, kind, text) => text_pattern(kind, text),
    }
}

/// Returns one probe per connection, or `None` if the sequence is refused.
pub(super) fn parts(rules: &[(LineId, &Action)], ledger: &mut Ledger) -> Option<Vec<CheckPart>> {
    let rules: Vec<_> = rules
        .iter()
        .filter(|(_, a)| !matches!(a, Action::Comment))
        .copied()
        .collect();
    let mut parts = Vec::new();
    for connection in rules.chunk_by(|_, (_, next)| !matches!(next, Action::Connect(_))) {
        let found = match part(connection) {
            Ok(_) if parts.len() == PARTS_MAX => {
                Err((connection[0].0, "the check has too many connections"))
            }
            found => found,
        };
        match found {
            Ok(part) => parts.push(part),
            Err((at, message)) => {
                ledger.refuse(at, message, REMEDY);
                return None;
            }
        }
    }
    Some(parts).filter(|parts| !parts.is_empty())
}

fn part(rules: &[(LineId, &Action)]) -> Result<CheckPart, (LineId, &'static str)> {
    let mut part = CheckPart::plain();
    let (mut steps, mut sent) = (Vec::new(), Vec::new());
    for &(at, action) in rules {
        match action {
            Action::Connect(connect) => part.connect = connect.clone(),
            Action::Send(bytes) => sent.extend(bytes),
            Action::Expect(_) if sent.is_empty() && !steps.is_empty() => {
                return Err((
                    at,
                    "a response cannot be matched twice, because each `expect` reads new data",
                ));
            }
            Action::Expect(pattern) => {
                let mut step = step(&std::mem::take(&mut sent));
                step.set("expect", pattern.as_str());
                step.set("within", BUFFER);
                steps.push(step);
            }
            Action::Comment | Action::Request(_) | Action::Status(_) => {}
        }
        if sent.len() > SEND_MAX || steps.len() + usize::from(!sent.is_empty()) > PARTS_MAX {
            return Err((at, "the check sends too much data, or has too many steps"));
        }
    }
    if !sent.is_empty() {
        steps.push(step(&sent));
    }
    if !steps.is_empty() {
        (part.kind, part.keys) = ("exchange", exchange(steps));
    }
    Ok(part)
}

/// The keys of an exchange. A single step is written without a list.
pub(super) fn exchange(mut steps: Vec<Table>) -> Table {
    if steps.len() == 1 {
        return steps.remove(0);
    }
    Table::of("steps", steps)
}

/// A step that sends the bytes, as text if possible and otherwise in hexadecimal.
pub(super) fn step(sent: &[u8]) -> Table {
    if sent.is_empty() {
        return Table::default();
    }
    match std::str::from_utf8(sent) {
        Ok(text) if !text.contains('\0') => Table::of("send", text),
        _ => Table::of("send_hex", hex::encode(sent)),
    }
}
