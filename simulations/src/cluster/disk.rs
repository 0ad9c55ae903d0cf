//! A simulated disk with a write cache.
//!
//! Writes are visible at once. A power loss drops a random suffix of each file's unflushed batches;
//! a batch is atomic. The log, the snapshot and the active version are separate files, with no
//! ordering between them.
//!
//! A failed flush drops its writes, which shows only after a power loss. Later writes of the same
//! process to the log are lost too: the real store fails every later flush, and sled truncates its
//! file at the first damaged record.

use super::planted::Planted;
use super::scheduler::{self, WORLD};
use super::trace;
use super::upgrade::NEW;
use ha_core::base::hash::mix;
use ha_core::base::version::RecordVersion;
use ha_format::decode;
use ha_format::snapshot::Header;
use ha_node::log_store::{Batch, FlushCallback, LogStore, Meta, StoredSnapshot};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The log's index in [`State::files`].
const LOG: usize = 0;

#[derive(Default)]
struct State {
    seen: Image,
    durable: Image,
    /// Indexed by [`Write::file`].
    files: [File; 3],
    /// Counts power losses, which cancel the flushes in progress.
    losses: u64,
    slow: Duration,
    fault: Option<DiskFault>,
    /// A fault other than slowness has occurred.
    had_fault: bool,
    /// A flush has failed since power-on.
    is_suspect: bool,
    /// The disk was wiped after it held a log.
    is_forgotten: bool,
    /// The image that [`Disk::keep_copy`] saved.
    copy: Image,
    truncations: u64,
}

/// A disk fault other than slowness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskFault {
    Full,
    Unreadable,
    /// Writes are visible, but their flush fails.
    Flush,
}

#[derive(Clone, Default)]
pub struct Disk {
    state: Arc<Mutex<State>>,
    planted: Planted,
}

impl Disk {
    pub fn new(planted: Planted) -> Self {
        Disk {
            state: Arc::default(),
            planted,
        }
    }

    /// Drops some unflushed batches and returns their number.
    pub fn lose_power(&self) -> u64 {
        let mut s = self.lock();
        let (drawn, mut lost) = (scheduler::draw(), 0);
        let State { durable, files, .. } = &mut *s;
        for (number, file) in files.iter_mut().enumerate() {
            let drawn = if number == 0 {
                drawn
            } else {
                mix(drawn ^ number as u64)
            };
            let pending = file.pending.len() as u64;
            let kept = if file.failed {
                0
            } else {
                drawn % (pending + 1)
            };
            lost += pending - kept;
            file.pending
                .drain(..kept as usize)
                .for_each(|w| durable.take(&w));
            file.pending.clear();
            file.settled = file.written;
        }
        (s.losses, s.is_suspect) = (s.losses + 1, false);
        s.seen = s.durable.clone();
        lost
    }

    /// Whether a flush has failed since power-on, so that reads may show data that is not durable.
    pub fn is_suspect(&self) -> bool {
        self.lock().is_suspect
    }

    pub fn is_full(&self) -> bool {
        self.lock().fault == Some(DiskFault::Full)
    }

    /// A new process opens the log. It knows nothing of earlier flush errors.
    pub fn reopen(&self) {
        self.lock().files[LOG].failed = false;
    }

