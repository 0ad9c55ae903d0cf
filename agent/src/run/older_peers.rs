//! Refuses to start with old data beside a member that runs an older release.
//!
//! Such a cluster has to stop, or pass through the previous release. The refusal comes before the
//! first write to the data directory, so that the older release can be installed again.

use super::membership_check::InterventionRequired;
use crate::BoxError;
use ha_core::base::id::NodeId;
use ha_core::base::version::CURRENT;
use ha_node::older_peers;
use ha_node_store::{SledStore, version_file};
use ha_node_transport::channels::{PeerChannels, SharedPeers};
use ha_trust::store::TrustStore;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Allows for a busy member. Only a start with old data waits, and only for a silent machine.
const ANSWER_WITHIN: Duration = Duration::from_secs(5);

pub async fn check(data_dir: &Path, me: NodeId) -> Result<(), BoxError> {
    let active = version_file::active(data_dir)?;
    let Some(active) = active.filter(|active| *active < CURRENT.min) else {
        return Ok(());
    };
    // Opening the original reports any fault of the log. The node also ignores older peers while
    // it runs, so a start without this check is safe.
    let disk = match SledStore::read_copy(data_dir) {
        Ok(disk) => disk,
        Err(error) => {
            tracing::warn!(%error, "cannot read a copy of the Raft log, so the members' releases were not checked; this node ignores any older release");
            return Ok(());
        }
    };
    let trust = Arc::new(TrustStore::open(data_dir)?);
    let peers = SharedPeers::new(PeerChannels::new(me, trust));
    let older = older_peers::find(&peers, &disk.state.facts, me, ANSWER_WITHIN).await;
    if older.is_empty() {
        return Ok(());
    }
    Err(InterventionRequired(format!(
        "ha-agent {this} cannot run beside the older release on {older}, because this node's data has version {active}, and a rolling upgrade needs version {needed}. Either stop the agent on every node, upgrade them all and start them, or install ha-agent 0.7.0 on every node and wait until version {needed} is active. See docs/tasks/upgrade.md",
        this = env!("CARGO_PKG_VERSION"),
        older = older.join(", "),
        needed = CURRENT.min,
    ))
    .into())
}
