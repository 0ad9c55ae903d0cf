//! The command line. The doc comments here are the text of `--help` and the man pages.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand};
use ha_core::base::units::parse_duration;

use crate::exit;
use crate::output::Format;

mod drill;
pub mod edit;
mod help;
mod history;
mod import;
mod optional_value;
mod outages;
mod run;
mod states;
mod subcommands;
mod ui;

pub use drill::DrillArgs;
use help::examples;
pub use help::{command, with_examples, with_full_help};
pub use history::{HistoryArgs, HistoryCommand, WhereisArgs};
pub use import::{ExportArgs, ImportArgs};
pub use optional_value::missing_equals_sign;
pub use outages::OutagesArgs;
pub use run::{RunArgs, RunRollingArgs, ServiceCommand, ServiceControl};
pub use states::{
    DrainArgs, Forced, MaintenanceArgs, OverrideArgs, PatchArgs, ReadyArgs, RebalanceArgs,
    ReturnArgs, RollingArgs, StateArgs, StepArgs, Sticky, Then,
};
pub use subcommands::{
    ActionsCommand, AuditCommand, CaCommand, ConfigCommand, ConsistencyCommand, ExplainCommand,
    HooksCommand, MemberCommand, NotifyCommand, PasswordSource, ProfileCommand, SecretCommand,
    TokenCommand, UserCommand,
};
pub use ui::{EnableUiArgs, UiCommand};

/// The heading that keeps these options apart from each command's own.
const GLOBAL: &str = "Global options";

