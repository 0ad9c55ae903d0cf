//! Replaces the content of a file, preserving its owner, mode and ACL.
//!
//! A new file is renamed over the old one if the process may give it the same owner. Otherwise the
//! file is written in place, after an undo record from which [`repair`] restores it.

use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::{Path, PathBuf};

use crate::editor::FILE_MAX;
use ha_os::fs::{AtomicFile, FileMode, remove_if_exists, sync_directory};

const BEFORE: &str = ".before-ha";

/// Reads a regular file. An oversized file is read just past the limit, so that
/// [`crate::Editor::edit`] rejects it.
pub fn read(path: &Path) -> io::Result<Vec<u8>> {
    read_from(&File::open(path)?)
}

fn read_from(file: &File) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    file.take(FILE_MAX as u64 + 1).read_to_end(&mut content)?;
    Ok(content)
}

/// Replaces the content `old` with `new`, and keeps the previous content as `NAME.before-ha`.
///
/// `undo` is a path in a private directory. Pass the same path to [`repair`] after a restart.
///
/// # Errors
/// Fails on an I/O error or if the file no longer contains `old`. The file is then unchanged, or
/// [`repair`] restores it.
pub fn replace(path: &Path, old: &[u8], new: &[u8], undo: &Path) -> io::Result<()> {
    // Follow symbolic links, so that the target changes and the link stays.
    let path = fs::canonicalize(path)?;
    let (fresh, before) = (beside(&path, ".ha-new"), beside(&path, BEFORE));
    let created = AtomicFile::create(&path, &fresh, FileMode::LikeTarget);
    if created.as_ref().is_err_and(is_denied) {
        let _ = fs::remove_file(&fresh);
        return overwrite(&path, old, new, undo);
    }
    let written = created.and_then(|mut file| {
        file.write_all(new)?;
        file.file().sync_all()?;
        expect(&read(&path)?, old)?;
        remove_if_exists(&before)?;
        // Where hard links are not supported, a plain copy would follow a link under that name.
        fs::hard_link(&path, &before).or_else(|_| write_private(&before, old))?;
        file.rename()
    });
    if written.is_err() {
        let _ = fs::remove_file(&fresh);
        return written;
    }
    // Make the rename durable.
    let directory = path.parent().unwrap_or(Path::new("/"));
    sync_directory(directory)
}

/// Checks that this process may [`replace`] the file. The file does not change.
///
/// # Errors
/// The reason why the file cannot be read or written.
pub fn try_write(path: &Path) -> io::Result<()> {
    read(path)?;
    let path = fs::canonicalize(path)?;
    open_to_write(&path).map(drop).or_else(|refused| {
        let trial = beside(&path, ".ha-try");
        let created = AtomicFile::create(&path, &trial, FileMode::LikeTarget).map(drop);
        let _ = fs::remove_file(&trial);
        created.map_err(|_| refused)
    })
}

/// Restores the old content if a crash or an I/O error interrupted [`replace`] during a write in
/// place. Returns whether it changed the file.
///
/// # Errors
/// An I/O error. A later call tries again.
pub fn repair(path: &Path, undo: &Path) -> io::Result<bool> {
    let record = match fs::read(undo) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        record => record?,
    };
    let now = read(path)?;
    let torn = parse_undo(&record).filter(|(old, new)| is_torn(&now, old, new));
    if let Some((old, _)) = torn {
        write_over(&mut open_to_write(path)?, &now, old)?;
    }
    remove_if_exists(undo)?;
    Ok(torn.is_some())
}

/// Writes into the existing file, whose owner, mode and ACL therefore stay.
fn overwrite(path: &Path, old: &[u8], new: &[u8], undo: &Path) -> io::Result<()> {
    let mut file = open_to_write(path)?;
    write_private(&beside(path, BEFORE), old)
        .or_else(|_| write_private(&undo.with_extension(&BEFORE[1..]), old))?;
    write_private(undo, &undo_record(old, new))?;
    if let Err(changed) = read(path).and_then(|now| expect(&now, old)) {
        return remove_if_exists(undo).and(Err(changed));
    }
    if let Err(error) = write_over(&mut file, old, new) {
        // If this fails too, the record stays for the next attempt.
        let _ = repair(path, undo);
        return Err(error);
    }
    remove_if_exists(undo)?;
    sync_directory(undo.parent().unwrap_or(Path::new("/")))
}

/// The length of the old content, the old content and the new content.
pub(crate) fn undo_record(old: &[u8], new: &[u8]) -> Vec<u8> {
    [&(old.len() as u64).to_be_bytes()[..], old, new].concat()
}

fn parse_undo(record: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, contents) = record.split_first_chunk()?;
    contents.split_at_checked(usize::try_from(u64::from_be_bytes(*length)).ok()?)
}

/// Whether `now` can be an unfinished write of `new` over `old`. Any other content is somebody's
/// later edit, which must stay. After a power failure, bytes that extend a file may read as zero.
fn is_torn(now: &[u8], old: &[u8], new: &[u8]) -> bool {
    let fits = |(at, byte): (usize, &u8)| {
        *byte == old.get(at).copied().unwrap_or(0) || Some(byte) == new.get(at)
    };
    let lengths = old.len().min(new.len())..=old.len().max(new.len());
    now != old && now != new && lengths.contains(&now.len()) && now.iter().enumerate().all(fits)
}

/// Truncates last, so that a reader never sees an empty file.
///
/// The open file must contain `expected`. Reading the path does not show that: the application's
/// user can point it at one of the agent's own files for the moment in which it is opened.
pub(crate) fn write_over(file: &mut File, expected: &[u8], content: &[u8]) -> io::Result<()> {
    expect(&read_from(file)?, expected)?;
    file.rewind()?;
    file.write_all(content)?;
    file.set_len(content.len() as u64)?;
    file.sync_all()
}

fn open_to_write(path: &Path) -> io::Result<File> {
    let opened = File::options().read(true).write(true).open(path);
    opened.map_err(|error| {
        let remedy = match error.kind() {
            _ if ha_os::WINDOWS => return error,
            io::ErrorKind::PermissionDenied => {
                "make the file writable for a group of the agent's user"
            }
            io::ErrorKind::ReadOnlyFilesystem => {
                "add its directory to `ReadWritePaths=` with `systemctl edit ha-agent`"
            }
            _ => return error,
        };
        let message = format!("cannot write the file: {error}: {remedy}");
        io::Error::new(error.kind(), message)
    })
}

fn write_private(path: &Path, content: &[u8]) -> io::Result<()> {
    let temporary = beside(path, ".ha-new");
    let written = AtomicFile::create(path, &temporary, FileMode::Private).and_then(|mut file| {
        file.write_all(content)?;
        file.commit()
    });
    written.inspect_err(|_| drop(fs::remove_file(&temporary)))
}

fn expect(now: &[u8], old: &[u8]) -> io::Result<()> {
    if now == old {
        return Ok(());
    }
    let message = "another program changed the file during the update";
    Err(io::Error::other(message))
}

/// An owner that the process's user namespace does not map gives `InvalidInput`.
fn is_denied(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied, ReadOnlyFilesystem};
    matches!(
        error.kind(),
        PermissionDenied | ReadOnlyFilesystem | InvalidInput
    )
}

fn beside(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
