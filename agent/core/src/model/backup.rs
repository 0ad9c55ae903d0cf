//! The schedule on which nodes write backups.

use serde::Serialize;
use std::time::Duration;

/// The shortest passphrase, in characters. Shorter ones can be guessed at any cost.
pub const PASSPHRASE_MIN: usize = 12;

/// It has no directory, because only a node's administrator may choose where the agent writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BackupSchedule {
    pub every: Duration,
    /// Number of backups to retain. At least one is always retained.
    pub keep: u16,
    /// The name of the secret that holds the passphrase.
    pub secret: String,
}

impl BackupSchedule {
    pub const DEFAULT_EVERY: Duration = Duration::from_secs(86_400);
    pub const DEFAULT_KEEP: u16 = 14;
    pub const KEEP_MAX: u16 = 1000;
}
