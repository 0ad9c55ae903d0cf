//! A size-limited log file that is reopened when a tool such as logrotate moves it.

use super::SyslogTag;
use crate::rotating_file::{RotatingFile, Rotation};
use ha_core::base::time::Timestamp;
use ha_core::routing::session_log::{LogLine, stamp};
use std::io::{self, Write as _};
use std::path::Path;
use std::time::Duration;

/// The interval between checks for external rotation.
const ROTATION_CHECK_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct LogFile {
    file: RotatingFile,
    last_checked: Timestamp,
    /// The disk had less than the reserve free at the last check.
    lacks_room: bool,
}

impl LogFile {
    pub(super) fn open(path: &Path, max_size: u64) -> io::Result<LogFile> {
        let mut file = RotatingFile::new(path, max_size, Rotation::Strict);
        file.refresh()?;
        Ok(LogFile {
            file,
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
        self.file.write_all(text.as_bytes())
    }

    /// Detects whether the file was moved or truncated, and whether the disk has room.
    fn reopen_if_rotated(&mut self, now: Timestamp) -> io::Result<()> {
        if now.saturating_since(self.last_checked) < ROTATION_CHECK_INTERVAL
            && now >= self.last_checked
        {
            return Ok(());
        }
        let is_regular = self.file.refresh()?.metadata()?.is_file();
        self.last_checked = now;
        let free = self
            .file
            .path()
            .parent()
            .and_then(|dir| ha_os::fs::free_space(dir).ok());
        self.lacks_room = is_regular && free.is_some_and(|free| free < crate::RESERVE);
        Ok(())
    }
}
