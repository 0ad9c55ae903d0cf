//! Applies the current defaults to configurations that an older release stored.
//!
//! Release 0.2.0 stored 30 s where the file did not set `client_fin_timeout` or
//! `server_fin_timeout`. Before record version 5, a missing `on_down` is stored as `"purge"`. The
//! file's text is stored too, so each node can tell such a default from an explicit value. The
//! correction is local: the replicated state stays the same as on the older release.

use ha_core::base::version::RecordVersion;
use ha_core::model::{ClusterConfig, FIN_TIMEOUT, OnDown};
use ha_core::state::Facts;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;
use toml_parser::Source;
use toml_parser::parser::{Event, EventKind, parse_document};

const OLD_DEFAULT: Duration = Duration::from_secs(30);
/// An explicit 30 s that must differ from a stored [`OLD_DEFAULT`]; see [`proposal`]. No file can
/// express the extra nanosecond, and the proxy's timers count whole milliseconds.
const EXPLICIT: Duration = Duration::new(30, 1);

/// The configuration that this release derives from `stored` and its text.
pub fn effective(
    stored: &Arc<ClusterConfig>,
    text: &str,
    active: RecordVersion,
) -> Arc<ClusterConfig> {
    let mut config = with_fin_timeouts(stored, text);
    for place in with_other_on_down(&config, text, active) {
        Arc::make_mut(&mut config).backends[place].on_down = OnDown::default_at(active);
    }
    config
}

/// Gives a parsed file the defaults of the active version, which the parser does not know.
pub fn adapt(parsed: &mut ClusterConfig, text: &str, active: RecordVersion) {
    for place in with_other_on_down(parsed, text, active) {
        parsed.backends[place].on_down = OnDown::default_at(active);
    }
}

/// The indexes of the backends whose `on_down` is the default of another version than `active`.
fn with_other_on_down(config: &ClusterConfig, text: &str, active: RecordVersion) -> Vec<usize> {
    let is_other = |value| value != OnDown::Keep && value != OnDown::default_at(active);
    let mut places = Vec::from_iter(0..config.backends.len());
    places.retain(|place| is_other(config.backends[*place].on_down));
    if !places.is_empty() {
        let [is_set] = tables_with_key(text, [("backend", "on_down")]);
        places.retain(|place| is_set.get(*place) == Some(&false));
    }
    places
}

fn with_fin_timeouts(stored: &Arc<ClusterConfig>, text: &str) -> Arc<ClusterConfig> {
    let clients = stored.frontends.iter().map(|f| f.client_fin_timeout);
    let mut values = clients.chain(stored.backends.iter().map(|b| b.server_fin_timeout));
    if !values.any(|value| value == OLD_DEFAULT || value == EXPLICIT) {
        return stored.clone();
    }
    let keys = [
        ("frontend", "client_fin_timeout"),
        ("backend", "server_fin_timeout"),
    ];
    let [mut frontends, mut backends] = tables_with_key(text, keys);
    // A table that the text does not account for keeps its stored value.
    frontends.resize(stored.frontends.len(), true);
    backends.resize(stored.backends.len(), true);
    let mut config = ClusterConfig::clone(stored);
    for (value, is_set) in values_mut(&mut config).zip(frontends.into_iter().chain(backends)) {
        if *value == EXPLICIT {
            *value = OLD_DEFAULT;
        } else if *value == OLD_DEFAULT && !is_set {
            *value = FIN_TIMEOUT;
        }
    }
    Arc::new(config)
}

/// The effective form of [`Facts::written`].
pub fn current(facts: &Facts) -> Arc<ClusterConfig> {
    effective(facts.written(), current_text(facts), facts.active_version)
}

