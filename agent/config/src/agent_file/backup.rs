//! `[backup]`: scheduled backups that this node writes.

use super::platform::{is_absolute, path_remedy};
use crate::problems::Checker;
use crate::units::ConfigDuration;
use crate::values::{NAME_REMEDY, is_name};
use ha_core::control::backups::BackupSchedule;
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::time::Duration;
use toml::Spanned;

const DAY: Duration = Duration::from_secs(86_400);
/// Each backup takes some CPU time and 64 MiB of memory.
const EVERY_MIN: Duration = Duration::from_secs(60);
const KEEP: u16 = 14;
const KEEP_MAX: u16 = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    pub directory: PathBuf,
    pub schedule: BackupSchedule,
    /// The name of the secret that holds the passphrase.
    pub secret: String,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawBackup {
    /// Name of the secret that holds the passphrase.
    secret: Spanned<String>,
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
    let raw = raw?.get_ref();
    let secret = raw.secret.get_ref();
    if !is_name(secret) {
        let found = format!("{secret:?}");
        checker.problem(raw.secret.span().start, "backup.secret", found, NAME_REMEDY);
    }
    let directory = match &raw.directory {
        None => data_dir.join("backups"),
        Some(directory) => {
            let path = directory.get_ref();
            if !is_absolute(path) {
                let remedy = path_remedy("/var/backups/ha-agent", "backups");
                let at = directory.span().start;
                checker.problem(at, "backup.directory", format!("{path:?}"), remedy);
            }
            path.clone()
        }
    };
    let every = raw.every.as_ref().map_or(DAY, |every| {
        let found = every.get_ref().0;
        if found < EVERY_MIN {
            let remedy = "use 1m to 24d; 1d is recommended";
            let at = every.span().start;
            checker.problem(at, "backup.every", format!("{found:?}"), remedy);
        }
        found
    });
    let keep = raw.keep.as_ref().map_or(KEEP, |keep| {
        let found = *keep.get_ref();
        if !(1..=KEEP_MAX).contains(&found) {
            let remedy = format!("use 1 to {KEEP_MAX}");
            checker.problem(keep.span().start, "backup.keep", found, remedy);
        }
        found
    });
    Some(BackupConfig {
        directory,
        schedule: BackupSchedule {
            every,
            keep: usize::from(keep),
        },
        secret: secret.clone(),
    })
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
        assert_eq!((default.schedule.every, default.schedule.keep), (DAY, 14));
        let table = "[backup]\nsecret = \"b\"\ndirectory = \"/srv\"\nevery = \"1h\"\nkeep = 2";
        assert_eq!(read(table).unwrap().unwrap().schedule.keep, 2);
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
