//! Converts the old names of keys, so that all other code reads only the current ones.

use crate::problems::Checker;
use std::borrow::Cow;
use std::ops::Range;
use toml_parser::parser::{Event, EventKind, RecursionGuard, parse_document};
use toml_parser::{ParseError, Source};

/// Each row has the current path of a table, and the old and the current name of one of its keys.
/// No path is valid in both `agent.toml` and `cluster.toml`, so one list serves both.
pub const OLD_KEYS: [(&[&str], &str, &str); 11] = [
    (&[], "on_claim", "on_conflict"),
    (&["action"], "by_hand", "manual"),
    (&[], "when", "trigger"),
    (&[], "same", "consistency_check"),
    (&["cluster"], "promise", "failover_timeout"),
    (&["cluster"], "bindings_max", "sticky_sessions_max"),
    (&["cluster"], "journal", "history"),
    (&["cluster", "history"], "keep", "retention"),
    (&["notify"], "at_most", "rate_limit"),
    (&["backend", "persistence"], "group", "table"),
    (&["group"], "policy", "balance"),
];

/// The parser recurses into nested values. No valid file is nearly as deep.
const DEPTH_MAX: u32 = 80;

/// Returns a valid `agent.toml` or `cluster.toml` with the current names of its keys. All other
/// bytes stay, so each line keeps its number.
pub fn with_current_keys(text: &str) -> String {
    convert(&mut Checker::new("", text))
}

/// Like [`with_current_keys`], and records a problem if a table has both names of a key.
pub(crate) fn convert(checker: &mut Checker<'_>) -> String {
    let text = checker.text();
    let mut converted = String::new();
    let mut copied = 0;
    for (span, name) in find(checker) {
        converted.extend([&text[copied..span.start], name]);
        copied = span.end;
    }
    converted + &text[copied..]
}

/// Returns the position and the current name of each old key. This reads the parser's events,
/// because a parsed document has only the first position of a key that several lines repeat.
fn find(checker: &mut Checker<'_>) -> Vec<(Range<usize>, &'static str)> {
    let source = Source::new(checker.text());
    let mut found = Vec::new();
    let mut path: Vec<Cow<'_, str>> = Vec::new();
    // The lengths that `path` has in the last header and in each open inline table.
    let mut tables = Vec::new();
    let mut follows_dot = false;
    // For each row, whether the latest table of its kind has used the old name or the current one.
    let mut used_old = [None; OLD_KEYS.len()];
    let mut on_event = |event: Event| match event.kind() {
        EventKind::StdTableOpen | EventKind::ArrayTableOpen => tables.clear(),
        EventKind::StdTableClose => tables.push(path.len()),
        EventKind::ArrayTableClose | EventKind::InlineTableOpen => {
            tables.push(path.len());
            for ((table, ..), used_old) in OLD_KEYS.iter().zip(&mut used_old) {
                used_old.take_if(|_| table.get(..path.len()).is_some_and(|start| path == start));
            }
        }
        EventKind::InlineTableClose => path.truncate(tables.pop().unwrap_or(0)),
        EventKind::KeySep => follows_dot = true,
        EventKind::SimpleKey => {
            if !std::mem::take(&mut follows_dot) {
                path.truncate(tables.last().copied().unwrap_or(0));
            }
            let mut key = decode_key(source, event).unwrap_or_default();
            let row = OLD_KEYS
                .iter()
                .position(|(table, old, new)| path == *table && (key == *old || key == *new));
            if let Some(row) = row {
                let (_, old, new) = OLD_KEYS[row];
                let is_old = key == old;
                let span = event.span().start()..event.span().end();
                if *used_old[row].get_or_insert(is_old) != is_old {
                    let remedy = format!("use only `{new}`: `{old}` is its older name");
                    checker.problem(
                        span.start,
                        &key,
                        format!("both `{new}` and `{old}`"),
                        remedy,
                    );
                }
                found.extend(is_old.then_some((span, new)));
                key = new.into();
            }
            path.push(key);
        }
        _ => {}
    };
    let mut receiver = RecursionGuard::new(&mut on_event, DEPTH_MAX);
    // Syntax errors are reported when the converted text is parsed.
    parse_document(&source.lex().into_vec(), &mut receiver, &mut ());
    found
}

/// Returns `None` for a malformed key, which a conversion must not repair.
fn decode_key(source: Source<'_>, event: Event) -> Option<Cow<'_, str>> {
    let mut key = Cow::Borrowed("");
    let mut error: Option<ParseError> = None;
    source.get(event)?.decode_key(&mut key, &mut error);
    error.is_none().then_some(key)
}
