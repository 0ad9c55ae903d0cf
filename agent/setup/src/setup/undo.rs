//! Reverses the changes of a failed setup.

use super::change::Change;
use super::error::{SystemError, about};
use super::grants::words;
use super::system;
use ha_os::fs::{AtomicFile, FileMode};
use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

/// Recorded before its change is made, so each one accepts a change that was made only in part.
pub(super) enum Undo {
    Reverse(Change),
    /// A command that fails if there is nothing to undo.
    Attempt(Vec<String>),
    /// Puts a file back as it was. `None`: it did not exist.
    File(PathBuf, Option<Vec<u8>>, FileMode),
    /// Removes what is new in a directory, given its earlier entries. `None`: it did not exist.
    Directory(PathBuf, Option<BTreeSet<PathBuf>>),
    Uninstall,
    Disable,
    Stop,
    Start,
}

impl Undo {
    pub(super) fn attempt(command: &[&str]) -> Undo {
        Undo::Attempt(words(command))
    }

    pub(super) fn file(path: &Path, mode: FileMode) -> Result<Undo, SystemError> {
        let content = if_exists(fs::read(path)).map_err(about(path))?;
        Ok(Undo::File(path.to_owned(), content, mode))
    }

    pub(super) fn directory(path: &Path) -> Result<Undo, SystemError> {
        let entries = if_exists(entries(path)).map_err(about(path))?;
        Ok(Undo::Directory(path.to_owned(), entries))
    }

    pub(super) fn run(&self) -> Result<(), SystemError> {
        match self {
            Undo::Reverse(change) => change.reverse(),
            Undo::Attempt(command) => {
                system::run(command).ok();
                Ok(())
            }
            Undo::File(path, Some(content), mode) => write(path, content, *mode),
            Undo::File(path, None, _) | Undo::Directory(path, None) => remove(path),
            Undo::Directory(path, Some(before)) => {
                let now = entries(path).map_err(about(path))?;
                now.difference(before).try_for_each(|new| remove(new))
            }
            Undo::Uninstall => crate::install::remove_service()
                .map(drop)
                .map_err(SystemError::Install),
            Undo::Disable => ha_os::service::disable().map_err(SystemError::Io),
            Undo::Start => ha_os::service::start().map_err(SystemError::Io),
            Undo::Stop => ha_os::service::stop().map_err(SystemError::Io),
        }
    }
}

/// Replaces a file durably.
pub(super) fn write(path: &Path, content: &[u8], mode: FileMode) -> Result<(), SystemError> {
    let temporary = path.with_extension("new");
    let written = AtomicFile::create(path, &temporary, mode).and_then(|mut file| {
        file.write_all(content)?;
        file.commit()
    });
    if written.is_err() {
        remove(&temporary).ok();
    }
    written.map_err(about(path))
}

fn remove(path: &Path) -> Result<(), SystemError> {
    let removed = fs::symlink_metadata(path).and_then(|found| match found.is_dir() {
        true => ha_os::fs::remove_dir_all(path),
        false => ha_os::fs::remove_file(path),
    });
    if_exists(removed).map(drop).map_err(about(path))
}

fn entries(directory: &Path) -> io::Result<BTreeSet<PathBuf>> {
    let entries = fs::read_dir(directory)?;
    entries.map(|entry| Ok(entry?.path())).collect()
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_new_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let at = |name: &str| dir.path().join(name);
        fs::create_dir(at("old")).unwrap();
        fs::write(at("old/kept"), "before").unwrap();
        let undos = [
            Undo::directory(&at("old")),
            Undo::directory(&at("new")),
            Undo::directory(&at("never")),
            Undo::file(&at("old/kept"), FileMode::Readable),
        ];
        fs::create_dir_all(at("old/log")).unwrap();
        fs::create_dir_all(at("new/log")).unwrap();
        fs::write(at("old/kept"), "after").unwrap();
        for undo in undos.into_iter().rev() {
            undo.unwrap().run().unwrap();
        }
        assert_eq!(entries(dir.path()).unwrap(), [at("old")].into());
        assert_eq!(entries(&at("old")).unwrap(), [at("old/kept")].into());
        assert_eq!(fs::read_to_string(at("old/kept")).unwrap(), "before");
    }
}
