//! Updates lists of nodes in other programs' configuration files, and changes nothing else.
//!
//! ```text
//!   nodes + format (`Editor`) --edit--> new content and a diff --`file::replace`--> the file
//! ```
//!
//! Files have the syntax of Java properties. Order, comments, unknown keys, line endings, byte
//! order mark and encoding are preserved, as are list items that someone else added.

mod editor;
pub mod file;
mod lines;
mod list;
mod numbered;
mod properties;
mod template;
#[cfg(test)]
mod tests;

pub use editor::{EditError, EditResult, Editor, FILE_MAX};

use std::collections::BTreeMap;

/// A node to be listed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeEntry {
    /// The values for templates: `name`, `address`, and the `facts` from the node's `agent.toml`.
    pub facts: BTreeMap<String, String>,
}
