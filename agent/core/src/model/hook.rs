//! Hooks: node lists that the cluster maintains in the configuration files of other programs.

use serde::Serialize;
use std::time::Duration;

/// When the set of listed nodes changes, the file is updated on one node at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Hook {
    pub name: String,
    /// The label of the nodes to list.
    pub of: String,
    /// The label of the nodes that have the file.
    pub label: String,
    /// The file's name in their `agent.toml`.
    pub file: String,
    /// The action that activates the change, if one is needed.
    pub then: Option<String>,
    /// The time allowed for a node's jobs before the action, and again until its servers are up.
    pub wait: Duration,
}

impl Default for Hook {
    fn default() -> Self {
        Hook {
            name: String::new(),
            of: String::new(),
            label: String::new(),
            file: String::new(),
            then: None,
            wait: Duration::from_secs(5 * 60),
        }
    }
}
