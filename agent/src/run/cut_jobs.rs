//! Keeps the cut jobs through a stop at which the cluster could not record them, as on a UPS.

use ha_node_host::environment::Node;
use ha_os::fs::{AtomicFile, FileMode, remove_if_exists};
use std::io::{self, ErrorKind, Write as _};
use std::path::Path;

const FILE: &str = "cut-jobs";

/// Call after the release of the VIP.
pub(super) async fn flush(node: &Node, data_dir: &Path) {
    if let Some(unrecorded) = node.consensus.flush_cut_jobs().await
        && let Err(error) = save(data_dir, &unrecorded)
    {
        tracing::warn!(%error, "cannot save the list of the cut jobs; see the connection history for their clients");
    }
}

fn save(data_dir: &Path, unrecorded: &[u8]) -> io::Result<()> {
    let target = data_dir.join(FILE);
    let temporary = target.with_extension("new");
    let mut file = AtomicFile::create(&target, &temporary, FileMode::Private)?;
    file.write_all(unrecorded)?;
    file.commit()
}

/// The file has clients' addresses, so it does not outlast the start.
pub(super) fn restore(node: &Node, data_dir: &Path) {
    let path = data_dir.join(FILE);
    let restored = std::fs::read(&path).and_then(|saved| node.consensus.restore_cut_jobs(&saved));
    if let Err(error) = restored.and(remove_if_exists(&path))
        && error.kind() != ErrorKind::NotFound
    {
        tracing::warn!(%error, "cannot read the list of the jobs that the last stop has cut");
    }
}
