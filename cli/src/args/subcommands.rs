//! The nested subcommands, such as `config show` and `user add`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Subcommand;
use ha_core::base::units::parse_duration;

use super::Yes;
use super::help::examples;

#[derive(Debug, Subcommand)]
pub enum ConfigCommand {
    /// Open the active configuration in an editor, then show the difference and apply it
    ///
    /// The editor is VISUAL or EDITOR, else Notepad on Windows and vi elsewhere. If the change is
    /// not applied, your text stays in a file that the error names.
    Edit(Yes),
    /// List the retained configuration versions
    History,
    /// Print a configuration version as it was applied
    Show {
        /// Version to print [default: the active version]
        version: Option<u64>,
    },
}

#[derive(Debug, Subcommand)]
pub enum MemberCommand {
    /// List the nodes
    List,
    /// Print the steps and commands for joining a new node
    Add {
        /// Name of the new node
        #[arg(default_value = "node-N", hide_default_value = true)]
        name: String,
        /// Address on which the new node listens for other nodes and ha-cli
        #[arg(
            long,
            value_name = "HOST:PORT",
            default_value = "ADDRESS-OF-THE-NEW-NODE:7400"
        )]
        listen: String,
        /// Role of the new node; a witness votes but carries no traffic
        #[arg(long, default_value = "server", value_parser = ["server", "witness"])]
        role: String,
    },
    /// Remove a node permanently, or one that will not rejoin after a recovery
    Remove {
        /// Node name or ID
        node: String,
        /// Proceed even if a reachable voter has not caught up; quorum is still required
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        yes: Yes,
    },
    /// Promote a learner to voter
    Promote {
        /// Node name or ID
        node: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum TokenCommand {
    /// Create a join token, and print it with the `ha-agent setup` command for the new server
    Create {
        /// How long the token is valid
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "1h")]
        ttl: Duration,
        /// Role of the node that may join with it
        #[arg(long, default_value = "server", value_parser = ["server", "witness"])]
        role: String,
        /// Print the command that replaces or rejoins this lost node; a member keeps its role
        #[arg(long, value_name = "NODE")]
        replace: Option<String>,
        /// Show the progress until the node has joined and its servers are UP
        #[arg(long)]
        wait: bool,
    },
    /// List open, used, expired and revoked tokens
    List,
    /// Revoke a token
    Revoke {
        /// Token ID, from `token list`
        id: String,
        #[command(flatten)]
        yes: Yes,
    },
}

#[derive(Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user with a credentials file, or with a password for the web UI
    ///
    /// If the user exists with the same password and permissions, nothing changes. Any other
    /// existing user needs --replace.
    #[command(group = clap::ArgGroup::new("with_password"))]
    #[command(mut_group("PasswordSource", |group| group.requires("with_password").conflicts_with("file")))]
    Add {
        /// User name, as shown in the event log
        name: String,
        /// A viewer can read; an operator can also drain and move the leader; an admin can also
        /// change configuration and membership
        #[arg(long, value_parser = ["viewer", "operator", "admin"])]
        role: String,
        /// Allow reading the connection history, which no role includes
        #[arg(long, conflicts_with = "password")]
        history: bool,
        /// Use a password for reading statistics over HTTP instead of writing a file; it is
        /// generated and printed unless --password-file is given
        #[arg(long, group = "with_password", conflicts_with = "file")]
        password: bool,
        /// Path of the credentials file [default: NAME.json in the current directory]
        #[arg(long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Let the user sign in to the web UI; prompts for the password, or reads standard input
        #[arg(long, group = "with_password", conflicts_with = "file")]
        web: bool,
        /// Replace an existing user of this name, whose credentials stop working
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        source: PasswordSource,
    },
    /// Reset the password of a web UI user, who is then signed out
    Passwd {
        /// User name
        name: String,
        #[command(flatten)]
        source: PasswordSource,
    },
    /// Change the permissions of a web UI user, who is then signed out
    #[command(group = clap::ArgGroup::new("change").required(true).multiple(true))]
    Set {
        /// User name
        name: String,
        /// The new role
        #[arg(long, group = "change", value_parser = ["viewer", "operator", "admin"])]
        role: Option<String>,
        /// Allow reading the connection history
        #[arg(long, group = "change")]
        history: bool,
        /// Forbid reading the connection history
        #[arg(long, group = "change", conflicts_with = "history")]
        no_history: bool,
        /// Demote the last local admin, although Active Directory is configured
        #[arg(long)]
        force: bool,
    },
    /// List users
    List,
    /// Remove a user and revoke their access immediately
    ///
    /// A domain account is only signed out. To keep it out, disable it in Active Directory first.
    Remove {
        /// User name
        name: String,
        /// Remove the last local admin, although Active Directory is configured
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        yes: Yes,
    },
}

