//! Replaces the contents of a data directory atomically, and keeps the previous files.
//!
//! ```text
//!   stage:   the caller fills DIR/next-node durably     the node is still unchanged
//!   commit:  write DIR/switch.json                      any later command completes the swap:
//!     1. move DIR/log, identity.json, ... to DIR/before-TIME
//!     2. record that in switch.json
//!     3. move DIR/next-node/* to DIR
//!     4. remove switch.json
//! ```
//!
//! Everything stays inside the directory, which may be a mount point or have a read-only parent.

use ha_core::base::time::Timestamp;
use ha_proto::{Message as _, control as pb};
use ha_trust::PENDING_SIGN_INS_FILE;
use ha_trust::keyring::write_private;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

const STAGING: &str = "next-node";
const MARKER: &str = "switch.json";
/// Locked by the process that is swapping.
const LOCK: &str = "switch.lock";

/// The files that belong to the node. The disk failure marker is absent: it belongs to the disk.
const NODE_FILES: [&str; 8] = [
    "identity.json",
    "keyring.json",
    "version.json",
    "mark",
    "snapshot",
    "snapshot.new",
    "log",
    PENDING_SIGN_INS_FILE,
];

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct SwapMarker {
    /// The subdirectory for the previous files.
    before: String,
    /// All previous files have been moved there.
    kept: bool,
}

/// Creates an empty staging directory, discarding any earlier attempt.
///
/// # Errors
/// An I/O error.
pub fn stage(data_dir: &Path) -> io::Result<PathBuf> {
    let next = data_dir.join(STAGING);
    match ha_os::fs::remove_dir_all(&next) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    fs::create_dir(&next)?;
    Ok(next)
}

/// Swaps the staged files in. Returns the directory with the previous files.
///
/// # Errors
/// An I/O error. [`finish`] then resumes the swap.
pub fn commit(data_dir: &Path, now: Timestamp) -> io::Result<PathBuf> {
    let next = data_dir.join(STAGING);
    copy_pending_as_ended(data_dir, &next, now)?;
    ha_os::fs::sync_directory(&next)?;
    let stamp: String = now
        .to_string()
        .chars()
        .filter(char::is_ascii_alphanumeric)
        .collect();
    let marker = SwapMarker {
        before: format!("before-{stamp}"),
        kept: false,
    };
    marker.write(data_dir)?;
    let kept = finish(data_dir)?;
    kept.ok_or_else(|| io::Error::other("another process completed the swap of the data directory"))
}

/// Completes an interrupted swap, if there is one, and returns the directory with the previous
/// files.
///
/// # Errors
/// An I/O error, or another process is swapping.
pub fn finish(data_dir: &Path) -> io::Result<Option<PathBuf>> {
    finish_while(data_dir, &mut || true)
}

/// Like [`finish`], but stops as soon as a test's `proceed` returns `false` before a step.
fn finish_while(data_dir: &Path, proceed: &mut dyn FnMut() -> bool) -> io::Result<Option<PathBuf>> {
    let path = data_dir.join(MARKER);
    if !path.exists() {
        return Ok(None);
    }
    let lock_path = data_dir.join(LOCK);
    let lock = File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(&lock_path)?;
    if !ha_os::fs::try_lock(&lock)? {
        let message = format!(
            "another process is replacing the data in {}: wait for it to finish",
            data_dir.display()
        );
        return Err(io::Error::new(io::ErrorKind::WouldBlock, message));
    }
    if !path.exists() {
        // Another process has just finished.
        return Ok(None);
    }
    let mut marker = SwapMarker::read(&path)?;
    let (before, next) = (data_dir.join(&marker.before), data_dir.join(STAGING));
    let mut checkpoint = || match proceed() {
        true => Ok(()),
        false => Err(io::Error::from(io::ErrorKind::Interrupted)),
    };
    if !marker.kept {
        fs::create_dir_all(&before)?;
        for name in NODE_FILES {
            checkpoint()?;
            move_if_exists(&data_dir.join(name), &before.join(name))?;
        }
        ha_os::fs::sync_directory(&before)?;
        ha_os::fs::sync_directory(data_dir)?;
        marker.kept = true;
        checkpoint()?;
        marker.write(data_dir)?;
    }
    for name in NODE_FILES {
        checkpoint()?;
        move_if_exists(&next.join(name), &data_dir.join(name))?;
    }
    ha_os::fs::sync_directory(data_dir)?;
    checkpoint()?;
    match ha_os::fs::remove_dir_all(&next) {
        Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
        _ => {}
    }
    checkpoint()?;
    // This succeeds only if there were no previous files.
    fs::remove_dir(&before).ok();
    ha_os::fs::remove_file(&path)?;
    ha_os::fs::remove_file(&lock_path)?;
    ha_os::fs::sync_directory(data_dir)?;
    Ok(Some(before))
}

