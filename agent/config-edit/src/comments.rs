//! Puts back the comments of values that an edit has replaced or moved.
//!
//! The TOML editor attaches each comment to a key or a value, and drops both together. This module
//! compares the texts instead, so it covers every edit and every spelling of a table.

use crate::lines::diff_lines;
use std::collections::BTreeMap;
use toml_parser::Source;
use toml_parser::lexer::TokenKind::{self, Comma, Comment, Newline, Whitespace};

fn tokens(text: &str) -> impl Iterator<Item = (TokenKind, &str)> {
    let all = Source::new(text).lex();
    all.map(move |t| (t.kind(), &text[t.span().start()..t.span().end()]))
}

fn only_removes(old: &str, new: &str) -> bool {
    let mut rest = tokens(old);
    tokens(new)
        .filter(|(kind, _)| !matches!(kind, Comma | Comment | Newline | Whitespace))
        .all(|token| rest.any(|other| other == token))
}

#[derive(Default)]
struct Line<'a> {
    begins_in_string: bool,
    comment: Option<&'a str>,
}

fn scan(text: &str) -> Vec<Line<'_>> {
    let mut lines = vec![Line::default()];
    for (kind, token) in tokens(text) {
        if let (Comment, Some(line)) = (kind, lines.last_mut()) {
            line.comment = Some(token.trim_end());
        }
        lines.extend(token.matches('\n').map(|_| Line {
            begins_in_string: kind != Newline,
            comment: None,
        }));
    }
    lines
}

/// Gives each comment that `new` has lost a line at its former place. An edit that only removes
/// something is exempt, because those comments would seem to describe the next setting.
pub fn keep(old: &str, new: String) -> String {
    if only_removes(old, &new) {
        return new;
    }
    let (before, after) = (scan(old), scan(&new));
    let mut lost = BTreeMap::<&str, i32>::new();
    for (lines, step) in [(&before, 1), (&after, -1)] {
        for comment in lines.iter().filter_map(|line| line.comment) {
            *lost.entry(comment).or_default() += step;
        }
    }
    let (mut before, mut after) = (before.iter(), after.iter());
    let (mut text, mut pending) = (String::new(), String::new());
    for (sign, line) in diff_lines(Some(old), &new) {
        let former = if sign == '+' { None } else { before.next() };
        if sign != '-' {
            if after.next().is_some_and(|next| !next.begins_in_string) {
                text.push_str(&std::mem::take(&mut pending));
            }
            text.extend([line, "\n"]);
        } else if let Some(comment) = former.and_then(|former| former.comment)
            && let Some(count) = lost.get_mut(comment)
            && *count > 0
        {
            *count -= 1;
            let indent = line.len() - line.trim_start_matches([' ', '\t']).len();
            pending.extend([&line[..indent], comment, "\n"]);
        }
    }
    text.push_str(&pending);
    text
}

#[cfg(test)]
mod tests {
    use super::keep;

    #[test]
    fn a_comment_neither_comes_from_a_string_nor_enters_one() {
        assert_eq!(keep("a = '#1' # c\n", "b = 2\n".into()), "# c\nb = 2\n");
        assert_eq!(
            keep("a = '''\nx''' # c\n", "a = '''\ny'''\n".into()),
            "a = '''\ny'''\n# c\n"
        );
    }
}
