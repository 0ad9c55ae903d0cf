//! The `reserve` file: disk space that is set aside so that the agent can start on a full disk.
//!
//! sled writes while it opens, and the only voter must also store its election. Each start frees
//! only its own share, because the program that filled the disk would take the rest.

use ha_os::fs::{free_space, open_regular};
use std::fs::{self, File};
use std::io::{self, Seek as _, SeekFrom, Write as _};
use std::path::Path;

const FILE: &str = "reserve";
/// Room for the rest of sled's current segment, for its next one, and for its index.
const PER_START: u64 = 1536 << 10;
/// The size of a complete reserve, in bytes.
pub const SIZE: u64 = 4 * PER_START;
const BLOCK: usize = 64 << 10;

/// Creates or completes the reserve in the data directory `dir`.
///
/// # Errors
/// An I/O error. The space that this call has taken is then free again.
pub fn fill(dir: &Path) -> io::Result<()> {
    let path = dir.join(FILE);
    if fs::metadata(&path).is_ok_and(|file| file.len() >= SIZE) {
        return Ok(());
    }
    let mut options = File::options();
    options.write(true).create(true).truncate(false);
    let mut file = open_regular(&mut options, &path)?;
    let before = file.seek(SeekFrom::End(0))?;
    let written = (before..SIZE).step_by(BLOCK).try_for_each(|at| {
        // Zeros would take no space on a file system that compresses.
        let block = ha_trust::random::<BLOCK>().map_err(io::Error::other)?;
        file.write_all(&block[..BLOCK.min((SIZE - at) as usize)])
    });
    if written.is_err() {
        file.set_len(before)?;
    }
    written
}

/// Makes a durable write that needs no further file.
pub(super) fn flush_one_byte(dir: &Path) -> io::Result<()> {
    let mut file = open_regular(File::options().write(true), &dir.join(FILE))?;
    file.write_all(&[0])?;
    file.sync_data()
}

/// The bytes that the disk lacks for storing `extra` bytes and then opening a log, or 0 if the
/// free space is unknown.
pub(super) fn shortfall(dir: &Path, extra: u64) -> u64 {
    free_space(dir).map_or(0, |free| (PER_START + extra).saturating_sub(free))
}

/// Frees what this start lacks. It may succeed without, so a failure is only logged.
pub(super) fn make_room(dir: &Path) {
    let bytes = shortfall(dir, 0);
    if bytes == 0 {
        return;
    }
    match release(dir, bytes) {
        Ok(bytes_left) => tracing::warn!(bytes_left, "the disk is full; using the reserve file"),
        Err(error) => tracing::warn!(%error, "the disk is full; cannot use the reserve file"),
    }
}

/// Returns the size that remains.
fn release(dir: &Path, bytes: u64) -> io::Result<u64> {
    let file = open_regular(File::options().write(true), &dir.join(FILE))?;
    let left = file.metadata()?.len().saturating_sub(bytes);
    file.set_len(left)?;
    // A journalling file system reuses the blocks only after a commit.
    file.sync_all()?;
    Ok(left)
}