/// A missing source never existed or has already been moved.
fn move_if_exists(from: &Path, to: &Path) -> io::Result<()> {
    match ha_os::fs::rename(from, to) {
        Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

impl SwapMarker {
    fn read(path: &Path) -> io::Result<SwapMarker> {
        let invalid = |e: serde_json::Error| {
            io::Error::new(
                io::ErrorKind::InvalidData,
                format!("{}: {e}", path.display()),
            )
        };
        let marker: SwapMarker =
            serde_json::from_str(&fs::read_to_string(path)?).map_err(invalid)?;
        // Accept only names that `commit` writes.
        let plain = |name: &str| name.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
        if !marker.before.starts_with("before-") || !plain(&marker.before) {
            let message = format!(
                "{}: {:?} is not a valid name for the previous data",
                path.display(),
                marker.before
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        Ok(marker)
    }

    fn write(&self, data_dir: &Path) -> io::Result<()> {
        let text = serde_json::to_string(self).map_err(io::Error::other)?;
        write_private(&data_dir.join(MARKER), text.as_bytes())
    }
}

/// Copies the pending sessions to the data directory of a node's successor, and ends the open ones.
/// A recovery ends all sessions, but the cluster must still record these. Like the agent, this
/// function ignores an unreadable file.
fn copy_pending_as_ended(from: &Path, to: &Path, now: Timestamp) -> io::Result<()> {
    let bytes = fs::read(from.join(PENDING_SIGN_INS_FILE)).ok();
    let Some(mut all) = bytes.and_then(|b| pb::RecordSignInsRequest::decode(&b[..]).ok()) else {
        return Ok(());
    };
    for session in &mut all.sessions {
        session
            .ended_ms
            .get_or_insert(now.0.min(session.expires_ms));
    }
    write_private(&to.join(PENDING_SIGN_INS_FILE), &all.encode_to_vec())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    const NOW: Timestamp = Timestamp(1_800_000_000_123);

    fn write(dir: &Path, files: &[&str], text: &str) {
        for file in files {
            let path = dir.join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
    }

    fn files(dir: &Path) -> BTreeMap<String, String> {
        let mut found = BTreeMap::new();
        let mut open = vec![dir.to_owned()];
        while let Some(at) = open.pop() {
            for entry in fs::read_dir(at).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    open.push(path);
                } else {
                    let name = path.strip_prefix(dir).unwrap().display().to_string();
                    found.insert(name, fs::read_to_string(path).unwrap());
                }
            }
        }
        found
    }

    /// Only one of `OLD` and `NEW` has a snapshot.
    fn staged(old: &[&str], new: &[&str]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().unwrap();
        write(dir.path(), old, "old");
        write(dir.path(), &["failed"], "disk failure");
        let next = stage(dir.path()).unwrap();
        write(&next, new, "new");
        dir
    }

    const OLD: [&str; 4] = ["identity.json", "log/db", "mark", "snapshot"];
    const NEW: [&str; 4] = ["identity.json", "log/db", "mark", "keyring.json"];

    fn after(old: &[&str], new: &[&str], kept: &str) -> BTreeMap<String, String> {
        let mut all: BTreeMap<String, String> = new
            .iter()
            .map(|f| ((*f).to_owned(), "new".to_owned()))
            .collect();
        all.extend(
            old.iter()
                .map(|f| (format!("{kept}/{f}"), "old".to_owned())),
        );
        all.insert("failed".to_owned(), "disk failure".to_owned());
        all
    }

    #[test]
    fn an_interruption_at_any_step_is_completed_by_the_next_run() {
        for (old, new) in [(OLD, NEW), (NEW, OLD)] {
            let mut cuts = 0;
            loop {
                let dir = staged(&old, &new);
                let marker = SwapMarker {
                    before: "before-1".into(),
                    kept: false,
                };
                marker.write(dir.path()).unwrap();
                let mut left = cuts;
                let cut = finish_while(dir.path(), &mut || {
                    left -= 1;
                    left >= 0
                });
                let ended = cut.is_ok();
                // Interrupt it again one step later.
                if !ended {
                    let mut left = 1;
                    drop(finish_while(dir.path(), &mut || {
                        left -= 1;
                        left >= 0
                    }));
                }
                finish(dir.path()).unwrap();
                assert_eq!(
                    files(dir.path()),
                    after(&old, &new, "before-1"),
                    "after {cuts} steps"
                );
                assert_eq!(finish(dir.path()).unwrap(), None);
                if ended {
                    break;
                }
                cuts += 1;
            }
            assert!(cuts > 15, "{cuts}");
        }
    }

    #[test]
    fn uncommitted_files_change_nothing_and_are_discarded() {
        let dir = staged(&OLD, &NEW);
        assert_eq!(finish(dir.path()).unwrap(), None);
        let again = stage(dir.path()).unwrap();
        assert_eq!(files(&again).len(), 0);
        write(&again, &NEW, "new");
        let kept = commit(dir.path(), NOW).unwrap();
        let name = kept.file_name().unwrap().to_str().unwrap().to_owned();
        assert_eq!(name, "before-20270115T080000123Z");
        assert_eq!(files(dir.path()), after(&OLD, &NEW, &name));
    }

    /// No session may stay open, and the cluster has yet to record the sign-outs and sign-ins.
    #[test]
    fn pending_sessions_reach_the_new_node_as_ended() {
        use ha_proto::{Message as _, control as pb};
        let encoded = |ends: [Option<u64>; 3]| {
            let session = |(ended_ms, expires_ms)| pb::SignInSession {
                ended_ms,
                expires_ms,
                ..Default::default()
            };
            let sessions = ends
                .into_iter()
                .zip([u64::MAX, u64::MAX, 7])
                .map(session)
                .collect();
            pb::RecordSignInsRequest {
                sessions,
                ..Default::default()
            }
            .encode_to_vec()
        };
        let dir = staged(&OLD, &NEW);
        let file = dir.path().join(PENDING_SIGN_INS_FILE);
        fs::write(&file, encoded([None, Some(5), None])).unwrap();
        commit(dir.path(), NOW).unwrap();
        assert_eq!(
            fs::read(file).ok(),
            Some(encoded([Some(NOW.0), Some(5), Some(7)]))
        );
    }

    #[test]
    fn corrupt_pending_sessions_do_not_block_the_swap() {
        let dir = staged(&OLD, &NEW);
        fs::write(dir.path().join(PENDING_SIGN_INS_FILE), [0xff]).unwrap();
        let kept = commit(dir.path(), NOW).unwrap();
        assert!(!dir.path().join(PENDING_SIGN_INS_FILE).exists());
        assert!(kept.join(PENDING_SIGN_INS_FILE).exists());
    }

    #[test]
    fn a_marker_with_a_foreign_path_is_refused() {
        let dir = staged(&OLD, &NEW);
        for invalid in ["before-../../x", "log", ""] {
            let marker = SwapMarker {
                before: invalid.into(),
                kept: false,
            };
            marker.write(dir.path()).unwrap();
            assert!(finish(dir.path()).is_err(), "{invalid}");
        }
    }
}
