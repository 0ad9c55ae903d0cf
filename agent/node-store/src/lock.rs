//! Tests sled's lock on the Raft log.

use std::fs::{File, TryLockError};
use std::path::Path;
use std::time::Duration;

/// Windows reports a service as stopped before its process has exited and lost its locks.
const RETRIES: u32 = 100;
const RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// Whether another instance of sled has the log in this data directory open. It blocks for up to
/// two seconds, in case that process is exiting.
pub fn is_in_use(dir: &Path) -> bool {
    let path = dir.join("log/db");
    is_locked(&path)
        && (0..RETRIES).all(|_| {
            std::thread::sleep(RETRY_INTERVAL);
            is_locked(&path)
        })
}

fn is_locked(path: &Path) -> bool {
    let file = File::open(path);
    file.is_ok_and(|file| match file.try_lock() {
        // Windows releases the lock of a closed file only after a delay.
        Ok(()) => {
            file.unlock().ok();
            false
        }
        Err(error) => matches!(error, TryLockError::WouldBlock),
    })
}
