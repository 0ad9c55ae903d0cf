//! Applies configurations and rollbacks, and assigns server ids.

use super::{ConfigVersion, EditBase, Facts, HISTORY_MAX};
use crate::base::id::ServerId;
use crate::base::time::Timestamp;
use crate::base::version::RecordVersion;
use crate::model::{ClusterConfig, Member};
use crate::state::command::{CommandResult, Outcome, Rejection};
use crate::state::events::EventKind;
use crate::state::timing::Retiming;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

impl Facts {
    pub(super) fn configure(
        &mut self,
        config: &ClusterConfig,
        text: &str,
        expect: Option<u64>,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        self.check_version(expect)?;
        // A file that changes nothing has adopted the edits.
        self.edit_base = None;
        // The API proposes the stored text for a file that changes no setting.
        let has_new_text = self.active_version >= RecordVersion(5)
            && self.history.back().is_some_and(|last| last.text != text);
        if **self.written() == *config && !has_new_text && self.config_version > 0 {
            return Ok(Outcome::Configured(self.config_version));
        }
        check_kinds(config, self.members.values())?;
        self.install_config(Arc::new(config.clone()), text.to_owned(), None, at, by)
    }

    pub(super) fn retime(
        &mut self,
        (config, text): (&ClusterConfig, &str),
        expect: u64,
        change: Retiming,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        self.check_version(Some(expect))?;
        check_kinds(config, self.members.values())?;
        self.edit_base = None;
        self.begin_timing_change(change);
        self.install_config(
            Arc::new(config.clone()),
            text.to_owned(),
            Some(change),
            at,
            by,
        )
    }

    pub(super) fn edit(
        &mut self,
        (config, text): (&ClusterConfig, &str),
        expect: Option<u64>,
        change: Option<&Retiming>,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        let active = self.config_version;
        let base = self.base_of_next_edit();
        let outcome = match change {
            Some(change) => self.retime((config, text), expect.unwrap_or(active), *change, at, by),
            None => self.configure(config, text, expect, at, by),
        };
        self.edit_base = (base.version < self.config_version).then_some(base);
        outcome
    }

    pub(super) fn rollback(
        &mut self,
        version: Option<u64>,
        expect: Option<u64>,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        self.check_version(expect)?;
        let wanted = match version {
            Some(v) => self
                .history
                .iter()
                .find(|h| h.version == v)
                .ok_or(Rejection::VersionUnknown(v))?,
            None => self
                .history
                .iter()
                .rev()
                .nth(1)
                .ok_or(Rejection::NoEarlierVersion)?,
        };
        let (config, text) = (wanted.config.clone(), wanted.text.clone());
        check_kinds(&config, self.members.values())?;
        // A script must not silently apply the file again that a user has rolled back.
        if self.active_version >= RecordVersion(7) {
            self.edit_base = Some(self.base_of_next_edit());
        }
        self.install_config(config, text, None, at, by)
    }

    fn base_of_next_edit(&self) -> EditBase {
        self.edit_base.clone().unwrap_or_else(|| EditBase {
            version: self.config_version,
            config: self.written().clone(),
        })
    }

    /// Checks that the active version is the expected one.
    fn check_version(&self, expect: Option<u64>) -> Result<(), Rejection> {
        let now = self.config_version;
        match expect {
            Some(expected) if expected != now => Err(Rejection::ConfigMoved { now, expected }),
            _ => Ok(()),
        }
    }

    fn install_config(
        &mut self,
        config: Arc<ClusterConfig>,
        text: String,
        retiming: Option<Retiming>,
        at: Timestamp,
        by: &str,
    ) -> CommandResult {
        self.config_version += 1;
        let with_labels = self.expand_labels(&config);
        self.assign_server_ids(&with_labels);
        let version = ConfigVersion {
            version: self.config_version,
            at,
            by: by.to_owned(),
            text,
            config,
            retiming,
        };
        let history = Arc::make_mut(&mut self.history);
        history.push_back(version);
        while history.len() > HISTORY_MAX {
            history.pop_front();
        }
        self.forget_refused_logins(|channel| !with_labels.notifies.contains(channel));
        self.end_remapped_sessions(with_labels.directory.as_deref());
        self.config = with_labels;
        self.follow_on_quorum_loss();
        self.prune_agent_states();
        self.prune_dns();
        self.prune_hooks(at);
        self.prune_incidents();
        let what = EventKind::ConfigApplied {
            version: self.config_version,
        };
        self.event(at, what, by);
        self.sync_cursors();
        self.check_survivor_timing()?;
        Ok(Outcome::Configured(self.config_version))
    }

    /// Assigns ids to new servers, and drops all state of removed servers.
    pub(super) fn assign_server_ids(&mut self, config: &ClusterConfig) {
        let mut ids: BTreeMap<(String, String), ServerId> = BTreeMap::new();
        for (backend, server) in config
            .backends
            .iter()
            .flat_map(|b| b.servers.iter().map(move |s| (&b.name, &s.name)))
        {
            let key = (backend.clone(), server.clone());
            let id = self.server_ids.get(&key).copied().unwrap_or_else(|| {
                self.next_server_id += 1;
                ServerId(self.next_server_id)
            });
            ids.insert(key, id);
        }
        if ids == *self.server_ids {
            return;
        }
        let kept: BTreeSet<ServerId> = ids.values().copied().collect();
        self.server_admin.retain(|id, _| kept.contains(id));
        Arc::make_mut(&mut self.health).retain(|id, _| kept.contains(id));
        Arc::make_mut(&mut self.adjusted).retain(|id, _| kept.contains(id));
        Arc::make_mut(&mut self.pins).retain(|_, pin| kept.contains(&pin.server));
        self.server_ids = Arc::new(ids);
        self.prune_admin_sequence();
    }
}

/// Checks that every member supports every check kind in `config`. It compares only names, so
/// agents of different versions reach the same result.
pub(super) fn check_kinds<'a>(
    config: &ClusterConfig,
    mut members: impl Iterator<Item = &'a Member>,
) -> Result<(), Rejection> {
    let of_vips = config.virtual_ips.iter().flat_map(|v| &v.floating.check);
    let used: BTreeSet<&str> = config
        .backends
        .iter()
        .flat_map(|b| {
            let own = b.servers.iter().filter_map(|s| s.check.as_ref());
            b.check.iter().chain(own)
        })
        .chain(of_vips)
        .flat_map(|check| {
            let mut names = check.kind.names();
            names.extend(check.agent.map(|_| "agent"));
            names
        })
        .collect();
    let lacks = |m: &Member| used.iter().copied().find(|k| !m.checks.contains(*k));
    match members.find_map(|m| Some((m, lacks(m)?))) {
        Some((m, kind)) => Err(Rejection::CheckUnknown {
            kind: kind.to_owned(),
            node: m.name.clone(),
        }),
        None => Ok(()),
    }
}
