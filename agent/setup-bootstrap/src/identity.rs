//! The node's identity and timers, which `init` or `join` writes and every start reads.

use ha_core::base::id::NodeId;
use ha_core::base::sync::lock;
use ha_core::base::units::millis;
use ha_core::control::lineage::ClusterLineage;
use ha_core::model::{StoredTimers, Timers, Timing};
use ha_core::state::Facts;
use ha_os::fs::{check_trusted_directory, try_lock};
use ha_trust::keyring::write_private;
use serde::{Deserialize, Serialize};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use thiserror::Error;

/// The content of `identity.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Identity {
    /// Format of this file.
    pub format: u32,
    pub node_id: NodeId,
    pub cluster_id: NodeId,
    /// The ID of the Raft log store. A missing or different store has forgotten this node's votes.
    pub store: NodeId,
    /// The name of the cluster's timing.
    pub timing: String,
    /// The failover timeout: how long a voter's lease grant lasts.
    #[serde(rename = "promise_ms")]
    pub failover_timeout_ms: u64,
    /// Absent until the timing changes, because earlier releases reject unknown keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timing_change: Option<TimingStep>,
    /// The cluster's generation when this file was written. Each recovery or restore increments it.
    #[serde(default = "first_generation")]
    pub generation: u64,
    /// Why this node must no longer serve. It is set when the node learns that its data is stale.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outdated: Option<String>,
}

/// The remaining fields of [`StoredTimers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TimingStep {
    step: u64,
    shortest_grant_ms: u64,
    longest_grant_ms: u64,
}

const fn first_generation() -> u64 {
    1
}

/// Why an identity cannot be loaded or created.
#[derive(Debug, Error)]
pub enum IdentityError {
    #[error(
        "this node is not initialised (no data in {0}): run `ha-agent init` to create a cluster, or `ha-agent join ADDRESS` to join one"
    )]
    Missing(PathBuf),
    #[error(
        "{path} already contains the data of node {id}: start it with `ha-agent run`, or use `ha-agent rejoin` if the node was removed or the cluster was recovered"
    )]
    Taken { path: PathBuf, id: NodeId },
    #[error(
        "{0} contains a Raft log but no identity, because an earlier init or join did not finish: move the directory away and try again"
    )]
    Unfinished(PathBuf),
    #[error(
        "cannot read {path}: {found}: restore the file from a backup, or run `ha-agent rejoin` to bring this node back under its name"
    )]
    Damaged { path: PathBuf, found: String },
    #[error("{path}: {error}")]
    Io { path: PathBuf, error: io::Error },
}

impl Identity {
    /// The cluster's lineage according to this node's disk.
    pub fn lineage(&self, facts: &Facts) -> ClusterLineage {
        let mut lineage = ClusterLineage::of(facts);
        lineage.generation = lineage.generation.max(self.generation);
        lineage
    }

    pub fn new(
        node_id: NodeId,
        cluster_id: NodeId,
        store: NodeId,
        timing: Timing,
        failover_timeout: Duration,
    ) -> Self {
        Identity {
            format: 1,
            node_id,
            cluster_id,
            store,
            timing: timing.word().to_owned(),
            failover_timeout_ms: millis(failover_timeout),
            timing_change: None,
            generation: first_generation(),
            outdated: None,
        }
    }