#[derive(Debug, clap::Args)]
#[group(multiple = false)]
pub struct PasswordSource {
    /// Generate the password and print it once
    #[arg(long)]
    pub generate: bool,
    /// Read the password from the first line of FILE, or with `-` of standard input
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub enum CaCommand {
    /// List the CAs and the nodes that use each
    Show,
    /// Create a new CA and wait until every node uses it; the old CA is trusted for 30 more days
    Rotate {
        #[command(flatten)]
        yes: Yes,
    },
    /// Stop trusting the old CA now
    Retire {
        /// Proceed even if this locks nodes out
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        yes: Yes,
    },
}

#[derive(Debug, Subcommand)]
pub enum ExplainCommand {
    /// Show the timeline of a failover or server failure
    Failover {
        /// Number from `ha-cli failovers` [default: the latest]
        #[arg(default_value_t = 0, hide_default_value = true)]
        number: u64,
    },
    /// Show which node owns a virtual IP and why
    Vip {
        /// Virtual IP name [default: all]
        #[arg(default_value = "", hide_default_value = true)]
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum ProfileCommand {
    /// List the profiles
    List,
    /// Show a profile's settings
    Show {
        /// Profile name
        name: String,
    },
    /// Print a cluster.toml generated from a profile
    #[command(after_help = examples![
        "ha-cli profile new paragon --set virtual_ip=10.0.0.100/24 --set nodes=a,b,c --output-file cluster.toml",
    ])]
    New {
        /// Profile name
        name: String,
        /// Set one of the settings that `profile show` lists (repeatable)
        #[arg(long, value_name = "KEY=VALUE", value_parser = ha_config_profiles::assignment)]
        set: Vec<(String, String)>,
        /// Do not balance: the VIP owner serves all clients, and the other servers stand by
        #[arg(long)]
        failover_only: bool,
        /// Include the profile's hooks, which need settings in each node's agent.toml
        #[arg(long)]
        hooks: bool,
    },
}

#[derive(Debug, Subcommand)]
pub enum ActionsCommand {
    /// List open incidents and the actions run for them
    List,
    /// Show what a trigger would run, on which node and with which environment
    Preview {
        /// Name of a [[trigger]] [default: all]
        #[arg(default_value = "", hide_default_value = true)]
        name: String,
    },
    /// Rerun an action that failed or whose outcome is unknown
    #[command(after_help = examples![
        "ha-cli actions retry 4",
    ])]
    Retry {
        /// Incident number, from `actions list`
        incident: u64,
    },
    /// Close an incident without running further actions, including its undo action
    #[command(after_help = examples![
        "ha-cli actions forget 4",
    ])]
    Forget {
        /// Incident number, from `actions list`
        incident: u64,
        #[command(flatten)]
        yes: Yes,
    },
}

#[derive(Debug, Subcommand)]
pub enum ConsistencyCommand {
    /// Compare each node's copy with the most common one
    Diff {
        /// Name of the [[consistency_check]]
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum HooksCommand {
    /// Show whether each managed file is up to date
    Status,
    /// Show the lines that would change on each node
    Preview {
        /// Hook name
        name: String,
    },
    /// Resume a rollout that stopped at a node
    Run {
        /// Hook name
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum SecretCommand {
    /// Set a secret; the value is prompted for or read from standard input
    Set {
        /// Secret name, as in `secret = "NAME"`
        name: String,
    },
    /// List secret names and what uses them
    List,
    /// Remove a secret
    Remove {
        /// Secret name
        name: String,
        #[command(flatten)]
        yes: Yes,
    },
}

#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    #[command(flatten)]
    Edit(super::edit::ChannelEdit),
    /// List notification channels, with queued events and the last error
    List,
    /// Send a test notification and report the result
    Test {
        /// Name of the [[notify]] channel
        name: String,
    },
}

#[derive(Debug, Subcommand)]
pub enum AuditCommand {
    /// Print the audit log of a node, or of saved copies
    Show {
        /// Audit log files, oldest first (`-` for standard input) [default: the connected node's
        /// log]
        files: Vec<PathBuf>,
        /// Only entries that contain this text
        #[arg(
            long,
            value_name = "TEXT",
            default_value = "",
            hide_default_value = true
        )]
        grep: String,
    },
    /// Check for changed, removed or reordered entries; exits with 1 if there are any
    Verify {
        /// Audit log or syslog files, oldest first (`-` for standard input) [default: the connected
        /// node's log]
        files: Vec<PathBuf>,
    },
}

impl AuditCommand {
    /// The files to read instead of a node's audit log.
    pub fn files(&self) -> &[PathBuf] {
        match self {
            AuditCommand::Show { files, .. } | AuditCommand::Verify { files } => files,
        }
    }
}
