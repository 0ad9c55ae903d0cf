//! Restores a lost cluster from a backup.

use crate::error::BootstrapError;
use crate::identity::Identity;
use crate::{member, new_id, staging, write_cluster, write_first_keyring};
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::base::version::CURRENT;
use ha_core::control::lineage::ClusterLineage;
use ha_core::model::{Role, Timing};
use ha_core::state::command::Command;
use ha_core::state::{Facts, NewGeneration};
use ha_format::backup::Backup;
use ha_node::recovery::{bindings, fit_into_entry};
use ha_node_transport::lineage::{self, check_others_unreachable, places};
use ha_trust::authority::{Authority, SealKey};
use ha_trust::store::TrustStore;
use std::sync::Arc;

/// Creates a cluster of this node that replaces the one in `backup`. It has the same ID,
/// configuration, CA and users, and the next generation. The other nodes must join again.
///
/// # Errors
/// The data directory is in use, a write fails, this node is a witness, the backup is inconsistent,
/// or a former member still answers.
pub async fn restore(
    config: &AgentConfig,
    backup: Backup,
    id: Option<NodeId>,
    timing: Option<Timing>,
) -> Result<Identity, BootstrapError> {
    if config.role == Role::Witness {
        return Err(BootstrapError::WitnessFirst { command: "restore" });
    }
    crate::claim(config)?;
    let me = id.unwrap_or_else(new_id);
    let trust = &backup.facts.trust;
    if backup.facts.members.contains_key(&me) || trust.removed.contains_key(&me) {
        return Err(BootstrapError::UsedId { me });
    }
    let settings = backup.timing().with(timing, None);
    let (timing, failover_timeout) = (settings.timing, settings.failover_timeout);
    let identity = Identity {
        generation: backup.facts.generation() + 1,
        ..Identity::new(
            me,
            backup.facts.cluster_id,
            new_id(),
            timing,
            failover_timeout,
        )
    };
    let seal = SealKey(backup.seal);
    let signing = trust.signing().ok_or(BootstrapError::BackupWithoutCa)?;
    let authority = Authority::open(&signing.certificate, &signing.sealed_key, &seal)?;
    let lifetime = backup.facts.config.certificate_lifetime;
    // A failure or a crash then leaves nothing that blocks the next attempt.
    let staged = AgentConfig {
        data_dir: staging::stage(&config.data_dir)?,
        ..config.clone()
    };
    // The agent updates the keyring from the Raft log when it runs.
    write_first_keyring(&staged, &identity, &authority, seal, 0, lifetime)?;
    let answers = check_members_unreachable(&staged, &backup.facts, me).await;
    if answers.is_err() {
        ha_os::fs::remove_dir_all(&staged.data_dir)?;
    }
    answers?;
    // The VIP owner's epoch is the only term in a backup. There is none if the owner was just
    // removed.
    let owner = backup.facts.owner.as_ref();
    let term = owner.map_or(0, |h| h.epoch.0);
    let generation = NewGeneration {
        node: &config.name,
        id: me,
        reason: "restored from a backup with `ha-agent restore`",
        data_from: backup.made,
        now: ha_os::wall_now(),
    };
    let mut facts = Facts {
        timing,
        ..backup.facts
    };
    generation.prepare(&mut facts);
    // A backup of the current version needs no change.
    facts
        .raise_version(CURRENT.max, generation.now, "restore")
        .ok();
    let facts = fit_into_entry(facts)?;
    let servers_down = generation.mark_servers_down(&facts);
    let restore = Command::Restore {
        facts: Box::new(facts),
        member: member(config, me),
    };
    let commands = std::iter::once(restore).chain(bindings(&backup.bindings));
    let commands = commands.chain(servers_down);
    let identity = write_cluster(&staged, identity, commands, "restore", Some(term)).await?;
    staging::commit(&config.data_dir, ha_os::wall_now())?;
    Ok(identity)
}

/// # Errors
/// A former member answers. It has newer data, which the restore would discard.
async fn check_members_unreachable(
    config: &AgentConfig,
    facts: &Facts,
    me: NodeId,
) -> Result<(), BootstrapError> {
    let trust = Arc::new(TrustStore::open(&config.data_dir)?);
    let question = lineage::question(facts.cluster_id, &ClusterLineage::of(facts));
    let instead = "add this machine to the running cluster with `ha-agent join`";
    check_others_unreachable(&trust, &places(facts, me), &question, instead).await?;
    Ok(())
}
