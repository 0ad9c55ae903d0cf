//! Remembers a failed disk write until the machine reboots.
//!
//! After a failed fsync the kernel marks the pages clean: they read back correctly but were never
//! written. Only a reboot shows what is on disk. The failure is therefore recorded with the boot
//! ID, both in the data directory (best effort) and in `/run`, which is unaffected by a broken disk
//! and cleared by a reboot.

use ha_os::machine::boot_id;
use ha_os::service::runtime_dir;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

const FILE: &str = "failed";

/// The write failure recorded since the last boot, if any.
pub(super) fn since_boot(dir: &Path) -> Option<String> {
    let boot = boot_id()?;
    let found = marker_paths(dir).into_iter().find_map(|path| {
        let text = fs::read_to_string(path).ok()?;
        let (noted, what) = text.split_once('\n')?;
        (noted == boot).then(|| what.trim().to_owned())
    });
    if found.is_none() {
        // Any marker is from an earlier boot. Opening the log detects what was lost then.
        fs::remove_file(dir.join(FILE)).ok();
    }
    found
}

/// These errors lose no data, because they occur before a write is acknowledged. sled may report
/// them only as text.
const HARMLESS_ERRORS: [(io::ErrorKind, &str); 3] = [
    (io::ErrorKind::StorageFull, "No space left"),
    (io::ErrorKind::QuotaExceeded, "quota exceeded"),
    (io::ErrorKind::OutOfMemory, "Cannot allocate memory"),
];

/// Windows translates its messages, so these are the codes for a full disk, a full quota and a lack
/// of memory, and for a file that another program has opened or locked.
const HARMLESS_WINDOWS_CODES: [u32; 8] = [112, 39, 1295, 8, 14, 5, 32, 33];

/// Records a failed write or flush, unless the cause is a lack of space or memory. Returns whether
/// it was recorded.
pub(super) fn record(dir: &Path, error: &io::Error) -> bool {
    let Some(boot) = boot_id() else { return false };
    let message = error.to_string();
    let has_code = |code| message.contains(&format!("(os error {code})"));
    if ha_os::WINDOWS && HARMLESS_WINDOWS_CODES.into_iter().any(has_code) {
        return false;
    }
    if HARMLESS_ERRORS
        .iter()
        .any(|(kind, text)| error.kind() == *kind || message.contains(text))
    {
        return false;
    }
    for path in marker_paths(dir) {
        let noted = path
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| File::create(&path))
            .and_then(|mut file| {
                write!(file, "{boot}\n{error}")?;
                // This may be the disk that just failed.
                file.sync_all()
            });
        if let Err(e) = noted {
            tracing::warn!(path = %path.display(), error = %e, "cannot record the disk failure");
        }
    }
    true
}

fn marker_paths(dir: &Path) -> Vec<PathBuf> {
    let whole = dir.canonicalize().unwrap_or_else(|_| dir.to_owned());
    let name = format!(
        "failed-{:08x}",
        crc32fast::hash(whole.as_os_str().as_encoded_bytes())
    );
    std::iter::once(dir.join(FILE))
        .chain(runtime_dir().map(|run| run.join(name)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_is_remembered_until_reboot() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(since_boot(dir.path()), None);
        record(dir.path(), &io::Error::other("EIO: the disk is broken"));
        assert_eq!(
            since_boot(dir.path()).as_deref(),
            Some("EIO: the disk is broken")
        );
        // The marker on disk is lost, but the one in `/run` remains.
        let kept = fs::read_to_string(dir.path().join(FILE)).unwrap();
        fs::remove_file(dir.path().join(FILE)).unwrap();
        if runtime_dir().is_some() {
            assert!(since_boot(dir.path()).is_some());
        }
        for place in marker_paths(dir.path()).iter().skip(1) {
            fs::remove_file(place).ok();
        }
        // Simulate a reboot.
        let boot = boot_id().unwrap();
        fs::write(dir.path().join(FILE), kept.replace(&boot, "another")).unwrap();
        assert_eq!(since_boot(dir.path()), None);
        assert!(!dir.path().join(FILE).exists());
        record(dir.path(), &io::ErrorKind::StorageFull.into());
        assert_eq!(since_boot(dir.path()), None, "a full disk loses nothing");
        record(
            dir.path(),
            &io::Error::other("IO error: Cannot allocate memory (os error 12)"),
        );
        assert_eq!(since_boot(dir.path()), None, "nor does a lack of memory");
    }
}
