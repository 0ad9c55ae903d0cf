//! The durable Raft log, stored in sled 0.34 (see `docs/dev/storage.md#log-store`).
//!
//! ```text
//!   write --apply_batch--> sled (memory, its files)      visible at once
//!     |
//!     +--callback--> writer thread: drain queue, db.flush(), sync new blobs, sync `db`, call back
//! ```
//!
//! sled repairs a corrupt file by silently truncating it at the corruption. The store therefore
//! counts its writes, and keeps the durable count and the last index in a separate file, `mark`. A
//! log with fewer writes or an earlier end has lost acknowledged data (an entry, or a vote, which
//! leaves no gap) and is refused.
//!
//! sled's `flush` alone is not durable on Linux: it calls `sync_file_range`, never `fsync`. It also
//! writes pages larger than a quarter segment (128 KiB; a dozen entries share a page) to separate
//! files in `blobs` without syncing them. The writer thread syncs both. Snapshots are plain files.

mod disk_failure;
mod durable_mark;
mod error;
mod lock;
mod monitor;
mod reclaim;
pub mod reserve;
mod snapshot;
mod trial;
pub mod version_file;
mod writer;

pub use error::OpenError;
pub use lock::is_in_use;
pub use monitor::StoreMonitor;
pub use trial::copy_store;

use durable_mark::{DurableMark, DurablePoint};
use error::open_error_from_sled;
use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::version::RecordVersion;
use ha_format::ENTRY_MAX;
use ha_node::log_store::{Batch, FlushCallback, LogStore, Meta, StoredSnapshot};
use ha_node::recovery::StoredState;
use ha_os::fs::{open_to_sync, remove_file, rename, sync_directory};
use reclaim::Reclaimer;
use snapshot::{read_snapshot, write_snapshot};
use std::fs::{self, File};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use trial::TrialCopy;
use writer::{Blobs, write_loop};

/// The key of the store's ID.
const STORE: &[u8] = b"s";
/// The number of callbacks that may wait for the writer thread before callers block.
const QUEUE_MAX: usize = 4096;

/// A [`LogStore`] in a directory that only one process can open at a time.
pub struct SledStore {
    tree: sled::Tree,
    scratch: sled::Tree,
    queue: mpsc::SyncSender<FlushCallback>,
    dir: PathBuf,
    mark: Arc<Mutex<DurableMark>>,
    /// The write counter. It stays locked during a write, so that writes are numbered in order.
    writes: Mutex<u64>,
    monitor: StoreMonitor,
    _writer: Writer,
}

impl SledStore {
    /// Durably creates the store `id` in `dir`. Afterwards opening it by its ID either finds
    /// it or detects its loss.
    pub fn create(dir: &Path, id: NodeId) -> Result<Self, OpenError> {
        let io_error = |error| OpenError::Io {
            path: dir.to_owned(),
            error,
        };
        let store = Self::open(dir)?;
        let known = store.id().map_err(io_error)?;
        if known.is_some_and(|known| known != id) || store.last().map_err(io_error)?.is_some() {
            return Err(OpenError::Lost {
                path: dir.to_owned(),
                found: "the directory already contains another Raft log".to_owned(),
            });
        }
        let named = store.tree.insert(STORE, id.0.as_bytes());
        named.map_err(|e| io_error(io::Error::other(e)))?;
        let (done, waiting) = mpsc::channel();
        let callback = Box::new(move |r| drop(done.send(r)));
        store
            .write(Batch::default(), Some(callback))
            .and_then(|()| waiting.recv().map_err(io::Error::other)?)
            .map_err(io_error)?;
        Ok(store)
    }

    /// Opens the existing store `id`. A missing or different store is an error, never an empty log.
    pub fn open_existing(dir: &Path, id: NodeId) -> Result<Self, OpenError> {
        let forgotten = |found: &str| {
            Err(OpenError::Lost {
                path: dir.to_owned(),
                found: found.to_owned(),
            })
        };
        for file in ["log/db", "mark"] {
            if !dir.join(file).exists() {
                return forgotten(&format!("{} is missing", dir.join(file).display()));
            }
        }
        let store = Self::open(dir)?;
        let known = store.id().map_err(|error| OpenError::Io {
            path: dir.to_owned(),
            error,
        })?;
        match known {
            Some(known) if known == id => Ok(store),
            Some(known) => forgotten(&format!(
                "identity.json refers to Raft log {id}, but log/ contains {known}"
            )),
            None => forgotten(&format!(
                "log/ is not the Raft log {id} that identity.json refers to"
            )),
        }
    }

