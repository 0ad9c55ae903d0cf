//! Stores `$NAME=VALUE` lines, and expands the variables where they are used.

use super::words::without_comment;
use std::collections::BTreeMap;

/// Maximum nesting of variables.
const DEPTH_MAX: usize = 32;
/// Maximum size of a line, and of a file, after expansion.
const LINE_MAX: usize = 64 * 1024;
const FILE_MAX: usize = 4 << 20;
/// keepalived defines these itself.
const BUILT_IN: [&str; 5] = ["_PWD", "_INSTANCE", "_RANDOM", "_HASH", "_BANG"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpandError {
    Undefined,
    Circular,
    TooLarge,
}

impl ExpandError {
    pub(super) const fn message(self) -> &'static str {
        match self {
            Self::Undefined => "the line uses an undefined variable",
            Self::Circular => "a variable refers to itself",
            Self::TooLarge => "the line or the file is too large after variable expansion",
        }
    }
}

#[derive(Default)]
pub(super) struct Definitions<'a> {
    values: BTreeMap<&'a str, &'a str>,
    /// The bytes that have been expanded so far.
    size: usize,
}

/// Splits the name of a variable from what follows it.
fn name(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    text.split_at(end.unwrap_or(text.len()))
}

impl<'a> Definitions<'a> {
    /// Returns the line with its variables expanded, or an empty one if it is a definition.
    pub(super) fn read(&mut self, line: &'a str) -> Result<String, ExpandError> {
        let (code, mut text) = (without_comment(line), String::new());
        if let Some((name, rest)) = code.trim().strip_prefix('$').map(name)
            && let Some(value) = rest.strip_prefix('=').filter(|_| !name.is_empty())
        {
            self.values.insert(name, value.trim_start());
            return match self.expand(value, None, 0, &mut text) {
                // The other variable can still be defined before this one is used.
                Ok(()) | Err(ExpandError::Undefined) => Ok(String::new()),
                Err(error) => Err(error),
            };
        }
        self.expand(code, None, 0, &mut text)?;
        Ok(text + &line[code.len()..])
    }

    /// `next` is the character that follows `text` in the line.
    fn expand(
        &mut self,
        mut text: &str,
        next: Option<char>,
        depth: usize,
        to: &mut String,
    ) -> Result<(), ExpandError> {
        self.size = self.size.saturating_add(text.len());
        if depth > DEPTH_MAX {
            return Err(ExpandError::Circular);
        }
        if self.size > FILE_MAX || to.len() > LINE_MAX {
            return Err(ExpandError::TooLarge);
        }
        while let Some((before, tail)) = text.split_once('$') {
            *to += before;
            let braced = tail.strip_prefix('{');
            let (name, mut after) = name(braced.unwrap_or(tail));
            if braced.is_some() {
                after = after.strip_prefix('}').ok_or(ExpandError::Undefined)?;
            }
            let next = after.chars().next().or(next);
            // Not even a closing quote ends a name without braces.
            let is_complete = braced.is_some() || next.is_none_or(|c| " \t,)".contains(c));
            match self.values.get(name).copied() {
                Some(value) if is_complete => self.expand(value, next, depth + 1, to)?,
                None if braced.is_some() || BUILT_IN.contains(&name) => {
                    return Err(ExpandError::Undefined);
                }
                _ => to.extend(["$", name]),
            }
            text = after;
        }
        *to += text;
        Ok(())
    }
}
