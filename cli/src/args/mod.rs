//! The command line. Its doc comments are the texts of `--help` and the manual pages.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};

use crate::exit;
use crate::human::parse_duration;
use crate::output::Format;

mod import;
mod journal;
mod manage;
mod runs;
mod states;
mod told;

pub use import::{ExportArgs, ImportArgs};
pub use journal::{JournalArgs, JournalCommand};
pub use manage::{
    ActionsCommand, CaCommand, ConfigCommand, ExplainCommand, HooksCommand, MemberCommand,
    ProfileCommand, SameCommand, TokenCommand, UserCommand,
};
pub use runs::{RunArgs, RunRollingArgs, ServiceCommand};
pub use states::{
    DrainArgs, Forced, MaintenanceArgs, OverrideArgs, RollingArgs, StateArgs, StepArgs, Sticky,
    Then,
};
pub use told::{AuditCommand, NotifyCommand, SecretCommand};

/// Operates a cluster of ha-agent nodes. Any agent can be asked: a follower forwards.
#[derive(Debug, Parser)]
#[command(name = "ha-cli", version, after_help = exit::HELP, after_long_help = exit::HELP)]
pub struct Cli {
    /// An agent: unix:PATH on this machine, HOST:PORT with a context; several are tried in turn (again, or separated by commas)
    /// [default: those of the context, else unix:/run/ha-agent/control.sock]
    #[arg(
        long,
        global = true,
        env = "HA_ADDRESS",
        value_name = "ADDRESS",
        value_delimiter = ','
    )]
    pub address: Vec<String>,
    /// As whom to come, over the network: the file that `user add` wrote, or its name in ~/.config/ha-cli
    #[arg(long, global = true, env = "HA_CONTEXT", value_name = "FILE")]
    pub context: Option<String>,
    /// For people or for programs
    #[arg(long, global = true, value_enum, default_value = "table")]
    pub output: Format,
    /// How long one agent may take to answer; three times as long for a change
    #[arg(long, global = true, value_name = "DURATION", value_parser = parse_duration, default_value = "5s")]
    pub timeout: Duration,
    /// What to do
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Shows nodes, holder, servers, frontends and sessions
    Status {
        /// Again every second until Ctrl-C
        #[arg(long, conflicts_with = "check")]
        watch: bool,
        /// One line with performance data, as a monitoring plugin (Nagios, Icinga, Checkmk)
        ///
        /// 0 OK.
        /// 1 WARNING: clients are served, and a server is DOWN, a node is away, a frontend is FULL, or there is a warning.
        /// 2 CRITICAL: nobody holds the virtual IPs, a frontend has no server, or the agent that answers hears no majority.
        /// 3 UNKNOWN: no agent answers.
        /// What an operator took out, now or as planned, is no reason for any of them.
        #[arg(long, verbatim_doc_comment)]
        check: bool,
    },
    /// Gives a target no new clients and lets its sessions end
    Drain(DrainArgs),
    /// Lets a target serve again (also takes a drain back)
    Ready(StateArgs),
    /// Takes a target out: no traffic, no checks. At once, or from --at on for a while
    Maintenance(MaintenanceArgs),
    /// Says how servers are, whatever their checks say, until that is ended or ends by itself
    Override(OverrideArgs),
    /// Sets how many new clients servers get: N (0 to 256), a share of what is configured (50%), or reset
    Weight {
        /// NODE, BACKEND/SERVER or NODE/BACKEND
        target: String,
        /// N | N% | reset
        weight: String,
    },
    /// Ends a client's bindings: its next connection is balanced anew, sessions that it has go on
    Unbind {
        /// Its address
        client: String,
        #[command(flatten)]
        yes: Yes,
    },
    /// Looks after files of other programs that name the nodes
    #[command(subcommand)]
    Hooks(HooksCommand),
    /// Shows whether nodes reach each other at the ports that they must
    Mesh,
    /// Shows whether what must be the same on several nodes is
    Same {
        #[command(subcommand)]
        command: Option<SameCommand>,
    },
    /// Looks after what one node runs once for the whole cluster [default: list]
    #[command(after_help = exit::HELP)]
    Actions {
        #[command(subcommand)]
        command: Option<ActionsCommand>,
    },
    /// Sends clients to one server of its backend and to no other, whatever else is said of them
    Pin {
        /// An address or a network
        clients: String,
        /// BACKEND/SERVER
        server: String,
    },
    /// Takes such a pin back; those of the configuration are changed with `apply`
    Unpin {
        /// The address or network, as it was pinned
        clients: String,
        /// BACKEND
        backend: String,
    },
    /// Takes each node out in turn, runs a command for it, and brings it back; nobody else takes nodes out meanwhile
    RollingRestart(RollingArgs),
    /// Runs something once on one node, which that node's own agent.toml names
    Run(RunArgs),
    /// Takes each node out in turn, runs something there that its own agent.toml names, and brings it back
    RunRolling(RunRollingArgs),
    /// Shows and steers the services that nodes name in their agent.toml
    #[command(subcommand)]
    Service(ServiceCommand),
    /// Changes the cluster's configuration, after showing the difference
    Apply {
        /// The new cluster.toml (`-` = standard input)
        file: PathBuf,
        #[command(flatten)]
        yes: Yes,
        /// Only when this version is in force
        #[arg(
            long,
            value_name = "VERSION",
            default_value_t = 0,
            hide_default_value = true
        )]
        expect_version: u64,
    },
    /// Shows what `apply` would change
    Diff {
        /// The new cluster.toml (`-` = standard input)
        file: PathBuf,
    },
    /// Goes back to an earlier configuration, after showing the difference
    Rollback {
        /// The version to go back to [default: the one before the current]
        version: Option<u64>,
        #[command(flatten)]
        yes: Yes,
    },
    /// Reads haproxy.cfg and keepalived.conf, and prints the same as cluster.toml
    Import(ImportArgs),
    /// Prints the configuration in force for those who know HAProxy
    Export(ExportArgs),
    /// Writes a first cluster.toml for a system that this is made for
    #[command(subcommand)]
    Profile(ProfileCommand),
    /// Looks at the configurations that are kept
    #[command(subcommand)]
    Config(ConfigCommand),
    /// Lists and changes the nodes of the cluster
    #[command(subcommand)]
    Member(MemberCommand),
    /// Lets new nodes in: a token works once
    #[command(subcommand)]
    Token(TokenCommand),
    /// Lets operators in, each with a role
    #[command(subcommand)]
    User(UserCommand),
    /// Looks at and changes the cluster's certificate authority
    #[command(subcommand)]
    Ca(CaCommand),
    /// Keeps passwords and keys that the configuration names: they go in, and never out again
    #[command(subcommand)]
    Secret(SecretCommand),
    /// Looks whether those who are told what happens can be told
    #[command(subcommand)]
    Notify(NotifyCommand),
    /// Shows who did what, and whether the record of it was changed
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Writes everything that a helper needs into one file of text, without secrets
    SupportBundle {
        /// Where to; must not be there yet [default: ha-support-TIME.txt here]
        file: Option<PathBuf>,
    },
    /// Writes configuration, states of servers, operators and authority into a file, encrypted; `ha-agent restore` reads it
    Backup {
        /// Where to; must not be there yet
        file: PathBuf,
        /// A file with the passphrase on its first line [default: HA_PASSPHRASE, or it is asked for]
        #[arg(long, value_name = "FILE")]
        passphrase_file: Option<PathBuf>,
    },
    /// Hands leadership and the virtual IPs to another node
    MoveLeader {
        /// To which node [default: the best]
        node: Option<String>,
        /// Wait until it leads and holds; at most LIMIT
        #[arg(long, value_name = "LIMIT", num_args = 0..=1, require_equals = true,
              default_missing_value = "30s", value_parser = parse_duration)]
        wait: Option<Duration>,
    },
    /// Lists the sessions
    Sessions {
        /// Only of this client address
        #[arg(long, default_value = "", hide_default_value = true)]
        client: String,
        /// Only to this BACKEND/SERVER
        #[arg(long, default_value = "", hide_default_value = true)]
        server: String,
        /// At most so many (0 = all)
        #[arg(long, default_value_t = 100)]
        limit: u32,
    },
    /// Lists where clients of a frontend can go that try one address after the other: the virtual IP, then its servers
    Endpoints {
        /// The frontend
        frontend: String,
        /// One on each line, a section of an ini file, JSON, or that signed by the node that answers (JWS)
        #[arg(long, default_value = "plain", value_parser = ["plain", "ini", "json", "jws"])]
        format: String,
    },
    /// Says which server a client comes back to
    Whereis {
        /// The client's address
        client: String,
        /// And where it was, of all nodes; takes the permission that `journal` takes
        #[arg(long)]
        history: bool,
        /// With --history: only who was there that lately
        #[arg(long, value_name = "DURATION", value_parser = parse_duration, requires = "history")]
        since: Option<Duration>,
    },
    /// Shows who went where, of all nodes, the newest first; each reading is an event
    Journal(JournalArgs),
    /// Shows what happened
    Events {
        /// Go on with what happens from now, until Ctrl-C
        #[arg(long)]
        follow: bool,
        /// Only what is younger
        #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
        since: Option<Duration>,
        /// Only what contains this text
        #[arg(
            long,
            value_name = "TEXT",
            default_value = "",
            hide_default_value = true
        )]
        grep: String,
        /// At most so many of the past (0 = all that match)
        #[arg(long, default_value_t = 0, hide_default_value = true)]
        limit: u32,
    },
    /// Lists changes of holder and losses of servers: how long the address was silent, what became of sessions
    Failovers,
    /// Says why things are as they are
    #[command(subcommand)]
    Explain(ExplainCommand),
    /// Opens the page for a browser on this machine, by your own connection to the cluster
    Ui(UiArgs),
    /// Shows a failover on this machine: three agents, three servers, one client, one kill
    Demo(DemoArgs),
    /// Writes the manual pages, one per command
    #[command(hide = true)]
    Manual {
        /// Where to; made when it is not there
        directory: PathBuf,
    },
    /// Prints completions for a shell
    Completions {
        /// Which shell
        shell: clap_complete::Shell,
    },
}

/// What commands take that ask first.
#[derive(Clone, Copy, Debug, Args)]
pub struct Yes {
    /// Do not ask
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct UiArgs {
    /// Print a link to the page that a node serves itself (`web` in its agent.toml): it signs one browser in, once
    #[arg(long, conflicts_with_all = ["port", "open"])]
    pub link: bool,
    /// The port on this machine, at 127.0.0.1 [default: a free one at an address of its own]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub port: u16,
    /// Open it in the browser too
    #[arg(long)]
    pub open: bool,
}

#[derive(Debug, Args)]
pub struct DemoArgs {
    /// End after the first failover
    #[arg(long)]
    pub once: bool,
    /// How long all is well before the leader is killed
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "4s")]
    pub steady: Duration,
    /// The ha-agent to run [default: beside ha-cli, else it is built]
    #[arg(long, value_name = "FILE")]
    pub agent: Option<PathBuf>,
}
