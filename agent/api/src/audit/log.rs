//! This node's audit log: append-only files with a hash chain (`ha_trust::audit`). The oldest file
//! is deleted on rotation, and the chain continues.
//!
//! ```text
//!   data_dir/audit/trail-00000000000000000001.log      named after its first line number
//!                  trail-00000000000000014233.log      <- the current file
//!                  place                               the last processed event
//! ```

use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::state::Facts;
use ha_core::state::events::EventKind;
use ha_core::state::notify::AuditHead;
use ha_os::fs::open_regular;
use ha_trust::audit::{self, AuditEntry};
use ha_trust::keyring::write_private;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use tokio::sync::Semaphore;

/// A file is rotated at this size, in bytes.
const FILE_MAX: u64 = 4 << 20;
/// Files retained: about 200,000 lines.
const FILES_MAX: usize = 16;
/// Concurrent readers of the whole log, limited because of the disk load.
const READERS_MAX: usize = 2;
/// The cursor is saved after this many events even if none was logged.
const SAVE_EVERY: u64 = 500;
/// Bytes at the end of a file that are searched for its last line.
const TAIL: u64 = 64 << 10;

/// The audit log's directory and its current head.
#[derive(Debug)]
pub struct AuditLog {
    dir: PathBuf,
    end: Mutex<AuditHead>,
    pub readers: Semaphore,
}

impl AuditLog {
    /// Refers to the audit log in `data_dir`, which need not exist yet.
    pub fn of(data_dir: &Path) -> AuditLog {
        AuditLog {
            dir: data_dir.join("audit"),
            end: Mutex::default(),
            readers: Semaphore::new(READERS_MAX),
        }
    }

    /// The last line that this agent wrote.
    pub fn end(&self) -> AuditHead {
        *lock(&self.end)
    }

    /// Lists the files, oldest first.
    pub fn files(&self) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            let path = entry?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if name.starts_with("trail-") && name.ends_with(".log") {
                files.push(path);
            }
        }
        files.sort();
        Ok(files)
    }

    /// Reads one file. Fails if it was rotated away or is not a regular file.
    pub fn read(&self, file: &Path) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        let file = open_regular(File::options().read(true), file)?;
        // Limit the read in case another program enlarged the file.
        file.take(2 * FILE_MAX).read_to_end(&mut text)?;
        Ok(text)
    }
}

/// The last processed event, and the cluster that it belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct AuditCursor {
    cluster: NodeId,
    generation: u64,
    event: u64,
}

pub struct AuditWriter<'a> {
    log: &'a AuditLog,
    file: Option<(File, u64)>,
    end: AuditHead,
    cursor: AuditCursor,
    saved: u64,
}

impl<'a> AuditWriter<'a> {
    /// Opens the log for appending. A line left incomplete by a crash is written again.
    pub fn open(log: &'a AuditLog, facts: &Facts) -> io::Result<AuditWriter<'a>> {
        fs::create_dir_all(&log.dir)?;
        let known = fs::read_to_string(log.dir.join("place")).ok();
        let known = known.and_then(|text| AuditCursor::read(&text));
        let (mut end, mut last_event, mut file) = (AuditHead::default(), 0, None);
        if let Some(newest) = log.files()?.pop() {
            let mut options = File::options();
            let mut opened = open_regular(options.read(true).write(true), &newest)?;
            let (size, last) = whole_lines(&mut opened)?;
            if let Some(line) = last {
                let hash = line.hash.parse().map_err(io::Error::other)?;
                end = AuditHead {
                    lines: line.n,
                    last: hash,
                };
                last_event = line.event;
            }
            file = Some((opened, size));
        }
        let cursor = AuditCursor::in_cluster(facts, known, last_event);
        *lock(&log.end) = end;
        Ok(AuditWriter {
            log,
            file,
            end,
            cursor,
            saved: 0,
        })
    }

    /// The number of the last processed event.
    pub const fn processed(&self) -> u64 {
        self.cursor.event
    }

    /// Appends `entries` durably and advances the cursor to `up_to`. After an error, the next
    /// `open` truncates any partial line.
    pub fn write(&mut self, entries: &[AuditEntry<'_>], up_to: u64) -> io::Result<()> {
        let (mut end, mut text) = (self.end, String::new());
        for entry in entries {
            let (line, next) = audit::next(end, entry);
            text += &line;
            text.push('\n');
            end = next;
        }
        if !text.is_empty() {
            let file = self.file()?;
            file.0.write_all(text.as_bytes())?;
            file.0.sync_data()?;
            file.1 += text.len() as u64;
            self.end = end;
            *lock(&self.log.end) = end;
        }
        self.cursor.event = up_to;
        if !text.is_empty() || up_to >= self.saved + SAVE_EVERY {
            write_private(&self.log.dir.join("place"), self.cursor.text().as_bytes())?;
            self.saved = up_to;
        }
        Ok(())
    }

    /// Returns the file for the next line, rotating if necessary.
    fn file(&mut self) -> io::Result<&mut (File, u64)> {
        if self.file.as_ref().is_none_or(|(_, size)| *size >= FILE_MAX) {
            let files = self.log.files()?;
            let gone = (files.len() + 1).saturating_sub(FILES_MAX);
            for old in &files[..gone] {
                ha_os::fs::remove_file(old)?;
            }
            let name = format!("trail-{:020}.log", self.end.lines + 1);
            let mut options = File::options();
            let new = open_regular(options.append(true).create(true), &self.log.dir.join(name))?;
            self.file = Some((new, 0));
        }
        self.file
            .as_mut()
            .ok_or_else(|| io::Error::other("no audit log file is open"))
    }
}

/// Truncates a partial last line, and returns the size and the last complete line.
fn whole_lines(file: &mut File) -> io::Result<(u64, Option<audit::AuditLine>)> {
    let size = file.metadata()?.len();
    let from = size.saturating_sub(TAIL);
    file.seek(SeekFrom::Start(from))?;
    let mut tail = Vec::new();
    file.read_to_end(&mut tail)?;
    let whole = tail.iter().rposition(|b| *b == b'\n').map_or(0, |n| n + 1);
    let size = from + whole as u64;
    file.set_len(size)?;
    file.seek(SeekFrom::End(0))?;
    let text = String::from_utf8_lossy(&tail[..whole]);
    Ok((size, text.lines().rev().find_map(audit::read)))
}

impl AuditCursor {
    fn text(&self) -> String {
        format!("{} {} {}\n", self.cluster, self.generation, self.event)
    }

    fn read(text: &str) -> Option<AuditCursor> {
        let mut words = text.split_whitespace();
        Some(AuditCursor {
            cluster: words.next()?.parse().ok()?,
            generation: words.next()?.parse().ok()?,
            event: words.next()?.parse().ok()?,
        })
    }

    /// Finds where to resume. A recovered or restored cluster reuses event numbers.
    fn in_cluster(facts: &Facts, known: Option<AuditCursor>, last_line: u64) -> AuditCursor {
        let (cluster, generation) = (facts.cluster_id, facts.generation());
        let event = match known {
            Some(known) if known.cluster != cluster => 0,
            Some(known) if known.generation != generation => {
                let new = |what: &EventKind| {
                    matches!(what, EventKind::Recovered { .. } | EventKind::Restored)
                };
                let began = facts.events.kept().filter(|e| new(&e.what)).last();
                began.map_or(known.event, |e| known.event.min(e.seq - 1))
            }
            known => known.map_or(0, |k| k.event).max(last_line),
        };
        AuditCursor {
            cluster,
            generation,
            event,
        }
    }
}

#[cfg(test)]
mod tests;
