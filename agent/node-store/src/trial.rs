//! Copies the log, so that sled can recover the copy first. Its recovery overwrites everything after
//! a damaged record, and the original may be the last copy of the cluster's data.

use super::reserve;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

const PREFIX: &str = "log-trial-";
/// An older copy was left by a process that died.
const ABANDONED_AFTER: Duration = Duration::from_secs(60);

/// A copy of the log, which is deleted with this value.
pub(super) struct TrialCopy(pub(super) PathBuf);

impl TrialCopy {
    pub(super) fn of(dir: &Path, sled_dir: &Path) -> io::Result<TrialCopy> {
        let copy = TrialCopy::with_room_for(dir, sled_dir)?;
        copy_tree(sled_dir, &copy.0)?;
        // Another program may have taken space. sled may never close a log after a failed write.
        require_room(dir, 0)?;
        Ok(copy)
    }

    /// A copy of the whole store in `dir`.
    pub(super) fn of_store(dir: &Path) -> io::Result<TrialCopy> {
        let copy = TrialCopy::with_room_for(dir, &dir.join("log"))?;
        copy_store(dir, &copy.0)?;
        require_room(dir, 0)?;
        Ok(copy)
    }

    fn with_room_for(dir: &Path, sled_dir: &Path) -> io::Result<TrialCopy> {
        for entry in fs::read_dir(dir)? {
            let entry = entry?;
            let age = || entry.metadata().ok()?.modified().ok()?.elapsed().ok();
            if entry.file_name().to_string_lossy().starts_with(PREFIX)
                && age() > Some(ABANDONED_AFTER)
            {
                fs::remove_dir_all(entry.path())?;
            }
        }
        // A copy that is too large fills the disk for other programs too, and deleting it may not
        // free the space before `reserve::make_room` runs.
        require_room(dir, tree_size(sled_dir)?)?;
        Ok(TrialCopy(
            dir.join(format!("{PREFIX}{}", std::process::id())),
        ))
    }
}

impl Drop for TrialCopy {
    fn drop(&mut self) {
        fs::remove_dir_all(&self.0).ok();
    }
}

/// Fails unless `bytes` fit and leave room for opening a log. The reserve is only for the original.
fn require_room(dir: &Path, bytes: u64) -> io::Result<()> {
    if reserve::shortfall(dir, bytes) > 0 {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

fn tree_size(dir: &Path) -> io::Result<u64> {
    let mut bytes = 0;
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            bytes += tree_size(&entry.path())?;
        } else {
            bytes += fs::metadata(entry.path())?.len();
        }
    }
    Ok(bytes)
}

/// Copies those files of a store that exist in `dir` into the new directory `to`.
pub fn copy_store(dir: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    if dir.join("log").exists() {
        copy_tree(&dir.join("log"), &to.join("log"))?;
    }
    for file in ["mark", "snapshot"] {
        if dir.join(file).exists() {
            fs::copy(dir.join(file), to.join(file))?;
        }
    }
    Ok(())
}

fn copy_tree(from: &Path, to: &Path) -> io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let to = to.join(entry.file_name());
        match entry.file_type()?.is_dir() {
            true => copy_tree(&entry.path(), &to)?,
            false => drop(fs::copy(entry.path(), to)?),
        }
    }
    Ok(())
}

// NTFS allocates the space that `set_len` adds to a file.
#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn a_copy_that_does_not_fit_is_skipped() {
        let dir = tempfile::tempdir().unwrap();
        let sled_dir = dir.path().join("log");
        let blobs = sled_dir.join("blobs");
        fs::create_dir_all(&blobs).unwrap();
        // One file of that size may be too large for the file system.
        let blob_size = 64 << 30;
        let free = ha_os::fs::free_space(dir.path()).unwrap();
        for number in 0..free / blob_size + 2 {
            let sparse = fs::File::create(blobs.join(number.to_string())).unwrap();
            sparse.set_len(blob_size).unwrap();
        }
        // A copy that does begin fails at this name, and so cannot fill the disk of the test.
        let taken = format!("{PREFIX}{}", std::process::id());
        fs::create_dir(dir.path().join(taken)).unwrap();

        let error = TrialCopy::of(dir.path(), &sled_dir).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::StorageFull, "{error}");
    }
}