    /// Reads the identity in `data_dir`.
    pub fn load(data_dir: &Path) -> Result<Identity, IdentityError> {
        let path = file(data_dir);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(e) if e.kind() == io::ErrorKind::NotFound => {
                return Err(IdentityError::Missing(data_dir.to_owned()));
            }
            Err(error) => return Err(IdentityError::Io { path, error }),
        };
        let identity: Identity =
            serde_json::from_str(&text).map_err(|e| IdentityError::Damaged {
                path: path.clone(),
                found: e.to_string(),
            })?;
        if identity.format != 1 || Timing::from_word(&identity.timing).is_none() {
            return Err(IdentityError::Damaged {
                path,
                found: format!(
                    "this version does not support format {} or timing {:?}",
                    identity.format, identity.timing
                ),
            });
        }
        Ok(identity)
    }

    /// Checks that `data_dir` contains no node, and that it is safe to use if it exists.
    pub fn check_unclaimed(data_dir: &Path) -> Result<(), IdentityError> {
        match Self::load(data_dir) {
            Ok(found) => {
                return Err(IdentityError::Taken {
                    path: data_dir.to_owned(),
                    id: found.node_id,
                });
            }
            Err(IdentityError::Missing(_)) => {}
            // An identity of 0.1 does not load until `run` has migrated it.
            Err(other) => {
                return Err(
                    node_id_in(data_dir).map_or(other, |id| IdentityError::Taken {
                        path: data_dir.to_owned(),
                        id,
                    }),
                );
            }
        }
        if data_dir.exists() {
            check_trusted_directory(data_dir).map_err(|error| IdentityError::Io {
                path: data_dir.to_owned(),
                error,
            })?;
        }
        if data_dir.join("log").exists() {
            return Err(IdentityError::Unfinished(data_dir.to_owned()));
        }
        Ok(())
    }

    /// Runs [`Self::check_unclaimed`] and creates the directory.
    pub fn claim(data_dir: &Path) -> Result<(), IdentityError> {
        Self::check_unclaimed(data_dir)?;
        Self::make_directory(data_dir)
    }

    /// Creates the directory if necessary, and checks that no other user can write to it.
    pub fn make_directory(data_dir: &Path) -> Result<(), IdentityError> {
        let io_error = |error| IdentityError::Io {
            path: data_dir.to_owned(),
            error,
        };
        ha_os::fs::create_private_directory(data_dir).map_err(io_error)?;
        ha_os::fs::allow_traversal(data_dir).map_err(io_error)?;
        Ok(())
    }

    /// Writes the identity atomically and durably.
    pub fn save(&self, data_dir: &Path) -> Result<(), IdentityError> {
        let path = file(data_dir);
        let text = serde_json::to_string_pretty(self).map_err(io::Error::other);
        text.and_then(|text| write_private(&path, text.as_bytes()))
            .map_err(|error| IdentityError::Io {
                path: path.clone(),
                error,
            })
    }

    /// Changes the file of a running agent, whose tasks must not undo each other's changes.
    pub fn update(
        data_dir: &Path,
        change: impl FnOnce(&mut Identity),
    ) -> Result<(), IdentityError> {
        static WRITER: Mutex<()> = Mutex::new(());
        let _writer = lock(&WRITER);
        let mut identity = Identity::load(data_dir)?;
        change(&mut identity);
        identity.save(data_dir)
    }

    pub fn timers(&self) -> StoredTimers {
        let initial = StoredTimers::initial(self.timing(), self.failover_timeout());
        self.timing_change.map_or(initial, |change| StoredTimers {
            timers: Timers {
                step: change.step,
                shortest_grant: Duration::from_millis(change.shortest_grant_ms),
                ..initial.timers
            },
            longest_grant: Duration::from_millis(change.longest_grant_ms),
        })
    }

    pub fn set_timers(&mut self, stored: StoredTimers) {
        self.timing = stored.timers.timing.word().to_owned();
        self.failover_timeout_ms = millis(stored.timers.grant);
        self.timing_change = Some(TimingStep {
            step: stored.timers.step,
            shortest_grant_ms: millis(stored.timers.shortest_grant),
            longest_grant_ms: millis(stored.longest_grant),
        });
    }

    pub fn timing(&self) -> Timing {
        Timing::from_word(&self.timing).unwrap_or_default()
    }

    /// The failover timeout.
    pub const fn failover_timeout(&self) -> Duration {
        Duration::from_millis(self.failover_timeout_ms)
    }
}

/// The node id from an identity file of any release.
fn node_id_in(data_dir: &Path) -> Option<NodeId> {
    let identity: serde_json::Value =
        serde_json::from_slice(&fs::read(file(data_dir)).ok()?).ok()?;
    NodeId::deserialize(identity.get("node_id")?).ok()
}

fn file(data_dir: &Path) -> PathBuf {
    data_dir.join("identity.json")
}

/// Whether an agent is using the directory. Returns `None` if the caller may not read it.
pub fn agent_runs_on(data_dir: &Path) -> Option<bool> {
    // sled locks this file.
    match File::open(data_dir.join("log/db")).and_then(|file| try_lock(&file)) {
        Ok(is_free) => Some(!is_free),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Some(false),
        Err(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_created_once_and_read_back() {
        let dir = tempfile::tempdir().unwrap();
        assert!(matches!(
            Identity::load(dir.path()),
            Err(IdentityError::Missing(_))
        ));
        Identity::claim(dir.path()).unwrap();
        let id = Identity::new(
            NodeId::from_random(1),
            NodeId::from_random(2),
            NodeId::from_random(3),
            Timing::Fast,
            Duration::from_millis(160),
        );
        id.save(dir.path()).unwrap();
        assert_eq!(Identity::load(dir.path()).unwrap(), id);
        assert!(matches!(
            Identity::claim(dir.path()),
            Err(IdentityError::Taken { .. })
        ));
        let of_0_1 = serde_json::json!({ "format": 1, "node_id": id.node_id });
        fs::write(dir.path().join("identity.json"), of_0_1.to_string()).unwrap();
        assert!(matches!(
            Identity::claim(dir.path()),
            Err(IdentityError::Taken { .. })
        ));
        fs::write(dir.path().join("identity.json"), "{").unwrap();
        assert!(matches!(
            Identity::load(dir.path()),
            Err(IdentityError::Damaged { .. })
        ));
    }

    #[test]
    fn a_log_without_identity_is_not_taken_over() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        assert!(matches!(
            Identity::claim(dir.path()),
            Err(IdentityError::Unfinished(_))
        ));
    }
}
