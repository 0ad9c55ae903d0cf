//! Collects the problems of one file, with a bound on their number and length.

use crate::units::{NOT_A_DURATION, NOT_A_SIZE, TOO_LONG};
use ha_core::base::text::{self, abbreviated, printable};
use regex::Regex;
use std::fmt;
use std::sync::LazyLock;
use toml::Spanned;
use toml::de::DeTable;

/// One error in a configuration file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The path as the user gave it.
    pub file: String,
    /// Counted from 1; 0 for the whole file.
    pub line: u32,
    /// The key, e.g. `frontend.listeners`.
    pub key: String,
    pub found: String,
    /// How to correct it.
    pub remedy: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}:{}: {}: found {}; {}",
            self.file, self.line, self.key, self.found, self.remedy
        )
    }
}

/// The problems of a file. Never empty when returned as an error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Problems(pub Vec<Problem>);

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines: Vec<String> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&lines.join("\n"))
    }
}

impl std::error::Error for Problems {}

/// Problems beyond this number are only counted.
pub const PROBLEMS_MAX: usize = 100;
/// The number of names that a remedy lists.
const NAMES_SHOWN: usize = 20;
/// Limits in characters, because a key or value may be as long as the file.
const FOUND_MAX: usize = 200;
const REMEDY_MAX: usize = 2000;
const KEY_SHOWN: usize = 80;
const MESSAGE_SHOWN: usize = 1000;
/// No spelling is suggested for a longer key.
const TYPO_MAX: usize = 40;

pub(crate) const BACKSLASH_REMEDY: &str = r"a backslash in double quotes starts an escape, such as \t for a tab: write a Windows path in single quotes, as in 'C:\ProgramData'";

/// Collects the problems that the parsers of the tables find in one file.
pub(crate) struct Checker<'a> {
    file: &'a str,
    text: &'a str,
    /// The offsets of the line ends, computed on first use.
    ends: Vec<usize>,
    problems: Vec<Problem>,
    more: usize,
}

impl<'a> Checker<'a> {
    pub(crate) fn new(file: &'a str, text: &'a str) -> Self {
        Checker {
            file,
            text,
            ends: Vec::new(),
            problems: Vec::new(),
            more: 0,
        }
    }

    /// Records a problem at the byte offset `at`.
    pub(crate) fn problem(
        &mut self,
        at: usize,
        key: &str,
        found: impl fmt::Display,
        remedy: impl fmt::Display,
    ) {
        if self.problems.len() >= PROBLEMS_MAX {
            self.more += 1;
            return;
        }
        let (line, mut remedy) = (self.line(at), remedy.to_string());
        if remedy != BACKSLASH_REMEDY && has_escaped_path(self.line_text(at)) {
            remedy = format!("{remedy}; {BACKSLASH_REMEDY}");
        }
        self.problems.push(Problem {
            file: self.file.to_owned(),
            line,
            key: cut(key, FOUND_MAX),
            found: cut(&found.to_string(), FOUND_MAX),
            remedy: cut(&remedy, REMEDY_MAX),
        });
    }

    /// Records a problem that quotes the invalid value.
    pub(crate) fn invalid(
        &mut self,
        key: &str,
        value: &Spanned<impl fmt::Debug>,
        remedy: impl fmt::Display,
    ) {
        let found = format!("{:?}", value.get_ref());
        self.problem(value.span().start, key, found, remedy);
    }

    pub(crate) fn file_problem(&mut self, found: impl fmt::Display, remedy: impl fmt::Display) {
        self.problem(0, "the file", found, remedy);
    }

