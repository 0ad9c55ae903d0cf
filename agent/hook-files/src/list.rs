//! A comma-separated list of nodes under one key: `servers=10.0.0.1,10.0.0.2`.

use crate::lines::TextFile;
use crate::properties::{KeySyntax, items, unescape};
use crate::template::{canonical, parts, values};
use crate::{EditError, NodeEntry};
use std::collections::BTreeSet;

/// A key and the template of each list item.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListEditor {
    key: String,
    item: String,
}

impl ListEditor {
    pub fn new(line: &str) -> Result<ListEditor, EditError> {
        let (key, item) = parts(line)?;
        Ok(ListEditor {
            key: key.to_owned(),
            item: item.to_owned(),
        })
    }

    /// Existing items keep their order, and new ones are appended.
    pub fn edit(
        &self,
        lines: &mut TextFile,
        nodes: &[NodeEntry],
        ours: &BTreeSet<String>,
    ) -> Result<BTreeSet<String>, EditError> {
        let wanted = values(&self.item, nodes)?;
        let syntax = KeySyntax::of([self.key.as_str()].into_iter());
        let key = unescape(self.key.as_bytes());
        // The last of duplicate keys wins.
        let found = lines.all.iter().enumerate().rev().find_map(|(at, line)| {
            let entry = line.entry(syntax).filter(|e| unescape(e.key) == key)?;
            Some((at, entry.value.to_vec()))
        });
        let Some((position, value)) = found else {
            if !wanted.is_empty() {
                let line = format!("{}={}", self.key, wanted.join(","));
                lines.insert(lines.all.len(), &line);
            }
            return Ok(wanted.into_iter().collect());
        };
        let items = items(&value);
        let separator: &[u8] = if value.windows(2).any(|two| two == b", ") {
            b", "
        } else {
            b","
        };
        let id = |item: &[u8]| canonical(&self.key, &self.item, item);
        let listed: BTreeSet<_> = items.iter().map(|item| id(item)).collect();
        let mut removed: BTreeSet<_> = ours.iter().map(|item| id(item.as_bytes())).collect();
        let mut missing = Vec::new();
        for item in wanted.iter().map(String::as_bytes) {
            removed.remove(&id(item));
            if !listed.contains(&id(item)) {
                missing.push(item);
            }
        }
        // Do not reformat a list that is already correct.
        if !missing.is_empty() || !listed.is_disjoint(&removed) {
            let kept = items.into_iter();
            let kept = kept.filter(|item| !item.is_empty() && !removed.contains(&id(item)));
            let all: Vec<&[u8]> = kept.chain(missing).collect();
            lines.all[position].set_value(syntax, &all.join(separator));
        }
        Ok(wanted.into_iter().collect())
    }
}
