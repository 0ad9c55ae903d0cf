//! Translates the patterns of checks between HAProxy and the agent. A translation matches the same
//! responses, or fails and names the construct.
//!
//! HAProxy uses PCRE on bytes. The agent uses the `regex` crate, on UTF-8 unless `(?-u)` is set.

mod reader;
mod writer;

use ha_core::base::hex;
use ha_core::model::check::PATTERN_SIZE_MAX;
use regex::bytes::{Regex, RegexBuilder};
use regex_syntax::hir::{Class, Hir, HirKind};

/// Maximum nesting of groups. Both engines have a limit of their own, which is higher.
const DEPTH_MAX: usize = 50;

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum PatternError {
    #[error("the regular expression has {what} (`{text}`), which cannot be converted")]
    Construct { what: &'static str, text: String },
    #[error("the regular expression has {0} for Unicode text, but HAProxy matches bytes")]
    Unicode(&'static str),
    #[error("the regular expression matches an empty response, which always fails in HAProxy")]
    MatchesEmpty,
    #[error("the regular expression is too large")]
    TooLarge,
    #[error("the regular expression is invalid")]
    Invalid,
}

/// What a pattern is matched against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The data of a `tcp-check`.
    Stream,
    /// The response body of an `http-check`.
    Body,
}

/// The arguments of an `expect` rule, unquoted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Expect {
    pub(crate) kind: &'static str,
    pub(crate) text: String,
}

/// Converts `expect string`.
pub(crate) fn from_string(text: &str) -> Result<String, PatternError> {
    let pattern = regex::escape(text);
    validate(&pattern).map(|()| pattern)
}

/// Converts `expect binary`.
pub(crate) fn from_binary(bytes: &[u8]) -> String {
    format!("(?-u){}", hex_escaped(bytes))
}

/// Converts `expect rstring`.
pub(crate) fn from_rstring(pcre: &str) -> Result<String, PatternError> {
    let read = reader::read(pcre)?;
    if read.always_matches() {
        // HAProxy still requires one byte.
        return Ok("(?s-u).".to_owned());
    }
    let text = read.into_text();
    let on_bytes = match text.strip_prefix("(?s)") {
        Some(rest) => format!("(?s-u){rest}"),
        None => format!("(?-u){text}"),
    };
    validate(&on_bytes)?;
    let needs_flag = parse(&text) != parse(&on_bytes);
    Ok(if needs_flag { on_bytes } else { text })
}

/// Compiles one of HAProxy's regular expressions.
pub(crate) fn compile_pcre(pcre: &str) -> Result<Regex, PatternError> {
    compile(&format!("(?-u){}", reader::read(pcre)?.into_text()))
}

/// Converts the `expect` key of a check.
pub(crate) fn to_haproxy(expect: &str, subject: Subject) -> Result<Expect, PatternError> {
    validate(expect)?;
    let meaning = parse(expect)?;
    if let (Subject::Stream, HirKind::Literal(literal)) = (subject, meaning.kind())
        && from_binary(&literal.0) == expect
    {
        let (kind, text) = ("binary", hex::encode(&literal.0));
        return Ok(Expect { kind, text });
    }
    let generated = writer::write(&meaning)?;
    let readable = respelled(expect);
    let is_exact = from_rstring(&readable).and_then(|back| parse(&back)) == Ok(meaning);
    Ok(Expect {
        kind: "rstring",
        text: if is_exact { readable } else { generated },
    })
}

/// Guesses the PCRE form that keeps the author's spelling. The caller must verify it.
fn respelled(expect: &str) -> String {
    const SPELLINGS: [(&str, &str); 7] = [
        (r"\\", r"\\"),
        (r"\$", r"\$"),
        (r"\n?$", "$"),
        ("$", r"\z"),
        ("(?-u)", ""),
        ("-u)", ")"),
        ("\0", r"\x00"),
    ];
    let is_multiline = expect.contains("(?m");
    let (mut text, mut rest) = (String::new(), expect);
    while let Some(next) = rest.chars().next() {
        let next = &rest[..next.len_utf8()];
        let (from, to) = SPELLINGS
            .into_iter()
            .find(|(from, _)| rest.starts_with(from) && !(is_multiline && from.ends_with('$')))
            .unwrap_or((next, next));
        text += to;
        rest = &rest[from.len()..];
    }
    text
}

fn validate(pattern: &str) -> Result<(), PatternError> {
    if compile(pattern)?.is_match(b"") {
        return Err(PatternError::MatchesEmpty);
    }
    Ok(())
}

fn compile(pattern: &str) -> Result<Regex, PatternError> {
    let built = RegexBuilder::new(pattern)
        .size_limit(PATTERN_SIZE_MAX)
        .build();
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => PatternError::TooLarge,
        _ => PatternError::Invalid,
    })
}

fn parse(pattern: &str) -> Result<Hir, PatternError> {
    let mut parser = regex_syntax::ParserBuilder::new().utf8(false).build();
    let parsed = parser.parse(pattern).map_err(|_| PatternError::Invalid)?;
    Ok(normalised(&parsed))
}

/// Removes distinctions that do not affect matching: captures, and the type of an ASCII class.
fn normalised(hir: &Hir) -> Hir {
    match hir.kind() {
        HirKind::Class(Class::Unicode(class)) => match class.to_byte_class() {
            Some(bytes) => Hir::class(Class::Bytes(bytes)),
            None => hir.clone(),
        },
        HirKind::Capture(group) => normalised(&group.sub),
        HirKind::Repetition(repeat) => Hir::repetition(repeat.with(normalised(&repeat.sub))),
        HirKind::Concat(parts) => Hir::concat(parts.iter().map(normalised).collect()),
        HirKind::Alternation(parts) => Hir::alternation(parts.iter().map(normalised).collect()),
        _ => hir.clone(),
    }
}

fn hex_escaped(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("\\x{byte:02x}")).collect()
}

/// Spells a byte so that both engines read it literally, inside or outside a class.
fn literal(byte: u8) -> String {
    match byte {
        b'\t' | b'\n' | b'\r' => byte.escape_ascii().to_string(),
        b' '..=b'~' => regex::escape(&char::from(byte).to_string()),
        _ => hex_escaped(&[byte]),
    }
}
