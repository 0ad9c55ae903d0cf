//! What a node's `agent.toml` needs for each label of a profile: facts, files and actions.

use crate::template::{Servers, Template};
use crate::{ProfileError, Setting, setting};

/// The labels that need entries in `agent.toml`. The others only select backend servers.
const TEMPLATES: [(&str, &str); 3] = [
    ("management", include_str!("../labels/management.toml")),
    ("spoc", include_str!("../labels/spoc.toml")),
    ("repository", include_str!("../labels/repository.toml")),
];

/// The operating system of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Platform {
    Linux,
    Windows {
        /// The path of System32.
        system_dir: String,
    },
}

/// The part of `agent.toml` that belongs to a set of labels.
pub struct NodeTemplate {
    parts: Vec<Template>,
    platform: Platform,
}

impl NodeTemplate {
    pub fn new(labels: &[String], platform: &Platform) -> NodeTemplate {
        let condition = match platform {
            Platform::Linux => "linux",
            Platform::Windows { .. } => "windows",
        };
        let used = TEMPLATES
            .iter()
            .filter(|(name, _)| labels.iter().any(|label| label == name));
        NodeTemplate {
            parts: used.map(|(_, t)| Template::new(t, &[condition])).collect(),
            platform: platform.clone(),
        }
    }

    pub fn settings(&self) -> Vec<Setting> {
        self.parts.iter().flat_map(Template::settings).collect()
    }

    /// Generates the TOML tables, each after an empty line.
    ///
    /// # Errors
    /// Lists every setting that is missing, unknown, repeated or invalid.
    pub fn write(&self, given: &[(String, String)]) -> Result<String, ProfileError> {
        let values = setting::values(&self.settings(), given, "this node")?;
        let render = |part: &Template| part.render(&values, &Servers::Nodes(Vec::new()));
        let text: String = self
            .parts
            .iter()
            .map(|p| format!("\n{}", render(p)))
            .collect();
        Ok(match &self.platform {
            Platform::Linux => text,
            Platform::Windows { system_dir } => text.replace("{system_dir}", system_dir),
        })
    }
}