    /// Reads the state in `dir` from a copy, because opening a store writes to it.
    pub fn read_copy(dir: &Path) -> io::Result<StoredState> {
        let copy = TrialCopy::of_store(dir)?;
        let store = Self::open(&copy.0).map_err(io::Error::other)?;
        StoredState::read(&store)
    }

    fn id(&self) -> io::Result<Option<NodeId>> {
        let kept = self.tree.get(STORE).map_err(io::Error::other)?;
        Ok(kept.and_then(|bytes| NodeId::from_slice(&bytes)))
    }

    /// Opens or creates the store in `dir`. A corrupt store is left untouched.
    pub fn open(dir: &Path) -> Result<Self, OpenError> {
        let io_error = |error| OpenError::Io {
            path: dir.to_owned(),
            error,
        };
        if let Some(found) = disk_failure::since_boot(dir) {
            return Err(OpenError::DiskFailed {
                path: dir.to_owned(),
                found,
            });
        }
        let sled_dir = dir.join("log");
        fs::create_dir_all(&sled_dir).map_err(io_error)?;
        if is_in_use(dir) {
            return Err(OpenError::InUse(dir.to_owned()));
        }
        read_through(&sled_dir.join("db")).map_err(io_error)?;
        let mark = DurableMark::open(dir).map_err(io_error)?;
        if sled_dir.join("db").exists() {
            // A disk without room for the copy must not prevent the start.
            let copy = TrialCopy::of(dir, &sled_dir).map_err(io_error);
            match copy.and_then(|copy| recover(dir, &copy.0, mark.durable_point).map(drop)) {
                Ok(()) => reclaim::before_opening(&sled_dir).map_err(io_error)?,
                Err(error @ OpenError::Damaged { .. }) => return Err(error),
                Err(error) => tracing::warn!(%error, "cannot check a copy of the Raft log first"),
            }
            // This comes last, so that other programs have little time to take the space.
            reserve::make_room(dir);
        }
        let (db, tree, writes) = recover(dir, &sled_dir, mark.durable_point)?;
        let file = open_to_sync(&sled_dir.join("db")).map_err(io_error)?;
        file.sync_all().map_err(io_error)?;
        sync_directory(&sled_dir)
            .and_then(|()| sync_directory(dir))
            .map_err(io_error)?;
        let scratch = sled::Tree::clone(&db);
        let (queue, inbox) = mpsc::sync_channel(QUEUE_MAX);
        let mark = Arc::new(Mutex::new(mark));
        let (log, marked) = (tree.clone(), mark.clone());
        let blobs = Blobs::of(&sled_dir);
        let monitor = StoreMonitor::new(dir);
        let observer = monitor.clone();
        let write = move || write_loop(&db, &file, blobs, &log, &marked, &inbox, &observer);
        let writer = std::thread::Builder::new()
            .name("ha-log".to_owned())
            .spawn(write)
            .map_err(io_error)?;
        Ok(SledStore {
            tree,
            scratch,
            queue,
            dir: dir.to_owned(),
            mark,
            writes: Mutex::new(writes),
            monitor,
            _writer: Writer(Some(writer)),
        })
    }

    pub fn monitor(&self) -> StoreMonitor {
        self.monitor.clone()
    }

    /// Applies a batch without making it durable.
    fn apply(&self, batch: Batch) -> io::Result<()> {
        let mut changes = sled::Batch::default();
        let mut writes = lock(&self.writes);
        let number = *writes + 1;
        if let Some(range) = batch.remove {
            // The mark must not require entries that are truncated, or purged with the whole log.
            let last = last_index(&self.tree)?;
            if last.is_some_and(|l| range.contains(&l)) {
                lock(&self.mark).lower(range.start, number)?;
            }
            for key in self
                .tree
                .range(log_key(range.start)..log_key(range.end))
                .keys()
            {
                changes.remove(key.map_err(io::Error::other)?);
            }
        }
        for (index, bytes) in batch.put {
            // A safeguard: oversized proposals are rejected earlier, and peer messages are smaller.
            if bytes.len() > ENTRY_MAX {
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    format!(
                        "log entry {index} has {} bytes, more than {ENTRY_MAX}",
                        bytes.len()
                    ),
                ));
            }
            changes.insert(&log_key(index), bytes);
        }
        for (key, bytes) in batch.meta {
            changes.insert(meta_key(key), bytes);
        }
        changes.insert(WRITES, &number.to_be_bytes());
        self.tree.apply_batch(changes).map_err(io::Error::other)?;
        *writes = number;
        Ok(())
    }
}

