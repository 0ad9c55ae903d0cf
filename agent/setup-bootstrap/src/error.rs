//! The errors of the commands that create a node.

use crate::CREATE_TIMEOUT;
use crate::identity::IdentityError;
use ha_core::base::id::NodeId;
use ha_core::control::recovery_guards::RecoveryRefusal;
use ha_format::RecordError;
use ha_node_store::OpenError;
use ha_node_store::version_file::VersionError;
use ha_node_transport::lineage::NotLost;
use ha_os::service::COMMANDS;
use ha_trust::TrustError;
use std::io;
use std::path::PathBuf;
use std::str::FromStr;

/// Why a node cannot be created, recovered or exported.
#[derive(Debug, thiserror::Error)]
pub enum BootstrapError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Config(#[from] ha_config::Problems),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error(transparent)]
    Store(#[from] OpenError),
    #[error(transparent)]
    Version(#[from] VersionError),
    #[error(transparent)]
    Record(#[from] RecordError),
    #[error(transparent)]
    Segment(#[from] UnfitSegment),
    /// Raft did not commit the first entries.
    #[error(transparent)]
    Raft(Box<dyn std::error::Error + Send + Sync>),
    #[error("{0}")]
    Encrypt(ha_trust::passphrase::CipherError),
    #[error("{}: {error}", .path.display())]
    File { path: PathBuf, error: io::Error },
    #[error(
        "the first node cannot be a witness, because a witness cannot own the virtual IP: run `ha-agent {command}` on a server"
    )]
    WitnessFirst { command: &'static str },
    #[error("cannot write the Raft log within {CREATE_TIMEOUT:?}: check the disk that holds {}", .data_dir.display())]
    WriteTimeout { data_dir: PathBuf },
    #[error("{dir} is in use by another process: stop the agent first (`{stop}`)", dir = .0.display(), stop = COMMANDS.stop)]
    StillRunning(PathBuf),
    #[error("{0}")]
    JoinRefused(String),
    /// Holds the reason why the last attempt failed.
    #[error("{0}")]
    JoinTimedOut(String),
    #[error(
        "{why}. The cluster may have carried out the request. If `ha-cli token list` shows the token as used, the cluster has added {name}: run `ha-cli member remove {name}`, and repeat this command with a new token. Otherwise, repeat it with the same token"
    )]
    JoinInDoubt { why: String, name: String },
    #[error(
        "{why}. This machine's data is unchanged, but the cluster may have carried out the request. If `ha-cli token list` shows the token as used, the cluster has given {name} a new ID and no longer accepts the old data: repeat this command with a new token from `ha-cli token create`. Otherwise, repeat it with the same token"
    )]
    RejoinInDoubt { why: String, name: String },
    #[error("{0}")]
    ClusterId(<NodeId as FromStr>::Err),
    #[error("{address} sent a malformed reply")]
    MalformedReply { address: String },
    #[error("{address} uses timing {:?}, which this version does not support: upgrade ha-agent on this node", .timing)]
    UnknownTiming { address: String, timing: String },
    #[error("{address} added this node but sent {what}: run `ha-cli member remove {}` there, then try again", .name)]
    BadCredentials {
        address: String,
        what: &'static str,
        name: String,
    },
    #[error(
        "node ID {me} was used in this cluster before and cannot be reused: choose another --id"
    )]
    UsedId { me: NodeId },
    #[error("the backup contains no certificate authority")]
    BackupWithoutCa,
    #[error("the Raft log contains no certificate authority")]
    LogWithoutCa,
    #[error("the Raft log in {} is empty or belongs to another cluster: use another node, or restore a backup", .data_dir.display())]
    ForeignLog { data_dir: PathBuf },
    /// Holds the reason that `identity.json` records.
    #[error("{0}")]
    Outdated(String),
    #[error(transparent)]
    Recovery(#[from] RecoveryRefusal),
    #[error("{}: start its agent (`{}`)", RecoveryRefusal::OnlyVoter, COMMANDS.start)]
    OnlyVoter,
    #[error(transparent)]
    NotLost(#[from] NotLost),
}

/// The finding of a [`SegmentCheck`](crate::SegmentCheck) that has failed.
#[derive(Debug, thiserror::Error)]
#[error(
    "{found}: {remedy}. Nothing was changed, and the token is still valid. To join anyway, rerun with --skip-preflight"
)]
pub struct UnfitSegment {
    pub found: String,
    pub remedy: String,
}
