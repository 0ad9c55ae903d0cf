//! Validates and escapes user-supplied text, so that it is safe in tables, logs and terminals.

mod walk;

pub use walk::{InvalidText, validate_strings};

use std::borrow::Cow;
use std::fmt::{Display, Write as _};

/// The maximum size in bytes of a one-line text, such as a reason or a name.
pub const TEXT_MAX: usize = 1024;

/// Returns whether a character can alter the display: C0, DEL and C1 controls move the cursor or
/// clear the screen, line separators forge lines, and direction marks reorder text.
pub const fn is_control(c: char) -> bool {
    matches!(
        c,
        '\0'..='\x1f' | '\x7f'..='\u{9f}' | '\u{61c}' | '\u{200e}' | '\u{200f}'
        | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{feff}'
    )
}

/// Returns why a text is not acceptable, as a clause that follows "which".
///
/// `ClusterState::apply` stores this wording when it rejects a command, so it must stay byte for
/// byte.
pub fn validation_error(text: &str) -> Option<String> {
    if text.len() > TEXT_MAX {
        return Some(format!("has {} bytes: at most {TEXT_MAX}", text.len()));
    }
    let found = text.chars().find(|c| is_control(*c))?;
    Some(format!(
        "has the control character U+{:04X}: write plain text in one line",
        u32::from(found)
    ))
}

/// Escapes control characters, as in `\u{1b}`.
pub fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_control) {
        return Cow::Borrowed(text);
    }
    escaped(text, is_control)
}

/// Like [`printable`], but keeps line feeds.
pub fn printable_lines(text: &str) -> Cow<'_, str> {
    let wrong = |c: char| is_control(c) && c != '\n';
    if !text.contains(wrong) {
        return Cow::Borrowed(text);
    }
    escaped(text, wrong)
}

/// Returns the first `max` characters.
pub fn first_chars(text: &str, max: usize) -> &str {
    text.char_indices()
        .nth(max)
        .map_or(text, |(end, _)| &text[..end])
}

/// Keeps the first `max` characters.
pub fn truncate_chars(text: &mut String, max: usize) {
    text.truncate(first_chars(text, max).len());
}

/// Limits a text for people to `max` characters. A longer one ends with a whole word and ` ...`.
pub fn truncate_words(text: &mut String, max: usize) {
    const MARK: &str = " ...";
    if first_chars(text, max).len() == text.len() {
        return;
    }
    let room = first_chars(text, max.saturating_sub(MARK.len()));
    text.truncate(room.rfind(' ').unwrap_or(room.len()));
    text.push_str(MARK);
}

/// Replaces whatever follows the first `max` characters with `...`.
pub fn abbreviated(text: &str, max: usize) -> String {
    match first_chars(text, max) {
        kept if kept.len() < text.len() => format!("{kept}..."),
        whole => whole.to_owned(),
    }
}

/// Joins the first `max` items with commas, and counts the others: `a, b and 3 more`.
pub fn listed(items: impl IntoIterator<Item = impl Display>, max: usize) -> String {
    let mut items = items.into_iter();
    let shown = Vec::from_iter(items.by_ref().take(max).map(|item| item.to_string())).join(", ");
    match items.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

fn escaped(text: &str, wrong: impl Fn(char) -> bool) -> Cow<'_, str> {
    let mut out = String::with_capacity(text.len() + 16);
    for c in text.chars() {
        if wrong(c) {
            let _ = write!(out, "\\u{{{:x}}}", u32::from(c));
        } else {
            out.push(c);
        }
    }
    Cow::Owned(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncation_counts_characters() {
        for (max, kept, shown) in [(0, "", "..."), (2, "ä日", "ä日..."), (3, "ä日x", "ä日x")]
        {
            let mut text = "ä日x".to_owned();
            assert_eq!(abbreviated(&text, max), shown);
            truncate_chars(&mut text, max);
            assert_eq!(text, kept);
        }
    }

    #[test]
    fn a_long_reason_ends_with_a_whole_word() {
        for (whole, kept) in [
            ("prüfung fails", "prüfung fails"),
            ("prüfung failed", "prüfung ..."),
            ("prüfungsfehler", "prüfungsf ..."),
        ] {
            let mut text = whole.to_owned();
            truncate_words(&mut text, 13);
            assert_eq!(text, kept);
        }
    }

    #[test]
    fn a_list_counts_the_items_that_it_omits() {
        let lists = [0, 1, 2, 5].map(|length| listed(1..=length, 2));
        assert_eq!(lists, ["", "1", "1, 2", "1, 2 and 3 more"]);
    }

    #[test]
    fn control_characters_are_rejected_and_escaped() {
        let rows = [
            ("a\x1b[2Jb", "a\\u{1b}[2Jb"),
            ("a\nb", "a\\u{a}b"),
            ("a\rb", "a\\u{d}b"),
            ("a\u{9b}b", "a\\u{9b}b"),
            ("a\x7fb", "a\\u{7f}b"),
            ("a\u{202e}b", "a\\u{202e}b"),
            ("a\u{2066}b", "a\\u{2066}b"),
            ("a\u{2028}b", "a\\u{2028}b"),
            ("a\u{200f}b", "a\\u{200f}b"),
        ];
        for (text, shown) in rows {
            assert!(validation_error(text).is_some(), "{text:?}");
            assert_eq!(printable(text), shown);
        }
        for text in [
            "",
            "updates",
            "Änderung für Zürich, 日本",
            "50 % - \"quoted\"",
        ] {
            assert_eq!(validation_error(text), None, "{text}");
            assert!(matches!(printable(text), Cow::Borrowed(_)), "{text}");
        }
        assert!(validation_error(&"x".repeat(TEXT_MAX + 1)).is_some());
        assert_eq!(printable_lines("a\nb\x1b"), "a\nb\\u{1b}");
    }
}
