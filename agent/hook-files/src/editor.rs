//! The formats of a node list, and the edit that updates one.

use crate::NodeEntry;
use crate::lines::TextFile;
use crate::list::ListEditor;
use crate::numbered::NumberedEditor;
use std::collections::{BTreeMap, BTreeSet};
use thiserror::Error;

/// The most nodes in one list.
const NODES_MAX: usize = 256;
/// The largest file, in bytes.
pub const FILE_MAX: usize = 1 << 20;

/// Why a file cannot be edited.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum EditError {
    #[error(
        "invalid template {0:?}: use `KEY=VALUE`, with {{names}} of facts in the value and, for numbered lines, {{n}} at the end of the key"
    )]
    Template(String),
    #[error("node {node} has no value for `{fact}`: add it to `facts` in its agent.toml")]
    NoFact { node: String, fact: String },
    #[error(
        "{0} and {1} both have {2:?}: one is probably a clone, so give each a unique value under `facts` in its agent.toml"
    )]
    DuplicateId(String, String, String),
    #[error("`{0}` is {1:?}, but a list item cannot contain a comma or a control character")]
    Value(String, String),
    #[error("the file has a UTF-16 byte order mark but is not valid UTF-16")]
    InvalidUtf16,
    #[error(
        "the file contains zero bytes, as in UTF-16 without a byte order mark, so it is left unchanged: save it as UTF-8 or with a mark"
    )]
    UnmarkedUtf16,
    #[error(
        "the value {0:?} ends in a backslash, which would continue the line: write it as two backslashes"
    )]
    Backslash(String),
    #[error("the file has {0} bytes; the limit is {FILE_MAX}")]
    TooLarge(usize),
    #[error("the list has {0} nodes; the limit is {NODES_MAX}")]
    TooMany(usize),
}

/// The format of a node list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Editor {
    /// Numbered lines for each node: `serverGUID2=..`, `serverIP2=..`.
    Numbered(NumberedEditor),
    /// One line for all nodes: `servers=a,b,c`.
    List(ListEditor),
}

/// The result of an edit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EditResult {
    pub content: Vec<u8>,
    /// The added (`+`) and removed (`-`) lines; empty if nothing changed.
    pub diff: String,
    /// The identifiers of the listed nodes. Pass them to the next edit.
    pub ours: BTreeSet<String>,
}

impl Editor {
    /// An editor for templates such as `serverGUID{n}={guid}`. The first line's value identifies a
    /// node.
    pub fn numbered(lines: &[String]) -> Result<Editor, EditError> {
        NumberedEditor::new(lines).map(Editor::Numbered)
    }

    /// An editor for a template such as `servers={address}`.
    pub fn list(line: &str) -> Result<Editor, EditError> {
        ListEditor::new(line).map(Editor::List)
    }

    /// Updates the list in `content` to contain `nodes`. Other items are removed only if they are
    /// in `ours`; the rest were added by someone else.
    pub fn edit(
        &self,
        content: &[u8],
        nodes: &[NodeEntry],
        ours: &BTreeSet<String>,
    ) -> Result<EditResult, EditError> {
        if content.len() > FILE_MAX {
            return Err(EditError::TooLarge(content.len()));
        }
        if nodes.len() > NODES_MAX {
            return Err(EditError::TooMany(nodes.len()));
        }
        let before = TextFile::read(content)?;
        let mut lines = before.clone();
        let ours = match self {
            Editor::Numbered(numbered) => numbered.edit(&mut lines, nodes, ours)?,
            Editor::List(list) => list.edit(&mut lines, nodes, ours)?,
        };
        Ok(EditResult {
            diff: difference(&before, &lines),
            content: lines.write(),
            ours,
        })
    }
}

/// The lines that occur more often in one file than in the other. A diff by position could show a
/// neighbouring line as moved, and that line may hold the other program's password.
fn difference(before: &TextFile, after: &TextFile) -> String {
    let only_in = |these: &TextFile, others: &TextFile, sign: char| {
        let mut others_have: BTreeMap<&[u8], usize> = BTreeMap::new();
        for line in &others.all {
            *others_have.entry(&line.text).or_default() += 1;
        }
        let mut diff = String::new();
        for line in &these.all {
            match others_have.get_mut(&line.text[..]).filter(|n| **n > 0) {
                Some(left) => *left -= 1,
                None => diff.push_str(&format!("{sign}{}\n", String::from_utf8_lossy(&line.text))),
            }
        }
        diff
    };
    only_in(before, after, '-') + &only_in(after, before, '+')
}
