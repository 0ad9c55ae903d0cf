//! Opens data directories and backups of release 0.1. No other crate knows their format.
//!
//! | file | job |
//! |---|---|
//! | `decode`, `records` | read 0.1 records into the current types |
//! | `rules`, `replay` | the 0.1 state machine |
//! | `log` | convert one node's Raft log |
//! | `directory` | replace the contents of a data directory atomically |
//! | `backup` | decrypt and read a backup |
//!
//! Nodes migrate independently, possibly with different releases, and must compute the same state.
//! This crate therefore spells out its limits, defaults and event texts, and they must not change.

#[macro_use]
mod decode;
mod backup;
mod directory;
mod error;
mod log;
mod records;
mod replay;
mod rules;

pub use backup::{decode_backup, open_backup, read_backup};
pub use directory::upgrade_data_dir;
pub use error::{BackupError, MigrationError, MigrationFailure};

use ha_core::base::version::RecordVersion;

/// The first byte of every 0.1 record.
const FORMAT: u8 = 3;
/// The record version that the migration writes.
const TARGET: RecordVersion = RecordVersion(1);
