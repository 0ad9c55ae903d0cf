//! Writes a backup from a stopped node's Raft log, without quorum.

use crate::error::BootstrapError;
use crate::recover::StoppedNode;
use ha_core::state::Facts;
use ha_format::backup::Backup;
use ha_os::wall_now;
use ha_trust::passphrase;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

/// Writes an encrypted backup to a new file. Returns the number of sticky sessions in it.
///
/// # Errors
/// The file exists, the passphrase is too short, or a write fails. No new file is left.
pub fn export(
    stopped: &StoppedNode,
    file: &Path,
    passphrase: &str,
) -> Result<usize, BootstrapError> {
    let state = &stopped.disk.state;
    let backup = Backup {
        made: wall_now(),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        failover_timeout_ms: stopped.identity.failover_timeout_ms,
        seal: stopped.seal(),
        facts: Facts::clone(&state.facts),
        bindings: state.stick.clone(),
    };
    let encrypted =
        passphrase::encrypt(passphrase, &backup.to_bytes()?).map_err(BootstrapError::Encrypt)?;
    let describe = |error: io::Error| BootstrapError::File {
        path: file.to_owned(),
        error,
    };
    let mut written = ha_os::fs::create_personal(file).map_err(describe)?;
    let done = written
        .write_all(&encrypted)
        .and_then(|()| written.sync_all());
    if let Err(e) = done {
        fs::remove_file(file).ok();
        return Err(describe(e));
    }
    Ok(state.stick.table().len())
}
