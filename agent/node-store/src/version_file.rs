//! `version.json`: the last ha-agent version that used a data directory, and the cluster's active
//! record version. The latter is saved before any entry of that version is applied, so that an
//! agent that does not support it refuses to start.

use ha_core::base::version::{CURRENT, RecordVersion, VersionRange};
use ha_trust::keyring::write_private;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

const FILE: &str = "version.json";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct DataVersion {
    /// The version of `ha-agent`.
    version: String,
    /// The cluster's active record version, if there is one yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    active: Option<u32>,
}

/// Why this agent must not use a data directory.
#[derive(Debug, thiserror::Error)]
pub enum VersionError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error(
        "the cluster in {dir} uses record version {active}, but ha-agent {this} supports {supported}. Nothing was changed. Install ha-agent {last_agent}, which last ran here, or newer. A cluster cannot be downgraded: to run ha-agent {this}, join another cluster with an empty data_dir",
        dir = .data_dir.display(),
        this = env!("CARGO_PKG_VERSION")
    )]
    Unsupported {
        data_dir: PathBuf,
        active: RecordVersion,
        supported: VersionRange,
        last_agent: String,
    },
}

/// Checks that the directory's record version is not too new for this agent.
///
/// # Errors
/// Fails, with a remedy, if it is or if the file is unreadable.
pub fn check(data_dir: &Path) -> Result<(), VersionError> {
    check_for(data_dir, CURRENT)
}

fn check_for(data_dir: &Path, supported: VersionRange) -> Result<(), VersionError> {
    let Some(last) = read(data_dir)? else {
        return Ok(());
    };
    match last.active.map(RecordVersion) {
        Some(active) if active > supported.max => Err(VersionError::Unsupported {
            data_dir: data_dir.to_owned(),
            active,
            supported,
            last_agent: last.version,
        }),
        _ => Ok(()),
    }
}

/// Records this agent's version as the last to use the directory.
pub fn record_agent_version(data_dir: &Path) -> io::Result<()> {
    let active = active(data_dir)?;
    write(data_dir, active)
}

/// The cluster's active record version, as last known to this node.
pub fn active(data_dir: &Path) -> io::Result<Option<RecordVersion>> {
    Ok(read(data_dir)?.and_then(|w| w.active).map(RecordVersion))
}

/// Durably records the cluster's active record version.
pub fn record_active(data_dir: &Path, version: RecordVersion) -> io::Result<()> {
    write(data_dir, Some(version))
}

fn write(data_dir: &Path, active: Option<RecordVersion>) -> io::Result<()> {
    let written = DataVersion {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        active: active.map(|v| v.0),
    };
    let text = serde_json::to_string(&written).map_err(io::Error::other)?;
    write_private(&data_dir.join(FILE), text.as_bytes())
}

fn read(data_dir: &Path) -> io::Result<Option<DataVersion>> {
    let path = data_dir.join(FILE);
    let wrong = |found: String| {
        io::Error::new(
            io::ErrorKind::InvalidData,
            format!(
                "cannot read {}: {found}. Move this file away; the Raft log also records the version",
                path.display()
            ),
        )
    };
    match fs::read_to_string(&path) {
        Ok(text) => serde_json::from_str(&text)
            .map(Some)
            .map_err(|e| wrong(e.to_string())),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(wrong(e.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn supported(min: u32, max: u32) -> VersionRange {
        VersionRange {
            min: RecordVersion(min),
            max: RecordVersion(max),
        }
    }

    #[test]
    fn an_unsupported_record_version_is_refused_with_a_remedy() {
        let dir = tempfile::tempdir().unwrap();
        check(dir.path()).unwrap();
        record_agent_version(dir.path()).unwrap();
        assert_eq!(active(dir.path()).unwrap(), None);
        check_for(dir.path(), supported(1, 1)).unwrap();
        record_active(dir.path(), RecordVersion(2)).unwrap();
        // A restart preserves the active version.
        record_agent_version(dir.path()).unwrap();
        assert_eq!(active(dir.path()).unwrap(), Some(RecordVersion(2)));
        check_for(dir.path(), supported(1, 2)).unwrap();
        check_for(dir.path(), supported(2, 3)).unwrap();
        check_for(dir.path(), supported(3, 4)).expect("older data opens");
        let refused = check_for(dir.path(), supported(1, 1)).unwrap_err();
        let refused = refused.to_string();
        for part in [
            "uses record version 2",
            "version 1.",
            "which last ran here, or newer",
        ] {
            assert!(refused.contains(part), "{part}: {refused}");
        }
    }

    #[test]
    fn the_error_names_a_malformed_file() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(FILE), "{").unwrap();
        assert!(
            check(dir.path())
                .unwrap_err()
                .to_string()
                .contains("version.json")
        );
    }
}
