//! `[[hook]]`: node lists that the cluster maintains in the files of other programs.

use crate::problems::Checker;
use crate::units::ConfigDuration;
use ha_core::model::Hook;
use serde::Deserialize;
use toml::Spanned;

pub(crate) const HOOKS_MAX: usize = 64;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawHook {
    /// Unique name.
    pub name: Spanned<String>,
    /// Label of the nodes to list in the file.
    pub of: Spanned<String>,
    /// Label of the nodes that have the file.
    pub label: Spanned<String>,
    /// A `[[file]]` in their `agent.toml`.
    pub file: Spanned<String>,
    /// Action to run after a change, such as a restart.
    pub then: Option<Spanned<String>>,
    /// Time allowed per node for its jobs to finish before `then`, and again until its servers
    /// are up. Default: `"5m"`.
    pub wait: Option<Spanned<ConfigDuration>>,
}

pub(crate) fn parse(checker: &mut Checker<'_>, raw: &RawHook) -> Hook {
    Hook {
        name: raw.name.get_ref().clone(),
        of: checker.name("hook.of", &raw.of),
        label: checker.name("hook.label", &raw.label),
        file: checker.name("hook.file", &raw.file),
        then: raw
            .then
            .as_ref()
            .map(|then| checker.name("hook.then", then)),
        wait: checker.positive("hook.wait", raw.wait.as_ref(), Hook::default().wait),
    }
}
