//! The file of `--output-file`. Windows PowerShell garbles UTF-8 text that is redirected with `>`.

use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use crate::exit::{Exit, Failure};

/// What a command prints.
#[derive(Clone, Copy, Debug)]
pub enum Content {
    Result,
    Secret,
    /// A message about another file, which has the result.
    Confirmation,
}

/// Keeps its old content until the command has a result.
#[derive(Debug)]
pub struct OutputFile {
    path: PathBuf,
    file: File,
    is_new: bool,
    is_written: AtomicBool,
}

impl OutputFile {
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Opens the file, so that a bad path fails before any request is sent.
    pub fn open(path: PathBuf, content: Content) -> Result<OutputFile, Failure> {
        let is_new = path.symlink_metadata().is_err();
        let opened = match content {
            Content::Confirmation => {
                let message =
                    "this command writes its own file, so --output-file would get only a message";
                return Err(Failure::new(Exit::Usage, message)
                    .remedy("name the file as the command's --help shows"));
            }
            Content::Secret if is_new => ha_os::fs::create_personal(&path),
            Content::Secret => {
                let message = format!(
                    "{} exists, and others may be able to read it",
                    path.display()
                );
                return Err(Failure::new(Exit::Usage, message)
                    .remedy("the output is a secret: name a new file"));
            }
            Content::Result => File::options()
                .write(true)
                .create(true)
                .truncate(false)
                .open(&path),
        };
        let file = opened.map_err(|e| {
            Failure::new(Exit::Usage, format!("cannot write {}: {e}", path.display()))
                .remedy("give --output-file a path in a writable directory")
        })?;
        Ok(OutputFile {
            path,
            file,
            is_new,
            is_written: AtomicBool::new(false),
        })
    }

    pub fn write(&self, text: &str) -> Result<(), Failure> {
        let write = || -> io::Result<()> {
            if !self.is_written.swap(true, Relaxed)
                && self.file.metadata().is_ok_and(|m| m.is_file())
            {
                self.file.set_len(0)?;
            }
            (&self.file).write_all(text.as_bytes())
        };
        let path = self.path.display();
        write().map_err(|e| Failure::new(Exit::Unexpected, format!("cannot write {path}: {e}")))
    }

    /// Handles a command that printed nothing: success empties the file, and failure leaves
    /// everything as it was.
    pub fn finish(&self, result: Result<Exit, Failure>) -> Result<Exit, Failure> {
        if matches!(result, Ok(Exit::Done)) {
            self.write("")?;
        } else if self.is_new && !self.is_written.load(Relaxed) {
            let _ = std::fs::remove_file(&self.path);
        }
        result
    }
}
