//! `[[trigger]]`: an action that one node runs for the cluster when something happens.

use crate::problems::Checker;
use crate::units::ConfigDuration;
use crate::values::RawNames;
use ha_core::model::{Backend, EVERY_SERVER, ServerName, Trigger, TriggerCondition};
use ha_core::state::incidents::TRIGGER_EVENTS;
use serde::Deserialize;
use toml::Spanned;

pub(crate) const TRIGGERS_MAX: usize = 64;
/// The number of names in `server` that are used.
const SERVERS_LISTED_MAX: usize = 64;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawTrigger {
    /// Unique name.
    pub name: Spanned<String>,
    /// Run when one of these servers is down: `"BACKEND/SERVER"`, `"BACKEND/*"`, or a list.
    server: Option<Spanned<RawNames>>,
    /// How long the server must be down. The timer restarts after a failover, so nothing runs for
    /// servers that boot after a power cut. Default: `"2m"`.
    down_for: Option<Spanned<ConfigDuration>>,
    /// In place of `server`, one or more events: `holder-changed` (failover), `server-down`,
    /// `server-up`, `backend-down`, `node-joined`, `node-left`.
    on: Option<Spanned<RawNames>>,
    /// Action to run.
    #[serde(rename = "do")]
    action: Spanned<String>,
    /// Action to run when the `server` recovers, if `do` was started.
    undo: Option<Spanned<String>>,
    /// Run only on a node with this label. Default: any node with the action.
    label: Option<Spanned<String>>,
    /// Record an event without running anything. Default: `false`.
    #[serde(default)]
    dry_run: bool,
}

pub(crate) fn parse(
    checker: &mut Checker<'_>,
    raw: &RawTrigger,
    backends: &[Backend],
) -> Option<Trigger> {
    let action = checker.name("trigger.do", &raw.action);
    let undo = raw
        .undo
        .as_ref()
        .map(|undo| checker.name("trigger.undo", undo));
    let label = raw.label.as_ref().map(|l| checker.name("trigger.label", l));
    Some(Trigger {
        name: raw.name.get_ref().clone(),
        on: parse_condition(checker, raw, backends)?,
        action,
        undo,
        label,
        dry_run: raw.dry_run,
    })
}

fn parse_condition(
    checker: &mut Checker<'_>,
    raw: &RawTrigger,
    backends: &[Backend],
) -> Option<TriggerCondition> {
    let at = raw.name.span().start;
    match (&raw.server, &raw.on) {
        (Some(servers), None) => {
            let found = servers.get_ref().all().iter().take(SERVERS_LISTED_MAX);
            let at = servers.span().start;
            let named = found.filter_map(|name| parse_trigger_server(checker, at, name, backends));
            Some(TriggerCondition::Down {
                servers: named.collect(),
                down_for: checker.positive(
                    "trigger.down_for",
                    raw.down_for.as_ref(),
                    TriggerCondition::DEFAULT_DOWN_FOR,
                ),
            })
        }
        (None, Some(words)) => {
            for (key, found) in [
                ("trigger.down_for", raw.down_for.as_ref().map(Spanned::span)),
                ("trigger.undo", raw.undo.as_ref().map(Spanned::span)),
            ] {
                if let Some(span) = found {
                    let remedy = "remove it: an event has no duration or end; to use this key, replace `on` with `server = \"BACKEND/*\"`";
                    checker.problem(
                        span.start,
                        key,
                        "a key that does not apply with `on`",
                        remedy,
                    );
                }
            }
            let found = words.get_ref().all();
            let wrong = found.iter().find(|w| !TRIGGER_EVENTS.contains(&w.as_str()));
            if let Some(wrong) = wrong {
                let remedy = format!("use {}", TRIGGER_EVENTS.join(", "));
                checker.problem(
                    words.span().start,
                    "trigger.on",
                    format!("{wrong:?}"),
                    remedy,
                );
            }
            let known = TRIGGER_EVENTS
                .iter()
                .filter(|o| found.iter().any(|f| f == *o));
            Some(TriggerCondition::Events(
                known.map(|o| (*o).to_owned()).collect(),
            ))
        }
        _ => {
            let remedy = "set one condition: server = \"BACKEND/*\" with down_for, or on = \"holder-changed\"";
            checker.problem(
                at,
                "trigger",
                "both or neither of `server` and `on`",
                remedy,
            );
            None
        }
    }
}

/// Resolves `BACKEND/SERVER` or `BACKEND/*`.
fn parse_trigger_server(
    checker: &mut Checker<'_>,
    at: usize,
    name: &str,
    backends: &[Backend],
) -> Option<ServerName> {
    let known = name.split_once('/').filter(|(backend, server)| {
        let backend = backends.iter().find(|b| b.name == *backend);
        backend.is_some_and(|b| {
            let mut single = b.servers.iter().filter(|s| s.label.is_none());
            *server == EVERY_SERVER || single.any(|s| s.name == *server)
        })
    });
    if known.is_none() {
        let remedy =
            "write BACKEND/SERVER, or BACKEND/* for all servers, including those with a `label`";
        checker.problem(at, "trigger.server", format!("{name:?}"), remedy);
    }
    known.map(|(backend, server)| ServerName {
        backend: backend.to_owned(),
        server: server.to_owned(),
    })
}
