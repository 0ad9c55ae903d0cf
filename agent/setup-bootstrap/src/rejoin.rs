//! Rejoins a cluster with a new node ID, after this node's data was lost, replaced or superseded.

use crate::error::BootstrapError;
use crate::identity::{Identity, IdentityError};
use crate::join::{Admission, JoinMode, JoinOutcome, request_admission};
use crate::staging;
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_os::wall_now;
use ha_trust::token::Token;
use std::path::{Path, PathBuf};

pub struct RejoinOutcome {
    pub joined: JoinOutcome,
    /// The directory with the previous data.
    pub kept: PathBuf,
}

/// A node that the cluster has admitted again, and that still has its previous data.
#[must_use]
pub struct Readmitted {
    admission: Admission,
    data_dir: PathBuf,
    staged: AgentConfig,
}

impl Readmitted {
    /// Writes the new data, and moves the previous data aside.
    ///
    /// # Errors
    /// The cluster's reply is invalid, or a write fails.
    pub fn commit(self) -> Result<RejoinOutcome, BootstrapError> {
        let stored = self.admission.store(&self.staged);
        let joined = stored.inspect_err(|_| discard(&self.staged))?;
        let kept = staging::commit(&self.data_dir, wall_now())?;
        Ok(RejoinOutcome { joined, kept })
    }
}

/// Replaces the member with this node's name. The node's own data does not change before
/// [`Readmitted::commit`].
///
/// # Errors
/// An agent is running here, the member refuses, or a write fails.
pub async fn rejoin(
    config: &AgentConfig,
    address: &str,
    token: &Token,
    id: Option<NodeId>,
) -> Result<Readmitted, BootstrapError> {
    // Staging would discard the new data of an interrupted swap.
    staging::finish(&config.data_dir)?;
    check_stopped(&config.data_dir)?;
    Identity::make_directory(&config.data_dir)?;
    let staged = AgentConfig {
        data_dir: staging::stage(&config.data_dir)?,
        ..config.clone()
    };
    let answer = request_admission(config, address, token, id, JoinMode::Member, None).await;
    Ok(Readmitted {
        admission: answer.inspect_err(|_| discard(&staged))?,
        data_dir: config.data_dir.clone(),
        staged,
    })
}

fn discard(staged: &AgentConfig) {
    ha_os::fs::remove_dir_all(&staged.data_dir).ok();
}

/// Checks that no agent is using `data_dir`, which may be empty or damaged.
///
/// # Errors
/// An agent is running, or the directory is unreadable.
pub fn check_stopped(data_dir: &Path) -> Result<(), BootstrapError> {
    match Identity::load(data_dir) {
        Ok(_) | Err(IdentityError::Damaged { .. } | IdentityError::Missing(_)) => {}
        Err(other) => return Err(other.into()),
    }
    if ha_node_store::is_in_use(data_dir) {
        return Err(BootstrapError::StillRunning(data_dir.to_owned()));
    }
    Ok(())
}
