//! Splits script lines into words, by the rules of keepalived 2.2.
//!
//! keepalived splits twice: the line into the command, user and group, and then the command into
//! arguments. Both passes remove quotes and escapes, also between single quotes.

use std::iter::Peekable;
use std::str::Bytes;

/// keepalived reads a longer line in pieces.
const LINE_MAX: usize = 1023;
const WHITE_SPACE: &[u8] = b" \t\n\r\x0b\x0c";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SplitError {
    Quote,
    Escape,
    EscapedComment,
    Brace,
    TooLong,
}

impl SplitError {
    pub(super) const fn message(self) -> &'static str {
        match self {
            Self::Quote => "a quote is not closed",
            Self::Escape => "an escape sequence is incomplete or does not stand for text",
            Self::EscapedComment => "`#` and `!` in a script must be in double quotes",
            Self::Brace => "a brace in a script must be in double quotes",
            Self::TooLong => "the line is longer than keepalived can read",
        }
    }
}

/// Removes the comment. Only double quotes protect `#` and `!`.
pub(super) fn without_comment(line: &str) -> &str {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let end = line.find(|symbol| {
        is_quoted ^= symbol == '"' && !is_escaped;
        is_escaped = symbol == '\\' && !is_escaped;
        !is_quoted && matches!(symbol, '#' | '!')
    });
    &line[..end.unwrap_or(line.len())]
}

/// Divides what follows a script's keyword into its own text and the rest, from the next brace on.
pub(super) fn statement(line: &str) -> Result<(&str, &str), SplitError> {
    let text = without_comment(line);
    if text.len() < line.len() && text.ends_with('\\') {
        return Err(SplitError::EscapedComment);
    }
    // The search for braces also counts escaped quotes.
    let mut is_quoted = false;
    let end = text.find(|symbol| {
        is_quoted ^= symbol == '"';
        !is_quoted && matches!(symbol, '{' | '}')
    });
    let (own, rest) = text.split_at(end.unwrap_or(text.len()));
    match rest.split_whitespace().next() {
        _ if own.len() > LINE_MAX => Err(SplitError::TooLong),
        None | Some("{" | "}") => Ok((own.trim_end_matches([' ', '\t']), rest)),
        Some(_) => Err(SplitError::Brace),
    }
}

/// Runs one of the two passes.
pub(super) fn split(text: &str) -> Result<Vec<String>, SplitError> {
    let (mut words, mut word, mut quote) = (Vec::new(), None::<Vec<u8>>, None);
    let mut bytes = text.bytes().peekable();
    while let Some(byte) = bytes.next() {
        if quote.is_none() && WHITE_SPACE.contains(&byte) {
            words.extend(word.take());
            continue;
        }
        let word = word.get_or_insert_default();
        match byte {
            b'\\' => word.push(escape(&mut bytes).ok_or(SplitError::Escape)?),
            _ if quote == Some(byte) => quote = None,
            b'"' | b'\'' if quote.is_none() => quote = Some(byte),
            _ => word.push(byte),
        }
    }
    if quote.is_some() {
        return Err(SplitError::Quote);
    }
    let text = |word| String::from_utf8(word).ok().filter(|w| !w.contains('\0'));
    let words: Option<_> = words.into_iter().chain(word).map(text).collect();
    words.ok_or(SplitError::Escape)
}

/// Reads what follows a backslash.
fn escape(bytes: &mut Peekable<Bytes<'_>>) -> Option<u8> {
    if let Some(octal) = number(bytes, 8, 3) {
        return Some(octal);
    }
    Some(match bytes.next()? {
        b'x' => number(bytes, 16, usize::MAX).unwrap_or(b'x'),
        b'c' => bytes.next().map_or(b'c', |letter| letter & 0x1f),
        b'a' => 0x07,
        b'b' => 0x08,
        b'E' => 0x1b,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        other => other,
    })
}

/// Reads up to `most` digits, and returns the low byte of their value.
fn number(bytes: &mut Peekable<Bytes<'_>>, radix: u8, most: usize) -> Option<u8> {
    let digits = std::iter::from_fn(|| {
        let digit = char::from(*bytes.peek()?).to_digit(radix.into())?;
        bytes.next();
        u8::try_from(digit).ok()
    });
    let digits = digits.take(most);
    digits.reduce(|value, digit| value.wrapping_mul(radix) | digit)
}
