//! The byte-level interface of the Raft log store, independent of the storage engine.
//!
//! A [`Batch`] is atomic across a crash. A write that was reported durable survives any crash.
//! Reads see a write immediately, even before it is durable.

use ha_core::base::version::RecordVersion;
use std::io;
use std::ops::Range;

/// Keys of the single values that are stored with the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Meta {
    Vote,
    /// The last purged entry.
    Purged,
    /// The last committed entry. May lag.
    Committed,
    /// The changes that this node has accepted as a survivor, until a leader has decided on them.
    LocalChanges,
}

/// Changes that are applied atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// Entries by index. They replace existing ones.
    pub put: Vec<(u64, Vec<u8>)>,
    /// Entries to remove, before `put` is applied.
    pub remove: Option<Range<u64>>,
    pub meta: Vec<(Meta, Vec<u8>)>,
}

/// Called once, from any thread, when a batch is durable or has failed.
pub type FlushCallback = Box<dyn FnOnce(io::Result<()>) + Send>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredSnapshot {
    /// The encoded metadata.
    pub header: Vec<u8>,
    /// The encoded state.
    pub data: Vec<u8>,
}

/// The log, the vote and the newest snapshot of one node.
pub trait LogStore: Send + Sync + 'static {
    /// Entries with an index in `range`, in order.
    fn read(&self, range: Range<u64>) -> io::Result<Vec<Vec<u8>>>;
    /// The entry with the highest index.
    fn last(&self) -> io::Result<Option<Vec<u8>>>;
    fn meta(&self, key: Meta) -> io::Result<Option<Vec<u8>>>;
    /// Makes the changes visible at once and calls `durable` after the flush. With `None`, the
    /// flush may be deferred.
    fn write(&self, batch: Batch, durable: Option<FlushCallback>) -> io::Result<()>;
    /// Replaces the snapshot and calls `durable` after the flush.
    fn save_snapshot(&self, snapshot: StoredSnapshot, durable: FlushCallback);
    /// The newest snapshot that was saved completely.
    fn load_snapshot(&self) -> io::Result<Option<StoredSnapshot>>;
    /// Stores the cluster's active record version and calls `durable` after the flush.
    fn note_active(&self, version: RecordVersion, durable: FlushCallback);
    /// The last stored active version.
    fn active(&self) -> io::Result<Option<RecordVersion>>;
}

/// A test suite that every [`LogStore`] must pass. `open` must open the same store each time.
#[cfg(feature = "testing")]
#[allow(clippy::unwrap_used, missing_docs)]
pub mod contract {
    use super::*;
    use std::sync::mpsc;

    fn flush(store: &dyn LogStore, batch: Batch) {
        let (tx, rx) = mpsc::channel();
        store
            .write(batch, Some(Box::new(move |r| tx.send(r).unwrap())))
            .unwrap();
        rx.recv().unwrap().unwrap();
    }

