//! The errors of the migration.

use ha_format::RecordError;
use ha_node_store::OpenError;
use ha_setup_bootstrap::identity::IdentityError;
use ha_trust::TrustError;
use std::io;
use std::path::PathBuf;

/// A data directory that was not migrated.
#[derive(Debug, thiserror::Error)]
#[error("cannot migrate {} from ha-agent 0.1 (the original files are kept): {error}", .data_dir.display())]
pub struct MigrationError {
    pub data_dir: PathBuf,
    pub error: MigrationFailure,
}

/// Why a data directory cannot be migrated.
#[derive(Debug, thiserror::Error)]
pub enum MigrationFailure {
    #[error("another ha-agent is using the directory. Stop it first")]
    InUse,
    #[error("log/db is missing. Run `ha-agent rejoin` on this node")]
    LogMissing,
    #[error("{}: {error}", .path.display())]
    Lock { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Store(#[from] OpenError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
}

/// Why a backup cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("wrong passphrase or corrupt backup file")]
    WrongPassphrase,
    #[error("{0}")]
    Decrypt(ha_trust::passphrase::CipherError),
    /// The content of a 0.1 backup is corrupt.
    #[error(transparent)]
    OldRecord(#[from] io::Error),
    #[error(transparent)]
    Record(#[from] RecordError),
}
