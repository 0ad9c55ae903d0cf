//! The errors of `ha-agent setup`, in the order of its phases.

use crate::install::InstallError;
use ha_config::Problems;
use ha_config_profiles::ProfileError;
use ha_core::base::network::Network;
use ha_core::model::node_address::REMEDY;
use ha_core::state::web_ui::ALLOW_MAX;
use ha_os::service::COMMANDS;
use ha_os::text::ReadError;
use ha_setup_bootstrap::BootstrapError;
use ha_setup_bootstrap::identity::IdentityError;
use ha_setup_bootstrap::preview::PreviewError;
use ha_trust::TrustError;
use ha_trust::tls::cause;
use ha_trust::token::TokenError;
use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::str::FromStr;
use std::time::Duration;
use tonic::Status;

/// Why a setup has failed. Only [`SetupError::Step`] follows a change to the machine.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    /// The configuration that the user gave is invalid, which has its own exit code.
    #[error(transparent)]
    Config(#[from] Problems),
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error(transparent)]
    Profile(#[from] ProfileError),
    #[error(transparent)]
    Mode(#[from] ModeError),
    #[error(transparent)]
    Allow(#[from] super::allow::AllowError),
    #[error(transparent)]
    Restore(#[from] RestoreError),
    #[error(transparent)]
    Replace(#[from] ReplaceError),
    #[error(transparent)]
    Preview(#[from] PreviewError),
    #[error(transparent)]
    Plan(#[from] PlanError),
    #[error(transparent)]
    System(#[from] SystemError),
    /// `outcome` says which changes were undone.
    #[error("{error}\n{outcome}")]
    Step {
        error: Box<StepError>,
        outcome: String,
    },
    #[error("setup installs a service, so nothing was changed: run it {}", COMMANDS.admin)]
    NotAdministrator,
    #[error("--update needs a node, but {} does not exist: run setup without it", .0.display())]
    NothingToUpdate(PathBuf),
    #[error("cancelled; nothing was changed")]
    Cancelled,
    #[error(
        "cannot ask for confirmation, so nothing was changed: add --yes, or --dry-run to see the plan"
    )]
    Unconfirmed,
    #[error(
        "setup needs systemd, which is not running: use `ha-agent init` or `ha-agent join`, then `ha-agent run`"
    )]
    NoServiceManager,
}

/// An option that is missing or invalid.
#[derive(Debug, thiserror::Error)]
pub enum OptionError {
    #[error("use an IP address of this machine, such as 10.0.0.1 or 10.0.0.1:7400")]
    InvalidListen,
    #[error("use lan, fast or wan")]
    UnknownTiming,
    #[error(
        "--timing {word} needs a `failover_timeout` of at least {least}, but the --cluster file sets {found}: raise or remove that key"
    )]
    TimeoutTooShort {
        word: &'static str,
        least: String,
        found: String,
    },
    #[error(
        "no cluster was named: add --profile ({names}) and --virtual-ip on the first server, or run the line that `ha-cli token create` prints on a member"
    )]
    NoCluster { names: String },
    #[error("profile {} has no label {unknown:?}: use any of {}, or `none` alone", .profile, .known)]
    UnknownLabel {
        profile: &'static str,
        unknown: String,
        known: String,
    },
    #[error("--set {unknown} does not apply to this node (its settings: [{}]): remove it, or add its label to --labels; see `ha-cli profile show`", .known.join(", "))]
    UnknownSetting {
        unknown: String,
        known: Vec<&'static str>,
    },
    #[error("settings are missing: add these flags with your own values, or run the command on a terminal\n  {}", .missing.join("\n  "))]
    MissingSettings { missing: Vec<String> },
    #[error(
        "a join token is required: run `ha-cli token create` on any member, and pass the token with --token or HA_TOKEN"
    )]
    NoToken,
    #[error("{0}")]
    Token(TokenError),
    #[error("specify a configuration with --profile or --cluster")]
    NoConfiguration,
    #[error(
        "the --cluster file belongs to the profile {profile}: use `--profile {profile}`, or remove the file's comment that names it"
    )]
    OtherProfile { profile: &'static str },
    #[error("the host name {:?} cannot name a node: add --name NAME", .host)]
    NoName { host: String },
    #[error("cannot resolve --join {address}: {why}. Use the HOST:PORT of a member")]
    UnresolvedMember { address: String, why: io::Error },
    #[error("cannot choose this node's address ({why}): add --listen IP")]
    NoListen { why: AddressError },
    #[error("--web-allow: {why}")]
    WebAllow { why: Box<OptionError> },
    #[error("--probe-allow: {why}")]
    ProbeAllow { why: Box<OptionError> },
    #[error("{user} uses port {port}: choose another for the web UI with --web-port")]
    WebPortInUse { user: String, port: u16 },
    #[error("name 1 to {ALLOW_MAX} networks, or `none`")]
    NetworkCount,
    #[error(transparent)]
    StrayNetmask(ha_core::base::network::StrayNetmask),
    #[error("{word} {why}; write a list such as 10.0.5.0/24,10.0.6.7")]
    InvalidNetwork {
        word: String,
        why: <Network as FromStr>::Err,
    },
}

