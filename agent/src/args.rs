//! The command line of `ha-agent`. The doc comments become the help and the man pages.

use clap::{Parser, Subcommand, ValueEnum};
use ha_core::base::id::NodeId;
use ha_core::model::Timing;
use ha_os::WINDOWS;
use ha_os::paths::agent_config;
use std::ffi::OsString;
use std::path::PathBuf;

const EXIT_CODES: &str = "Exit codes:\n  0  success\n  1  failure\n  2  usage error\n  3  selftest did not run all its checks\n  8  an administrator must act: a configuration file is invalid, or this node must rejoin";

const INIT_EXAMPLES: &str = "Examples:
  ha-agent init --cluster /etc/ha-agent/cluster.toml
  systemctl enable --now ha-agent";
const JOIN_EXAMPLES: &str = "Examples:
  ha-cli token create                        # on a member
  ha-agent join 10.0.0.1:7400 --token TOKEN  # on the new node
  systemctl enable --now ha-agent";
const RESTORE_EXAMPLES: &str = "Examples:
  ha-agent restore /root/cluster.backup
  systemctl enable --now ha-agent

Without an agent.toml, use `ha-agent setup --restore FILE`.";
const RECOVER_EXAMPLES: &str = "Examples:
  systemctl stop ha-agent
  ha-agent recover --alone --switched-off node-1 --switched-off node-2
  systemctl start ha-agent";
const REJOIN_EXAMPLES: &str = "Examples:
  ha-cli token create                          # on a member
  systemctl stop ha-agent                      # on this node
  ha-agent rejoin 10.0.0.1:7400 --token TOKEN
  systemctl start ha-agent";
const EXPORT_EXAMPLES: &str = "Examples:
  systemctl stop ha-agent
  ha-agent export /root/cluster.backup";
const RUN_EXAMPLES: &str = "Examples:
  ha-agent run --config /etc/ha-agent/agent.toml";
const SELFTEST_EXAMPLES: &str = "Examples:
  ha-agent selftest --address 10.0.0.99 --peer 10.0.0.2
  ha-agent selftest --connect 10.0.0.99                  # then, on 10.0.0.2
  # On Windows without Npcap:
  ha-agent selftest --vip native --address 10.0.0.99 --peer 10.0.0.2";
const PREFLIGHT_EXAMPLES: &str = "Examples:
  ha-agent preflight --cluster /etc/ha-agent/cluster.toml  # before init
  ha-agent preflight --member 10.0.0.1:7400                # before join";

/// Adapts examples for Linux to this system.
fn examples(text: &str) -> String {
    let commands = ha_os::service::COMMANDS;
    // The first replacement keeps a comment in its column.
    let text = text
        .replace(
            "systemctl stop ha-agent  ",
            &format!("{:25}", commands.stop),
        )
        .replace("systemctl enable --now ha-agent", commands.enable)
        .replace("systemctl start ha-agent", commands.start)
        .replace("systemctl stop ha-agent", commands.stop);
    match WINDOWS {
        true => text.replace("/etc/ha-agent/", "").replace("/root/", ""),
        false => text,
    }
}

#[derive(Parser)]
#[command(name = "ha-agent", version = ha_version::version!(), about = "Load balancer with virtual IP failover. Run one agent on each server", after_help = EXIT_CODES)]
// A width of 0 keeps whole lines, as a pipe needs them.
#[command(term_width = ha_os::process::terminal_columns().unwrap_or(0))]
// Scripts add `--yes` to every command. One that asks for confirmation declares and shows its own.
#[command(arg = clap::arg!(--yes).global(true).hide(true))]
pub struct Args {
    #[command(subcommand)]
    pub command: AgentCommand,
    /// Output format.
    #[arg(long, global = true, value_enum, default_value = "table")]
    pub output: Output,
}

