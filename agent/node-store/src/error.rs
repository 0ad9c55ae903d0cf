//! Errors from opening the store, with their remedies.

use std::io;
use std::path::{Path, PathBuf};
use thiserror::Error;

/// Why a store could not be opened. `path` is the data directory, which is left untouched.
#[derive(Debug, Error)]
pub enum OpenError {
    #[error(
        "{0} is in use by another process: is another ha-agent running with the same data_dir?"
    )]
    InUse(PathBuf),
    /// The log is corrupt or has lost acknowledged writes.
    #[error(
        "the Raft log in {path} is damaged ({found}). If the other nodes have quorum, run `ha-agent rejoin` here: it moves the old data aside and rejoins this node under the same name. If this was the only node, move {path} away and run `ha-agent restore` with a file \
         from `ha-cli backup`"
    )]
    Damaged { path: PathBuf, found: String },
    /// The log is missing, or is not the one that this node created.
    #[error(
        "the Raft log of this node is lost: {found}. Without its votes and acknowledged writes, the node in {path} must not run under its old ID. Nothing was changed. If the other nodes have quorum, run `ha-agent rejoin` here: it moves the old data aside and rejoins \
         this node under the same name. If you have the missing files, put them back, all from the same point in time"
    )]
    Lost { path: PathBuf, found: String },
    /// A write has failed since the last boot.
    #[error(
        "a write to {path} has failed since the last boot ({found}), and lost data cannot be detected until a reboot. Nothing was changed. Check the disk (`dmesg`, or the System event log on Windows), reboot the machine and start the agent, which then checks for lost data. If the disk is broken, run \
         `ha-agent rejoin` with a data_dir on a working disk"
    )]
    DiskFailed { path: PathBuf, found: String },
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
}

pub(super) fn open_error_from_sled(dir: &Path, e: sled::Error) -> OpenError {
    match e {
        // sled has only this text for a lock that was taken since `trial` looked.
        sled::Error::Io(e) if e.to_string().starts_with("could not acquire lock") => {
            OpenError::InUse(dir.to_owned())
        }
        sled::Error::Io(error) => OpenError::Io {
            path: dir.to_owned(),
            error,
        },
        other => OpenError::Damaged {
            path: dir.to_owned(),
            found: other.to_string(),
        },
    }
}
