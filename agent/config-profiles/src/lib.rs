//! Templates that generate a `cluster.toml` for supported applications, and the matching part of
//! each node's `agent.toml`.
//!
//! The user owns and edits the generated file. A profile has no effect at run time.
//!
//! To add a profile, put a file in `profiles/` and its name in [`all`]. The header lines give its
//! title, description, labels and settings: see `profiles/paragon.toml`.

#![forbid(unsafe_code)]

mod failover;
mod join;
mod label;
mod ports;
mod setting;
mod template;
#[cfg(test)]
mod tests;

pub use failover::serve_locally;
pub use join::{JoinCommand, Shell};
pub use label::{NodeTemplate, Platform};
pub use setting::{AssignmentError, Setting, SettingError, SettingKind, assignment};

use std::fmt;
use template::{Servers, Template};
use thiserror::Error;

/// The comment by which a configuration from `ha-agent setup` names its profile.
const ORIGIN: &str = "# Nodes join with `ha-agent setup --profile ";

/// A template for one application, or for a separately balanced part of it.
#[derive(Clone, Copy, Debug)]
pub struct Profile {
    pub name: &'static str,
    text: &'static str,
    is_failover_only: bool,
    includes_hooks: bool,
}

macro_rules! profiles {
    ($($name:literal),* $(,)?) => {
        &[$(Profile { name: $name, text: include_str!(concat!("../profiles/", $name, ".toml")), is_failover_only: false, includes_hooks: false }),*]
    };
}

/// Returns all profiles.
pub const fn all() -> &'static [Profile] {
    profiles![
        "dispatcher-suite",
        "paragon",
        "paragon-management",
        "phoenix",
        "blueprint-tracker",
        "blueprint-release",
        "imagenow",
        "papercut",
        "windows-print",
        "custom",
    ]
}

/// Looks up a profile by name.
///
/// # Errors
/// The name is unknown. The message lists the valid names.
pub fn find(name: &str) -> Result<Profile, ProfileError> {
    let found = all().iter().find(|profile| profile.name == name);
    found.copied().ok_or_else(|| {
        let known: Vec<_> = all().iter().map(|profile| profile.name).collect();
        ProfileError(vec![format!(
            "unknown profile `{name}`; use one of {}",
            known.join(", ")
        )])
    })
}

/// The profile from which `ha-agent setup` generated a `cluster.toml`.
pub fn origin(cluster_toml: &str) -> Option<Profile> {
    let rest = cluster_toml.lines().find_map(|l| l.strip_prefix(ORIGIN))?;
    find(rest.split('`').next()?).ok()
}

/// The problems with a profile's name or settings, one per line, each with a remedy.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub struct ProfileError(pub Vec<String>);

impl fmt::Display for ProfileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.join("\n"))
    }
}

impl Profile {
    /// Selects the form without frontends and backends, in which the VIP owner serves all clients.
    #[must_use]
    pub const fn failover_only(self, is_failover_only: bool) -> Profile {
        Profile {
            is_failover_only,
            ..self
        }
    }

    /// Selects the form with the optional hooks and checks between nodes, which need settings in
    /// each `agent.toml`.
    #[must_use]
    pub const fn with_hooks(self, includes_hooks: bool) -> Profile {
        Profile {
            includes_hooks,
            ..self
        }
    }

    /// The names of the hooks in this form of the profile.
    pub fn hooks(&self) -> Vec<&'static str> {
        self.manual().names_of("[[hook]]")
    }

    /// Returns the application's name, which is unique among the profiles.
    pub fn title(&self) -> &'static str {
        self.header_value("title |")
    }

    /// Returns the one-line description.
    pub fn about(&self) -> &'static str {
        self.header_value("about |")
    }

    /// Returns the settings in header order.
    pub fn settings(&self) -> Vec<Setting> {
        let mut settings = self.manual().settings();
        settings.retain(|setting| !self.is_failover_only || setting.kind != SettingKind::Names);
        settings
    }

    /// The labels of a node that runs the application. The first one selects the backend servers.
    pub fn default_labels(&self) -> Vec<&'static str> {
        let (default, _) = self
            .header_value("labels |")
            .split_once('|')
            .unwrap_or_default();
        words(default)
    }

    /// The default labels, and those that only some nodes have.
    pub fn labels(&self) -> Vec<&'static str> {
        words(self.header_value("labels |"))
    }

    /// Generates the configuration for the named nodes, using defaults for omitted settings.
    ///
    /// # Errors
    /// Lists every setting that is missing, unknown, repeated or invalid.
    pub fn write(&self, given: &[(String, String)]) -> Result<String, ProfileError> {
        let values = self.values(&self.settings(), given)?;
        let nodes = values.iter().filter(|(s, _)| s.kind == SettingKind::Names);
        let nodes = nodes
            .flat_map(|(_, nodes)| ha_core::base::list::words(nodes))
            .collect();
        self.in_form(self.manual().render(&values, &Servers::Nodes(nodes)))
    }

    /// The settings of [`Profile::write_by_label`], which needs no list of nodes.
    pub fn settings_by_label(&self) -> Vec<Setting> {
        let mut settings = self.settings();
        settings.retain(|setting| setting.kind != SettingKind::Names);
        settings
    }

    /// Generates the configuration for `ha-agent setup`, in which a node becomes a server by its
    /// labels.
    ///
    /// # Errors
    /// As for [`Profile::write`].
    pub fn write_by_label(&self, given: &[(String, String)]) -> Result<String, ProfileError> {
        let values = self.values(&self.settings_by_label(), given)?;
        let label = self.default_labels().first().copied().unwrap_or_default();
        let text = self
            .with_hooks(true)
            .template("setup")
            .render(&values, &Servers::Label(label));
        Ok(self.with_origin(&self.in_form(text)?))
    }

    /// Makes this profile the [`origin`] of a `cluster.toml`, so that further nodes join with it.
    pub fn with_origin(&self, cluster_toml: &str) -> String {
        let name = self.name;
        if origin(cluster_toml).is_some_and(|found| found.name == name) {
            return cluster_toml.to_owned();
        }
        format!("{ORIGIN}{name}`. `ha-cli token create` reads this line.\n{cluster_toml}")
    }

    fn values(
        &self,
        settings: &[Setting],
        given: &[(String, String)],
    ) -> Result<Vec<(Setting, String)>, ProfileError> {
        let form = if self.is_failover_only {
            "the failover-only form of "
        } else {
            ""
        };
        setting::values(settings, given, &format!("{form}profile {}", self.name))
    }

    fn in_form(&self, balancing: String) -> Result<String, ProfileError> {
        match self.is_failover_only {
            true => failover::convert(&balancing),
            false => Ok(balancing),
        }
    }

    fn manual(&self) -> Template {
        self.template("manual")
    }

    fn template(&self, purpose: &str) -> Template {
        let form = if self.is_failover_only {
            "failover"
        } else {
            "balancing"
        };
        let mut conditions = vec![purpose, form];
        if self.includes_hooks {
            conditions.push("hooks");
        }
        Template::new(self.text, &conditions)
    }

    fn header_value(&self, key: &str) -> &'static str {
        let found = self
            .manual()
            .header()
            .find_map(|line| line.strip_prefix(key));
        found.unwrap_or_default().trim()
    }
}

fn words(list: &'static str) -> Vec<&'static str> {
    let words = list.split([',', '|']).map(str::trim);
    words.filter(|word| !word.is_empty()).collect()
}
