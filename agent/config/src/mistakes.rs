//! Recognises the typing mistakes that the TOML parser describes badly, from the text of a line.

use regex::Regex;
use std::sync::LazyLock;

pub(crate) const BACKSLASH_REMEDY: &str = r"a backslash in double quotes starts an escape, such as \t for a tab: write a Windows path in single quotes, as in 'C:\ProgramData'";

/// Returns what was found and a remedy, for a line on which the parser stopped with `message`.
pub(crate) fn explain(line: &str, message: &str) -> Option<(String, String)> {
    let strings = regex(r#""(?:[^"\\]|\\.)*"|'[^']*'|#.*"#);
    let unquoted = strings.replace_all(line, "");
    let is_in_string = ["escape", "unicode", "basic string"].map(|part| message.contains(part));
    if is_in_string.contains(&true) && line.contains('\\') {
        let found = "a backslash in double quotes";
        return Some((found.to_owned(), BACKSLASH_REMEDY.to_owned()));
    }
    // An opening quote may be straight and only the closing one curly.
    if let Some(quote) = unquoted.chars().find(|c| "“”„‘’‚«»".contains(*c)) {
        let remedy = "replace curly quotes, which word processors insert, with straight ones (\")";
        return Some((format!("the curly quote {quote}"), remedy.to_owned()));
    }
    let is_odd_blank = |c: &char| !c.is_ascii() && (c.is_whitespace() || *c == '\u{200b}');
    if let Some(blank) = unquoted.chars().find(is_odd_blank) {
        let found = format!("the invisible character U+{:04X}", u32::from(blank));
        return Some((found, "replace it with an ordinary space".to_owned()));
    }
    let range =
        regex(r"(?:^|[=\[, \t])([0-9]{1,5})[ \t]*(?:-|–)[ \t]*([0-9]{1,5})[ \t]*(?:[,\]}]|$)");
    let ports = range.captures(&unquoted)?;
    let range = format!("{}-{}", &ports[1], &ports[2]);
    let remedy = format!("write a port range in quotes: \"{range}\"");
    Some((format!("{range} without quotes"), remedy))
}

/// Whether the text has a Windows path in double quotes in which a backslash is a valid escape, as
/// in `"C:\temp\new"`.
pub(crate) fn has_escaped_path(text: &str) -> bool {
    static PATH: LazyLock<Regex> = LazyLock::new(|| {
        let start = r#""(?:(?:[^"\\]|\\.)*?[ =])?(?:[A-Za-z]:|\\\\|\.|%[A-Za-z]+%)"#;
        let escape = r#"(?:[^"\\]|\\\\)*\\[befnrtuUx][A-Za-z0-9]"#;
        regex(&format!("{start}{escape}"))
    });
    text.contains('\\') && PATH.is_match(text)
}

fn regex(pattern: &str) -> Regex {
    Regex::new(pattern).expect("the tests compile every pattern")
}
