//! A size-limited log file that is reopened when a tool such as logrotate moves it.

use super::SyslogTag;
use ha_core::base::time::Timestamp;
use ha_core::routing::session_log::{LogLine, stamp};
use std::fs::File;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The interval between checks for external rotation.
const ROTATION_CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct LogFile {
    path: PathBuf,
    /// In bytes; 0 means unlimited.
    max_size: u64,
    file: File,
    size: u64,
    last_checked: Timestamp,
    /// The disk had less than the reserve free at the last check.
    lacks_room: bool,
}

impl LogFile {
    pub(super) fn open(path: &Path, max_size: u64) -> io::Result<LogFile> {
        let file = File::options().append(true).create(true).open(path)?;
        let size = file.metadata()?.len();
        Ok(LogFile {
            path: path.to_owned(),
            max_size,
            file,
            size,
            last_checked: Timestamp(0),
            lacks_room: false,
        })
    }

    pub(super) fn write(
        &mut self,
        lines: &[LogLine],
        tag: &SyslogTag,
        (now, offset): (Timestamp, i32),
    ) -> io::Result<()> {
        let mut text = String::new();
        for line in lines {
            stamp(now, offset, &mut text);
            text += &format!(" {} {}: ", tag.host, tag.process);
            line.write(offset, &mut text);
            text.push('\n');
        }
        self.reopen_if_rotated(now)?;
        if self.lacks_room {
            return Err(crate::writer::below_reserve(crate::RESERVE));
        }
        if self.max_size > 0 && self.size > 0 && self.size + text.len() as u64 > self.max_size {
            self.rotate()?;
        }
        self.file.write_all(text.as_bytes())?;
        self.size += text.len() as u64;
        Ok(())
    }

    /// Detects whether the file was moved or truncated, and whether the disk has room.
    fn reopen_if_rotated(&mut self, now: Timestamp) -> io::Result<()> {
        if now.saturating_since(self.last_checked) < ROTATION_CHECK_INTERVAL
            && now >= self.last_checked
        {
            return Ok(());
        }
        if ha_os::fs::is_same_file(&self.file, &self.path)? {
            self.size = self.file.metadata()?.len();
        } else {
            *self = LogFile::open(&self.path, self.max_size)?;
        }
        self.last_checked = now;
        let free = self
            .path
            .parent()
            .and_then(|dir| ha_os::fs::free_space(dir).ok());
        self.lacks_room =
            self.file.metadata()?.is_file() && free.is_some_and(|free| free < crate::RESERVE);
        Ok(())
    }

    /// Renames the file to `NAME.1`, replacing the previous one.
    fn rotate(&mut self) -> io::Result<()> {
        let mut aside = self.path.clone().into_os_string();
        aside.push(".1");
        ha_os::fs::rename(&self.path, Path::new(&aside))?;
        *self = LogFile {
            last_checked: self.last_checked,
            ..LogFile::open(&self.path, self.max_size)?
        };
        Ok(())
    }
}
