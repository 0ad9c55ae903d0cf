//! A log file that is rotated by size. The session log and the agent's own log use it.
//!
//! `file-rotate` does not fit: it drops lines without an error if it cannot open the file, panics if
//! it cannot create the directory, and does not follow a file that logrotate has moved.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Which old files are kept, and what happens if the file cannot be renamed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rotation {
    /// Keeps `NAME.1`. The write fails, so the size limit always holds.
    Strict,
    /// Keeps this many files, from `NAME.1` (newest). The file grows, so no line is lost: on Windows a
    /// reader can prevent the rename. After a write error, the next line opens the file again.
    BestEffort(u32),
}

/// Appends to a file, which the first use opens.
#[derive(Debug)]
pub struct RotatingFile {
    path: PathBuf,
    /// In bytes; 0 means unlimited.
    size_max: u64,
    rotation: Rotation,
    /// The open file and its size.
    open: Option<(File, u64)>,
}

impl RotatingFile {
    pub fn new(path: &Path, size_max: u64, rotation: Rotation) -> RotatingFile {
        RotatingFile {
            path: path.to_owned(),
            size_max,
            rotation,
            open: None,
        }
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Follows a tool such as logrotate that has moved or truncated the file. Returns the open file.
    pub(crate) fn refresh(&mut self) -> io::Result<&File> {
        match &mut self.open {
            Some((file, size)) if ha_os::fs::is_same_file(file, &self.path)? => {
                *size = file.metadata()?.len()
            }
            _ => self.open = Some(self.open()?),
        }
        Ok(&self.current()?.0)
    }

    fn current(&mut self) -> io::Result<&mut (File, u64)> {
        let open = self.open.take().map_or_else(|| self.open(), Ok)?;
        Ok(self.open.insert(open))
    }

    fn old(&self, number: u32) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        name.push(format!(".{number}"));
        name.into()
    }

    fn open(&self) -> io::Result<(File, u64)> {
        let file = File::options().create(true).append(true).open(&self.path)?;
        let size = file.metadata()?.len();
        Ok((file, size))
    }

    fn rotate(&mut self) -> io::Result<()> {
        match self.rotation {
            Rotation::Strict => ha_os::fs::rename(&self.path, &self.old(1))?,
            Rotation::BestEffort(old_files) => {
                self.open = None;
                // The old files move only if the first rename succeeds.
                if fs::rename(&self.path, self.old(0)).is_ok() {
                    for number in (0..old_files).rev() {
                        fs::rename(self.old(number), self.old(number + 1)).ok();
                    }
                }
            }
        }
        self.open = Some(self.open()?);
        Ok(())
    }
}

impl Write for RotatingFile {
    /// Writes `line` whole, to one file.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let size = self.current()?.1;
        if self.size_max > 0 && size > 0 && size + line.len() as u64 > self.size_max {
            self.rotate()?;
        }
        let (file, size) = self.current()?;
        let written = file.write_all(line);
        if written.is_ok() {
            *size += line.len() as u64;
        } else if self.rotation != Rotation::Strict {
            self.open = None;
        }
        written.map(|()| line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_five_files_are_kept_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.log");
        for restart in 0..3 {
            let mut file = RotatingFile::new(&path, 6, Rotation::BestEffort(4));
            for line in restart * 5..restart * 5 + 5 {
                file.write_all(format!("{line:02}\n").as_bytes()).unwrap();
            }
        }
        let read = |name| fs::read_to_string(dir.path().join(name)).unwrap();
        assert_eq!(
            ["a.log", "a.log.1", "a.log.4"].map(read),
            ["14\n", "12\n13\n", "06\n07\n"]
        );
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 5);
    }

    #[test]
    fn no_line_is_lost_while_the_file_cannot_be_renamed() {
        let dir = tempfile::tempdir().unwrap();
        let mut file = RotatingFile::new(&dir.path().join("a.log"), 2, Rotation::BestEffort(4));
        fs::write(file.old(1), "old\n").unwrap();
        fs::create_dir(file.old(0)).unwrap();
        for line in ["1\n", "2\n", "3\n"] {
            file.write_all(line.as_bytes()).unwrap();
        }
        assert_eq!(fs::read_to_string(&file.path).unwrap(), "1\n2\n3\n");
        assert_eq!(fs::read_to_string(file.old(1)).unwrap(), "old\n");
    }
}