    pub fn holds(mut open: impl FnMut() -> Box<dyn LogStore>) {
        let s = open();
        assert_eq!(s.last().unwrap(), None);
        assert_eq!(s.read(0..u64::MAX).unwrap(), Vec::<Vec<u8>>::new());
        assert_eq!(s.meta(Meta::Vote).unwrap(), None);
        assert_eq!(s.load_snapshot().unwrap(), None);
        assert_eq!(s.active().unwrap(), None);

        flush(
            &*s,
            Batch {
                put: (0..300).map(|i| (i, vec![i as u8; 3])).collect(),
                meta: vec![(Meta::Vote, b"v1".to_vec())],
                ..Batch::default()
            },
        );
        assert_eq!(s.last().unwrap(), Some(vec![43; 3]), "299 as a byte");
        assert_eq!(
            s.read(254..258).unwrap(),
            [254u8, 255, 0, 1].map(|b| vec![b; 3]),
            "in order beyond one byte"
        );

        flush(
            &*s,
            Batch {
                remove: Some(200..u64::MAX),
                put: vec![(200, b"new".to_vec())],
                ..Batch::default()
            },
        );
        assert_eq!(
            s.read(199..u64::MAX).unwrap(),
            [vec![199; 3], b"new".to_vec()],
            "removal comes before put"
        );

        flush(
            &*s,
            Batch {
                remove: Some(0..100),
                meta: vec![(Meta::Purged, b"p".to_vec())],
                ..Batch::default()
            },
        );
        let (tx, rx) = mpsc::channel();
        let second = tx.clone();
        s.save_snapshot(
            StoredSnapshot {
                header: b"h1".to_vec(),
                data: vec![1; 100_000],
            },
            Box::new(move |r| tx.send(r).unwrap()),
        );
        rx.recv().unwrap().unwrap();
        s.save_snapshot(
            StoredSnapshot {
                header: b"h2".to_vec(),
                data: vec![2; 50],
            },
            Box::new(move |r| second.send(r).unwrap()),
        );
        rx.recv().unwrap().unwrap();
        for version in [1, 2] {
            let (tx, rx) = mpsc::channel();
            s.note_active(
                RecordVersion(version),
                Box::new(move |r| tx.send(r).unwrap()),
            );
            rx.recv().unwrap().unwrap();
            assert_eq!(s.active().unwrap(), Some(RecordVersion(version)));
        }
        drop(s);

        let s = open();
        assert_eq!(s.read(0..u64::MAX).unwrap().len(), 101, "survives closing");
        assert_eq!(
            (s.meta(Meta::Vote).unwrap(), s.meta(Meta::Purged).unwrap()),
            (Some(b"v1".to_vec()), Some(b"p".to_vec()))
        );
        assert_eq!(
            s.load_snapshot().unwrap(),
            Some(StoredSnapshot {
                header: b"h2".to_vec(),
                data: vec![2; 50]
            })
        );
        assert_eq!(s.active().unwrap(), Some(RecordVersion(2)));
    }
}

/// An in-memory store for tests.
#[cfg(any(test, feature = "testing"))]
#[allow(clippy::unwrap_used, reason = "only a failed test poisons the lock")]
pub mod memory {
    use super::*;
    use std::collections::BTreeMap;
    use std::sync::Mutex;

    #[derive(Default)]
    pub struct MemoryStore(Mutex<Contents>);

    #[derive(Default)]
    struct Contents {
        entries: BTreeMap<u64, Vec<u8>>,
        meta: BTreeMap<Meta, Vec<u8>>,
        snapshot: Option<StoredSnapshot>,
        active: Option<RecordVersion>,
    }

    impl LogStore for MemoryStore {
        fn read(&self, range: Range<u64>) -> io::Result<Vec<Vec<u8>>> {
            let contents = self.0.lock().unwrap();
            Ok(contents
                .entries
                .range(range)
                .map(|(_, e)| e.clone())
                .collect())
        }

        fn last(&self) -> io::Result<Option<Vec<u8>>> {
            let contents = self.0.lock().unwrap();
            Ok(contents.entries.last_key_value().map(|(_, e)| e.clone()))
        }

        fn meta(&self, key: Meta) -> io::Result<Option<Vec<u8>>> {
            Ok(self.0.lock().unwrap().meta.get(&key).cloned())
        }

        fn write(&self, batch: Batch, durable: Option<FlushCallback>) -> io::Result<()> {
            let mut contents = self.0.lock().unwrap();
            if let Some(gone) = batch.remove {
                contents.entries.retain(|index, _| !gone.contains(index));
            }
            contents.entries.extend(batch.put);
            contents.meta.extend(batch.meta);
            drop(contents);
            if let Some(durable) = durable {
                durable(Ok(()));
            }
            Ok(())
        }

        fn save_snapshot(&self, snapshot: StoredSnapshot, durable: FlushCallback) {
            self.0.lock().unwrap().snapshot = Some(snapshot);
            durable(Ok(()));
        }

        fn load_snapshot(&self) -> io::Result<Option<StoredSnapshot>> {
            Ok(self.0.lock().unwrap().snapshot.clone())
        }

        fn note_active(&self, version: RecordVersion, durable: FlushCallback) {
            self.0.lock().unwrap().active = Some(version);
            durable(Ok(()));
        }

        fn active(&self) -> io::Result<Option<RecordVersion>> {
            Ok(self.0.lock().unwrap().active)
        }
    }
}