    /// Why the real store would refuse to open this disk.
    pub fn refusal(&self) -> Option<&'static str> {
        let s = self.lock();
        if s.is_suspect && self.planted != Planted::TrustsFailedFlush {
            return Some("a flush has failed since the machine booted");
        }
        (s.is_forgotten && self.planted != Planted::ForgetsInSilence)
            .then_some("the Raft log is missing")
    }

    /// Describes a gap in the durable log.
    pub fn damage(&self) -> Option<String> {
        let s = self.lock();
        let log = &s.durable.log;
        let (first, last) = (*log.first_key_value()?.0, *log.last_key_value()?.0);
        if last - first + 1 != log.len() as u64 {
            return Some(format!("entries between {first} and {last} are missing"));
        }
        let covered = s.durable.covered();
        (first > covered + 1).then(|| {
            format!("the log begins with entry {first}, and the snapshot ends with {covered}")
        })
    }

    /// In bytes, or 0 without a snapshot.
    pub fn snapshot_size(&self) -> u64 {
        let s = self.lock();
        s.seen.snapshot.as_ref().map_or(0, |s| s.data.len() as u64)
    }

    pub fn forget(&self) {
        let mut s = self.lock();
        let losses = s.losses + 1;
        *s = State {
            losses,
            is_forgotten: true,
            had_fault: true,
            ..State::default()
        };
    }

    /// Removes the end of the log and the mark of its last commit. The agent must be stopped.
    pub fn drop_entries_after_snapshot(&self) {
        let mut s = self.lock();
        let covered = s.seen.covered();
        s.seen.log.retain(|index, _| *index <= covered);
        s.seen.meta.remove(&Meta::Committed);
        s.durable = s.seen.clone();
    }

    /// A new disk with everything that was written to this one.
    pub fn duplicate(&self) -> Disk {
        let (copy, image) = (Disk::new(self.planted), self.lock().seen.clone());
        copy.lock().durable = image.clone();
        copy.lock().seen = image;
        copy
    }

    /// Saves the durable contents for [`Disk::put_copy_back`].
    pub fn keep_copy(&self) {
        let mut s = self.lock();
        s.copy = s.durable.clone();
    }

    /// Restores the saved contents and returns their last log index. The agent must be stopped.
    pub fn put_copy_back(&self) -> u64 {
        let mut s = self.lock();
        s.durable = s.copy.clone();
        s.seen = s.copy.clone();
        let last = s.copy.log.last_key_value().map(|(index, _)| *index);
        last.unwrap_or_else(|| s.copy.covered())
    }

    pub fn slow_down(&self, by: Duration) {
        self.lock().slow = by;
    }

    pub fn set_fault(&self, fault: Option<DiskFault>) {
        let mut s = self.lock();
        s.fault = fault;
        s.had_fault |= fault.is_some();
    }

    /// Whether a fault other than slowness has ever occurred.
    pub fn had_fault(&self) -> bool {
        self.lock().had_fault
    }

    /// How often the end of the log was truncated.
    pub fn truncations(&self) -> u64 {
        self.lock().truncations
    }

    /// Fails if the disk has the fault `unless`.
    fn works(&self, unless: DiskFault) -> io::Result<()> {
        if self.lock().fault != Some(unless) {
            return Ok(());
        }
        Err(match unless {
            DiskFault::Full => io::ErrorKind::StorageFull.into(),
            DiskFault::Unreadable | DiskFault::Flush => io::Error::other("the disk cannot be read"),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes a write visible at once and durable later, together with all earlier writes.
    fn put(&self, write: Write, durable: Option<FlushCallback>) {
        write.mark();
        let file = write.file();
        let (number, losses, takes) = {
            let mut s = self.lock();
            if let Write::Batch(Batch {
                remove: Some(range),
                ..
            }) = &write
                && range.end == u64::MAX
                && s.seen
                    .log
                    .last_key_value()
                    .is_some_and(|(last, _)| range.contains(last))
            {
                s.truncations += 1;
            }
            s.seen.take(&write);
            let (losses, slow, file) = (s.losses, s.slow, &mut s.files[file]);
            file.pending.push_back(write);
            file.written += 1;
            (file.written, losses, slow)
        };
        let Some(durable) = durable else { return };
        if self.planted == Planted::AcknowledgesBeforeFlush {
            return durable(Ok(()));
        }
        if file == 1 && self.planted == Planted::SnapshotNotAwaited {
            // It becomes durable with the next snapshot.
            return durable(Ok(()));
        }
        let disk = self.clone();
        // The flush continues while the process is paused. Only a power loss cancels it.
        let node = scheduler::current();
        let takes = takes + Duration::from_micros(scheduler::between(500, 4000));
        scheduler::spawn_on(WORLD, async move {
            tokio::time::sleep(takes).await;
            if let Some(flushed) = disk.flush(file, number, losses) {
                // The callback belongs to the node, so it pauses and dies with it.
                scheduler::spawn_on(node, async move { durable(flushed) });
            }
        });
    }

    /// Returns `None` if the power was lost in the meantime.
    fn flush(&self, file: usize, upto: u64, losses: u64) -> Option<io::Result<()>> {
        let mut s = self.lock();
        if s.losses != losses {
            return None;
        }
        let fails = s.fault == Some(DiskFault::Flush) || s.files[file].failed;
        s.files[file].failed = fails && file == LOG;
        s.is_suspect |= fails;
        let State { durable, files, .. } = &mut *s;
        let file = &mut files[file];
        while file.settled < upto {
            let write = file.pending.pop_front();
            write
                .iter()
                .filter(|_| !fails)
                .for_each(|w| durable.take(w));
            file.settled += 1;
        }
        Some(if fails {
            Err(io::Error::other("the flush has failed"))
        } else {
            Ok(())
        })
    }
}

impl LogStore for Disk {
    fn read(&self, range: Range<u64>) -> io::Result<Vec<Vec<u8>>> {
        self.works(DiskFault::Unreadable)?;
        Ok(self
            .lock()
            .seen
            .log
            .range(range)
            .map(|(_, e)| e.clone())
            .collect())
    }

    fn last(&self) -> io::Result<Option<Vec<u8>>> {
        self.works(DiskFault::Unreadable)?;
        Ok(self
            .lock()
            .seen
            .log
            .last_key_value()
            .map(|(_, e)| e.clone()))
    }

    fn meta(&self, key: Meta) -> io::Result<Option<Vec<u8>>> {
        self.works(DiskFault::Unreadable)?;
        Ok(self.lock().seen.meta.get(&key).cloned())
    }

    fn write(&self, batch: Batch, durable: Option<FlushCallback>) -> io::Result<()> {
        self.works(DiskFault::Full)?;
        self.put(Write::Batch(batch), durable);
        Ok(())
    }

    fn save_snapshot(&self, snapshot: StoredSnapshot, durable: FlushCallback) {
        match self.works(DiskFault::Full) {
            Ok(()) => self.put(Write::Snapshot(snapshot), Some(durable)),
            Err(full) => durable(Err(full)),
        }
    }

    fn load_snapshot(&self) -> io::Result<Option<StoredSnapshot>> {
        self.works(DiskFault::Unreadable)?;
        Ok(self.lock().seen.snapshot.clone())
    }

    fn note_active(&self, version: RecordVersion, durable: FlushCallback) {
        match self.works(DiskFault::Full) {
            Ok(()) => self.put(Write::Active(version), Some(durable)),
            Err(full) => durable(Err(full)),
        }
    }

    fn active(&self) -> io::Result<Option<RecordVersion>> {
        self.works(DiskFault::Unreadable)?;
        Ok(self.lock().seen.active)
    }
}

#[derive(Clone, Default)]
struct Image {
    log: BTreeMap<u64, Vec<u8>>,
    meta: BTreeMap<Meta, Vec<u8>>,
    snapshot: Option<StoredSnapshot>,
    active: Option<RecordVersion>,
}

/// The unflushed writes of one file, oldest first.
#[derive(Default)]
struct File {
    pending: VecDeque<Write>,
    /// Total batches written. `settled` counts those that are durable or lost.
    written: u64,
    settled: u64,
    /// A flush failed since the agent opened the file, so no later write becomes durable.
    failed: bool,
}

enum Write {
    Batch(Batch),
    Snapshot(StoredSnapshot),
    Active(RecordVersion),
}

impl Write {
    const fn file(&self) -> usize {
        match self {
            Write::Batch(_) => 0,
            Write::Snapshot(_) => 1,
            Write::Active(_) => 2,
        }
    }

    fn mark(&self) {
        match self {
            Write::Batch(batch) => {
                let range = batch.remove.clone().unwrap_or_default();
                trace::mark(&[
                    b"batch",
                    &range.start.to_le_bytes(),
                    &range.end.to_le_bytes(),
                ]);
                batch
                    .put
                    .iter()
                    .for_each(|(index, entry)| trace::mark(&[&index.to_le_bytes(), entry]));
                batch
                    .meta
                    .iter()
                    .for_each(|(key, value)| trace::mark(&[&[*key as u8], value]));
            }
            Write::Snapshot(snapshot) => {
                trace::mark(&[b"snapshot", &snapshot.header, &snapshot.data])
            }
            Write::Active(version) => trace::mark(&[b"active", &version.0.to_le_bytes()]),
        }
    }
}

impl Image {
    fn take(&mut self, write: &Write) {
        match write {
            Write::Batch(batch) => {
                if let Some(Range { start, end }) = batch.remove {
                    self.log.retain(|index, _| *index < start || *index >= end);
                }
                self.log.extend(batch.put.iter().cloned());
                self.meta.extend(batch.meta.iter().cloned());
            }
            Write::Snapshot(snapshot) => self.snapshot = Some(snapshot.clone()),
            Write::Active(version) => self.active = Some(*version),
        }
    }

    /// The last index in the snapshot, or 0 without one.
    fn covered(&self) -> u64 {
        let header = self.snapshot.as_ref().map(|s| &s.header);
        let header = header.and_then(|h| decode::<Header>(NEW, h).ok());
        header.and_then(|h| h.last).map_or(0, |last| last.index)
    }
}
