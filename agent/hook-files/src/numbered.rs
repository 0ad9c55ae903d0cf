//! Numbered lines for each node, the way Spooler Controllers list Management Servers:
//!
//! ```text
//!   serverGUID2=4d36e972     serverPORT2=6010     serverIP2=10.0.20.30
//! ```
//!
//! A node keeps its number. A new node gets a number above all existing ones, including those that
//! the same edit removes, so a number is reused only after the program has run without it. The
//! first node is often listed without a number or elsewhere in the file. Such a node gets no new
//! lines, and its entry stays as the installer wrote it. Only an IP address in it follows the
//! node, because the application would otherwise lose a node that has moved.

use crate::lines::TextFile;
use crate::properties::{KeySyntax, unescape};
use crate::template::{canonical, parts, values};
use crate::{EditError, NodeEntry};
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

/// The placeholder for the number in a key.
const NUMBER: &str = "{n}";
/// The lowest number that is assigned.
const FIRST: u32 = 2;

/// The line templates for each node. The first line's value identifies the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NumberedEditor {
    /// The keys, without their number, and the value templates. Never empty.
    lines: Vec<(String, String)>,
    syntax: KeySyntax,
}

/// For one number: the positions in the file of each template's lines.
type LinePositions = BTreeMap<usize, Vec<usize>>;

impl NumberedEditor {
    pub fn new(lines: &[String]) -> Result<NumberedEditor, EditError> {
        let line = |line: &String| {
            let (key, value) = parts(line)?;
            let prefix = key.strip_suffix(NUMBER).filter(|p| !p.is_empty());
            let prefix = prefix.ok_or_else(|| EditError::Template(line.clone()))?;
            Ok((prefix.to_owned(), value.to_owned()))
        };
        let lines: Vec<(String, String)> =
            lines.iter().map(line).collect::<Result<_, EditError>>()?;
        if lines.is_empty() {
            return Err(EditError::Template(String::new()));
        }
        let syntax = KeySyntax::of(lines.iter().map(|(key, _)| key.as_str()));
        Ok(NumberedEditor { lines, syntax })
    }