/// Why setup does not choose this node's address itself.
#[derive(Debug, thiserror::Error)]
pub enum AddressError {
    #[error("no route leads to the virtual IP or the member")]
    NoRoute,
    #[error("the virtual IP {address} is an address of this machine, but must be unused")]
    IsVirtualIp { address: IpAddr },
    #[error("{address} is not in the subnet of the virtual IP {}/{}", .vip, .prefix)]
    OtherSubnet {
        address: IpAddr,
        vip: IpAddr,
        prefix: u8,
    },
    #[error("{address} may be a temporary IPv6 address")]
    MaybeTemporary { address: IpAddr },
}

/// Why the VIP mode does not suit this node or its cluster.
#[derive(Debug, thiserror::Error)]
pub enum ModeError {
    #[error("native mode cannot serve this cluster:\n  {}", .obstacles.join("\n  "))]
    NativeUnsupported { obstacles: Vec<String> },
    #[error(
        "{why}\nchange that with `ha-cli config edit` on a member, or add `--vip none` to join as a node that never owns the virtual IP"
    )]
    CannotJoinAsOwner { why: Box<ModeError> },
    #[error(
        "--vip native is only for Windows: remove it, and use --failover-only to create a cluster that does not balance"
    )]
    NativeNeedsWindows,
    #[error("packet mode cannot serve the local ports of --failover-only: remove --vip packet")]
    PacketWithLocalPorts,
    #[error(
        "the cluster is failover-only, which this plan did not know: repeat this command to choose the node's VIP mode"
    )]
    OutdatedPlan,
    #[error("enter the number of a choice, or press Ctrl+C to cancel")]
    UnknownChoice,
}

/// Why this node must not take the place of the member that has its name.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    #[error("cannot replace {name}, which is still running at {}: power that machine off first, or add --name with another name. Nothing was changed", .listen)]
    StillRunning { name: String, listen: String },
    #[error("{name} is a {}, but the token is for a {}: use one from `ha-cli token create --replace {name} --role {}`. Nothing was changed", .role, .token_role, .role)]
    OtherRole {
        name: String,
        role: String,
        token_role: String,
    },
    #[error("{name} is the name of an unreachable member ({}): add --replace to replace it, or --name with another name. Nothing was changed", .listen)]
    NotAllowed { name: String, listen: String },
    #[error("the cluster already knows {name}: repeat this command to plan its replacement")]
    Unplanned { name: String },
    #[error("this machine is {own}, not {name} (see {}): run the command on {name} or on a new machine. Nothing was changed", .path.display())]
    OtherMachine {
        own: String,
        name: String,
        path: PathBuf,
    },
    #[error("{flag} contradicts {}, which this node keeps: remove the option, or edit that file. Nothing was changed", .path.display())]
    OtherSetting { flag: &'static str, path: PathBuf },
    #[error("{name} is a working member of a cluster that has quorum: check that this is the right machine. To take it out of that cluster, first run `{}`. Nothing was changed", COMMANDS.stop)]
    Working { name: String },
    #[error("the agent of {name} is running and its data is current, but the cluster cannot reach it: repair the network. To rejoin anyway, first run `{}`. Nothing was changed", COMMANDS.stop)]
    CutOff { name: String },
    #[error(
        "the data of {name} belongs to another cluster, or predates a rotation of the CA: check that this is the right machine. To move the data aside anyway, use `ha-agent rejoin`. Nothing was changed"
    )]
    OtherCluster { name: String },
}

/// Why this node cannot restore a backup.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("cannot read the backup {}: {why}", .path.display())]
    Read { path: PathBuf, why: io::Error },
    #[error(transparent)]
    Passphrase(#[from] ha_trust::passphrase::InputError),
    #[error("{}: {why}", .path.display())]
    Open {
        path: PathBuf,
        why: ha_setup_migrate::BackupError,
    },
    #[error(
        "the cluster was created from the profile {profile}: use `--profile {profile}`, so that this node gets the application's files and actions. Nothing was changed"
    )]
    NeedsProfile { profile: &'static str },
    #[error(
        "{name} was a witness: restore the backup on a server, and then join this machine. Nothing was changed"
    )]
    Witness { name: String },
}

