//! Records what setup has changed, so that uninstalling reverts it and reinstalling repeats it.

use super::change::{Change, SERVICE_USER};
use super::error::{SystemError, about};
use super::grants::{DROP_IN, POLKIT_RULE};
use super::node::Layout;
use super::undo;
use super::{survey, system, unrecorded};
use ha_config::AgentConfig;
use ha_os::fs::FileMode;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The files that setup writes outside the agent's directories.
const FILES: &[&str] = if ha_os::WINDOWS {
    &[]
} else {
    &[DROP_IN, POLKIT_RULE]
};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    /// The record began with the node, so no earlier release has made changes that it lacks.
    is_complete: bool,
    /// In the order in which they were made.
    made: Vec<Change>,
    reverted: Vec<Change>,
    /// The content of the [`FILES`] that were removed.
    removed: BTreeMap<String, String>,
}

fn path(layout: &Layout) -> PathBuf {
    layout.config.with_file_name("setup-changes.json")
}

impl Record {
    fn load(path: &Path) -> Result<Record, SystemError> {
        let Some(text) = survey::read_if_exists(path)? else {
            return Ok(Record::default());
        };
        // The commands in the file run with full privileges.
        let trusted = fs::File::open(path).and_then(|f| ha_os::fs::check_trusted_file(&f, path));
        trusted.map_err(about(path))?;
        if !ha_os::WINDOWS && survey::access(path)?.owner != "root" {
            return Err(SystemError::NotOwnedByRoot {
                path: path.to_owned(),
            });
        }
        serde_json::from_str(&text).map_err(about(path))
    }

    fn save(&self, path: &Path) -> Result<(), SystemError> {
        let text = serde_json::to_string_pretty(self)?;
        undo::write(path, text.as_bytes(), FileMode::Readable)
    }

    fn add(&mut self, changes: Vec<Change>) {
        for change in changes {
            self.reverted.retain(|known| *known != change);
            if !self.made.contains(&change) {
                self.made.push(change);
            }
        }
    }
}

/// Adds the changes of one run of setup. `is_first`: that run has written `agent.toml`.
pub(super) fn add(
    layout: &Layout,
    changes: Vec<Change>,
    is_first: bool,
) -> Result<(), SystemError> {
    let mut record = Record::load(&path(layout))?;
    // This run has made whatever is still wanted.
    record.reverted.clear();
    record.removed.clear();
    record.is_complete |= is_first;
    record.add(changes);
    record.save(&path(layout))
}

/// Reverts the changes of setup, and returns a line for each. A failure becomes a warning, because
/// it must not stop the removal of a package.
pub fn revert() -> Vec<String> {
    let (layout, mut lines) = (survey::layout(), Vec::new());
    let loaded = Record::load(&path(&layout)).map_err(|why| lines.push(warning(why)));
    let is_readable = loaded.is_ok();
    let mut record = loaded.unwrap_or_default();
    let text = survey::read_if_exists(&layout.config).ok().flatten();
    let text = text.filter(|text| super::node::origin(text).is_some());
    if let Some(config) = text.and_then(|text| AgentConfig::parse("agent.toml", &text).ok()) {
        if !record.is_complete {
            let (changes, notes) = unrecorded::find(&config, &layout, &record.made);
            record.add(changes);
            record.is_complete = true;
            lines.extend(notes);
        }
        lines.extend(previous_versions(&config).map(|file| keep(&file).unwrap_or_else(warning)));
    }
    for change in std::mem::take(&mut record.made).into_iter().rev() {
        let [_, line] = change.lines();
        if is_superseded(&change) {
            continue;
        }
        match change.reverse() {
            Ok(()) => {
                lines.push(format!("ran `{line}`"));
                record.reverted.insert(0, change);
            }
            Err(why) => {
                lines.push(warning(format!("cannot revert a setup change: {why}")));
                record.made.insert(0, change);
            }
        }
    }
    for file in FILES {
        if let Ok(Some(text)) = survey::read_if_exists(Path::new(file)) {
            record.removed.insert((*file).to_owned(), text);
            lines.push(remove(Path::new(file)));
        }
    }
    if record.removed.contains_key(DROP_IN) {
        // This fails if the directory has the administrator's own files, which stay.
        fs::remove_dir(Path::new(DROP_IN).with_file_name("")).ok();
    }
    if is_readable && record.is_complete {
        lines.extend(record.save(&path(&layout)).err().map(warning));
    }
    lines
}

/// Repeats what [`revert`] has reverted, if the machine still has its `agent.toml`.
pub fn reapply() -> Vec<String> {
    let (layout, mut lines) = (survey::layout(), Vec::new());
    let mut record = match Record::load(&path(&layout)) {
        Ok(record) => record,
        Err(why) => return vec![warning(why)],
    };
    if record.reverted.is_empty() && record.removed.is_empty() || !layout.config.exists() {
        return lines;
    }
    for change in std::mem::take(&mut record.reverted) {
        let [line, _] = change.lines();
        match change.make() {
            Ok(()) => {
                lines.push(format!("ran `{line}`"));
                record.made.push(change);
            }
            Err(why) => {
                lines.push(warning(format!("cannot repeat `{line}`: {why}")));
                record.reverted.push(change);
            }
        }
    }
    for name in FILES {
        let file = Path::new(name);
        if let Some(text) = record.removed.remove(*name).filter(|_| !file.exists()) {
            fs::create_dir(file.with_file_name("")).ok();
            let written = undo::write(file, text.as_bytes(), FileMode::Readable)
                .and_then(|()| system::run(&["systemctl", "daemon-reload"]));
            if written.is_err() {
                record.removed.insert((*name).to_owned(), text);
            }
            lines.push(written.map_or_else(warning, |_| format!("restored {name}")));
        }
    }
    lines.extend(record.save(&path(&layout)).err().map(warning));
    lines
}

/// Whether the file is gone, or somebody has given it another group since.
fn is_superseded(change: &Change) -> bool {
    match change {
        _ if change.path().is_some_and(|path| !path.exists()) => true,
        Change::Group { path } => survey::access(path).is_ok_and(|now| now.group != SERVICE_USER),
        _ => false,
    }
}

/// The copies that hooks keep beside the application's files.
fn previous_versions(config: &AgentConfig) -> impl Iterator<Item = PathBuf> {
    let files = config
        .files
        .iter()
        .filter_map(|f| f.path.canonicalize().ok());
    let copies = files.map(|path| {
        let mut name = path.into_os_string();
        name.push(".before-ha");
        PathBuf::from(name)
    });
    copies.filter(|copy| copy.exists())
}

/// Gives a copy to root, because the service's user may be deleted next.
fn keep(copy: &Path) -> Result<String, SystemError> {
    if !ha_os::WINDOWS {
        let (_open, pinned) = super::platform::pin(copy).map_err(about(copy))?;
        for from in ["", ":"] {
            system::run(&[
                "chown",
                &format!("--from={from}{SERVICE_USER}"),
                &format!("{from}0"),
                &pinned,
            ])?;
        }
    }
    Ok(format!(
        "kept {}, the version before the last edit by a hook",
        copy.display()
    ))
}

fn remove(file: &Path) -> String {
    let removed = ha_os::fs::remove_file(file).map_err(about(file));
    removed.map_or_else(warning, |()| format!("removed {}", file.display()))
}

fn warning(text: impl std::fmt::Display) -> String {
    format!("warning: {text}")
}
