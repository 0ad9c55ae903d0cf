//! Parses keepalived.conf into entries and blocks.
//!
//! `#` and `!` start comments, quotes preserve spaces, `$NAME=..` defines a variable, `$NAME` and
//! `${NAME}` expand it, and `@HOST` starts a line that applies to one host only.

use super::definitions::{Definitions, ExpandError};
use super::notify;
use super::words::{self, SplitError};
use crate::findings::LineId;

/// Maximum block nesting. keepalived itself uses four levels.
const DEPTH_MAX: usize = 8;
/// Maximum tokens per file.
const NODES_MAX: usize = 200_000;
const ERRORS_MAX: usize = 100;

/// A line and its block, if it has one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Entry {
    /// The line number, starting at 1.
    pub line: u32,
    pub words: Vec<String>,
    pub block: Option<Vec<Entry>>,
    /// The only host that the line applies to or, after `^`, the only host that ignores it.
    pub only: Option<String>,
    /// Its `{` touches the keyword, which keepalived then does not recognise.
    pub is_glued: bool,
    /// It is a script that was written with backslashes.
    pub has_escapes: bool,
    /// Set once the entry is in the ledger.
    pub at: Option<LineId>,
}

impl Entry {
    /// Returns "" if there are fewer words.
    pub(crate) fn word(&self, at: usize) -> &str {
        self.words.get(at).map_or("", String::as_str)
    }

    pub(crate) fn children(&self) -> &[Entry] {
        self.block.as_deref().unwrap_or_default()
    }

    pub(crate) fn says_the_same_as(&self, other: &Entry) -> bool {
        let mut pairs = self.children().iter().zip(other.children());
        (&self.words, &self.only) == (&other.words, &other.only)
            && self.children().len() == other.children().len()
            && pairs.all(|(own, other)| own.says_the_same_as(other))
    }
}

/// An error that keepalived would also report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SyntaxError {
    pub line: u32,
    pub message: &'static str,
}

#[derive(Debug, PartialEq, Eq)]
enum Token {
    Word(String),
    /// `is_glued`: it is the end of a word.
    Open {
        is_glued: bool,
    },
    Close,
    /// The preceding words of a script had backslashes.
    Escapes,
}

/// Whether the last token is the keyword of a script.
fn begins_script(tokens: &[Token]) -> bool {
    let [before @ .., Token::Word(keyword)] = tokens else {
        return false;
    };
    let is_argument = matches!(before.last(), Some(Token::Word(word)) if !word.starts_with('@'));
    !is_argument && (keyword == "script" || notify::KEYWORDS.contains(&keyword.as_str()))
}

/// Splits a line. A brace is a token if it is a separate word; `{` also at the end of a word.
fn tokens(line: &str) -> Result<Vec<Token>, SplitError> {
    let mut found = Vec::new();
    let (mut word, mut in_word, mut quote) = (String::new(), false, None);
    let mut chars = line.chars();
    let end = |found: &mut Vec<Token>, word: &mut String, in_word: &mut bool, quoted: bool| {
        if std::mem::take(in_word) {
            let word = std::mem::take(word);
            match word.strip_suffix('{').filter(|_| !quoted) {
                Some("") => found.push(Token::Open { is_glued: false }),
                Some(name) => {
                    found.extend([Token::Word(name.to_owned()), Token::Open { is_glued: true }]);
                }
                None if word == "}" && !quoted => found.push(Token::Close),
                None => found.push(Token::Word(word)),
            }
        }
    };
    let mut quoted = false;
    while let Some(symbol) = chars.next() {
        match (quote, symbol) {
            (Some(q), _) if q == symbol => quote = None,
            (None, '"' | '\'') => (quote, in_word, quoted) = (Some(symbol), true, true),
            (Some('"'), '\\') => {
                // Other escapes keep their backslash, so that a reader can refuse them.
                let next = chars.next();
                word.extend((next != Some('"')).then_some('\\'));
                word.extend(next);
            }
            (None, '#' | '!') => break,
            (None, blank) if blank.is_whitespace() => {
                end(&mut found, &mut word, &mut in_word, quoted);
                quoted = false;
                if begins_script(&found) {
                    let (own, rest) = words::statement(chars.as_str())?;
                    found.extend(words::split(own)?.into_iter().map(Token::Word));
                    found.extend(own.contains('\\').then_some(Token::Escapes));
                    chars = rest.chars();
                }
            }
            _ => {
                in_word = true;
                word.push(symbol);
            }
        }
    }
    if quote.is_some() {
        return Err(SplitError::Quote);
    }
    end(&mut found, &mut word, &mut in_word, quoted);
    Ok(found)
}

struct Reader<'a> {
    lines: std::iter::Enumerate<std::str::Lines<'a>>,
    definitions: Definitions<'a>,
    errors: Vec<SyntaxError>,
    nodes: usize,
}

/// Parses a file. Lines with errors are skipped and reported.
pub(crate) fn read(text: &str) -> (Vec<Entry>, Vec<SyntaxError>) {
    let mut reader = Reader {
        lines: text.lines().enumerate(),
        definitions: Definitions::default(),
        errors: Vec::new(),
        nodes: 0,
    };
    let entries = reader.all();
    (entries, reader.errors)
}

