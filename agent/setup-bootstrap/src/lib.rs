//! Creates a node's identity, keys and Raft log: by creating, joining or recovering a cluster.

mod error;
pub mod export;
pub mod identity;
mod join;
pub mod preview;
pub mod recover;
mod rejoin;
mod restore;
pub mod staging;

pub use error::{BootstrapError, UnfitSegment};
pub use join::{JoinOutcome, SegmentCheck, join, replace};
pub use rejoin::{Readmitted, RejoinOutcome, check_stopped, rejoin};
pub use restore::restore;

use crate::identity::Identity;
use ha_config::{AgentConfig, ClusterFile};
use ha_core::base::id::NodeId;
use ha_core::base::time::Instant;
use ha_core::base::version::CURRENT;
use ha_core::model::check::CheckKind;
use ha_core::model::{Member, Role, VirtualIp};
use ha_core::state::command::Command;
use ha_core::state::trust::TrustCommand;
use ha_node::bootstrap::create_cluster;
use ha_node::consensus::{ConsensusSettings, SNAPSHOT_EVERY};
use ha_node::environment::{Addresses, InterceptedPorts, ReleaseReason};
use ha_node::recovery::continue_terms_after;
use ha_node_host::environment;
use ha_node_host::environment::Consensus;
use ha_node_store::SledStore;
use ha_node_store::version_file;
use ha_os::wall_now;
use ha_trust::authority::{Authority, SealKey, request};
use ha_trust::identity::Subject;
use ha_trust::keyring::Keyring;
use ha_trust::seal::secret_label;
use ha_trust::store::TrustStore;
use std::sync::Arc;
use std::time::Duration;

/// The name of the configuration in messages.
const FILE: &str = "cluster.toml";
/// The time limit for writing a new cluster's Raft log. It allows for a large stick table.
const CREATE_TIMEOUT: Duration = Duration::from_secs(120);
/// How long `join` waits for a member.
pub const JOIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Creates a cluster with this node as its only member.
///
/// # Errors
/// The data directory is in use, a write fails, or this node is a witness.
pub async fn create(
    config: &AgentConfig,
    mut cluster: ClusterFile,
    mut text: String,
    file: Option<String>,
    id: Option<NodeId>,
) -> Result<Identity, BootstrapError> {
    if config.role == Role::Witness {
        return Err(BootstrapError::WitnessFirst { command: "init" });
    }
    ha_config::refuse_masked(FILE, &text)?;
    let seal = SealKey::generate()?;
    let secrets = store_secrets(&mut text, &seal)?;
    if !secrets.is_empty() {
        cluster = ha_config::parse_cluster(FILE, &text)?;
    }
    let configure = configure(&cluster, text, file, &seal)?;
    claim(config)?;
    let me = id.unwrap_or_else(new_id);
    let settings = cluster.initial_timing();
    let timing = settings.timing;
    let identity = Identity::new(me, new_id(), new_id(), timing, settings.failover_timeout);
    // A failure or a crash then leaves only a directory that the next attempt discards.
    let staged = AgentConfig {
        data_dir: staging::stage(&config.data_dir)?,
        ..config.clone()
    };
    let create_authority = create_authority(
        &staged,
        &identity,
        seal,
        cluster.config.certificate_lifetime,
    )?;
    let commands = [
        Command::Found {
            cluster_id: identity.cluster_id,
            timing,
            version: CURRENT.max,
        },
        Command::Trust(create_authority),
        Command::AddMember(member(config, me)),
    ];
    let commands = commands.into_iter().chain(secrets).chain(configure);
    let identity = write_cluster(&staged, identity, commands, "init", None).await?;
    staging::commit(&config.data_dir, wall_now())?;
    Ok(identity)
}

/// What setup has added to the user's `file` is an edit, so that `ha-cli apply` of that file does not
/// silently remove it.
fn configure(
    cluster: &ClusterFile,
    text: String,
    file: Option<String>,
    seal: &SealKey,
) -> Result<Vec<Command>, BootstrapError> {
    let config = cluster.config.clone();
    let expect = None;
    if let Some(mut file) = file {
        store_secrets(&mut file, seal)?;
        let original = ha_config::parse_cluster(FILE, &file)?.config;
        if original != config {
            let first = Command::Configure {
                config: original,
                text: file,
                expect,
            };
            return Ok(vec![
                first,
                Command::Edit {
                    config,
                    text,
                    expect,
                    change: None,
                },
            ]);
        }
    }
    Ok(vec![Command::Configure {
        config,
        text,
        expect,
    }])
}