impl Drop for SledStore {
    fn drop(&mut self) {
        // Closing the queue ends the writer thread, which releases sled's directory lock.
        let (closed, _) = mpsc::sync_channel(0);
        self.queue = closed;
    }
}

/// Joins the writer thread, so that the store can be reopened right after it is dropped.
struct Writer(Option<std::thread::JoinHandle<()>>);
impl Drop for Writer {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            thread.join().ok();
        }
    }
}

/// Opens the log in `sled_dir`, and checks that it has everything up to `durable`. Also returns its
/// number of writes. Errors name the data directory `dir`.
fn recover(
    dir: &Path,
    sled_dir: &Path,
    durable: DurablePoint,
) -> Result<(sled::Db, sled::Tree, u64), OpenError> {
    let of_sled = |e| open_error_from_sled(dir, e);
    remove_torn_snapshots(sled_dir).map_err(|e| of_sled(sled::Error::Io(e)))?;
    let db = open_sled(sled_dir).or_else(|e| match e {
        sled::Error::Corruption { .. } => {
            // sled can rebuild its index snapshots from its log. Keep the old ones.
            move_snapshots_aside(sled_dir).map_err(sled::Error::Io)?;
            open_sled(sled_dir)
        }
        other => Err(other),
    });
    let db = db.map_err(of_sled)?;
    let tree = db.open_tree("raft").map_err(of_sled)?;
    let damaged = |found: String| OpenError::Damaged {
        path: dir.to_owned(),
        found,
    };
    let last = check_records(&tree).map_err(damaged)?;
    let writes = write_count(&tree).map_err(|e| damaged(e.to_string()))?;
    if last.map_or(0, |l| l + 1) < durable.end {
        return Err(damaged(format!(
            "the log ends at entry {}, but entry {} was acknowledged",
            last.map_or_else(|| "none".to_owned(), |l| l.to_string()),
            durable.end - 1
        )));
    }
    if writes < durable.writes {
        return Err(damaged(format!(
            "the last {} of {} acknowledged writes are missing",
            durable.writes - writes,
            durable.writes
        )));
    }
    Ok((db, tree, writes))
}

fn open_sled(dir: &Path) -> sled::Result<sled::Db> {
    // `flush_every_ms` stays on, because sled reclaims space only in that thread, for up to half of
    // each interval. No acknowledgement waits for it, and each run syncs the file even if idle.
    sled::Config::new()
        .path(dir)
        .cache_capacity(16 << 20)
        .flush_every_ms(Some(2000))
        .open()
}

impl LogStore for SledStore {
    fn read(&self, range: Range<u64>) -> io::Result<Vec<Vec<u8>>> {
        let keys = log_key(range.start)..log_key(range.end);
        self.tree
            .range(keys)
            .map(|kv| kv.map(|(_, v)| v.to_vec()).map_err(io::Error::other))
            .collect()
    }

    fn last(&self) -> io::Result<Option<Vec<u8>>> {
        let last = self
            .tree
            .scan_prefix(b"l")
            .next_back()
            .transpose()
            .map_err(io::Error::other)?;
        Ok(last.map(|(_, v)| v.to_vec()))
    }

    fn meta(&self, key: Meta) -> io::Result<Option<Vec<u8>>> {
        Ok(self
            .tree
            .get(meta_key(key))
            .map_err(io::Error::other)?
            .map(|v| v.to_vec()))
    }

    fn write(&self, batch: Batch, durable: Option<FlushCallback>) -> io::Result<()> {
        self.apply(batch).inspect_err(|e| {
            // A failure in sled's background flush surfaces only here.
            if e.kind() != io::ErrorKind::InvalidInput {
                self.monitor.on_failed(e);
            }
        })?;
        match durable {
            Some(done) => self
                .queue
                .send(done)
                .map_err(|_| io::Error::other("the Raft log's writer thread has stopped")),
            None => Ok(()),
        }
    }

    fn save_snapshot(&self, snapshot: StoredSnapshot, durable: FlushCallback) {
        let dir = self.dir.clone();
        let reclaimer = Reclaimer {
            sled_dir: dir.join("log"),
            scratch: self.scratch.clone(),
            queue: self.queue.clone(),
        };
        let save = move || {
            let saved = write_snapshot(&dir, &snapshot);
            drop(snapshot);
            // This precedes the purge, whose writes would disturb the search.
            if saved.is_ok()
                && let Err(error) = reclaimer.run()
            {
                tracing::debug!(%error, "cannot delete unused files of the Raft log");
            }
            durable(saved);
        };
        // Use a separate thread, so that a large snapshot does not delay log entries.
        let spawned = std::thread::Builder::new()
            .name("ha-snapshot".to_owned())
            .spawn(save);
        if let Err(e) = spawned {
            tracing::error!(error = %e, "cannot start a thread to write the snapshot");
        }
    }