/// Manage a cluster of ha-agent nodes. Connect to any node: followers forward to the leader.
#[derive(Debug, Parser)]
#[command(name = "ha-cli", version, after_help = exit::HELP)]
// Scripts add `--yes` to every command. One that asks for confirmation declares and shows its own.
#[command(arg = clap::arg!(--yes).global(true).hide(true))]
pub struct Cli {
    /// Agent to connect to: unix:PATH, or HOST:PORT with --context. Repeat or separate with commas
    /// to try several in turn [default: the context's addresses, else
    /// unix:/run/ha-agent/control.sock, or the service's named pipe on Windows]
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL,
        env = "HA_ADDRESS",
        value_name = "ADDRESS",
        value_delimiter = ',',
        value_parser = ha_core::base::list::item
    )]
    pub address: Vec<String>,
    /// Credentials file for remote access, from `user add`: a path, or a name in ~/.config/ha-cli
    /// (%APPDATA%\ha-cli on Windows)
    #[arg(long, global = true, help_heading = GLOBAL, env = "HA_CONTEXT", value_name = "FILE")]
    pub context: Option<String>,
    /// Output format
    #[arg(long, global = true, help_heading = GLOBAL, value_enum, default_value = "table")]
    pub output: Format,
    /// Write the result to this file as UTF-8. Use it instead of `>`, which garbles text in Windows
    /// PowerShell
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "FILE")]
    pub output_file: Option<PathBuf>,
    /// Timeout per agent; requests that make a change get three times as long
    #[arg(long, global = true, help_heading = GLOBAL, value_name = "DURATION", value_parser = parse_duration, default_value = "5s")]
    pub timeout: Duration,
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Show current problems, the VIP owner, nodes, servers and services
    #[command(after_help = examples![
        "ha-cli status --watch",
        "ha-cli status --context alice.json --address 10.0.0.2:7400",
    ])]
    Status {
        /// Refresh every second until Ctrl-C
        #[arg(long, conflicts_with = "check")]
        watch: bool,
        /// Run as a monitoring plugin (Nagios, Icinga, Checkmk): one line with performance data
        ///
        /// 0 OK
        /// 1 WARNING: a server is DOWN, a node is unreachable, a frontend is FULL, other warnings
        /// 2 CRITICAL: no VIP owner, a frontend has no server, or the agent has no quorum
        /// 3 UNKNOWN: no agent is reachable, or it cannot ask the VIP owner
        /// A drain or maintenance, scheduled or not, does not raise an alert.
        #[arg(long, verbatim_doc_comment)]
        check: bool,
        /// Show all columns, identifiers, HAProxy's states and the technical details
        #[arg(long, conflicts_with = "check")]
        wide: bool,
    },
    /// Empty a machine and wait until it can be patched or restarted
    ///
    /// New and sticky clients go to other servers, and open sessions can finish. The machine then
    /// enters maintenance. If it owns the virtual IP, the address normally moves first, and the
    /// node finishes its proxied connections. Where the move would reset them, the command says so,
    /// and the address moves when the drain ends.
    #[command(after_help = examples![
        "ha-cli patch node-2",
        "ha-cli return node-2",
        "ha-cli patch --local --take-turns --yes",
    ])]
    Patch(PatchArgs),
    /// Return a machine or server to service and wait until it is UP
    ///
    /// On the machine itself, this also cancels `patch --for-reboot`.
    #[command(after_help = examples![
        "ha-cli return node-2",
        "ha-cli return --local",
    ])]
    Return(ReturnArgs),
    /// Spread sticky devices evenly over the servers again, for example after patching
    ///
    /// Shows a plan, and moves as few devices as possible. A device moves only while it is idle, and
    /// no job is cut. The cluster continues until the spread is even, for at most one day,
    /// and stops if a server fails or is taken out.
    #[command(after_help = examples!(
        "ha-cli rebalance",
        "ha-cli rebalance terminal-servers --idle 1m --yes --wait",
        "ha-cli rebalance --cancel",
    ))]
    Rebalance(RebalanceArgs),
    /// Empty a node or server: its devices move, and its jobs finish
    #[command(after_help = examples![
        "ha-cli drain node-2 --wait",
        "ha-cli drain spoc/server-1 --deadline 30m --reason upgrade",
    ])]
    Drain(DrainArgs),
    /// End every drain and maintenance of a node or server, without waiting
    #[command(after_help = examples![
        "ha-cli ready node-2 --wait",
    ])]
    Ready(ReadyArgs),
    /// Drain a node or server and stop its health checks, or schedule that
    #[command(after_help = examples![
        "ha-cli maintenance node-2 --reason patching",
        "ha-cli maintenance node-2 --at 22:00 --for 2h",
        "ha-cli maintenance node-2 --cancel",
    ])]
    Maintenance(MaintenanceArgs),
    /// Force servers UP or DOWN, ignoring health checks
    #[command(after_help = examples![
        "ha-cli override down spoc/server-1 --until 1h --reason \"disk full\"",
        "ha-cli override end spoc/server-1",
    ])]
    Override(OverrideArgs),
    /// Set the load-balancing weight of servers
    #[command(after_help = examples![
        "ha-cli weight spoc/server-1 50%",
        "ha-cli weight spoc/server-1 reset",
    ])]
    Weight {
        /// NODE, BACKEND/SERVER or NODE/BACKEND
        target: String,
        /// A weight (0 to 256), a percentage of the configured weight (50%), or `reset`
        weight: String,
    },
    /// Clear a client's sticky sessions; its open connections are not affected
    #[command(after_help = examples![
        "ha-cli clear-sticky 10.0.7.21",
    ])]
    ClearSticky {
        /// Client IP address
        #[arg(value_parser = history::client)]
        client: String,
        #[command(flatten)]
        yes: Yes,
    },
    /// Manage server lists in application configuration files
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli hooks preview spoc-knows-management",
        "ha-cli hooks run spoc-knows-management",
    ])]
    Hooks(HooksCommand),
    /// Show the results of connectivity checks between nodes
    Connectivity,
    /// Check for configuration drift between nodes
    Consistency {
        #[command(subcommand)]
        command: Option<ConsistencyCommand>,
    },
    /// Manage the actions that triggers run [default: list]
    #[command(after_help = exit::HELP)]
    Actions {
        #[command(subcommand)]
        command: Option<ActionsCommand>,
    },
    /// Move all clients of an active/passive backend to another server
    ///
    /// The sessions on the previously active server are reset. `status` shows the active server.
    #[command(after_help = examples![
        "ha-cli activate database/db-2",
    ])]
    Activate {
        /// BACKEND/SERVER
        server: String,
    },
    /// Send clients to one server only, overriding load balancing and sticky sessions
    #[command(after_help = examples![
        "ha-cli pin 10.0.7.0/24 spoc/server-1",
    ])]
    Pin {
        /// Client IP address or network
        clients: String,
        /// BACKEND/SERVER
        server: String,
    },
    /// Remove a pin set with `pin`; use `apply` for pins in cluster.toml
    #[command(after_help = examples![
        "ha-cli unpin 10.0.7.0/24 spoc",
    ])]
    Unpin {
        /// Client IP address or network, exactly as pinned
        clients: String,
        /// BACKEND
        backend: String,
    },
    /// Drain each node in turn, run a local command for it and return it to service
    ///
    /// Holds the maintenance lock, so no other user can take a node out of service meanwhile. Stops
    /// at the first failure and leaves that node drained.
    #[command(after_help = examples![
        "ha-cli rolling-restart --command 'ssh $HA_NODE_HOST sudo systemctl restart ha-agent'",
    ])]
    RollingRestart(RollingArgs),
    /// Run an action from a node's agent.toml on that node, or list the actions
    #[command(after_help = examples![
        "ha-cli run",
        "ha-cli run node-2 restart-spoc",
    ])]
    Run(RunArgs),
    /// Drain each node in turn, run an action on it and return it to service
    #[command(after_help = examples![
        "ha-cli run-rolling restart-spoc",
    ])]
    RunRolling(RunRollingArgs),
    /// List and edit load-balanced services, or start and stop the system services of a node
    #[command(subcommand, alias = "services")]
    #[command(after_help = examples![
        "ha-cli service list",
        "ha-cli service add lpd --ports 515,9100",
        "ha-cli service add phoenix --profile phoenix --servers node-1,node-2",
        "ha-cli service set lpd --balance leastconn --sticky 1h",
        "ha-cli service remove lpd",
        "ha-cli service status",
        "ha-cli service stop node-2/spoc",
        "ha-cli service start node-2/spoc",
        "ha-cli service restart node-2/spoc",
    ])]
    Service(ServiceCommand),
    /// Add and remove the ports of a service
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli port add lpd 9101-9102",
        "ha-cli port remove lpd 9102",
    ])]
    Port(edit::PortCommand),
    /// Add, change and remove the servers of a backend
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli server add lpd/spare --host 10.0.0.14 --backup",
        "ha-cli server set lpd/node-1 --weight 2",
        "ha-cli server remove lpd/spare",
    ])]
    Server(edit::ServerCommand),
    /// Set and remove health checks
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli check set lpd --kind tcp --ports 515,9100 --interval 5s",
        "ha-cli check remove lpd/spare",
    ])]
    Check(edit::CheckCommand),
    /// Show the changes in a cluster.toml and apply them
    #[command(after_help = examples![
        "ha-cli config show --output-file cluster.toml",
        "ha-cli diff cluster.toml",
        "ha-cli apply cluster.toml",
    ])]
    Apply {
        /// The new cluster.toml (`-` for standard input)
        file: PathBuf,
        #[command(flatten)]
        yes: Yes,
        /// Apply only if this configuration version is active
        #[arg(
            long,
            value_name = "VERSION",
            default_value_t = 0,
            hide_default_value = true
        )]
        expect_version: u64,
        /// Undo what forms and editing commands have changed since a file was last applied
        #[arg(long)]
        force: bool,
    },
    /// Show what `apply` would change
    Diff {
        /// The new cluster.toml (`-` for standard input)
        file: PathBuf,
        /// Exit with 10 if the file differs from the active configuration
        #[arg(long)]
        exit_code: bool,
    },
    /// Restore an earlier configuration version; asks for confirmation only on a terminal
    #[command(after_help = examples![
        "ha-cli config history",
        "ha-cli rollback 6",
    ])]
    Rollback {
        /// Version to restore [default: the previous version]
        version: Option<u64>,
        #[command(flatten)]
        yes: Yes,
    },
    /// Convert haproxy.cfg and keepalived.conf to cluster.toml
    Import(ImportArgs),
    /// Print the active configuration in HAProxy format
    Export(ExportArgs),
    /// Generate a cluster.toml for a supported application
    #[command(subcommand, visible_alias = "template")]
    Profile(ProfileCommand),
    /// Show or edit the active configuration, and list earlier versions
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli config edit",
        "ha-cli config show --output-file cluster.toml",
    ])]
    Config(ConfigCommand),
    /// List, add, remove and promote nodes
    #[command(subcommand, visible_alias = "node", alias = "nodes")]
    #[command(after_help = examples![
        "ha-cli member list",
        "ha-cli member add node-3 --listen 10.0.0.3:7400",
        "ha-cli member promote node-3",
        "ha-cli member remove node-3",
    ])]
    Member(MemberCommand),
    /// Manage single-use join tokens for new nodes
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli token create --wait",
        "ha-cli token create --replace node-2",
        "ha-cli token revoke 3f9a1c07",
    ])]
    Token(TokenCommand),
    /// Manage users and their roles
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli user add alice --role operator",
        "ha-cli status --context alice.json",
        "ha-cli user add bob --role admin --history --web",
        "ha-cli user passwd bob --generate",
        "ha-cli user set bob --role operator",
        "ha-cli user remove bob",
    ])]
    User(UserCommand),
    /// Show and rotate the cluster's certificate authority (CA)
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli ca rotate",
        "ha-cli ca retire",
    ])]
    Ca(CaCommand),
    /// Manage the write-only passwords and keys that cluster.toml refers to
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli secret set smtp",
        "ha-cli secret remove smtp",
    ])]
    Secret(SecretCommand),
    /// Set up, list and test alert channels (email, webhook, syslog)
    #[command(subcommand, visible_alias = "alert", alias = "alerts")]
    #[command(after_help = examples![
        "ha-cli notify add on-call --to ops@example.org --from ha@example.org --mailer mail:25",
        "ha-cli notify add chat --url --format teams",
        "ha-cli notify list",
        "ha-cli notify test on-call",
        "ha-cli notify set on-call --severity crit",
        "ha-cli notify remove chat",
    ])]
    Notify(NotifyCommand),
    /// Show and verify the audit log
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Collect diagnostics into one text file, without secrets
    #[command(after_help = examples![
        "ha-cli support-bundle support.txt",
    ])]
    SupportBundle {
        /// Output file; must not exist [default: ha-support-TIME.txt in the current directory]
        file: Option<PathBuf>,
    },
    /// Write an encrypted backup for disaster recovery with `ha-agent restore`
    ///
    /// The backup contains the configuration, server states, users and the CA private key.
    #[command(after_help = examples![
        "ha-cli backup cluster.backup --passphrase-file /root/passphrase",
    ])]
    Backup {
        /// Output file; must not exist
        file: PathBuf,
        /// Read the passphrase from the first line of FILE [default: HA_PASSPHRASE, else a prompt]
        #[arg(long, value_name = "FILE")]
        passphrase_file: Option<PathBuf>,
    },
    /// Let this node serve although the gateway and the other servers are down
    ///
    /// A node that loses the other servers takes the virtual IP only if the gateway answers it. Run
    /// this on that node as a local administrator, after you have checked that the others are off.
    /// It lasts until the gateway answers again.
    #[command(after_help = examples![
        "ha-cli serve-alone",
    ])]
    ServeAlone {
        #[command(flatten)]
        yes: Yes,
    },
    /// Recover from permanent loss of quorum, without stopping this node
    ///
    /// Use this only if the other nodes are lost for good: restarting them loses nothing. Power
    /// them off, and run it on the surviving node as a local administrator. That node becomes the
    /// only member, and keeps the virtual IP and its connections. Changes that it had not received
    /// are lost. If its agent cannot start, use `ha-agent recover --alone`.
    #[command(after_help = examples![
        "ha-cli recover --switched-off node-1",
    ])]
    Recover {
        /// A member that is powered off; repeat for every other member
        #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = ha_core::base::list::item)]
        switched_off: Vec<String>,
        #[command(flatten)]
        yes: Yes,
    },
    /// Move leadership and the virtual IPs to another node (planned failover)
    ///
    /// The former owner finishes its proxied TCP connections, for up to 1 hour or while jobs run.
    /// Where the move resets them instead, the command says how many and why.
    #[command(after_help = examples![
        "ha-cli move-leader node-2 --wait",
    ])]
    #[command(visible_alias = "move-vip")]
    MoveLeader {
        /// Target node [default: the best candidate]
        node: Option<String>,
        /// Wait until the node is leader and VIP owner, for at most LIMIT (30s if omitted)
        #[arg(long, value_name = "LIMIT", num_args = 0..=1, require_equals = true,
              default_missing_value = "30s", value_parser = parse_duration)]
        wait: Option<Duration>,
    },
    /// Test failover: take the VIP from each node by handover, suspension and kill
    #[command(after_help = examples![
        "ha-cli drill",
        "ha-cli drill --node node-2 --step suspend --yes",
    ])]
    Drill(DrillArgs),
    /// List the reports of the last drills, or show one
    Drills {
        /// Number of the report to show
        number: Option<u64>,
    },
    /// List open sessions
    #[command(after_help = examples![
        "ha-cli sessions --server spoc/server-1",
    ])]
    Sessions {
        /// Filter by client IP address
        #[arg(long, default_value = "", hide_default_value = true, value_parser = history::client)]
        client: String,
        /// Filter by BACKEND/SERVER
        #[arg(long, default_value = "", hide_default_value = true)]
        server: String,
        /// Maximum number of sessions (0 for all)
        #[arg(long, default_value_t = 100)]
        limit: u32,
    },
    /// List a frontend's VIP and server addresses, for client-side failover
    Endpoints {
        /// Frontend name
        frontend: String,
        /// One address per line, an INI section, JSON, or JSON signed by the responding node (JWS)
        #[arg(long, default_value = "plain", value_parser = ["plain", "ini", "json", "jws"])]
        format: String,
    },
    /// Show which server a printer or other client uses
    #[command(after_help = examples![
        "ha-cli whereis 10.0.7.21 --history --since 1d",
        "ha-cli whereis printer-12 --at 10:15",
    ])]
    Whereis(WhereisArgs),
    /// Show the connection history; each lookup is recorded in the audit log
    #[command(after_help = examples![
        "ha-cli history --client 10.0.7.0/24 --since 2h",
        "ha-cli history erase 10.0.7.21",
    ])]
    History(HistoryArgs),
    /// Show the cluster's event log
    #[command(after_help = examples![
        "ha-cli events --since 1h --grep node-2",
        "ha-cli events --follow",
    ])]
    Events {
        /// Keep printing new events until Ctrl-C
        #[arg(long)]
        follow: bool,
        /// Only events since this local time (10:15, "2026-12-18 10:15"), or within this period (2h)
        #[arg(long, value_name = "TIME", value_parser = crate::local_time::since)]
        since: Option<u64>,
        /// Only events that contain this text
        #[arg(
            long,
            value_name = "TEXT",
            default_value = "",
            hide_default_value = true
        )]
        grep: String,
        /// Maximum number of past events (0 for all)
        #[arg(long, default_value_t = 0, hide_default_value = true)]
        limit: u32,
    },
    /// List past failovers and server failures, with downtime and lost sessions
    Failovers,
    /// Report each service's availability and outages in a month
    #[command(after_help = examples![
        "ha-cli outages",
        "ha-cli outages --month 2026-11 --csv --output-file november.csv",
    ])]
    #[command(visible_alias = "availability")]
    Outages(OutagesArgs),
    /// Explain a failover, or why a node owns the VIP
    #[command(subcommand)]
    #[command(after_help = examples![
        "ha-cli explain vip",
        "ha-cli explain failover",
    ])]
    Explain(ExplainCommand),
    /// Open the web UI through a local tunnel, or serve it on the nodes
    #[command(after_help = examples![
        "ha-cli ui --open",
        "ha-cli ui disable",
    ])]
    Ui(UiArgs),
    /// Try a simulated print site with three agents on this machine
    ///
    /// On a terminal, the demo opens the site in the web UI. With --once, or if its output is
    /// redirected, it kills the VIP owner and reports the failover as text. It needs no privileges.
    #[command(after_help = examples![
        "ha-cli demo",
        "ha-cli demo --once",
    ])]
    Demo(DemoArgs),
    /// Print the version of this program; `status` shows those of the nodes
    Version,
    /// Write the man pages, one per command
    #[command(hide = true)]
    Manual {
        /// Output directory; created if missing
        directory: PathBuf,
    },
    /// Print a shell completion script
    #[command(after_help = examples![
        "ha-cli completions powershell | Out-String | Invoke-Expression",
        "ha-cli completions bash > /etc/bash_completion.d/ha-cli",
    ])]
    Completions {
        /// Target shell
        shell: clap_complete::Shell,
    },
}

