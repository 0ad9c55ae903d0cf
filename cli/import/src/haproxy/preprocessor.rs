//! Preprocesses haproxy.cfg: splits lines into words, expands variables and evaluates `.if` blocks.

use super::condition::{Evaluation, evaluate};
use super::tokenizer::{SplitLine, TokenizeError, tokenize};
use super::typo::{Typo, first_word};
use super::words::Statement;
use crate::findings::{Ledger, LineId};
use crate::marks::MarkReader;
use crate::value::{Table, TableExt as _, parse_table};
use std::collections::BTreeMap;

/// Maximum nesting of `.if`, as in HAProxy.
const NESTED_MAX: usize = 16;
/// Maximum size of a file after variable expansion, which can make a short line very long.
const CHARS_MAX: usize = 8 << 20;
/// The prefix of an annotation: a comment in which `ha-cli export` stores `cluster.toml` keys.
pub(crate) const ANNOTATION_PREFIX: &str = "@ ";

/// Environment variables, with the changes made by `setenv` and related directives.
pub(crate) struct Variables<'a> {
    pub environment: &'a dyn Fn(&str) -> Option<String>,
    pub changed: BTreeMap<String, Option<String>>,
}

impl Variables<'_> {
    fn get(&self, name: &str) -> Option<String> {
        match self.changed.get(name) {
            Some(changed) => changed.clone(),
            None => (self.environment)(name),
        }
    }

    /// Applies the line if it is a valid change of variables, and returns whether it is.
    fn change(&mut self, words: &[String]) -> bool {
        match words {
            [command, name, value] if command == "setenv" || command == "presetenv" => {
                if command == "setenv" || self.get(name).is_none() {
                    self.changed.insert(name.clone(), Some(value.clone()));
                }
            }
            [command, names @ ..] if command == "unsetenv" => {
                self.changed.extend(names.iter().map(|n| (n.clone(), None)));
            }
            [command, kept @ ..] if command == "resetenv" => {
                self.changed = kept.iter().map(|n| (n.clone(), self.get(n))).collect();
                self.environment = &|_| None;
            }
            _ => return false,
        }
        true
    }
}

/// An open `.if` block.
struct IfBlock {
    at: LineId,
    /// Whether the current branch is active.
    is_true: bool,
    /// No later branch can be active: one already was, or the enclosing block is inactive.
    done: bool,
    has_else: bool,
}

pub(crate) struct Preprocessor<'a, 'b> {
    pub ledger: &'a mut Ledger,
    pub variables: &'a mut Variables<'b>,
    blocks: Vec<IfBlock>,
    section: String,
    chars: usize,
}

impl<'a, 'b> Preprocessor<'a, 'b> {
    pub(crate) fn new(ledger: &'a mut Ledger, variables: &'a mut Variables<'b>) -> Self {
        Preprocessor {
            ledger,
            variables,
            blocks: Vec::new(),
            section: String::new(),
            chars: 0,
        }
    }

    pub(crate) fn read(&mut self, file: &str, text: &str) -> Vec<Statement> {
        self.ledger.file(file);
        let mut found = Vec::new();
        let mut marks = MarkReader::default();
        for (number, line) in (1..).zip(text.lines()) {
            let unmarked = marks.read(number, line, super::sections::begins, self.ledger);
            let Some((line, is_covered)) = unmarked else {
                continue;
            };
            let typo = Typo::find(line).filter(|_| self.blocks.iter().all(|block| block.is_true));
            let corrected = typo.map(|typo| typo.corrected(line));
            let line = corrected.as_deref().unwrap_or(line);
            let split = self.tokenize(file, number, line);
            let words = split
                .as_ref()
                .map(|c| c.words.as_slice())
                .unwrap_or_default();
            let comment = split.as_ref().ok().and_then(|c| c.comment.as_deref());
            let annotation = comment.and_then(|c| c.strip_prefix(ANNOTATION_PREFIX));
            if split.is_ok() && words.is_empty() && annotation.is_none() && typo.is_none() {
                continue;
            }
            let at = match (&split, annotation) {
                (Err(_), _) => self.ledger.line(number, &[line.trim().to_owned()]),
                (_, Some(annotation)) if words.is_empty() => {
                    let redacted = [format!("#{ANNOTATION_PREFIX}{annotation}")];
                    self.ledger.line(number, &redacted)
                }
                _ => self.ledger.line(number, words),
            };
            if is_covered {
                self.ledger.cover(at);
            }
            if let Some(typo) = typo {
                self.ledger.refuse(at, typo.to_string(), typo.remedy());
            }
            let before = found.len();
            match split {
                Err(why) => self.ledger.refuse(at, why.to_string(), "fix the syntax"),
                Ok(split) => found.extend(self.statement(at, split)),
            }
            let keyword = first_word(line);
            if found.len() == before
                && (keyword.starts_with('.') || super::sections::begins(keyword))
            {
                self.ledger.file_wide(at);
            }
        }
        for block in std::mem::take(&mut self.blocks) {
            let message = "this block has no `.endif` in the same file";
            self.ledger.refuse(block.at, message, "add `.endif`");
        }
        found
    }

