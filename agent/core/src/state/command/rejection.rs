//! The reasons for rejecting a command.

use crate::base::id::{Epoch, NodeId, ServerId};
use crate::base::version::{RecordVersion, VersionRange};
use crate::state::stored_text;
use serde::Serialize;
use std::net::IpAddr;
use thiserror::Error;

/// Why a command was rejected and changed nothing.
#[derive(Clone, Debug, PartialEq, Eq, Error, Serialize)]
pub enum Rejection {
    #[error(
        "the configuration changed to version {now} after this change was made from version {expected}: review `ha-cli diff`, then apply again"
    )]
    ConfigMoved { now: u64, expected: u64 },
    /// Another user changed the target's administrative state meanwhile.
    #[error(
        "the target's state was changed meanwhile (change {now}, expected {expected}): check `ha-cli status`, then repeat the command"
    )]
    OrderMoved { now: u64, expected: u64 },
    /// The response to an earlier attempt may have left the cache.
    #[error(
        "this request is too old to tell whether it was already applied: check `ha-cli status` and `ha-cli events`, then repeat the command if necessary"
    )]
    AskedTooLongAgo,
    #[error(
        "configuration version {0} is not in the history: `ha-cli config history` lists the available versions"
    )]
    VersionUnknown(u64),
    #[error("there is no earlier version of the configuration")]
    NoEarlierVersion,
    #[error("node {0} not found: `ha-cli status` lists the nodes")]
    NodeUnknown(String),
    #[error("server id {0} not found: `ha-cli status` lists the servers")]
    ServerUnknown(ServerId),
    #[error("{0} has no sticky session: `ha-cli whereis {0}` shows where a client is")]
    NotBound(IpAddr),
    #[error(
        "node id {0} is already used by {1}: choose another with --id, or remove that node first"
    )]
    IdTaken(NodeId, String),
    #[error(
        "node name {0} is already in use: set another `name` in agent.toml. If this machine is that node and has lost its data, run `ha-agent rejoin` instead of `ha-agent join`"
    )]
    NameTaken(String),
    #[error("address {0} is already used by node {1}: set another `listen` in agent.toml")]
    AddressTaken(String, String),
    #[error(
        "address {0} belongs to virtual_ip {1}: set another `listen` or `address` in agent.toml"
    )]
    AddressOfVirtualIp(String, String),
    /// The token does not exist or its secret is wrong.
    #[error(
        "join token {0} is unknown: `ha-cli token list` lists the tokens, and `ha-cli token create` creates one"
    )]
    TokenUnknown(String),
    #[error("join token {0} was already used by {1}: create another with `ha-cli token create`")]
    TokenUsed(String, String),
    #[error("join token {0} was revoked: create another with `ha-cli token create`")]
    TokenRevoked(String),
    #[error(
        "join token {0} expired {1} s ago: create another with `ha-cli token create`, with a longer --ttl if necessary"
    )]
    TokenExpired(String, u64),
    #[error(
        "join token {0} is for a {1}, but `role` in agent.toml is {2}: create one with `ha-cli token create --role {2}`"
    )]
    TokenRole(String, String, String),
    #[error(
        "node {0} was removed from this cluster and its id cannot be reused: run `ha-agent rejoin` on it with a new token to bring it back under its name"
    )]
    NodeRemoved(NodeId),
    #[error("user {0} not found: `ha-cli user list` lists the users")]
    UserUnknown(String),
    #[error("user {0} already exists: choose another name, or change or remove that user")]
    UserExists(String),
    #[error("user {0} was changed meanwhile: check `ha-cli user list`, then try again")]
    UserMoved(String),
    #[error(
        "certificate authority {0} is unknown or not at the required stage: see `ha-cli ca show`"
    )]
    AuthorityUnknown(String),
    #[error(
        "a CA rotation is in progress: `ha-cli ca show` shows its stage, and `ha-cli ca retire` completes it"
    )]
    RotationUnderWay,
    /// A table is full. Its name is a stored text.
    #[error("the limit of {max} {table} is reached: remove one first", max = .1, table = stored_text::reword(.0))]
    TooMany(String, u64),
    #[error(
        "{0} has no runtime pin in backend {1}: to change a `[[backend.pin]]`, edit the configuration and run `ha-cli apply`"
    )]
    NotPinned(String, String),
    #[error(
        "backend {0} is active/passive, so all its clients use one server: move them with `ha-cli activate {0}/SERVER`"
    )]
    ActivePassive(String),
    #[error(
        "cannot activate server {0}: it is down, drained, in maintenance or has weight 0; `ha-cli status` shows which"
    )]
    CannotActivate(String),
    #[error(
        "planned maintenance of {0} is in progress: end it first with `ha-cli maintenance {0} --cancel`"
    )]
    PlanUnderWay(String),
    #[error("no maintenance is planned for {0}: `ha-cli status` lists the planned maintenance")]
    NothingPlanned(String),
    #[error(
        "backend {backend} would have no usable server left: make another server ready first, or use --force"
    )]
    LastServer { backend: String },
    #[error(
        "{node} is already out of service (by {by}), and only one node may be out at a time: run `ha-cli ready {node}` first (drain and maintenance accept --force)"
    )]
    OtherNodeOut { node: String, by: String },
    #[error(
        "{by} holds the maintenance lock ({purpose}) for up to {seconds} s more: wait until it is released (drain and maintenance accept --force)"
    )]
    Locked {
        by: String,
        purpose: String,
        seconds: u64,
    },
    #[error(
        "node {node} does not support checks of kind {kind}: upgrade ha-agent there first, or remove these checks from the configuration"
    )]
    CheckUnknown { kind: String, node: String },
    #[error(
        "cannot activate version {version}: node {node} does not support it. Upgrade ha-agent there, or remove the node with `ha-cli member remove {node}`"
    )]
    #[serde(rename = "VersionNotSpoken")]
    VersionUnsupported {
        version: RecordVersion,
        node: String,
    },
    #[error(
        "cannot activate version {version}: version {active} is already active, and the version can only be raised"
    )]
    VersionNotHigher {
        version: RecordVersion,
        active: RecordVersion,
    },
    #[error(
        "this cluster uses version {needed}, but the agent on node {node} supports {record_versions}: install an ha-agent there that supports version {needed}"
    )]
    VersionUnsuitable {
        node: String,
        #[serde(rename = "speaks")]
        record_versions: VersionRange,
        needed: RecordVersion,
    },
    /// A text is unsafe to show in a terminal or a log.
    #[error("{field}: the text {why}")]
    TextRefused {
        /// The field's path in the configuration file.
        field: String,
        why: String,
    },
    #[error("hook {0} not found: `ha-cli hooks status` lists the hooks")]
    HookUnknown(String),
    #[error("hook {0} has moved on, or its rollout is not stopped: see `ha-cli hooks status`")]
    TurnOver(String),
    #[error("incident {0} not found: `ha-cli actions` lists the open incidents")]
    IncidentUnknown(u64),
    #[error("the current state of incident {0} does not allow this: see `ha-cli actions`")]
    IncidentMoved(u64),
    #[error("notification channel {0} has already advanced or has been removed")]
    #[serde(rename = "ToldMeanwhile")]
    CursorMoved(String),
    #[error("secret {0} not found: `ha-cli secret list` lists the secrets")]
    SecretUnknown(String),
    #[error(
        "on_quorum_loss = \"serve\" needs the same timing on all nodes: keep \"stop\" until the timing change is complete; `ha-cli status` shows what remains to do"
    )]
    TimingWithSurvivors,
    #[error("the web UI's settings changed meanwhile: check `ha-cli ui status`, then try again")]
    WebUiMoved,
    #[error("this cluster already exists")]
    AlreadyFounded,
    /// A former leader tried to record itself as the VIP owner.
    #[error("epoch {0} is obsolete: the current VIP owner has epoch {1}")]
    EpochOver(Epoch, Epoch),
}
