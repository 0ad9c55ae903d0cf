//! Replaces the contents of a 0.1 data directory and keeps the original files unmodified.
//!
//! The new files are built in a staging directory, which an interrupted run simply rebuilds.
//! [`staging`] then swaps them in, and the next start completes an interrupted swap.

use crate::error::{MigrationError, MigrationFailure};
use crate::{TARGET, log};
use ha_core::base::id::NodeId;
use ha_core::model::Timing;
use ha_node_store::version_file;
use ha_node_store::{SledStore, copy_store};
use ha_os::wall_now;
use ha_setup_bootstrap::identity::Identity;
use ha_setup_bootstrap::staging;
use ha_trust::keyring::Keyring;
use serde::Deserialize;
use std::fs::{self, File};
use std::io;
use std::path::Path;
use std::time::Duration;

/// `identity.json` of 0.1. Every later release writes more fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct OldIdentity {
    format: u32,
    node_id: NodeId,
    cluster_id: NodeId,
    timing: String,
    #[serde(rename = "promise_ms")]
    failover_timeout_ms: u64,
}

/// Migrates `data_dir` if release 0.1 wrote it, and does nothing otherwise.
///
/// # Errors
/// Fails if another process uses the directory, the data is corrupt, or a write fails.
pub fn upgrade_data_dir(data_dir: &Path) -> Result<(), MigrationError> {
    if converted_identity(data_dir).is_none() {
        return Ok(());
    }
    migrate(data_dir).map_err(|error| MigrationError {
        data_dir: data_dir.to_owned(),
        error,
    })
}

fn migrate(data_dir: &Path) -> Result<(), MigrationFailure> {
    // The first lock excludes another migration, the second a running 0.1 agent. Windows has no
    // 0.1 agent, and cannot rename a directory that holds an open file.
    let _locks = (
        lock(&data_dir.join("identity.json"))?,
        lock(&data_dir.join("log/db"))?.filter(|_| !ha_os::WINDOWS),
    );
    staging::finish(data_dir)?;
    let Some(identity) = converted_identity(data_dir) else {
        return Ok(());
    };
    let staging = staging::stage(data_dir)?;
    if let Err(error) = build(data_dir, &staging, &identity) {
        fs::remove_dir_all(&staging).ok();
        return Err(error);
    }
    let original = staging::commit(data_dir, wall_now())?;
    tracing::info!(original = %original.display(), "migrated the data directory from ha-agent 0.1");
    Ok(())
}

/// Returns `None` unless the directory has a valid 0.1 identity. The caller's own attempt to load
/// the identity reports any other problem.
fn converted_identity(data_dir: &Path) -> Option<Identity> {
    let bytes = fs::read(data_dir.join("identity.json")).ok()?;
    let old: OldIdentity = serde_json::from_slice(&bytes).ok()?;
    let timing = Timing::from_word(&old.timing)?;
    let store = NodeId::from_random(rand::random());
    let failover_timeout = Duration::from_millis(old.failover_timeout_ms);
    (old.format == 1)
        .then(|| Identity::new(old.node_id, old.cluster_id, store, timing, failover_timeout))
}

fn build(data_dir: &Path, staging: &Path, identity: &Identity) -> Result<(), MigrationFailure> {
    // A node that joined but never ran has none of these files.
    let has = |name: &str| data_dir.join(name).exists();
    if !has("log/db") && (has("version.json") || has("mark") || has("snapshot")) {
        return Err(MigrationFailure::LogMissing);
    }
    // Opening a store writes to it, so the migration reads a copy.
    let scratch = staging.join("copy");
    copy_store(data_dir, &scratch)?;
    log::convert(
        &SledStore::open(&scratch)?,
        &SledStore::create(staging, identity.store)?,
    )?;
    Keyring::load(data_dir)?.save(staging)?;
    version_file::record_active(staging, TARGET)?;
    Ok(identity.save(staging)?)
}

/// Locks the file, if it exists, until the result is dropped.
fn lock(path: &Path) -> Result<Option<File>, MigrationFailure> {
    match File::open(path) {
        Ok(file) if ha_os::fs::try_lock(&file)? => Ok(Some(file)),
        Ok(_) => Err(MigrationFailure::InUse),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(MigrationFailure::Lock {
            path: path.to_owned(),
            error,
        }),
    }
}