impl<'a> Reader<'a> {
    fn all(&mut self) -> Vec<Entry> {
        // The open blocks, outermost first: each one's header and the entries before it.
        let mut open: Vec<(Entry, Vec<Entry>)> = Vec::new();
        let mut here: Vec<Entry> = Vec::new();
        while let Some((number, line)) = self.lines.next() {
            let number = u32::try_from(number + 1).unwrap_or(u32::MAX);
            let tokens = self.line(number, line);
            let mut entry = Entry {
                line: number,
                ..Entry::default()
            };
            for token in tokens {
                self.nodes += 1;
                match token {
                    Token::Word(word) if self.nodes <= NODES_MAX => entry.words.push(word),
                    Token::Word(_) => {}
                    Token::Escapes => entry.has_escapes = true,
                    Token::Open { is_glued } => {
                        entry.is_glued = is_glued && entry.words.len() == 1;
                        // The brace may be on the line after the block's name.
                        let head = if entry.words.is_empty() {
                            here.pop_if(|last| last.block.is_none())
                        } else {
                            None
                        };
                        let own = || finished(&mut entry, number).unwrap_or_default();
                        let head = head.unwrap_or_else(own);
                        if open.len() >= DEPTH_MAX {
                            self.report(number, "blocks are nested too deeply");
                            return self.closed(open, here);
                        }
                        open.push((head, std::mem::take(&mut here)));
                        entry.line = number;
                    }
                    Token::Close => {
                        here.extend(finished(&mut entry, number));
                        let Some((mut head, before)) = open.pop() else {
                            // The search for a missing brace must not repeat without limit.
                            if self.errors.len() >= ERRORS_MAX {
                                return here;
                            }
                            if !close_without_brace(&mut here) {
                                self.report(number, "`}` has no matching `{`");
                            }
                            continue;
                        };
                        head.block = Some(std::mem::replace(&mut here, before));
                        here.push(head);
                    }
                }
            }
            here.extend(finished(&mut entry, number));
        }
        if !open.is_empty() {
            self.report(0, "a block is not closed");
        }
        self.closed(open, here)
    }

    /// Closes the blocks that the file leaves open.
    fn closed(&mut self, mut open: Vec<(Entry, Vec<Entry>)>, mut here: Vec<Entry>) -> Vec<Entry> {
        while let Some((mut head, before)) = open.pop() {
            head.block = Some(std::mem::replace(&mut here, before));
            here.push(head);
        }
        if self.nodes > NODES_MAX {
            self.report(0, "the file has too many words");
        }
        here
    }

    fn report(&mut self, line: u32, message: &'static str) {
        if self.errors.len() < ERRORS_MAX {
            self.errors.push(SyntaxError { line, message });
        }
    }

    fn line(&mut self, number: u32, line: &'a str) -> Vec<Token> {
        let expanded = self.definitions.read(line).map_err(ExpandError::message);
        let found = expanded.and_then(|line| tokens(&line).map_err(SplitError::message));
        found.unwrap_or_else(|message| {
            self.report(number, message);
            Vec::new()
        })
    }
}

/// Ends a top-level block whose `{` is missing, as keepalived does. Returns false if there is none.
fn close_without_brace(top: &mut Vec<Entry>) -> bool {
    let is_head = |entry: &Entry| ["virtual_server", "vrrp_instance"].contains(&entry.word(0));
    let head = top.iter().rposition(is_head);
    let Some(head) = head.filter(|head| top[*head].block.is_none()) else {
        return false;
    };
    top[head].block = Some(top.split_off(head + 1));
    true
}

/// Takes the entry if it has any words, and leaves an empty one.
fn finished(entry: &mut Entry, number: u32) -> Option<Entry> {
    let mut done = std::mem::take(entry);
    entry.line = number;
    let only = done
        .words
        .first()
        .and_then(|w| w.strip_prefix('@'))
        .map(str::to_owned);
    if only.is_some() {
        done.words.remove(0);
        done.only = only;
    }
    (!done.words.is_empty()).then_some(done)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn redacted(entries: &[Entry]) -> String {
        let one = |e: &Entry| {
            let block = e
                .block
                .as_ref()
                .map_or_else(String::new, |b| format!("{{{}}}", redacted(b)));
            let only = e
                .only
                .as_ref()
                .map_or_else(String::new, |o| format!("@{o}:"));
            format!("{only}{}{block}", e.words.join("|"))
        };
        entries.iter().map(one).collect::<Vec<_>>().join(";")
    }

    #[test]
    fn blocks_quotes_comments_and_definitions_are_read() {
        let text = "! a comment {\n$IF=eth0\n$NET=10.0.0\nvrrp_instance VI_1 { # more\n  interface $IF\n\
            @high priority 170\n  notify \"/bin/x 'a b' !\"\n  virtual_ipaddress\n  {\n    ${NET}.1/24 dev $IF\n  }\n}\n\
            group { A B }\nx\n";
        let (entries, errors) = read(text);
        assert_eq!(errors, []);
        let expected = "vrrp_instance|VI_1{interface|eth0;@high:priority|170;notify|/bin/x 'a b' !;\
            virtual_ipaddress{10.0.0.1/24|dev|eth0}};group{A|B};x";
        assert_eq!(redacted(&entries), expected);
        assert_eq!(entries[0].line, 4);
    }

    #[test]
    fn syntax_errors_are_reported() {
        for text in [
            "a {\n",
            "}\n",
            "a \"b\n",
            "${NO}\n",
            &"a {\n".repeat(50_000),
        ] {
            assert!(!read(text).1.is_empty(), "{text:.20}");
        }
        let bomb = format!("$A={}\n{}", "x".repeat(40_000), "$A=$A$A\n".repeat(20));
        assert!(!read(&bomb).1.is_empty());
    }
}