/// The configuration and text to propose for a parsed file.
///
/// The state machine creates a new version only if the proposal differs from the stored
/// configuration. The result differs from it exactly when the effective configuration changes.
pub fn proposal(facts: &Facts, mut parsed: ClusterConfig, text: String) -> (ClusterConfig, String) {
    let stored = &**facts.written();
    match (parsed == *current(facts), parsed == *stored) {
        (true, _) => return (stored.clone(), current_text(facts).to_owned()),
        (false, true) => {
            let explicit = values_mut(&mut parsed).filter(|value| **value == OLD_DEFAULT);
            explicit.for_each(|value| *value = EXPLICIT);
        }
        _ => {}
    }
    (parsed, text)
}

/// Remembers the last result, so that the text is scanned once per configuration.
#[derive(Default)]
pub(crate) struct Cache {
    stored: Arc<Facts>,
    effective: Arc<Facts>,
}

impl Cache {
    /// `facts` with the effective configuration, for building routes.
    pub(crate) fn correct(&mut self, facts: &Arc<Facts>) -> Arc<Facts> {
        if !Arc::ptr_eq(&self.stored, facts) {
            let is_unchanged = Arc::ptr_eq(&self.stored.config, &facts.config)
                && self.stored.config_version == facts.config_version
                && self.stored.active_version == facts.active_version;
            let config = if is_unchanged {
                self.effective.config.clone()
            } else {
                effective(&facts.config, current_text(facts), facts.active_version)
            };
            (self.stored, self.effective) = (facts.clone(), facts.clone());
            if !Arc::ptr_eq(&config, &facts.config) {
                Arc::make_mut(&mut self.effective).config = config;
            }
        }
        self.effective.clone()
    }
}

fn current_text(facts: &Facts) -> &str {
    facts.history.back().map_or("", |version| &version.text)
}

fn values_mut(config: &mut ClusterConfig) -> impl Iterator<Item = &mut Duration> {
    let clients = config
        .frontends
        .iter_mut()
        .map(|f| &mut f.client_fin_timeout);
    clients.chain(
        config
            .backends
            .iter_mut()
            .map(|b| &mut b.server_fin_timeout),
    )
}

/// For each pair of a table name and a key: whether each such table of a valid file sets the key.
///
/// Later log entries wait for this, so it makes one pass and builds no document.
fn tables_with_key<const N: usize>(text: &str, keys: [(&str, &str); N]) -> [Vec<bool>; N] {
    let source = Source::new(text);
    let mut found = keys.map(|_| Vec::new());
    // The parts of the dotted key that is being read.
    let mut key: Vec<Cow<'_, str>> = Vec::new();
    // An index into `keys`, while the parser is in one of those tables.
    let mut table: Option<usize> = None;
    // Before the first header, the tables can be written as `frontend = [{ ... }]`.
    let (mut at_root, mut depth) = (true, 0);
    let table_named = |key: &[Cow<'_, str>]| keys.iter().position(|(name, _)| *key == [*name]);
    let mut on_event = |event: Event| match event.kind() {
        EventKind::SimpleKey => {
            let mut part = Cow::Borrowed("");
            if let Some(raw) = source.get(event) {
                raw.decode_key(&mut part, &mut ());
            }
            key.push(part);
        }
        EventKind::StdTableClose | EventKind::ArrayTableClose => {
            (at_root, table) = (false, table_named(&key));
            if let Some(table) = table {
                found[table].push(false);
            }
            key.clear();
        }
        EventKind::KeyValSep => {
            if at_root && depth == 0 {
                table = table_named(&key);
            } else if let Some(table) = table
                && depth == i32::from(at_root)
                && key == [keys[table].1]
                && let Some(is_set) = found[table].last_mut()
            {
                *is_set = true;
            }
            key.clear();
        }
        EventKind::InlineTableOpen => {
            if let Some(table) = table.filter(|_| at_root && depth == 0) {
                found[table].push(false);
            }
            depth += 1;
        }
        EventKind::InlineTableClose => depth -= 1,
        _ => {}
    };
    parse_document(&source.lex().into_vec(), &mut on_event, &mut ());
    found
}