/// Parses the command line. Returns `None` after printing a usage error as JSON; exits on any other
/// usage error.
pub fn parse() -> Option<Args> {
    let rejoined = || ha_core::base::list::rejoin(std::env::args_os());
    let usage_error = match Args::try_parse().or_else(|_| Args::try_parse_from(rejoined())) {
        Ok(args) => return Some(args),
        Err(usage_error) => usage_error,
    };
    let arguments: Vec<OsString> = std::env::args_os().collect();
    // clap prints help, version and errors for people.
    if !usage_error.use_stderr() || !requests_json(&arguments) {
        usage_error.exit();
    }
    let text = usage_error.to_string();
    let lines = text.lines().map(str::trim).take_while(|l| !l.is_empty());
    let first = lines.collect::<Vec<_>>().join(" ");
    let error = first.strip_prefix("error: ").unwrap_or(&first);
    println!(
        "{}",
        serde_json::json!({ "error": error, "findings": null })
    );
    None
}

/// Whether an invalid command line requests JSON output.
fn requests_json(arguments: &[OsString]) -> bool {
    let mut pairs = arguments.windows(2);
    pairs.any(|pair| pair[0] == "--output" && pair[1] == "json")
        || arguments
            .iter()
            .any(|w| w == "--output=json" || w == "--json")
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// Text for people.
    Table,
    /// JSON for scripts.
    Json,
}

