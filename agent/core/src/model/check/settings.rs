//! The text form of a check's settings: the inside of a TOML inline table, such as `port = 5022,
//! close = "rst"`.
//!
//! It supports bare keys, integers, strings, booleans, lists and tables, and keeps their order.
//! Records contain this text, so the output must stay byte for byte.

use std::fmt;

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SettingsText(Vec<(String, Value)>);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Value {
    Number(u64),
    Text(String),
    Flag(bool),
    List(Vec<Value>),
    Table(SettingsText),
}

/// Bounds the recursion on malicious input.
const DEPTH_MAX: usize = 6;

impl SettingsText {
    /// Returns `None` for invalid syntax or a duplicate key.
    pub fn parse(text: &str) -> Option<SettingsText> {
        let (settings, rest) = table(text.trim_start(), None, 0)?;
        rest.is_empty().then_some(settings)
    }

    /// Appends a key, unless `value` is `None`.
    pub fn with(mut self, key: &str, value: Option<Value>) -> SettingsText {
        self.0.extend(value.map(|v| (key.to_owned(), v)));
        self
    }

    /// Takes a string. This and the methods below fail if the value has another type.
    pub fn text(&mut self, key: &str) -> Result<Option<String>, ()> {
        match self.take(key) {
            None => Ok(None),
            Some(Value::Text(text)) => Ok(Some(text)),
            Some(_) => Err(()),
        }
    }

    /// Takes a number of at least `least`.
    pub fn number<N: TryFrom<u64>>(&mut self, key: &str, least: u64) -> Result<Option<N>, ()> {
        match self.take(key) {
            None => Ok(None),
            Some(Value::Number(n)) if n >= least => N::try_from(n).map(Some).map_err(drop),
            Some(_) => Err(()),
        }
    }

    pub fn flag(&mut self, key: &str) -> Result<Option<bool>, ()> {
        match self.take(key) {
            None => Ok(None),
            Some(Value::Flag(flag)) => Ok(Some(flag)),
            Some(_) => Err(()),
        }
    }

    /// A missing key is an empty list.
    pub fn list(&mut self, key: &str) -> Result<Vec<Value>, ()> {
        match self.take(key) {
            None => Ok(Vec::new()),
            Some(Value::List(list)) => Ok(list),
            Some(_) => Err(()),
        }
    }

    pub fn take(&mut self, key: &str) -> Option<Value> {
        let at = self.0.iter().position(|(k, _)| k == key)?;
        Some(self.0.remove(at).1)
    }

    pub fn entries(&self) -> &[(String, Value)] {
        &self.0
    }

    /// Whether every key has been taken.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl fmt::Display for SettingsText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (key, value)) in self.0.iter().enumerate() {
            let comma = if i == 0 { "" } else { ", " };
            write!(f, "{comma}{key} = {value}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self {
            Value::Number(n) => return n.fmt(f),
            Value::Flag(flag) => return flag.fmt(f),
            Value::Table(table) => return write!(f, "{{ {table} }}"),
            Value::List(list) => {
                f.write_str("[")?;
                for (i, value) in list.iter().enumerate() {
                    write!(f, "{}{value}", if i == 0 { "" } else { ", " })?;
                }
                return f.write_str("]");
            }
            Value::Text(text) => text,
        };
        f.write_str("\"")?;
        for c in text.chars() {
            match c {
                '"' | '\\' => write!(f, "\\{c}")?,
                c if c.is_control() => write!(f, "\\u{:04X}", u32::from(c))?,
                c => write!(f, "{c}")?,
            }
        }
        f.write_str("\"")
    }
}

fn is_key(key: &str) -> bool {
    !key.is_empty()
        && key
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-')
}

/// Parses key-value pairs up to `close` or the end, and returns the remaining text too.
fn table(text: &str, close: Option<char>, depth: usize) -> Option<(SettingsText, &str)> {
    let mut settings = SettingsText::default();
    let rest = items(text, close, |rest| {
        let (key, after) = rest.split_once('=')?;
        let key = key.trim_end();
        let (value, after) = value(after.trim_start(), depth)?;
        if !is_key(key) || settings.0.iter().any(|(k, _)| k == key) {
            return None;
        }
        settings.0.push((key.to_owned(), value));
        Some(after)
    })?;
    Some((settings, rest))
}