    fn load_snapshot(&self) -> io::Result<Option<StoredSnapshot>> {
        match fs::read(self.dir.join("snapshot")) {
            Ok(bytes) => read_snapshot(&bytes).map(Some).ok_or_else(|| {
                let path = self.dir.join("snapshot");
                io::Error::new(
                    io::ErrorKind::InvalidData,
                    format!("the Raft snapshot {} is damaged: run `ha-agent rejoin`, which moves the old data aside and rejoins this node under the same name", path.display()),
                )
            }),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn note_active(&self, version: RecordVersion, durable: FlushCallback) {
        let dir = self.dir.clone();
        let spawned = std::thread::Builder::new()
            .name("ha-version".to_owned())
            .spawn(move || durable(version_file::record_active(&dir, version)));
        if let Err(e) = spawned {
            tracing::error!(error = %e, "cannot start a thread to write the active record version");
        }
    }

    fn active(&self) -> io::Result<Option<RecordVersion>> {
        version_file::active(&self.dir)
    }
}

/// The key of the write counter.
const WRITES: &[u8] = b"w";

/// Reads every entry once and returns the last index. A gap or a malformed key means corruption.
fn check_records(tree: &sled::Tree) -> Result<Option<u64>, String> {
    let mut last: Option<u64> = None;
    for item in tree.scan_prefix(b"l") {
        let (key, _) = item.map_err(|e| e.to_string())?;
        let index = index_of(&key).ok_or_else(|| format!("key {key:?} is not a log index"))?;
        if let Some(before) = last
            && before + 1 != index
        {
            return Err(format!(
                "log entries {} to {} are missing",
                before + 1,
                index - 1
            ));
        }
        last = Some(index);
    }
    Ok(last)
}

fn last_index(tree: &sled::Tree) -> io::Result<Option<u64>> {
    let last = tree
        .scan_prefix(b"l")
        .next_back()
        .transpose()
        .map_err(io::Error::other)?;
    Ok(last.and_then(|(key, _)| index_of(&key)))
}

fn write_count(tree: &sled::Tree) -> io::Result<u64> {
    let stored = tree.get(WRITES).map_err(io::Error::other)?;
    stored.map_or(Ok(0), |bytes| {
        bytes
            .as_ref()
            .try_into()
            .map(u64::from_be_bytes)
            .map_err(|_| io::Error::other("the write counter is corrupt"))
    })
}

/// The point that the next flush makes durable. The counter is read first, so that the mark can
/// discard this end if entries are removed afterwards.
fn pending_durable_point(tree: &sled::Tree) -> io::Result<DurablePoint> {
    let writes = write_count(tree)?;
    Ok(DurablePoint {
        writes,
        end: last_index(tree)?.map_or(0, |l| l + 1),
    })
}

fn log_key(index: u64) -> [u8; 9] {
    let mut key = [b'l'; 9];
    key[1..].copy_from_slice(&index.to_be_bytes());
    key
}

fn index_of(key: &[u8]) -> Option<u64> {
    Some(u64::from_be_bytes(key.strip_prefix(b"l")?.try_into().ok()?))
}

const fn meta_key(key: Meta) -> &'static [u8] {
    match key {
        Meta::Vote => b"m-vote",
        Meta::Purged => b"m-purged",
        Meta::Committed => b"m-committed",
        Meta::LocalChanges => b"m-local-changes",
    }
}

/// Reads the whole file first, because sled treats a read error as the end of the log and truncates
/// it there.
fn read_through(file: &Path) -> io::Result<()> {
    match File::open(file) {
        Ok(mut file) => io::copy(&mut file, &mut io::sink()).map(drop),
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(e),
    }
}

/// A torn `snap.*.generating` makes sled's `open` fail.
fn remove_torn_snapshots(dir: &Path) -> io::Result<()> {
    for file in fs::read_dir(dir)? {
        let path = file?.path();
        if path.to_string_lossy().ends_with(".generating") {
            remove_file(&path)?;
        }
    }
    Ok(())
}

fn move_snapshots_aside(dir: &Path) -> io::Result<()> {
    for file in fs::read_dir(dir)? {
        let path = file?.path();
        let name = path
            .file_name()
            .map(|n| n.to_string_lossy().into_owned())
            .unwrap_or_default();
        if name.starts_with("snap.") {
            rename(&path, &dir.join(format!("aside-{name}")))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