#[derive(Subcommand)]
pub enum AgentCommand {
    /// Set up this server: write agent.toml, create or join a cluster, and start the service.
    ///
    /// Shows its plan and asks first. It can be repeated, and undoes its changes if it fails.
    Setup(Box<ha_setup::setup::Options>),
    /// Create a new cluster on this node.
    #[command(after_help = examples(INIT_EXAMPLES))]
    Init {
        /// This node's configuration file.
        #[arg(long, default_value = agent_config())]
        config: PathBuf,
        /// The initial cluster configuration. Make later changes with `ha-cli apply`.
        #[arg(long, required_unless_present = "profile")]
        cluster: Option<PathBuf>,
        /// Use a built-in application profile instead of --cluster; see `ha-cli profile list`.
        #[arg(long, conflicts_with = "cluster")]
        profile: Option<String>,
        /// Set a profile setting. Can be repeated.
        #[arg(long, value_name = "KEY=VALUE", requires = "profile", value_parser = ha_config_profiles::assignment)]
        set: Vec<(String, String)>,
        /// Do not balance: the VIP owner serves all clients, and the other servers stand by.
        #[arg(long, conflicts_with = "cluster")]
        failover_only: bool,
        /// This node's ID, a UUID. Generated by default.
        #[arg(long)]
        id: Option<NodeId>,
        /// Do not run the preflight checks.
        #[arg(long)]
        skip_preflight: bool,
    },
    /// Add this node to an existing cluster.
    #[command(after_help = examples(JOIN_EXAMPLES))]
    Join {
        /// The `listen` address (HOST:PORT) of any running member.
        address: String,
        /// A join token from `ha-cli token create`.
        #[arg(long, env = "HA_TOKEN", hide_env_values = true)]
        token: Option<String>,
        /// This node's configuration file.
        #[arg(long, default_value = agent_config())]
        config: PathBuf,
        /// This node's ID, a UUID. Generated by default.
        #[arg(long)]
        id: Option<NodeId>,
        /// Do not run the preflight checks.
        #[arg(long)]
        skip_preflight: bool,
    },
    /// Restore a lost cluster from a backup.
    ///
    /// The cluster keeps its ID, configuration, users and certificate authority. Power off all old
    /// nodes first. This node's data_dir must be empty.
    #[command(after_help = examples(RESTORE_EXAMPLES))]
    Restore(RestoreArgs),
    /// Write a backup from this node's disk. Needs a stopped agent, but no quorum.
    #[command(after_help = examples(EXPORT_EXAMPLES))]
    Export(ExportArgs),
    /// Recover from permanent loss of quorum, with this node as the only member.
    ///
    /// Use this only if the other nodes are lost for good: restarting them loses nothing. Power
    /// them off and stop this node's agent first. The node keeps its data and gets a new ID;
    /// changes that it had not received are lost. For each other node, `ha-cli token create --replace
    /// NAME` then prints the command that brings it back. If this node's agent runs, `ha-cli
    /// recover` needs no stop.
    #[command(after_help = examples(RECOVER_EXAMPLES))]
    Recover(RecoverArgs),
    /// Bring this node back after it lost its data or the cluster was recovered without it.
    ///
    /// The node keeps its name and gets a new ID. Stop its agent first. Its previous data is kept
    /// in a subdirectory of data_dir.
    #[command(after_help = examples(REJOIN_EXAMPLES))]
    Rejoin(RejoinArgs),
    /// Check that this machine can run the agent. Changes nothing.
    #[command(after_help = examples(PREFLIGHT_EXAMPLES))]
    Preflight {
        /// This node's configuration file.
        #[arg(long, default_value = agent_config())]
        config: PathBuf,
        /// Also check the virtual IPs and frontends of this cluster configuration.
        #[arg(long)]
        cluster: Option<PathBuf>,
        /// Also check connectivity, latency, clock and version against this member (HOST:PORT).
        #[arg(long)]
        member: Option<String>,
        /// The same as `--output json`.
        #[arg(long)]
        json: bool,
    },
    /// Test packet mode or native mode on this machine with a spare address, and write a report.
    ///
    /// Needs no cluster or configuration, and changes no settings. In packet mode, it keeps all
    /// processors busy for 1 s, and transfers up to 16 MiB each way on this machine and 64 MiB with
    /// the peer. In native mode, it adds and removes the address several times.
    #[command(after_help = SELFTEST_EXAMPLES)]
    Selftest(ha_vip_selftest::Options),
    /// Run the agent until it receives SIGTERM, SIGINT or SIGHUP, or Ctrl+C on Windows.
    #[command(after_help = examples(RUN_EXAMPLES))]
    Run {
        /// Run as the Windows service. Only the Service Control Manager passes this.
        #[arg(long, hide = true)]
        service: bool,
        /// This node's configuration file.
        #[arg(long, default_value = agent_config())]
        config: PathBuf,
    },
    /// Validate configuration files.
    Check {
        /// The node configuration (agent.toml) to validate.
        #[arg(long)]
        config: Option<PathBuf>,
        /// The cluster configuration (cluster.toml) to validate.
        #[arg(long)]
        cluster: Option<PathBuf>,
    },
    /// Install the programs and the service without a package.
    #[command(after_help = "Examples:\n  ha-agent install")]
    Install {
        /// Only apply the settings of the existing Windows service, as the MSI does.
        #[arg(long, hide = !WINDOWS, conflicts_with = "root")]
        settings_only: bool,
        /// Then start the service, if this node is set up.
        #[arg(long, hide = !WINDOWS, requires = "settings_only")]
        start: bool,
        /// Install under this directory instead of /.
        #[arg(long, default_value = "/", hide_default_value = true, hide = WINDOWS)]
        root: PathBuf,
    },
    /// Remove the files that `install` created, and the permissions and firewall rules that `setup`
    /// added. Configuration and data are kept.
    #[command(after_help = "Examples:\n  ha-agent uninstall")]
    Uninstall {
        /// Keep the programs and the service, which a package removes itself.
        #[arg(long, hide = !WINDOWS, conflicts_with = "root")]
        settings_only: bool,
        /// Uninstall from this directory instead of /.
        #[arg(long, default_value = "/", hide_default_value = true, hide = WINDOWS)]
        root: PathBuf,
    },
    /// Print a shell completion script.
    Completions {
        /// The shell.
        shell: clap_complete::Shell,
        /// Write the script to this file.
        #[arg(long, value_name = "FILE")]
        output_file: Option<PathBuf>,
    },
    /// Write the man pages, one per command.
    #[command(hide = true)]
    Manual {
        /// The output directory. It is created if necessary.
        directory: PathBuf,
    },
    /// Stop the service, and wait for that for as long as its jobs may run. Started by the MSI.
    #[command(hide = true)]
    StopService,
    /// Try to write the files listed on standard input. Started by `preflight` as the service's user.
    #[command(hide = true)]
    TryWrite,
    /// Remove the virtual IPs when the agent's heartbeats on standard input stop. Started by `run`.
    #[command(hide = true)]
    Warden {
        /// The mark that identifies the managed addresses.
        mark: u8,
    },
    /// Remove the virtual IPs of native mode when the lease ends or the agent dies. Started by `run`.
    #[command(hide = true, name = ha_vip_native::watchdog::COMMAND)]
    AddressWatchdog,
    /// Suspend the parent process and resume it. Started by `run` during `ha-cli drill`.
    #[command(hide = true)]
    SuspendParent {
        /// The ID of the parent process.
        pid: u32,
        /// The length of the suspension.
        milliseconds: u64,
    },
    /// Remove virtual IPs and nftables rules that a crashed agent left. Needs no configuration.
    #[command(hide = WINDOWS, after_help = "Examples:\n  ha-agent cleanup")]
    Cleanup {
        /// Ignored; accepted so that existing scripts keep working.
        #[arg(long)]
        config: Option<PathBuf>,
        /// Keep the rules for `source = "clientip"` and direct mode, which sessions through other
        /// nodes still need. Use this if the agent will restart.
        #[arg(long)]
        for_restart: bool,
    },
}