/// Why no plan leads from the state of this machine to the requested node.
#[derive(Debug, thiserror::Error)]
pub enum PlanError {
    #[error(transparent)]
    Cluster(Problems),
    #[error(transparent)]
    Profile(#[from] ProfileError),
    #[error("{problems}\ncheck --name, --vip-mode, --labels and --set")]
    InvalidNode { problems: Problems },
    #[error("{} contains a node's data, but {path} is missing: restore that file, or move the directory away if the node has left its cluster", .data_dir.display())]
    MissingConfig { data_dir: PathBuf, path: PathBuf },
    #[error("this node is already configured differently in {path}, so nothing was changed:\n  {}\n{remedy}", .differences.join("\n  "))]
    ConfiguredDifferently {
        path: PathBuf,
        differences: Vec<String>,
        remedy: &'static str,
    },
    #[error("cannot find on this machine: {}. Correct the settings with --set (see `ha-cli profile show`), or use `--labels none` if this server does not run the application", .missing.join(", "))]
    MissingApplication { missing: Vec<String> },
    #[error("virtual_ip {}: {own}: {REMEDY}", .virtual_ip)]
    OwnAddress { virtual_ip: String, own: String },
    #[error("the service's sandbox hides {}: install the application outside {}", .path.display(), .hidden.join(", "))]
    HiddenBySandbox {
        path: PathBuf,
        hidden: &'static [&'static str],
    },
    #[error(
        "the service needs polkit 0.106 or later to restart {list}: install the package polkitd or polkit"
    )]
    NoPolkit { list: String },
}

/// Why one step of a plan has failed.
#[derive(Debug, thiserror::Error)]
pub enum StepError {
    #[error(transparent)]
    System(#[from] SystemError),
    #[error(transparent)]
    Install(#[from] InstallError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    #[error(transparent)]
    Mode(#[from] ModeError),
    #[error(transparent)]
    Replace(#[from] ReplaceError),
    #[error(transparent)]
    Preview(#[from] PreviewError),
    #[error(transparent)]
    Config(#[from] Problems),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Bootstrap(#[from] BootstrapError),
    #[error("setup was interrupted")]
    Interrupted,
    #[error("{address} did not return after the adapter's restart: check `Get-NetAdapter`")]
    AddressLost { address: IpAddr },
    #[error("this machine is not ready: fix these checks, or add --skip-preflight{failed}")]
    Preflight { failed: String },
}

/// A request to the cluster that has failed.
#[derive(Debug, thiserror::Error)]
pub enum ClusterError {
    #[error(transparent)]
    Trust(#[from] TrustError),
    #[error("{}", cause(.0))]
    Channel(#[from] tonic::transport::Error),
    #[error("{}", .0.message())]
    Request(Status),
    #[error("{name} is not healthy after {after:?}: {why}")]
    Unhealthy {
        name: String,
        after: Duration,
        why: String,
    },
    #[error("cannot read the configuration: {}", cause(.status))]
    ReadConfig { status: Status },
    #[error("the cluster has no configuration")]
    NoConfig,
    #[error("cannot create a user ({}): run `ha-cli user add {name} --role admin --history --web`, or `ha-cli user passwd {name}` if it exists", .status.message())]
    CreateUser { name: String, status: Status },
}

/// A command, a file or the service manager of this machine has failed.
#[derive(Debug, thiserror::Error)]
pub enum SystemError {
    #[error("the command is empty")]
    EmptyCommand,
    #[error("cannot run `{line}`: {why}")]
    CannotRun { line: String, why: io::Error },
    #[error("`{line}` failed ({}): {}", .status, .reason.trim())]
    CommandFailed {
        line: String,
        status: ExitStatus,
        reason: String,
    },
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    Install(#[from] InstallError),
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error("{}: {why}", .path.display())]
    AtPath {
        path: PathBuf,
        why: Box<SystemError>,
    },
    #[error("{} does not belong to root", .path.display())]
    NotOwnedByRoot { path: PathBuf },
    #[error("cannot read {}: {why}", .path.display())]
    Read { path: PathBuf, why: ReadError },
    #[error("cannot read the owner of {path}: `stat` printed {shown:?}")]
    UnknownOwner { path: String, shown: String },
}

/// Names the file that an error belongs to.
pub(super) fn about<E: Into<SystemError>>(path: &Path) -> impl Fn(E) -> SystemError {
    move |why| SystemError::AtPath {
        path: path.to_owned(),
        why: Box::new(why.into()),
    }
}
