//! Recovers a cluster from one surviving node.
//!
//! The node's state is copied into a new Raft log under a new node ID, and the old log is never
//! written. Nothing changes before [`StoppedNode::recover`].

use crate::error::BootstrapError;
use crate::identity::Identity;
use crate::{member, new_id, staging, write_cluster, write_first_keyring};
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::base::version::CURRENT;
use ha_core::control::recovery_guards::{self, RecoveryRefusal};
use ha_core::model::TimingSettings;
use ha_core::state::NewGeneration;
use ha_node::recovery::{self, StoredState};
use ha_node_store::SledStore;
use ha_node_store::version_file;
use ha_node_transport::lineage::{self, PeerAddress, check_others_unreachable, places};
use ha_os::wall_now;
use ha_proto::consensus::MeetRequest;
use ha_trust::authority::Authority;
use ha_trust::store::TrustStore;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;

/// A stopped node. Its Raft log is open and locked, so no agent can start.
pub struct StoppedNode {
    pub identity: Identity,
    /// The state in its Raft log.
    pub disk: StoredState,
    trust: Arc<TrustStore>,
    store: SledStore,
}

impl StoppedNode {
    /// The cluster's timing, or the target of a change in progress.
    pub fn timing(&self) -> TimingSettings {
        self.disk
            .state
            .facts
            .timing_settings(self.identity.failover_timeout())
    }

    /// # Errors
    /// There is no node, its agent is running, or its Raft log is unreadable.
    pub fn open(config: &AgentConfig) -> Result<StoppedNode, BootstrapError> {
        let identity = Identity::load(&config.data_dir)?;
        version_file::check(&config.data_dir)?;
        let store = match SledStore::open_existing(&config.data_dir, identity.store) {
            Err(ha_node_store::OpenError::InUse(dir)) => {
                return Err(BootstrapError::StillRunning(dir));
            }
            other => other?,
        };
        let disk = StoredState::read(&store)?;
        if disk.state.facts.cluster_id != identity.cluster_id {
            return Err(BootstrapError::ForeignLog {
                data_dir: config.data_dir.clone(),
            });
        }
        let trust = Arc::new(TrustStore::open(&config.data_dir)?);
        Ok(StoppedNode {
            identity,
            disk,
            trust,
            store,
        })
    }

    /// The key that decrypts the CA's private key.
    pub fn seal(&self) -> [u8; 32] {
        self.trust.live().keyring.seal.0
    }

    /// Closes the Raft log, and returns what is needed to contact the other members.
    pub fn into_contacts(self) -> (Arc<TrustStore>, Vec<PeerAddress>, MeetRequest) {
        let facts = &self.disk.state.facts;
        let question = lineage::question(self.identity.cluster_id, &self.identity.lineage(facts));
        (self.trust, places(facts, self.identity.node_id), question)
    }

    /// The names of the other members.
    pub fn others(&self) -> BTreeSet<String> {
        recovery_guards::other_names(&self.disk.state.facts, self.identity.node_id)
    }

    /// Checks, from local data only, that the cluster can be recovered from this node.
    ///
    /// # Errors
    /// The node is stale, a witness, not a member, or already the only voter.
    pub fn check_recoverable(&self, config: &AgentConfig) -> Result<(), BootstrapError> {
        let (facts, me) = (&self.disk.state.facts, self.identity.node_id);
        if let Some(why) = &self.identity.outdated {
            return Err(BootstrapError::Outdated(why.clone()));
        }
        match recovery_guards::check_node(facts, &self.disk.voters(), me, config.role) {
            Err(RecoveryRefusal::OnlyVoter) => Err(BootstrapError::OnlyVoter),
            checked => Ok(checked?),
        }
    }

    /// Contacts every node that could still be serving. Returns why each one is unreachable.
    ///
    /// # Errors
    /// A node answers.
    pub async fn check_others_unreachable(
        &self,
    ) -> Result<Vec<(PeerAddress, String)>, BootstrapError> {
        let facts = &self.disk.state.facts;
        let question = lineage::question(self.identity.cluster_id, &self.identity.lineage(facts));
        let places = places(facts, self.identity.node_id);
        check_others_unreachable(
            &self.trust,
            &places,
            &question,
            "start this node's agent so that the cluster can recover by itself",
        )
        .await
        .map_err(BootstrapError::from)
    }