    /// Records an error of the TOML parser.
    pub(crate) fn syntax(&mut self, e: &toml::de::Error) {
        let at = e.span().map_or(0, |s| s.start);
        // The top level has no header to point at, and its first line belongs to another key.
        if e.span().is_none_or(|span| span.end == 0)
            && let Some(key) = e.message().strip_prefix("missing field ")
        {
            let key = key.trim_matches('`');
            let remedy = format!("add a line `{key} = ...` at the top of the file");
            return self.problem(0, key, "no value for this required key", remedy);
        }
        if let Some(start) = self.unclosed_list(at) {
            let key = self.line_text(start).split('=').next().unwrap_or_default();
            let key = cut(key.trim(), KEY_SHOWN);
            return self.problem(start, &key, "a list without its end", "close it with `]`");
        }
        let whole_line = self.line_text(at);
        let key = whole_line.split('=').next().unwrap_or("");
        let key = key.trim().trim_matches(['[', ']']);
        let key = cut(if key.is_empty() { "syntax" } else { key }, KEY_SHOWN);
        let message = cut(&e.message().replace('\n', " "), MESSAGE_SHOWN);
        let remedy = remedy_for(&message, whole_line);
        // The remedy lists the valid keys.
        let found = message.split(", expected").next().unwrap_or(&message);
        let found = found.replacen("unknown field", "unknown key", 1);
        let found = found
            .replacen("invalid type: map", "a table", 1)
            .replacen("invalid type: sequence", "a list", 1)
            .replacen("invalid type: ", "the ", 1);
        self.problem(at, &key, &found, remedy);
    }

    /// The offset of a list whose missing `]` the parser noticed only at the next key or table,
    /// which is at `at`.
    fn unclosed_list(&self, at: usize) -> Option<usize> {
        static STATEMENT: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"^\s*(\[|[a-z_.]+\s*=)").expect("the pattern is constant")
        });
        static LIST: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(r"(?m)^[ \t]*[a-z_.]+[ \t]*=[ \t]*\[").expect("the pattern is constant")
        });
        let before = self.text.get(..at)?;
        let earlier_lines = &before[..before.rfind('\n')? + 1];
        if !STATEMENT.is_match(self.line_text(at))
            || DeTable::parse(self.text).is_ok()
            || DeTable::parse(&format!("{earlier_lines}]")).is_err()
        {
            return None;
        }
        Some(LIST.find_iter(earlier_lines).last()?.start())
    }

    /// Runs `parse`, and replaces `from` with `to` in the keys of the problems that it records.
    pub(crate) fn with_renamed_keys<T>(
        &mut self,
        from: &str,
        to: &str,
        parse: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let first = self.problems.len();
        let value = parse(self);
        for problem in &mut self.problems[first..] {
            problem.key = problem.key.replacen(from, to, 1);
        }
        value
    }

    /// The content of the file.
    pub(crate) const fn text(&self) -> &'a str {
        self.text
    }

    pub(crate) fn has_problems(&self) -> bool {
        !self.problems.is_empty()
    }

    /// The line that contains the byte offset `at`.
    fn line_text(&self, at: usize) -> &str {
        let before = self.text.get(..at).unwrap_or(self.text);
        let start = before.rfind('\n').map_or(0, |n| n + 1);
        self.text[start..].lines().next().unwrap_or("")
    }

    fn line(&mut self, at: usize) -> u32 {
        if self.ends.is_empty() {
            let bytes = self.text.bytes().enumerate();
            let ends = bytes.filter(|(_, b)| *b == b'\n').map(|(n, _)| n);
            self.ends = ends.collect();
        }
        let before = self.ends.partition_point(|end| *end < at);
        u32::try_from(before + 1).unwrap_or(u32::MAX)
    }

    pub(crate) fn into_problems(self) -> Vec<Problem> {
        self.problems
    }

    pub(crate) fn finish<T>(mut self, value: Option<T>) -> Result<T, Problems> {
        match value {
            Some(value) if self.problems.is_empty() => return Ok(value),
            _ => {}
        }
        if self.more > 0 {
            self.problems.push(Problem {
                file: self.file.to_owned(),
                line: 0,
                key: "the file".to_owned(),
                found: format!("{} more problems", self.more),
                remedy: "fix the problems above first".to_owned(),
            });
        }
        Err(Problems(self.problems))
    }
}

/// Joins the first [`NAMES_SHOWN`] names and counts the rest.
pub(crate) fn listed<'s>(names: impl ExactSizeIterator<Item = &'s str>) -> String {
    text::listed(names.map(|name| cut(name, 63)), NAMES_SHOWN)
}

/// Truncates a text to `max_chars` characters and escapes its control characters.
fn cut(text: &str, max_chars: usize) -> String {
    printable(&abbreviated(text, max_chars)).into_owned()
}

