//! The encoded form of a report, and the file in which it waits for a leader.

use ha_core::base::sync::lock;
use ha_core::base::time::Timestamp;
use ha_core::base::version::{CURRENT, RecordVersion};
use ha_core::state::Facts;
use ha_core::state::command::{Command, StampedCommand};
use ha_core::state::outage_history::Report;
use ha_trust::keyring::write_private;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// A recovery leaves this file in place, so that the next generation learns of the outage.
const FILE: &str = "pending-outages";
const WRITE_WITHIN: Duration = Duration::from_secs(1);

/// False until the node has replayed or received the entry that names the cluster.
pub(super) fn is_created(facts: &Facts) -> bool {
    facts.active_version != RecordVersion::default()
}

/// The record names the cluster, because a data directory may be reused for another one.
pub(super) fn encode(facts: &Facts, report: Command) -> Vec<u8> {
    let stamped = report.stamp(Timestamp::default(), &facts.cluster_id.to_string());
    ha_format::encode(facts.active_version.max(CURRENT.min), &stamped).unwrap_or_default()
}

pub(super) fn decode(facts: &Facts, bytes: &[u8]) -> Option<Command> {
    let stamped: StampedCommand = ha_format::decode(CURRENT, bytes).ok()?;
    (stamped.by == facts.cluster_id.to_string()).then_some(stamped.command)
}

pub(super) struct SavedReport {
    /// Locked during a write, so that a hanging disk occupies only one thread.
    path: Arc<tokio::sync::Mutex<PathBuf>>,
    loaded: Mutex<Option<Vec<u8>>>,
}

impl SavedReport {
    pub(super) fn new(data_dir: &Path) -> Self {
        SavedReport {
            path: Arc::new(data_dir.join(FILE).into()),
            loaded: Mutex::default(),
        }
    }

    pub(super) fn load(&self) {
        *lock(&self.loaded) = self
            .path
            .try_lock()
            .ok()
            .and_then(|path| std::fs::read(&*path).ok());
    }

    /// Returns the loaded report once, when enough of the Raft log has been replayed to check it.
    pub(super) fn take_loaded(&self, facts: &Facts) -> Option<Report> {
        let bytes = lock(&self.loaded).take_if(|_| is_created(facts))?;
        match decode(facts, &bytes)? {
            Command::RecordAvailability(report) => Some(report),
            _ => None,
        }
    }

    pub(super) async fn write(&self, bytes: Vec<u8>) {
        self.change(move |path| write_durably(path, &bytes)).await;
    }

    pub(super) async fn remove(&self) {
        self.change(ha_os::fs::remove_if_exists).await;
    }

    /// After a failure the report is still in memory, and the disk has its own condition.
    async fn change(&self, change: impl FnOnce(&Path) -> io::Result<()> + Send + 'static) {
        let changing = async {
            let path = self.path.clone().lock_owned().await;
            tokio::task::spawn_blocking(move || change(&path)).await
        };
        if let Ok(Ok(Err(error))) = tokio::time::timeout(WRITE_WITHIN, changing).await {
            tracing::debug!(%error, file = FILE, "cannot update the pending outage report");
        }
    }
}

/// In an idle cluster, only the times change from one report to the next.
fn write_durably(path: &Path, bytes: &[u8]) -> io::Result<()> {
    match ha_os::fs::update_in_place(path, bytes) {
        Some(file) => file.sync_data(),
        None => write_private(path, bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn the_file_is_replaced_only_if_a_power_loss_could_tear_the_change() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        for (old_length, new_length, changed_at, is_in_place) in [
            (90, 90, 89, true),
            (90, 91, 0, false),
            (90, 89, 0, false),
            (600, 600, 511, true),
            (600, 600, 512, false),
        ] {
            write_durably(&path, &vec![0; old_length]).unwrap();
            let mut report = vec![0; new_length];
            report[changed_at] = 1;
            let is_updated = ha_os::fs::update_in_place(&path, &report).is_some();
            assert_eq!(is_updated, is_in_place);
            write_durably(&path, &report).unwrap();
            assert_eq!(fs::read(&path).unwrap(), report);
        }
    }
}
