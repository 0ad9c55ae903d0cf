//! Gives today's defaults to the configurations that older releases stored.
//!
//! Release 0.2.0 stored 30 s where the file set no `client_fin_timeout` or `server_fin_timeout`.
//! Before record version 5, a missing `on_down` was stored as `"purge"`. Before version 7, a
//! missing `avoid_hung` or `auto_rebalance` was stored as `false`. The file's text is stored too, and
//! tells such a default from an explicit value.
//!
//! active version | the replicated state | what readers get
//! ---|---|---
//! below 7 | as the older release stored it, so that all nodes agree | a converted copy, from `Cache`
//! 7 or later | converted by the log entry that raised the version | that state
//!
//! The conversion is part of the record format, so its results must not change.

use ha_core::base::version::RecordVersion;
use ha_core::model::{ClusterConfig, FIN_TIMEOUT, OnDown};
use ha_core::state::command::{CommandResult, StampedCommand};
use ha_core::state::{ClusterState, ConfigVersion, Facts};
use std::sync::Arc;
use std::time::Duration;

/// From this version on, the replicated state has no old default.
const CONVERTED_FROM: RecordVersion = RecordVersion(7);
/// From this version on, a backend without `on_down` lets its jobs finish.
const FINISH_FROM: RecordVersion = RecordVersion(5);
/// The former default, and the value by which releases up to 0.7.0 stored an explicit 30 s.
const OLD_FIN_TIMEOUTS: [Duration; 2] = [Duration::from_secs(30), Duration::new(30, 1)];

/// Applies a log entry. Every replay of a log must use this, and not [`ClusterState::apply`] alone.
pub fn apply(state: &mut ClusterState, stamped: &StampedCommand) -> CommandResult {
    let had_old_defaults = state.facts.active_version < CONVERTED_FROM;
    let result = state.apply(stamped);
    if had_old_defaults && state.facts.active_version >= CONVERTED_FROM {
        Cache::default().convert(Arc::make_mut(&mut state.facts));
    }
    result
}

/// A converted configuration as it was in effect at `active`. The audit log describes it so.
pub fn at_version(version: &ConfigVersion, active: RecordVersion) -> Arc<ClusterConfig> {
    let mut config = version.config.clone();
    if active < CONVERTED_FROM {
        restore(Arc::make_mut(&mut config), &version.text, active);
    }
    config
}

/// Gives a configuration the defaults that the other nodes expect in the log at `active`.
pub fn restore(old: &mut ClusterConfig, text: &str, active: RecordVersion) {
    if active >= CONVERTED_FROM {
        return;
    }
    let file = File::of(text);
    old.auto_rebalance &= !file.omits_from_cluster("auto_rebalance");
    for (place, backend) in old.backends.iter_mut().enumerate() {
        backend.avoid_hung &= !file.omits("backend", place, "avoid_hung");
        if active < FINISH_FROM && file.omits("backend", place, "on_down") {
            backend.on_down = OnDown::Purge;
        }
    }
}

/// The text of a configuration without any of the old values is never parsed.
fn may_be_old(config: &ClusterConfig) -> bool {
    let clients = config.frontends.iter().map(|f| f.client_fin_timeout);
    let servers = config.backends.iter().map(|b| b.server_fin_timeout);
    let mut timeouts = clients.chain(servers);
    timeouts.any(|timeout| OLD_FIN_TIMEOUTS.contains(&timeout))
        || config
            .backends
            .iter()
            .any(|b| b.on_down == OnDown::Purge || !b.avoid_hung)
        || !config.auto_rebalance
}

fn convert_config(config: &mut Arc<ClusterConfig>, text: &str) {
    if !may_be_old(config) {
        return;
    }
    let file = File::of(text);
    let config = Arc::make_mut(config);
    config.auto_rebalance |= file.omits_from_cluster("auto_rebalance");
    for (place, frontend) in config.frontends.iter_mut().enumerate() {
        let is_default = file.omits("frontend", place, "client_fin_timeout");
        convert_fin_timeout(&mut frontend.client_fin_timeout, is_default);
    }
    for (place, backend) in config.backends.iter_mut().enumerate() {
        let is_default = file.omits("backend", place, "server_fin_timeout");
        convert_fin_timeout(&mut backend.server_fin_timeout, is_default);
        backend.avoid_hung |= file.omits("backend", place, "avoid_hung");
        if backend.on_down == OnDown::Purge && file.omits("backend", place, "on_down") {
            backend.on_down = OnDown::Finish;
        }
    }
}

fn convert_fin_timeout(timeout: &mut Duration, is_default: bool) {
    if OLD_FIN_TIMEOUTS.contains(timeout) {
        *timeout = if is_default {
            FIN_TIMEOUT
        } else {
            OLD_FIN_TIMEOUTS[0]
        };
    }
}

/// The text of a stored configuration.
struct File(toml::Table);

impl File {
    fn of(text: &str) -> File {
        File(text.parse().unwrap_or_default())
    }

    /// False for a table that the text lacks, which therefore keeps its stored values.
    fn omits(&self, name: &str, place: usize, key: &str) -> bool {
        let table = self.0.get(name).and_then(|tables| tables.get(place));
        table.is_some_and(|table| table.get(key).is_none())
    }

    /// The table `cluster` is optional, so only an empty text keeps the stored value.
    fn omits_from_cluster(&self, key: &str) -> bool {
        let value = self.0.get("cluster").and_then(|table| table.get(key));
        !self.0.is_empty() && value.is_none()
    }
}

/// Remembers the last conversion, so that later log entries do not wait for the TOML parser again.
#[derive(Default)]
pub(crate) struct Cache {
    stored: Arc<Facts>,
    converted: Arc<Facts>,
}

impl Cache {
    /// `facts` with today's defaults.
    pub(crate) fn converted(&mut self, facts: Arc<Facts>) -> Arc<Facts> {
        if facts.active_version >= CONVERTED_FROM {
            return facts;
        }
        if !Arc::ptr_eq(&self.stored, &facts) {
            let mut next = Facts::clone(&facts);
            self.convert(&mut next);
            self.stored = facts;
            self.converted = Arc::new(next);
        }
        self.converted.clone()
    }

    /// Converts the active configuration and its history. A second conversion changes nothing.
    fn convert(&self, facts: &mut Facts) {
        if Arc::ptr_eq(&self.stored.config, &facts.config) {
            facts.config = self.converted.config.clone();
        } else if let Some(active) = facts.history.back() {
            convert_config(&mut facts.config, &active.text);
        }
        if Arc::ptr_eq(&self.stored.history, &facts.history) {
            facts.history = self.converted.history.clone();
        } else if facts.history.iter().any(|old| may_be_old(&old.config)) {
            for old in Arc::make_mut(&mut facts.history) {
                let mut known = self.stored.history.iter();
                match known.position(|known| Arc::ptr_eq(&known.config, &old.config)) {
                    Some(place) => old.config = self.converted.history[place].config.clone(),
                    None => convert_config(&mut old.config, &old.text),
                }
            }
        }
    }
}
