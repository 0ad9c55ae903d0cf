//! The numbered files of the connection history. Each covers a part of the retention period.

use ha_core::base::time::Timestamp;
use std::fs::{self, Metadata};
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

const EXTENSION: &str = "journal";
/// The extension of a file that is being rewritten.
pub(crate) const UNFINISHED: &str = "new";
/// Holds the number and the time of the last file that was deleted.
const DELETED: &str = "deleted";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct JournalFile {
    pub(crate) number: u64,
    pub(crate) size: u64,
    /// The modification time.
    pub(crate) newest: Timestamp,
}

impl JournalFile {
    fn of(number: u64, metadata: &Metadata) -> io::Result<JournalFile> {
        let newest = metadata.modified()?.duration_since(UNIX_EPOCH);
        Ok(JournalFile {
            number,
            size: metadata.len(),
            newest: Timestamp(newest.unwrap_or_default().as_millis() as u64),
        })
    }
}

/// Converts a timestamp to a file modification time.
pub(crate) fn modified(at: Timestamp) -> std::time::SystemTime {
    UNIX_EPOCH + Duration::from_millis(at.0)
}

pub(crate) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:010}.{EXTENSION}"))
}

pub(crate) fn note_deleted(dir: &Path, file: JournalFile) -> io::Result<()> {
    fs::write(
        dir.join(DELETED),
        format!("{} {}", file.number, file.newest.0),
    )
}

/// When the deleted file with this number was last written, if that is known.
pub(crate) fn deleted_until(dir: &Path, number: u64) -> Option<Timestamp> {
    let text = fs::read_to_string(dir.join(DELETED)).ok()?;
    let time = text.strip_prefix(&format!("{number} "))?;
    time.parse().ok().map(Timestamp)
}

/// Removes the leftovers of an interrupted rewrite. The original file is still intact.
pub(crate) fn remove_unfinished(dir: &Path) -> io::Result<()> {
    let Ok(entries) = fs::read_dir(dir) else {
        return Ok(());
    };
    let paths = entries.filter_map(|entry| Some(entry.ok()?.path()));
    let mut unfinished = paths.filter(|path| path.extension().is_some_and(|e| e == UNFINISHED));
    unfinished.try_for_each(|path| ha_os::fs::remove_file(&path))
}

/// Lists the files, oldest first. A missing directory counts as empty.
pub(crate) fn list(dir: &Path) -> io::Result<Vec<JournalFile>> {
    let entries = match fs::read_dir(dir) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|n| n.strip_suffix(EXTENSION));
        let number = number.and_then(|n| n.strip_suffix('.')?.parse().ok());
        // The writer may have just deleted the file.
        if let (Some(number), Ok(metadata)) = (number, entry.metadata())
            && metadata.is_file()
        {
            found.push(JournalFile::of(number, &metadata)?);
        }
    }
    found.sort_unstable_by_key(|known| known.number);
    Ok(found)
}