    fn tokenize(
        &mut self,
        file: &str,
        number: u32,
        line: &str,
    ) -> Result<SplitLine, TokenizeError> {
        let variable = |name: &str| match name {
            ".FILE" => Some(file.to_owned()),
            ".LINE" => Some(number.to_string()),
            ".SECTION" => Some(self.section.clone()),
            name => self.variables.get(name),
        };
        let mut found = tokenize(line, &variable)?;
        // HAProxy expands variables in addresses even without quotes.
        let address = match found.words.first().map(String::as_str) {
            Some("bind") => found.words.get_mut(1),
            Some("server") => found.words.get_mut(2),
            _ => None,
        };
        if let Some(address) = address.filter(|a| a.contains('$') && !a.contains(['"', '\\'])) {
            let read = tokenize(&format!("\"{address}\""), &variable)?;
            *address = read.words.concat();
            found.unset.extend(read.unset);
        }
        self.chars += found.words.iter().map(String::len).sum::<usize>();
        if self.chars > CHARS_MAX {
            return Err(TokenizeError::TooLong);
        }
        Ok(found)
    }

    fn statement(&mut self, at: LineId, split: SplitLine) -> Option<Statement> {
        let first = split.words.first().map_or("", String::as_str);
        if first.starts_with('.') && self.directive(at, &split.words) {
            return None;
        }
        if let Some(block) = self.blocks.iter().rev().find(|block| !block.is_true) {
            self.ledger.part_of(at, block.at);
            return None;
        }
        if let Some(name) = split.unset.first() {
            let message = format!("the environment variable {name} is not set");
            let remedy = format!(
                "set it for this command, as in `{name}=.. ha-cli import ..` (HAProxy's values are in /etc/default/haproxy or its systemd unit)"
            );
            self.ledger.refuse(at, message, remedy);
            return None;
        }
        if self.variables.change(&split.words) {
            self.ledger.taken(at);
            return None;
        }
        let annotation = split
            .comment
            .as_deref()
            .and_then(|c| c.strip_prefix(ANNOTATION_PREFIX));
        let annotation = match annotation.map(parse_annotation) {
            Some(None) => {
                let message = "the `#@` annotation is not valid cluster.toml syntax";
                let remedy = "use the format of `ha-cli export`: #@ key = value, key = value";
                self.ledger.refuse(at, message, remedy);
                return None;
            }
            annotation => annotation.flatten().unwrap_or_default(),
        };
        if super::sections::begins(first) {
            self.section = split.words.get(1).unwrap_or(&split.words[0]).clone();
        }
        Some(Statement::new(at, split.words, annotation))
    }

    /// Handles a preprocessor directive. Returns false for any other line.
    fn directive(&mut self, at: LineId, words: &[String]) -> bool {
        let condition = words[1..].join(" ");
        match words[0].as_str() {
            ".else" | ".endif" if words.len() > 1 => {
                let message = "this directive takes no argument";
                self.ledger
                    .refuse(at, message, "remove the argument, or use `.elif`");
            }
            ".if" => {
                let enclosing = self.blocks.iter().all(|block| block.is_true);
                if self.blocks.len() >= NESTED_MAX {
                    self.ledger
                        .refuse(at, "`.if` blocks are nested too deeply", "");
                    return true;
                }
                let is_true = enclosing && self.is_true(at, &condition);
                let done = is_true || !enclosing;
                self.blocks.push(IfBlock {
                    at,
                    is_true,
                    done,
                    has_else: false,
                });
            }
            ".elif" | ".else" => {
                let Some(mut block) = self.blocks.pop() else {
                    self.ledger.refuse(at, "the matching `.if` is missing", "");
                    return true;
                };
                if std::mem::replace(&mut block.has_else, words[0] == ".else") {
                    self.ledger.refuse(
                        at,
                        "the block already has an `.else`",
                        "remove one of them",
                    );
                }
                let may = !block.done;
                block.is_true = may && (words[0] == ".else" || self.is_true(at, &condition));
                block.done |= block.is_true;
                block.at = at;
                self.blocks.push(block);
            }
            ".endif" => {
                if self.blocks.pop().is_none() {
                    self.ledger.refuse(at, "the matching `.if` is missing", "");
                }
            }
            ".alert" if self.blocks.iter().all(|block| block.is_true) => {
                let message = format!("HAProxy would stop at this alert: {condition}");
                self.ledger
                    .refuse(at, message, "fix the cause of the alert");
            }
            ".alert" | ".notice" | ".warning" | ".diag" => {}
            _ => return false,
        }
        self.ledger.taken(at);
        true
    }

    fn is_true(&mut self, at: LineId, condition: &str) -> bool {
        let result = evaluate(condition, &|name| self.variables.get(name).is_some());
        match result {
            None => {
                let message = "unsupported `.if` condition";
                let remedy =
                    "remove the conditional, and keep only the lines that apply to your host";
                self.ledger.refuse(at, message, remedy);
                false
            }
            Some(Evaluation { is_true, assumed }) => {
                let met = if is_true { "met" } else { "not met" };
                let why = if assumed {
                    ", assuming the newest HAProxy with every feature"
                } else {
                    ""
                };
                self.ledger
                    .note(at, format!("the condition is treated as {met}{why}"));
                is_true
            }
        }
    }
}

/// Parses an annotation of the form `key = value, key = value`.
fn parse_annotation(text: &str) -> Option<Table> {
    let document = parse_table(&format!("keys = {{ {text} }}")).ok()?;
    let table = document.table("keys")?;
    // No table in `cluster.toml` has more keys.
    (table.len() <= 64).then(|| table.clone())
}
