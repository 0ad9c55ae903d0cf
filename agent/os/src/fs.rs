//! Files: atomic replacement, locks, private files, ownership checks and free space.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
use linux as platform;
#[cfg(windows)]
use windows as platform;

#[cfg(target_os = "linux")]
pub use linux::create_private as create_personal;
pub use platform::{
    allow_traversal, check_trusted_directory, check_trusted_file, check_trusted_program,
    create_private, create_private_directory, free_space, is_private, is_same_file, open_regular,
    open_to_sync, prepare_service_data, remove_dir_all, remove_file, rename, set_private_umask,
    sync_directory, try_lock,
};
#[cfg(windows)]
pub use windows::{check_service_program, create_personal, repair_service_directory};

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write};
use std::path::Path;

/// The permissions of an [`AtomicFile`].
///
/// `Private`, `Personal` and `LikeTarget` remove a leftover temporary file and never follow a
/// symbolic link in its place. The others truncate it, so they are only for directories that nobody
/// else can write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileMode {
    /// The process's default for new files.
    Default,
    /// Only the owner has access (0600). On Windows, administrators also have access.
    Private,
    /// Like `Private`, for a file that the user asked for. On Windows, an administrator can also
    /// read it without elevation, but not change it.
    Personal,
    /// The owner, group and mode or ACL of the existing target.
    LikeTarget,
    /// Everybody can read (0644). On Windows, the directory decides.
    Readable,
    /// Everybody can read and execute (0755). On Windows, the directory decides.
    Executable,
}

/// A temporary file that replaces its target in one step, so that readers see all of it or nothing.
///
/// After an error the temporary file stays. The next attempt with the same name replaces it.
#[derive(Debug)]
pub struct AtomicFile<'a> {
    file: File,
    target: &'a Path,
    temporary: &'a Path,
}

impl<'a> AtomicFile<'a> {
    /// Creates `temporary`, which must be in the same directory as `target`.
    ///
    /// # Errors
    /// The file cannot be created or cannot be given its permissions.
    pub fn create(target: &'a Path, temporary: &'a Path, mode: FileMode) -> io::Result<Self> {
        let file = platform::create_temporary(temporary, mode, target)?;
        Ok(AtomicFile {
            file,
            target,
            temporary,
        })
    }

    /// The temporary file.
    pub const fn file(&self) -> &File {
        &self.file
    }

    /// Replaces the target durably: a crash leaves the old file or the complete new one.
    ///
    /// # Errors
    /// An I/O error. If only the directory sync failed, the target is already replaced.
    pub fn commit(self) -> io::Result<()> {
        let directory = directory_of(self.target);
        self.file.sync_all()?;
        self.rename()?;
        sync_directory(directory)
    }

    /// Replaces the target without syncing. A symbolic link is replaced, not followed.
    ///
    /// # Errors
    /// An I/O error; the target is then unchanged.
    pub fn rename(self) -> io::Result<()> {
        // On Windows an open handle would keep other programs from opening the target.
        drop(self.file);
        rename(self.temporary, self.target)
    }
}

impl Write for AtomicFile<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.file.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// A disk writes this many bytes completely or not at all.
const SECTOR: usize = 512;

/// Gives a file new content by overwriting its first sector, which costs the disk a fraction of an
/// [`AtomicFile`]. Returns the file, which is not yet synced.
///
/// Returns `None` after an error, or if the length or a later sector differs. The caller must then
/// replace the file.
pub fn update_in_place(path: &Path, content: &[u8]) -> Option<File> {
    let mut file = open_regular(File::options().read(true).write(true), path).ok()?;
    if file.metadata().ok()?.len() != content.len() as u64 {
        return None;
    }
    let mut saved = vec![0; content.len()];
    file.read_exact(&mut saved).ok()?;
    let (first_sector, rest) = content.split_at(content.len().min(SECTOR));
    if !saved.ends_with(rest) {
        return None;
    }
    file.rewind().ok()?;
    file.write_all(first_sector).ok()?;
    Some(file)
}

/// Removes a file.
///
/// # Errors
/// Any I/O error except that the file does not exist.
pub fn remove_if_exists(path: &Path) -> io::Result<()> {
    match remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn directory_of(file: &Path) -> &Path {
    let directory = file.parent().filter(|d| !d.as_os_str().is_empty());
    directory.unwrap_or(Path::new("."))
}

fn denied(path: &Path, problem: &str) -> io::Error {
    let message = format!("{} {problem}", path.display());
    io::Error::new(io::ErrorKind::PermissionDenied, message)
}
