//! Scheduled backups: when one is due, which files to delete, and when to warn.

use crate::base::time::{Timestamp, format_duration};
use crate::model::BackupSchedule;

/// Suffix of scheduled backups. Other files in the directory are never touched.
const SUFFIX: &str = ".ha-backup";

/// The file name for a backup taken at `made`, such as `site-20270115T080000000Z.ha-backup`.
pub fn name(cluster: &str, made: Timestamp) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() { c } else { '-' };
    let cluster: String = cluster.chars().take(40).map(plain).collect();
    let at: String = made
        .to_string()
        .chars()
        .filter(|c| !"-:.".contains(*c))
        .collect();
    format!("{cluster}-{at}{SUFFIX}")
}

/// The timestamp in a backup's name, which sorts chronologically. `None` for other files.
fn timestamp_of(name: &str) -> Option<&str> {
    let (_, at) = name.strip_suffix(SUFFIX)?.rsplit_once('-')?;
    (at.len() == 19 && at.ends_with('Z')).then_some(at)
}

pub fn is_scheduled_backup(name: &str) -> bool {
    timestamp_of(name).is_some()
}

impl BackupSchedule {
    /// The backups among `names` that exceed the retention.
    pub fn expired<'a>(&self, names: &'a [String]) -> Vec<&'a str> {
        let ours = names
            .iter()
            .filter_map(|n| Some((timestamp_of(n)?, n.as_str())));
        let mut ours: Vec<_> = ours.collect();
        ours.sort_unstable();
        let gone = ours.len().saturating_sub(self.keep.max(1).into());
        ours.into_iter().take(gone).map(|(_, name)| name).collect()
    }

    /// Whether the next backup is due.
    pub fn is_due(&self, newest: Option<Timestamp>, now: Timestamp) -> bool {
        // A backup dated in the future was taken with a wrong clock.
        newest.is_none_or(|at| at > now || now.saturating_since(at) >= self.every)
    }

    /// A warning if backups are missing, overdue or failing. `failed` is the last attempt's error.
    pub fn warning(
        &self,
        newest: Option<Timestamp>,
        failed: Option<&str>,
        now: Timestamp,
    ) -> Option<String> {
        let why = failed.map_or_else(String::new, |why| format!(": {why}"));
        match newest {
            None => failed.map(|_| format!("no backup exists{why}")),
            Some(at) if now.saturating_since(at) >= self.every * 2 => Some(format!(
                "the last backup was taken at {at}, but one is due every {}{why}",
                format_duration(self.every)
            )),
            Some(at) => {
                failed.map(|why| format!("backup failed (last successful backup: {at}): {why}"))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    const DAY: Duration = Duration::from_secs(86_400);
    const DAILY: BackupSchedule = BackupSchedule {
        every: DAY,
        keep: 3,
        secret: String::new(),
    };

    #[test]
    fn retention_keeps_the_newest_backups() {
        let mut there = vec!["notes.txt".to_owned(), "site-old.ha-backup".to_owned()];
        let mut newest = None;
        let mut made_in_all = 0;
        for hour in 0..24 * 30 {
            let now = Timestamp(1_800_000_000_000) + hour * Duration::from_secs(3600);
            if !DAILY.is_due(newest, now) {
                continue;
            }
            made_in_all += 1;
            there.push(name("site", now));
            newest = Some(now);
            let gone: Vec<String> = DAILY
                .expired(&there)
                .into_iter()
                .map(str::to_owned)
                .collect();
            there.retain(|n| !gone.contains(n));
        }
        assert_eq!((made_in_all, there.len()), (30, 5));
        assert!(there[4] == name("site", newest.unwrap()), "{there:?}");
    }

    #[test]
    fn warns_about_overdue_and_failing_backups() {
        let at = Timestamp(1_800_000_000_000);
        let failed = DAILY.warning(Some(at), Some("full"), at + DAY);
        assert!(
            failed.is_some_and(|w| { w.starts_with("backup failed") && w.ends_with("): full") })
        );
        assert_eq!(DAILY.warning(Some(at), None, at + DAY), None);
        let old = DAILY.warning(Some(at), Some("disk full"), at + 2 * DAY);
        let words = "the last backup was taken at 2027-01-15T08:00:00.000Z, but one is due every 1d: disk full";
        assert_eq!(old.as_deref(), Some(words));
        let none = DAILY.warning(None, Some("there is no secret backup"), at);
        assert_eq!(
            none.as_deref(),
            Some("no backup exists: there is no secret backup")
        );
        assert_eq!(DAILY.warning(None, None, at), None, "it has just begun");
        assert!(DAILY.is_due(Some(at + DAY), at), "the clock was wrong");
    }
}