/// Parses comma-separated items up to `close` or the end, and returns the remaining text.
fn items<'a>(
    text: &'a str,
    close: Option<char>,
    mut item: impl FnMut(&'a str) -> Option<&'a str>,
) -> Option<&'a str> {
    let closed = |rest: &'a str| match close {
        Some(c) => rest.strip_prefix(c),
        None => rest.is_empty().then_some(rest),
    };
    let mut rest = text.trim_start();
    if let Some(after) = closed(rest) {
        return Some(after);
    }
    loop {
        rest = item(rest)?.trim_start();
        if let Some(after) = closed(rest) {
            return Some(after);
        }
        rest = rest.strip_prefix(',')?.trim_start();
    }
}

fn value(text: &str, depth: usize) -> Option<(Value, &str)> {
    if depth > DEPTH_MAX {
        return None;
    }
    if let Some(inside) = text.strip_prefix('"') {
        return string(inside);
    }
    if let Some(inside) = text.strip_prefix('{') {
        let (table, rest) = table(inside, Some('}'), depth + 1)?;
        return Some((Value::Table(table), rest));
    }
    if let Some(inside) = text.strip_prefix('[') {
        let mut list = Vec::new();
        let rest = items(inside, Some(']'), |rest| {
            let (value, rest) = value(rest, depth + 1)?;
            list.push(value);
            Some(rest)
        })?;
        return Some((Value::List(list), rest));
    }
    for (word, flag) in [("true", true), ("false", false)] {
        if let Some(rest) = text.strip_prefix(word) {
            return Some((Value::Flag(flag), rest));
        }
    }
    let end = text
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(text.len());
    let number = text[..end].parse().ok()?;
    Some((Value::Number(number), &text[end..]))
}

/// Parses a string that starts after its opening quote.
fn string(text: &str) -> Option<(Value, &str)> {
    let mut found = String::new();
    let mut chars = text.char_indices();
    while let Some((at, c)) = chars.next() {
        match c {
            '"' => return Some((Value::Text(found), &text[at + 1..])),
            '\\' => match chars.next()?.1 {
                c @ ('"' | '\\') => found.push(c),
                'u' => {
                    let code: String = chars.by_ref().take(4).map(|(_, c)| c).collect();
                    found.push(char::from_u32(u32::from_str_radix(&code, 16).ok()?)?);
                }
                _ => return None,
            },
            c => found.push(c),
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_round_trip_through_text() {
        for text in ["", "a", "\"", "a, b = \"c\"", "\\", "tab\t, nul\0, ü"] {
            let settings = SettingsText::default()
                .with("send-hex", Some(Value::Text(text.to_owned())))
                .with("days", Some(Value::Number(14)))
                .with("absent", None);
            let written = settings.to_string();
            assert_eq!(SettingsText::parse(&written), Some(settings), "{written}");
        }
    }

    #[test]
    fn lists_and_tables_round_trip_through_text() {
        let text = "of = [{ kind = \"tcp\", port = 1 }, {  }], deep = [[], [true, false]], n = 3";
        let settings = SettingsText::parse(text).unwrap();
        assert_eq!(settings.to_string(), text);
        let nested = |depth: usize| format!("a = {}{}", "[".repeat(depth), "]".repeat(depth));
        assert!(SettingsText::parse(&nested(DEPTH_MAX)).is_some());
        assert_eq!(SettingsText::parse(&nested(100_000)), None);
    }

    #[test]
    fn invalid_settings_are_rejected() {
        for text in [
            "a",
            "a =",
            "= 1",
            "a = 1,",
            "a = 1 b = 2",
            "a = 1, a = 2",
            "a = \"",
            "a = \"\\",
            "a = \"\\u12\"",
            "a = -1",
            "a b = 1",
            ", a = 1",
            "a = [1",
            "a = [1,]",
            "a = {b = 1",
            "a = {b = 1]",
            "a = truly",
        ] {
            assert_eq!(SettingsText::parse(text), None, "{text}");
        }
        assert_eq!(SettingsText::parse("  "), Some(SettingsText::default()));
    }
}
