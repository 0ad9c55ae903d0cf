//! Remembers across a boot that a gateway answers this machine. The record is an empty file.

use ha_core::base::sync::lock;
use ha_os::fs::{remove_if_exists, sync_directory};
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

const FILE: &str = "gateway-answers";

pub(super) struct KnownGateway {
    data_dir: Mutex<PathBuf>,
    pub(super) is_known: AtomicBool,
}

impl KnownGateway {
    pub(super) fn load(data_dir: &Path) -> KnownGateway {
        KnownGateway {
            is_known: AtomicBool::new(data_dir.join(FILE).exists()),
            data_dir: Mutex::new(data_dir.to_owned()),
        }
    }

    /// Blocks. The value is read under the lock, so the last of two overlapping calls stores the newest.
    pub(super) fn store(&self) -> io::Result<()> {
        let data_dir = lock(&self.data_dir);
        let path = data_dir.join(FILE);
        if self.is_known.load(SeqCst) {
            File::create(path)?.sync_all()?;
        } else {
            remove_if_exists(&path)?;
        }
        sync_directory(&data_dir)
    }
}