/// Whether the text has a Windows path in double quotes in which a backslash is a valid escape, as
/// in `"C:\temp\new"`. The TOML parser accepts it with another meaning.
pub(crate) fn has_escaped_path(text: &str) -> bool {
    static PATH: LazyLock<Regex> = LazyLock::new(|| {
        let start = r#""(?:(?:[^"\\]|\\.)*?[ =])?(?:[A-Za-z]:|\\\\|\.|%[A-Za-z]+%)"#;
        let escape = r#"(?:[^"\\]|\\\\)*\\[befnrtuUx][A-Za-z0-9]"#;
        Regex::new(&format!("{start}{escape}")).expect("the pattern is constant")
    });
    text.contains('\\') && PATH.is_match(text)
}

/// Derives a remedy from the TOML parser's message about `line`.
fn remedy_for(message: &str, line: &str) -> String {
    let quoted: Vec<&str> = message.split('`').skip(1).step_by(2).collect();
    if message.starts_with("unknown field") || message.starts_with("unknown variant") {
        let (wrong, known) = quoted.split_first().unwrap_or((&"", &[]));
        let near = known
            .iter()
            .map(|k| (strsim::levenshtein(wrong, k), k))
            .min();
        return match near.filter(|_| wrong.len() <= TYPO_MAX) {
            Some((0..=3, near)) => {
                format!("did you mean `{near}`? (known: {})", known.join(", "))
            }
            _ => format!("remove it, or use one of: {}", known.join(", ")),
        };
    }
    if message.starts_with("missing field") {
        return format!(
            "add a line `{} = ...` to this table",
            quoted.first().unwrap_or(&"KEY")
        );
    }
    if message.contains(TOO_LONG) {
        return "use a shorter duration".to_owned();
    }
    if message.contains(NOT_A_DURATION) {
        return "write for example \"500ms\", \"5s\", \"30m\" or \"2d\"".to_owned();
    }
    if message.contains(NOT_A_SIZE) {
        return "write for example \"256M\" or \"1G\"".to_owned();
    }
    if message.starts_with("duplicate key") {
        return "keep one of the two".to_owned();
    }
    if let Some((found, expected)) = message.rsplit_once(", expected ")
        && (found.starts_with("invalid type") || found.starts_with("invalid value"))
    {
        return format!("write {}", in_toml_terms(expected, line));
    }
    if line.contains('\\')
        && ["escape", "unicode", "basic string"]
            .iter()
            .any(|part| message.contains(part))
    {
        return BACKSLASH_REMEDY.to_owned();
    }
    // The parser does not name these characters, and an editor hardly shows them.
    if let Some(c) = line
        .chars()
        .find(|c| "“”„‘’‚«»\u{a0}\u{202f}\u{200b}\x1b".contains(*c))
    {
        return format!(
            "the line has the character {c} (U+{:04X}): type it again with straight quotes and ordinary spaces",
            u32::from(c)
        );
    }
    let remedy = match message.split(", expected").next().unwrap_or(message) {
        "carriage return must be followed by newline" => {
            "save the file with Windows (CRLF) or Unix (LF) line ends"
        }
        // Without quotes, a port range begins like a date, and an address like a float.
        "string values must be quoted" | "invalid date" | "invalid float" => {
            "a text, an address, a duration or a port range needs quotes"
        }
        _ => "see docs/reference/configuration.md for the syntax of this file",
    };
    remedy.to_owned()
}

/// Translates the name of the Rust type that the parser expected in `line`.
fn in_toml_terms<'a>(expected: &'a str, line: &str) -> &'a str {
    match expected {
        _ if line.trim_start().starts_with('[') => {
            "[[double brackets]] for a table that can repeat and [single brackets] for any other, below the table that it belongs to"
        }
        "a list" | "a sequence" => "a list in square brackets, with commas between its items",
        "a string" | "path string" => "a text in quotes",
        "a boolean" => "true or false, without quotes",
        "u8" | "u16" | "u32" | "u64" | "usize" | "i32" | "i64" => {
            "a whole number in the range of this key, without quotes"
        }
        _ if expected == "a map" || expected.starts_with("struct ") => {
            "a table, such as { key = value }"
        }
        _ => expected,
    }
}