/// Takes the values of secrets out of `text`, and returns the commands that store them.
fn store_secrets(text: &mut String, seal: &SealKey) -> Result<Vec<Command>, BootstrapError> {
    let mut commands = Vec::new();
    for (name, value) in ha_config::extract_secrets(text, |value| seal.secret_id(value)) {
        let sealed = seal.encrypt(&secret_label(&name), value.as_bytes())?;
        commands.push(Command::Trust(TrustCommand::SetSecret { name, sealed }));
    }
    Ok(commands)
}

/// Claims the data directory for a new node. During an interrupted swap the directory looks empty
/// but has a node, which staging would discard.
fn claim(config: &AgentConfig) -> Result<(), BootstrapError> {
    Identity::claim(&config.data_dir)?;
    staging::finish(&config.data_dir)?;
    Ok(Identity::check_unclaimed(&config.data_dir)?)
}

/// Writes a new cluster's Raft log, and then the identity. `after` is the last known term of the
/// cluster that this one replaces.
async fn write_cluster(
    config: &AgentConfig,
    identity: Identity,
    commands: impl IntoIterator<Item = Command>,
    by: &str,
    after: Option<u64>,
) -> Result<Identity, BootstrapError> {
    let me = identity.node_id;
    let store = Arc::new(SledStore::create(&config.data_dir, identity.store)?);
    let trust = Arc::new(TrustStore::open(&config.data_dir)?);
    let environment = environment::on_current_runtime(me, trust, store, Arc::new(NoAddresses));
    let settings = ConsensusSettings {
        me,
        role: config.role,
        stored: identity.timers(),
        bootstrapping: true,
        record_versions: CURRENT,
        snapshot_every: SNAPSHOT_EVERY,
    };
    let consensus = Consensus::start(environment.clone(), settings, Arc::new(|_| {})).await?;
    tokio::time::timeout(
        CREATE_TIMEOUT,
        create_cluster(
            &*environment.clock,
            &consensus,
            config.listen.to_string(),
            by,
            commands,
        ),
    )
    .await
    .map_err(|_| BootstrapError::WriteTimeout {
        data_dir: config.data_dir.clone(),
    })?
    .map_err(BootstrapError::Raft)?;
    consensus.shutdown().await;
    if let Some(after) = after {
        continue_terms_after(&*environment.store, me, after).await?;
    }
    version_file::record_agent_version(&config.data_dir)?;
    identity.save(&config.data_dir)?;
    Ok(identity)
}

/// Generates the cluster's CA and this node's keyring. Returns the command that records the CA.
fn create_authority(
    config: &AgentConfig,
    identity: &Identity,
    seal: SealKey,
    lifetime: Duration,
) -> Result<TrustCommand, BootstrapError> {
    let authority = Authority::generate(identity.cluster_id, wall_now())?;
    let command = TrustCommand::Introduce {
        fingerprint: authority.fingerprint(),
        certificate: authority.certificate().to_vec(),
        cross: Vec::new(),
        sealed_key: authority.sealed_key(&seal)?,
    };
    write_first_keyring(config, identity, &authority, seal, 1, lifetime)?;
    Ok(command)
}

/// Writes the first node's keyring: the CA certificate, its own certificate and key, and the seal
/// key that decrypts the CA key.
fn write_first_keyring(
    config: &AgentConfig,
    identity: &Identity,
    authority: &Authority,
    seal: SealKey,
    generation: u64,
    lifetime: Duration,
) -> Result<(), BootstrapError> {
    let (key, request) = request()?;
    let certificate = authority.sign(
        &request,
        &Subject::Node(identity.node_id),
        identity.cluster_id,
        wall_now(),
        lifetime,
    )?;
    let authorities = vec![authority.certificate().to_vec()];
    Ok(Keyring {
        generation,
        authorities,
        crosses: Vec::new(),
        certificate,
        key: key.serialize_der().into(),
        seal,
    }
    .save(&config.data_dir)?)
}

fn new_id() -> NodeId {
    NodeId::from_random(rand::random())
}

fn member(config: &AgentConfig, id: NodeId) -> Member {
    Member {
        id,
        name: config.name.clone(),
        listen: config.listen,
        address: config.address,
        role: config.role,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        record_versions: CURRENT,
        checks: CheckKind::known_set(),
    }
}

/// No node owns the virtual IP while a cluster is being created.
struct NoAddresses;
impl Addresses for NoAddresses {
    fn configure(&self, _: &[VirtualIp], _: &[InterceptedPorts]) {}
    fn hold(&self, _: Instant, _: bool) {}
    fn release(&self, _: ReleaseReason, done: Box<dyn FnOnce() + Send>) {
        done();
    }
    fn announce(&self) {}
    fn fence(&self) -> String {
        String::new()
    }
}