#[derive(clap::Args)]
pub struct RestoreArgs {
    /// A backup from `ha-cli backup` or `ha-agent export`.
    pub file: PathBuf,
    /// This node's configuration file.
    #[arg(long, default_value = agent_config())]
    pub config: PathBuf,
    /// Read the passphrase from the first line of this file instead of HA_PASSPHRASE or a prompt.
    #[arg(long)]
    pub passphrase_file: Option<PathBuf>,
    /// This node's ID, a UUID. Generated by default.
    #[arg(long)]
    pub id: Option<NodeId>,
    /// Change the cluster's timing to lan, fast or wan.
    #[arg(long, value_parser = ha_setup::setup::parse_timing)]
    pub timing: Option<Timing>,
    /// Do not run the preflight checks.
    #[arg(long)]
    pub skip_preflight: bool,
}

#[derive(clap::Args)]
pub struct ExportArgs {
    /// The backup file to create. It must not exist.
    pub file: PathBuf,
    /// This node's configuration file.
    #[arg(long, default_value = agent_config())]
    pub config: PathBuf,
    /// Read the passphrase from the first line of this file instead of HA_PASSPHRASE or a prompt.
    #[arg(long)]
    pub passphrase_file: Option<PathBuf>,
}

#[derive(clap::Args)]
pub struct RecoverArgs {
    /// Confirm that all other nodes are to be removed from the cluster. Required.
    #[arg(long)]
    pub alone: bool,
    /// Confirm that this member is powered off. Repeat for every other member, or omit to be
    /// prompted.
    #[arg(long, value_name = "NAME", value_delimiter = ',', value_parser = ha_core::base::list::item)]
    pub switched_off: Vec<String>,
    /// This node's configuration file.
    #[arg(long, default_value = agent_config())]
    pub config: PathBuf,
    /// This node's new ID, a UUID. Generated by default.
    #[arg(long)]
    pub id: Option<NodeId>,
    /// Do not run the preflight checks.
    #[arg(long)]
    pub skip_preflight: bool,
}

#[derive(clap::Args)]
pub struct RejoinArgs {
    /// Rejoin although agent.toml lacks labels that the node had. This removes their servers.
    #[arg(long)]
    pub drop_labels: bool,
    /// The `listen` address (HOST:PORT) of any running member.
    pub address: String,
    /// A join token from `ha-cli token create`.
    #[arg(long, env = "HA_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// This node's configuration file.
    #[arg(long, default_value = agent_config())]
    pub config: PathBuf,
    /// This node's new ID, a UUID. Generated by default.
    #[arg(long)]
    pub id: Option<NodeId>,
    /// Do not run the preflight checks.
    #[arg(long)]
    pub skip_preflight: bool,
}
