//! `[backup]`: where this node writes scheduled backups, and its own schedule.

use super::platform::{is_absolute, path_remedy};
use crate::backup_schedule::{self, RawBackupSchedule};
use crate::problems::Checker;
use crate::units::ConfigDuration;
use ha_core::model::BackupSchedule;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use toml::Spanned;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    pub directory: PathBuf,
    /// Replaces the cluster's schedule on this node.
    pub schedule: Option<BackupSchedule>,
}

impl BackupConfig {
    /// The settings of a node without the table.
    pub fn default_in(data_dir: &Path) -> BackupConfig {
        BackupConfig {
            directory: data_dir.join("backups"),
            schedule: None,
        }
    }
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawBackup {
    /// Name of the secret that holds the passphrase. With it, this table replaces the cluster's
    /// schedule. `every` and `keep` need it.
    secret: Option<Spanned<String>>,
    /// Absolute path. Default: `backups` in `data_dir`.
    directory: Option<Spanned<PathBuf>>,
    /// Interval, from 1m. Default: `"1d"`.
    every: Option<Spanned<ConfigDuration>>,
    /// Number of files to keep, 1 to 1000. Default: `14`.
    keep: Option<Spanned<u16>>,
}

pub(crate) fn parse(
    checker: &mut Checker<'_>,
    raw: Option<&Spanned<RawBackup>>,
    data_dir: &Path,
) -> Option<BackupConfig> {
    let table = raw?;
    let raw = table.get_ref();
    let mut config = BackupConfig::default_in(data_dir);
    if let Some(secret) = raw.secret.clone() {
        let own = RawBackupSchedule {
            secret,
            every: raw.every.clone(),
            keep: raw.keep.clone(),
        };
        config.schedule = Some(backup_schedule::parse(checker, &own));
    } else if raw.every.is_some() || raw.keep.is_some() || raw.directory.is_none() {
        let remedy = "name the secret that holds the passphrase, or set only `directory` to follow the cluster's schedule";
        checker.problem(table.span().start, "backup.secret", "nothing", remedy);
    }
    if let Some(directory) = &raw.directory {
        let path = directory.get_ref();
        if !is_absolute(path) {
            let remedy = path_remedy("/var/backups/ha-agent", "backups");
            let at = directory.span().start;
            checker.problem(at, "backup.directory", format!("{path:?}"), remedy);
        }
        config.directory.clone_from(path);
    }
    Some(config)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::AgentConfig;

    const NODE: &str =
        "name = \"n\"\ndata_dir = \"/var/lib/ha-agent\"\nlisten = \"10.0.0.1:7400\"\n";

    #[test]
    fn backups_default_to_daily_in_the_data_directory() {
        let read = |line: &str| {
            let parsed = AgentConfig::parse("a", &format!("{NODE}{line}\n"));
            parsed.map(|c| c.backup).map_err(|p| p.to_string())
        };
        assert_eq!(read(""), Ok(None));
        let default = read("backup = { secret = \"backup\" }").unwrap().unwrap();
        assert_eq!(default.directory, Path::new("/var/lib/ha-agent/backups"));
        let schedule = default.schedule.unwrap();
        assert_eq!((schedule.every.as_secs(), schedule.keep), (86_400, 14));
        let follower = read("backup = { directory = '/srv' }").unwrap().unwrap();
        assert_eq!(follower.schedule, None);
        let table = "[backup]\nsecret = \"b\"\ndirectory = \"/srv\"\nevery = \"1h\"\nkeep = 2";
        assert_eq!(read(table).unwrap().unwrap().schedule.unwrap().keep, 2);
        let wrong = "[backup]\nsecret = \"a b\"\ndirectory = \"srv\"\nevery = \"1s\"\nkeep = 0";
        let message = read(wrong).unwrap_err();
        for key in [
            "backup.secret",
            "backup.directory",
            "backup.every",
            "backup.keep",
        ] {
            assert!(message.contains(key), "{message}");
        }
        assert!(
            read("backup = { keep = 3 }")
                .unwrap_err()
                .contains("secret")
        );
    }
}
