//! `[backup]` in `cluster.toml`. The table in `agent.toml` has the same keys, and a directory.

use crate::problems::Checker;
use crate::units::ConfigDuration;
use crate::values::{NAME_REMEDY, is_name};
use ha_core::base::time::format_duration;
use ha_core::model::BackupSchedule;
use serde::Deserialize;
use std::time::Duration;
use toml::Spanned;

/// Each backup takes some CPU time and 64 MiB of memory.
const EVERY_MIN: Duration = Duration::from_secs(60);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RawBackupSchedule {
    /// Name of the secret that holds the passphrase.
    pub secret: Spanned<String>,
    /// Interval, from 1m. Default: `"1d"`.
    pub every: Option<Spanned<ConfigDuration>>,
    /// Number of files to keep, 1 to 1000. Default: `14`.
    pub keep: Option<Spanned<u16>>,
}

pub(crate) fn parse(checker: &mut Checker<'_>, raw: &RawBackupSchedule) -> BackupSchedule {
    let secret = raw.secret.get_ref().clone();
    if !is_name(&secret) {
        let found = format!("{secret:?}");
        checker.problem(raw.secret.span().start, "backup.secret", found, NAME_REMEDY);
    }
    let every = raw
        .every
        .as_ref()
        .map_or(BackupSchedule::DEFAULT_EVERY, |every| {
            let found = every.get_ref().0;
            if found < EVERY_MIN {
                let remedy = "use 1m to 24d; 1d is recommended";
                let at = every.span().start;
                checker.problem(at, "backup.every", format_duration(found), remedy);
            }
            found
        });
    let keep = raw
        .keep
        .as_ref()
        .map_or(BackupSchedule::DEFAULT_KEEP, |keep| {
            let found = *keep.get_ref();
            if !(1..=BackupSchedule::KEEP_MAX).contains(&found) {
                let remedy = format!("use 1 to {}", BackupSchedule::KEEP_MAX);
                checker.problem(keep.span().start, "backup.keep", found, remedy);
            }
            found
        });
    BackupSchedule {
        every,
        keep,
        secret,
    }
}
