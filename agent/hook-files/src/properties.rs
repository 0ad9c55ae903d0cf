//! The syntax of one logical line, as `java.util.Properties` reads it.

/// A key and its value, as they are spelt in the file.
pub struct Entry<'a> {
    pub key: &'a [u8],
    /// The blanks and the `=` or `:` between key and value.
    pub separator: &'a [u8],
    /// Without trailing blanks.
    pub value: &'a [u8],
}

/// What ends a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySyntax {
    /// The first `=`, `:` or blank that is not escaped.
    Java,
    /// The first `=`.
    Equals,
}

impl KeySyntax {
    /// A template whose key Java would cut short is meant for a file of another format.
    pub fn of<'a>(mut keys: impl Iterator<Item = &'a str>) -> KeySyntax {
        match keys.any(|key| position(key.as_bytes(), ends_key).is_some()) {
            true => KeySyntax::Equals,
            false => KeySyntax::Java,
        }
    }

    /// Splits a logical line whose continuation lines are joined. `None` if it has no entry.
    pub fn entry(self, line: &[u8]) -> Option<Entry<'_>> {
        let line = skip_blanks(line);
        // Java reads `;` as the start of a key, which no template has. INI files use it for
        // comments.
        if line.is_empty() || is_comment(line) || line[0] == b';' {
            return None;
        }
        let end = match self {
            KeySyntax::Java => position(line, ends_key).unwrap_or(line.len()),
            KeySyntax::Equals => trim(&line[..position(line, |b| b == b'=')?]).len(),
        };
        let (key, rest) = line.split_at(end);
        let value = match skip_blanks(rest) {
            [b'=' | b':', value @ ..] => skip_blanks(value),
            value => value,
        };
        Some(Entry {
            key,
            separator: &rest[..rest.len() - value.len()],
            value: trim(value),
        })
    }
}

fn is_blank(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\x0c')
}

fn ends_key(byte: u8) -> bool {
    is_blank(byte) || matches!(byte, b'=' | b':')
}

pub fn skip_blanks(text: &[u8]) -> &[u8] {
    &text[text.iter().take_while(|b| is_blank(**b)).count()..]
}

/// Removes the blanks at both ends that are not escaped.
pub fn trim(text: &[u8]) -> &[u8] {
    let text = skip_blanks(text);
    let end = text.len() - text.iter().rev().take_while(|b| is_blank(**b)).count();
    &text[..text
        .len()
        .min(end + usize::from(ends_in_escape(&text[..end])))]
}

pub fn is_comment(line: &[u8]) -> bool {
    matches!(skip_blanks(line).first(), Some(b'#' | b'!'))
}

/// Whether a backslash at the end of `text` escapes what follows, such as the end of the line.
pub fn ends_in_escape(text: &[u8]) -> bool {
    text.iter().rev().take_while(|b| **b == b'\\').count() % 2 == 1
}

/// The offset of the first wanted byte that is not escaped.
fn position(text: &[u8], is_wanted: impl Fn(u8) -> bool) -> Option<usize> {
    let mut is_escaped = false;
    text.iter().position(|&byte| {
        let found = !is_escaped && is_wanted(byte);
        is_escaped = !is_escaped && byte == b'\\';
        found
    })
}

/// Decodes the first byte or escape of `text`. Returns it with its length in `text`.
fn first(text: &[u8]) -> Option<(Vec<u8>, usize)> {
    let unicode = || {
        let digits = text.strip_prefix(br"\u")?.get(..4)?;
        let add = |code: u32, digit: &u8| Some(code * 16 + char::from(*digit).to_digit(16)?);
        char::from_u32(digits.iter().try_fold(0, add)?)
    };
    if let Some(c) = unicode() {
        return Some((c.to_string().into_bytes(), 6));
    }
    let (byte, length) = match *text {
        [] => return None,
        [b'\\', b't', ..] => (b'\t', 2),
        [b'\\', b'n', ..] => (b'\n', 2),
        [b'\\', b'r', ..] => (b'\r', 2),
        [b'\\', b'f', ..] => (b'\x0c', 2),
        [b'\\', other, ..] => (other, 2),
        [byte, ..] => (byte, 1),
    };
    Some((vec![byte], length))
}

/// The text that the application gets for a key or value.
pub fn unescape(mut text: &[u8]) -> Vec<u8> {
    if !text.contains(&b'\\') {
        return text.to_vec();
    }
    let mut plain = Vec::new();
    while let Some((bytes, length)) = first(text) {
        plain.extend(bytes);
        text = &text[length..];
    }
    plain
}

/// Splits a value wherever the application sees a comma. The items keep their spelling.
pub fn items(value: &[u8]) -> Vec<&[u8]> {
    let (mut items, mut start, mut at) = (Vec::new(), 0, 0);
    while let Some((bytes, length)) = first(&value[at..]) {
        if bytes == b"," {
            items.push(trim(&value[start..at]));
            start = at + length;
        }
        at += length;
    }
    items.push(trim(&value[start..]));
    items
}
