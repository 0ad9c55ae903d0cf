//! Deletes the files in `blobs` that sled no longer uses.
//!
//! sled 0.34.7 does not delete a blob when it splits or merges a page that consists of that blob
//! alone, and it does not expose its page table. But every blob in use has a record in `db` that
//! contains its number, and sled reuses a segment of `db` only after the records that are still
//! needed have been written elsewhere. A blob whose number appears nowhere in `db` is therefore
//! unused. A stale record or an accidental match only postpones the deletion.

use super::writer::Blobs;
use ha_node::log_store::FlushCallback;
use ha_os::fs::{open_to_sync, remove_file};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::mpsc;

/// sled's default. No record spans two segments.
const SEGMENT: usize = 512 << 10;
/// A segment's header has a sequence number, which changes when the segment is reused.
const HEADER: usize = 20;
const ATTEMPTS: usize = 3;
/// Small enough not to become a blob.
const PADDING: usize = SEGMENT / 8;

/// Reclaims the blobs of an open store.
pub(super) struct Reclaimer {
    pub(super) sled_dir: PathBuf,
    /// sled's default tree, which has no data.
    pub(super) scratch: sled::Tree,
    /// Declared last, because the store counts as closed once this queue is.
    pub(super) queue: mpsc::SyncSender<FlushCallback>,
}

impl Reclaimer {
    /// On Windows, sled's lock makes the search fail, so leaked blobs stay until the next start.
    pub(super) fn run(self) -> io::Result<()> {
        if list(&self.sled_dir)?.is_empty() {
            return Ok(());
        }
        self.flush()?;
        self.fill_segment()?;
        delete(&find_leaked(&self.sled_dir, || self.flush())?);
        Ok(())
    }

    /// sled deletes a replaced blob only after two more segments have started. Entries that are
    /// blobs themselves add only a few bytes to a segment, so gigabytes could be waiting.
    fn fill_segment(&self) -> io::Result<()> {
        for _ in 0..=SEGMENT / PADDING {
            self.scratch.insert("padding", vec![0; PADDING])?;
            self.scratch.remove("padding")?;
            // sled does not sync a replacement before it deletes the original.
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&self) -> io::Result<()> {
        let (done, waiting) = mpsc::channel();
        // A closed queue drops the callback, which ends the wait with an error.
        self.queue.send(Box::new(move |r| drop(done.send(r)))).ok();
        waiting.recv().map_err(io::Error::other)?
    }
}

/// Reclaims the blobs of a store that is closed and undamaged. Recovery would reuse their numbers.
pub(super) fn before_opening(sled_dir: &Path) -> io::Result<()> {
    let leaked = find_leaked(sled_dir, || Ok(())).unwrap_or_default();
    if !leaked.is_empty() {
        // A killed agent may have left the replacements unsynced.
        Blobs::of(sled_dir).sync()?;
        open_to_sync(&sled_dir.join("db"))?.sync_all()?;
        delete(&leaked);
    }
    Ok(())
}

/// A file that cannot be deleted is found again by the next search.
fn delete(blobs: &[PathBuf]) {
    for blob in blobs {
        remove_file(blob).ok();
    }
}

/// sled may be running if `flush` writes its buffers to `db`. The result is empty if sled starts a
/// segment during each attempt, because a record may then have moved past the search.
fn find_leaked(
    sled_dir: &Path,
    mut flush: impl FnMut() -> io::Result<()>,
) -> io::Result<Vec<PathBuf>> {
    let mut blobs = list(sled_dir)?;
    let db = File::open(sled_dir.join("db"))?;
    let mut headers = || -> io::Result<Vec<Vec<u8>>> {
        flush()?;
        segments(&db, HEADER)?.collect()
    };
    for _ in 0..ATTEMPTS {
        let (Some(&min), Some(&max)) = (blobs.keys().next(), blobs.keys().next_back()) else {
            break;
        };
        let before = headers()?;
        for segment in segments(&db, SEGMENT)? {
            // The last eight bytes, in little-endian order.
            let mut number = 0;
            for &byte in &segment? {
                number = (number >> 8) | (u64::from(byte) << 56);
                if min <= number && number <= max {
                    blobs.remove(&number);
                }
            }
        }
        if headers()? == before {
            return Ok(blobs.into_values().collect());
        }
    }
    Ok(Vec::new())
}

fn list(sled_dir: &Path) -> io::Result<BTreeMap<u64, PathBuf>> {
    let mut blobs = BTreeMap::new();
    for entry in fs::read_dir(sled_dir.join("blobs"))? {
        let entry = entry?;
        if let Ok(number) = entry.file_name().to_string_lossy().parse() {
            blobs.insert(number, entry.path());
        }
    }
    Ok(blobs)
}

/// Reads up to `length` bytes of each segment.
fn segments(mut db: &File, length: usize) -> io::Result<impl Iterator<Item = io::Result<Vec<u8>>>> {
    let starts = (0..db.metadata()?.len()).step_by(SEGMENT);
    Ok(starts.map(move |start| {
        let mut bytes = Vec::with_capacity(length);
        db.seek(SeekFrom::Start(start))?;
        db.take(length as u64).read_to_end(&mut bytes)?;
        Ok(bytes)
    }))
}
