//! Keeps a [`ListenerRecord`] in a file. Each function blocks.
//!
//! The file has a line with the boot ID, a line with the time, and a line for each listener.

use ha_core::base::time::Instant;
use ha_core::control::warm_up::ListenerRecord;
use ha_os::machine::{boot_id, listener_ids};
use ha_os::service::runtime_dir;
use std::path::{Path, PathBuf};
use std::{fs, io};

const FILE: &str = "listeners";
/// A machine with more listeners gets no record, because an omitted one would look restarted.
const LISTENERS_MAX: usize = 20_000;

pub(crate) fn identify() -> Option<ListenerRecord> {
    let listeners = listener_ids().ok()?;
    (listeners.len() <= LISTENERS_MAX).then(|| ListenerRecord {
        at: ha_os::boot_now(),
        listeners: listeners.into_iter().collect(),
    })
}

/// systemd's runtime directory is in memory, and lasts until the next boot, as the record must.
fn path(data_dir: &Path) -> PathBuf {
    let in_memory = runtime_dir().filter(|_| !ha_os::WINDOWS);
    in_memory.as_deref().unwrap_or(data_dir).join(FILE)
}

/// Returns `None` if the file is missing, is damaged or is from another boot.
pub(crate) fn load(data_dir: &Path) -> Option<ListenerRecord> {
    let text = fs::read_to_string(path(data_dir)).ok()?;
    let mut lines = text.lines();
    if lines.next()? != boot_id()? {
        return None;
    }
    let at = Instant(lines.next()?.parse().ok()?);
    let listeners = lines.map(|line| {
        let (address, id) = line.split_once(' ')?;
        Some((address.parse().ok()?, id.parse().ok()?))
    });
    Some(ListenerRecord {
        at,
        listeners: listeners.collect::<Option<_>>()?,
    })
}

/// The file needs no flush, because a power loss makes it obsolete.
pub(crate) fn save(data_dir: &Path, record: &ListenerRecord) -> io::Result<()> {
    let mut lines = vec![boot_id().unwrap_or_default(), record.at.0.to_string()];
    lines.extend(record.listeners.iter().map(|(at, id)| format!("{at} {id}")));
    let text = lines.join("\n");
    let path = path(data_dir);
    // Usually only the time has changed.
    if ha_os::fs::update_in_place(&path, text.as_bytes()).is_some() {
        return Ok(());
    }
    let temporary = path.with_extension("new");
    fs::write(&temporary, text)?;
    ha_os::fs::rename(&temporary, &path)
}