    /// Creates the next generation of the cluster, with this node as its only member under a new
    /// ID.
    ///
    /// # Errors
    /// A write fails. Then nothing has changed, or the next run completes the recovery.
    pub async fn recover(
        self,
        config: &AgentConfig,
        id: Option<NodeId>,
    ) -> Result<RecoverOutcome, BootstrapError> {
        let old_id = self.identity.node_id;
        let me = id.unwrap_or_else(new_id);
        let (state, live) = (&self.disk.state, self.trust.live());
        let facts = &state.facts;
        if facts.members.contains_key(&me) || facts.trust.removed.contains_key(&me) {
            return Err(BootstrapError::UsedId { me });
        }
        let identity = Identity {
            generation: self.identity.generation.max(facts.generation()) + 1,
            ..Identity::new(
                me,
                self.identity.cluster_id,
                new_id(),
                self.timing().timing,
                self.timing().failover_timeout,
            )
        };
        let signing = facts.trust.signing().ok_or(BootstrapError::LogWithoutCa)?;
        let seal = live.keyring.seal.clone();
        let authority = Authority::open(&signing.certificate, &signing.sealed_key, &seal)?;
        let staged = AgentConfig {
            data_dir: staging::stage(&config.data_dir)?,
            ..config.clone()
        };
        let lifetime = facts.config.certificate_lifetime;
        write_first_keyring(&staged, &identity, &authority, seal, 0, lifetime)?;
        let generation = NewGeneration {
            node: &config.name,
            id: me,
            reason: "recovered with `ha-agent recover --alone`",
            data_from: self.disk.last_at,
            now: wall_now(),
        };
        let mut carried = state.clone();
        let carried_facts = Arc::make_mut(&mut carried.facts);
        generation.prepare(carried_facts);
        // A supported version stays, so that nodes of the previous release can rejoin.
        if carried_facts.active_version < CURRENT.min {
            carried_facts
                .raise_version(CURRENT.max, generation.now, "recover --alone")
                .ok();
        }
        let (commands, dropped_events) = recovery::commands(&carried, old_id, member(config, me))?;
        let identity = write_cluster(
            &staged,
            identity,
            commands.chain(generation.mark_servers_down(facts)),
            "recover --alone",
            Some(self.disk.term),
        )
        .await?;
        // Release the lock only now, so that no agent starts on the superseded log during the copy.
        drop(self.store);
        let kept = staging::commit(&config.data_dir, wall_now())?;
        Ok(RecoverOutcome {
            identity,
            kept,
            bindings: state.stick.table().len(),
            dropped_events,
        })
    }
}

pub struct RecoverOutcome {
    /// The node's new identity.
    pub identity: Identity,
    /// The directory with the previous data.
    pub kept: PathBuf,
    /// The number of sticky sessions that were kept.
    pub bindings: usize,
    /// The number of old events that did not fit into the new Raft log.
    pub dropped_events: usize,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::create;
    use ha_config::parse_cluster;

    const CLUSTER: &str = "[cluster]\nname = \"test\"\n[[backend]]\nname = \"b\"\n[[backend.server]]\nname = \"s\"\naddress = \"10.0.0.1\"\nport = 1\n";

    #[tokio::test(flavor = "multi_thread")]
    async fn recovery_is_refused_with_the_reason() {
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        let agent = format!(
            "name = \"node-1\"\ndata_dir = \"{}\"\nlisten = \"127.0.0.1:7400\"\nvip = \"bind\"\n",
            data.display()
        );
        let config = AgentConfig::parse("agent.toml", &agent).unwrap();
        let cluster = parse_cluster("cluster.toml", CLUSTER).unwrap();
        create(&config, cluster, CLUSTER.to_owned(), None, None)
            .await
            .unwrap();
        let mut node = StoppedNode::open(&config).unwrap();
        let refused = |node: &StoppedNode, config: &AgentConfig, why: &str| {
            let message = node.check_recoverable(config).unwrap_err().to_string();
            assert!(message.contains(why), "{message}");
        };
        refused(&node, &config, "already the only voter");
        let witness = AgentConfig {
            role: ha_core::model::Role::Witness,
            ..config.clone()
        };
        refused(&node, &witness, "a witness cannot own the virtual IP");
        let me = std::mem::replace(&mut node.identity.node_id, new_id());
        refused(&node, &config, "not a member according to its own Raft log");
        node.identity.node_id = me;
        node.identity.outdated = Some("this node is stale".to_owned());
        refused(&node, &config, "this node is stale");

        // An earlier ID cannot be reused.
        let again = node.recover(&config, Some(me)).await.err();
        let message = again.expect("the ID is refused").to_string();
        assert!(message.contains("choose another --id"), "{message}");
        assert_eq!(Identity::load(&data).unwrap().node_id, me);
    }
}