    pub fn edit(
        &self,
        lines: &mut TextFile,
        nodes: &[NodeEntry],
        ours: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, EditError> {
        let columns: Vec<Vec<String>> = self
            .lines
            .iter()
            .map(|(_, value)| values(value, nodes))
            .collect::<Result<_, EditError>>()?;
        let ids = &columns[0];
        let id = |name: &String| self.canonical(0, name.as_bytes());
        let wanted: Vec<Vec<u8>> = ids.iter().map(id).collect();
        for (at, name) in ids.iter().enumerate() {
            // The second node would overwrite the first.
            if let Some(before) = wanted[..at].iter().position(|known| *known == wanted[at]) {
                let [one, other] = [before, at].map(|n| nodes[n].facts.get("name"));
                let called = |name: Option<&String>| name.cloned().unwrap_or_default();
                return Err(EditError::DuplicateId(
                    called(one),
                    called(other),
                    name.clone(),
                ));
            }
        }
        let existing = self.numbers(lines);
        let highest = existing.keys().next_back().map_or(0, |n| n + 1);
        let removed = ours.iter().map(id).filter(|id| !wanted.contains(id));
        self.remove(lines, &existing, &removed.collect());

        let mut next = highest.max(FIRST);
        for (node, id) in wanted.iter().enumerate() {
            let existing = self.numbers(lines);
            // A file can list a node twice, and both entries must follow it.
            let own = existing
                .iter()
                .filter(|(_, positions)| self.id(lines, positions).as_ref() == Some(id));
            let own: Vec<u32> = own.map(|(number, _)| *number).collect();
            for number in &own {
                // A correction can insert lines, which shifts the positions.
                let positions = self.numbers(lines).remove(number).unwrap_or_default();
                self.correct(lines, *number, &positions, &columns, node);
            }
            if !own.is_empty() || self.is_a_value(lines, id) {
                continue;
            }
            let last = existing.values().flat_map(BTreeMap::values).flatten().max();
            let at = last.map_or(lines.all.len(), |last| last + 1);
            // Insert in reverse order at a single position.
            for ((key, _), values) in self.lines.iter().zip(&columns).rev() {
                lines.insert(at, &format!("{key}{next}={}", values[node]));
            }
            next += 1;
        }
        Ok(ids.iter().cloned().collect())
    }

    /// Finds the lines of each number. A key without a number counts as number 1.
    fn numbers(&self, lines: &TextFile) -> BTreeMap<u32, LinePositions> {
        let mut numbers: BTreeMap<u32, LinePositions> = BTreeMap::new();
        for (at, line) in lines.all.iter().enumerate() {
            let Some(entry) = line.entry(self.syntax) else {
                continue;
            };
            let key = unescape(entry.key);
            let found = self
                .lines
                .iter()
                .enumerate()
                .find_map(|(column, (own, _))| {
                    let digits = key.strip_prefix(&unescape(own.as_bytes())[..])?;
                    let digits = std::str::from_utf8(digits).ok()?;
                    if digits.is_empty() {
                        return Some((column, 1));
                    }
                    let only = digits.bytes().all(|b| b.is_ascii_digit());
                    Some((
                        column,
                        digits.parse().ok().filter(|n| only && *n < u32::MAX / 2)?,
                    ))
                });
            if let Some((column, number)) = found {
                let positions = numbers.entry(number).or_default();
                positions.entry(column).or_default().push(at);
            }
        }
        numbers
    }

    fn canonical(&self, column: usize, value: &[u8]) -> Vec<u8> {
        let (key, template) = &self.lines[column];
        canonical(key, template, value)
    }

    /// The identifier of the node to which these lines belong. The last of duplicate keys wins.
    fn id(&self, lines: &TextFile, positions: &LinePositions) -> Option<Vec<u8>> {
        let entry = lines.all[*positions.get(&0)?.last()?].entry(self.syntax)?;
        Some(self.canonical(0, entry.value))
    }

    /// Whether the application reads `id` as the value of any key.
    fn is_a_value(&self, lines: &TextFile, id: &[u8]) -> bool {
        let mut seen = BTreeSet::new();
        let entries = lines.all.iter().rev().filter_map(|l| l.entry(self.syntax));
        let mut effective = entries.filter(|entry| seen.insert(unescape(entry.key)));
        effective.any(|entry| self.canonical(0, entry.value) == id)
    }

    fn remove(
        &self,
        lines: &mut TextFile,
        existing: &BTreeMap<u32, LinePositions>,
        removed: &BTreeSet<Vec<u8>>,
    ) {
        let mut gone = BTreeSet::new();
        for positions in existing.range(FIRST..).map(|(_, positions)| positions) {
            if self
                .id(lines, positions)
                .is_some_and(|id| removed.contains(&id))
            {
                gone.extend(positions.values().flatten().copied());
            }
        }
        for at in gone.into_iter().rev() {
            lines.all.remove(at);
        }
    }

    /// Updates or adds a node's other lines.
    fn correct(
        &self,
        lines: &mut TextFile,
        number: u32,
        positions: &LinePositions,
        columns: &[Vec<String>],
        node: usize,
    ) {
        let mut missing = Vec::new();
        for (column, (key, _)) in self.lines.iter().enumerate().skip(1) {
            let value = &columns[column][node];
            match positions
                .get(&column)
                .and_then(|positions| positions.last())
            {
                Some(at) => {
                    let line = &mut lines.all[*at];
                    let now = line
                        .entry(self.syntax)
                        .map(|e| self.canonical(column, e.value));
                    let wanted = self.canonical(column, value.as_bytes());
                    let is_move = now.as_ref().is_some_and(|now| is_move(now, &wanted));
                    if now != Some(wanted) && (number >= FIRST || is_move) {
                        line.set_value(self.syntax, value.as_bytes());
                    }
                }
                // Add nothing to the first entry, which the installer wrote.
                None if number >= FIRST => missing.push(format!("{key}{number}={value}")),
                None => {}
            }
        }
        let last = positions.values().flatten().max().copied();
        for line in missing.iter().rev() {
            lines.insert(last.map_or(lines.all.len(), |last| last + 1), line);
        }
    }
}

/// Whether a move of the node explains the difference. It outdates no name and no loopback address.
fn is_move(old: &[u8], new: &[u8]) -> bool {
    let address = |value: &[u8]| String::from_utf8_lossy(value).parse::<IpAddr>().ok();
    address(old)
        .zip(address(new))
        .is_some_and(|(old, new)| !old.is_loopback() && old.is_ipv4() == new.is_ipv4())
}