/// The flag shared by commands that ask for confirmation.
#[derive(Clone, Copy, Debug, Args)]
pub struct Yes {
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
}

#[derive(Debug, Args)]
pub struct UiArgs {
    #[command(subcommand)]
    pub command: Option<UiCommand>,
    /// Print a single-use sign-in link to the web UI that a node serves
    #[arg(long, conflicts_with_all = ["port", "open"])]
    pub link: bool,
    /// Local port on 127.0.0.1 [default: a free port on a random loopback address]
    #[arg(long, default_value_t = 0, hide_default_value = true)]
    pub port: u16,
    /// Open the link in the default browser
    #[arg(long)]
    pub open: bool,
}

#[derive(Debug, Args)]
pub struct DemoArgs {
    /// Show one failover as text, and exit
    #[arg(long, conflicts_with_all = ["site", "port"])]
    pub once: bool,
    /// Open the print site in the web UI, even without a terminal
    #[arg(long)]
    pub site: bool,
    /// Serve the site on this port of 127.0.0.1, for example for `ssh -L`; implies --site
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// As text: how long to run normally before killing the leader
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "4s")]
    pub steady: Duration,
    /// Path of ha-agent [default: next to ha-cli, else built from source]
    #[arg(long, value_name = "FILE")]
    pub agent: Option<PathBuf>,
}
