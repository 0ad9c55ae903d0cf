//! Reserves an output file, so that a bad path fails before any request is sent.

use std::path::Path;

use crate::exit::{Exit, Failure};
use ha_os::fs::create_personal;

/// A newly created file, deleted on drop unless it is kept.
pub(in crate::commands) struct NewFile<'a>(Option<&'a Path>);

impl<'a> NewFile<'a> {
    /// Creates the empty file, readable only by its owner.
    ///
    /// # Errors
    /// The file exists, or its directory is not writable.
    pub(in crate::commands) fn create(path: &'a Path) -> Result<Self, Failure> {
        match create_personal(path) {
            Ok(_) => Ok(NewFile(Some(path))),
            Err(e) if e.kind() == std::io::ErrorKind::AlreadyExists => Err(Failure::new(
                Exit::Usage,
                format!("{} already exists", path.display()),
            )
            .remedy("choose another path, or move the existing file")),
            Err(e) => Err(
                Failure::new(Exit::Usage, format!("{}: {e}", path.display()))
                    .remedy("choose a path in a writable directory"),
            ),
        }
    }

    pub(in crate::commands) fn keep(mut self) {
        self.0 = None;
    }
}

impl Drop for NewFile<'_> {
    fn drop(&mut self) {
        if let Some(path) = self.0 {
            let _ = std::fs::remove_file(path);
        }
    }
}
