//! The thread that makes writes durable.

use super::durable_mark::DurableMark;
use super::monitor::StoreMonitor;
use super::pending_durable_point;
use ha_core::base::sync::lock;
use ha_node::log_store::FlushCallback;
use ha_os::fs::{open_to_sync, sync_directory};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, mpsc};

/// Group commit: everything applied before a flush is durable after it.
///
/// A failure is permanent: the kernel reports a lost write only once, and later writes would follow
/// a hole in the log.
pub(super) fn write_loop(
    db: &sled::Db,
    file: &File,
    mut blobs: Blobs,
    tree: &sled::Tree,
    mark: &Mutex<DurableMark>,
    inbox: &mpsc::Receiver<FlushCallback>,
    monitor: &StoreMonitor,
) {
    let mut failed: Option<(io::ErrorKind, String)> = None;
    while let Ok(first) = inbox.recv() {
        let mut waiting = vec![first];
        waiting.extend(inbox.try_iter());
        if failed.is_none() {
            // The mark trails the durable data. A crash may leave an older mark, which requires
            // less.
            let durable_point = pending_durable_point(tree);
            let flushed = monitor.timed(|| {
                db.flush().map_err(io::Error::other)?;
                blobs.sync()?;
                file.sync_data()
            });
            let flushed = flushed.and_then(|()| lock(mark).raise(durable_point?));
            if let Err(e) = &flushed {
                monitor.on_failed(e);
            }
            failed = flushed.err().map(|e| (e.kind(), e.to_string()));
        }
        for done in waiting {
            done(
                failed
                    .clone()
                    .map_or(Ok(()), |(kind, text)| Err(io::Error::new(kind, text))),
            );
        }
    }
}

/// The files in which sled stores large pages. It writes each once and never syncs it.
pub(super) struct Blobs {
    dir: PathBuf,
    /// The synced files with their lengths, because a file may have been synced half written.
    pub(super) synced: BTreeMap<OsString, u64>,
}

impl Blobs {
    pub(super) fn of(sled_dir: &Path) -> Blobs {
        Blobs {
            dir: sled_dir.join("blobs"),
            synced: BTreeMap::new(),
        }
    }

    pub(super) fn sync(&mut self) -> io::Result<()> {
        let listed = match fs::read_dir(&self.dir) {
            Ok(listed) => listed,
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(()),
            Err(e) => return Err(e),
        };
        let (mut present, mut is_new) = (BTreeMap::new(), false);
        for entry in listed {
            let entry = entry?;
            let name = entry.file_name();
            let synced = entry.metadata().map(|m| m.len()).and_then(|len| {
                if self.synced.get(&name) != Some(&len) {
                    open_to_sync(&entry.path())?.sync_all()?;
                    is_new = true;
                }
                Ok(len)
            });
            match synced {
                Ok(len) => drop(present.insert(name, len)),
                // sled may delete an unused blob at any time.
                Err(e) if e.kind() == io::ErrorKind::NotFound => {}
                Err(e) => return Err(e),
            }
        }
        self.synced = present;
        if is_new {
            sync_directory(&self.dir)
        } else {
            Ok(())
        }
    }
}
