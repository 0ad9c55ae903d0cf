//! `[[consistency_check]]`: data that must be identical on the nodes that have a label.

use crate::problems::Checker;
use crate::units::ConfigDuration;
use ha_core::base::time::format_duration;
use ha_core::model::{ConsistencyCheck, DigestSource};
use serde::Deserialize;
use std::time::Duration;
use toml::Spanned;

pub const CONSISTENCY_CHECKS_MAX: usize = 32;
const EVERY_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawConsistencyCheck {
    /// Unique name.
    pub name: Spanned<String>,
    /// Action whose output is compared.
    action: Option<Spanned<String>>,
    /// In place of `action`: the `[[file]]` to compare.
    file: Option<Spanned<String>>,
    /// Label of the nodes to compare. If no node has it, the status stays OK.
    label: Spanned<String>,
    /// Interval, from 1s. All nodes check at the same time. Default: `"1h"`.
    every: Option<Spanned<ConfigDuration>>,
}

pub(crate) fn parse(
    checker: &mut Checker<'_>,
    raw: &RawConsistencyCheck,
) -> Option<ConsistencyCheck> {
    let copy = match (&raw.action, &raw.file) {
        (Some(action), None) => {
            DigestSource::Action(checker.name("consistency_check.action", action))
        }
        (None, Some(file)) => DigestSource::File(checker.name("consistency_check.file", file)),
        _ => {
            let remedy =
                "set either `action` (compares its output) or `file` to a name from agent.toml";
            let at = raw.name.span().start;
            checker.problem(
                at,
                "consistency_check",
                "both or neither of `action` and `file`",
                remedy,
            );
            return None;
        }
    };
    let every = raw
        .every
        .as_ref()
        .map_or(ConsistencyCheck::DEFAULT_EVERY, |e| e.get_ref().0);
    if let Some(found) = raw.every.as_ref().filter(|_| every < EVERY_MIN) {
        let at = found.span().start;
        checker.problem(
            at,
            "consistency_check.every",
            format_duration(every),
            "use at least \"1s\"",
        );
    }
    Some(ConsistencyCheck {
        name: raw.name.get_ref().clone(),
        copy,
        label: checker.name("consistency_check.label", &raw.label),
        every,
    })
}
