//! Arguments of the commands that change administrative states.

use std::time::Duration;

use clap::{Args, ValueEnum};
use ha_core::base::units::parse_duration;

use super::Yes;

/// Arguments shared by `drain`, `ready` and `maintenance`.
#[derive(Debug, Args)]
pub struct StateArgs {
    /// NODE, BACKEND/SERVER or NODE/BACKEND
    pub target: String,
    /// Reason, shown in the status and the event log
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true
    )]
    pub reason: String,
    /// Proceed even if this is the last usable server
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub yes: Yes,
}

#[derive(Debug, Args)]
pub struct ReadyArgs {
    #[command(flatten)]
    pub state: StateArgs,
    /// Wait until the servers are UP, for at most LIMIT (1m if omitted) plus their `warmup`
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, require_equals = true,
          default_missing_value = "1m", value_parser = parse_duration)]
    pub wait: Option<Duration>,
}

#[derive(Debug, Args)]
pub struct MaintenanceArgs {
    #[command(flatten)]
    pub state: StateArgs,
    /// Cut the running jobs instead of letting them finish
    #[arg(long, conflicts_with_all = ["at", "cancel"])]
    pub now: bool,
    /// Wait until the jobs have ended and the maintenance has begun, for at most LIMIT [default: no
    /// limit]
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, require_equals = true,
          default_missing_value = "3650d", value_parser = parse_duration)]
    pub wait: Option<Duration>,
    /// Schedule the start, in local time: 22:00 (next occurrence), "2026-12-18 22:00" or now
    #[arg(long, value_name = "TIME", requires = "lasts", conflicts_with_all = ["wait", "force"])]
    pub at: Option<String>,
    /// Length of the scheduled maintenance
    #[arg(long = "for", value_name = "DURATION", requires = "at", value_parser = parse_duration)]
    pub lasts: Option<Duration>,
    /// Start draining this long before the scheduled maintenance
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "30m")]
    pub drain: Duration,
    /// Cancel scheduled maintenance, or end it if it has started
    #[arg(long, conflicts_with_all = ["at", "lasts", "wait", "force", "reason"])]
    pub cancel: bool,
}

#[derive(Debug, Args)]
pub struct DrainArgs {
    #[command(flatten)]
    pub state: StateArgs,
    /// Close the sessions that remain after this time [default: jobs take as long as they need]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub deadline: Option<Duration>,
    /// What happens to sticky clients: move sends their next connection elsewhere, honour keeps them
    /// on the server
    #[arg(long, value_enum, default_value = "move")]
    pub sticky: Sticky,
    /// State to enter when the drain ends [default: stay drained]
    #[arg(long, value_enum)]
    pub then: Option<Then>,
    /// Wait until the target is empty, for at most LIMIT [default: no limit]
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, require_equals = true,
          default_missing_value = "3650d", value_parser = parse_duration)]
    pub wait: Option<Duration>,
}

#[derive(Debug, Args)]
pub struct PatchArgs {
    /// NODE, or the BACKEND/SERVER or address of any server on the machine
    #[arg(required_unless_present_any = ["local", "for_reboot"])]
    pub target: Option<String>,
    /// Patch the machine on which this command runs
    #[arg(long, conflicts_with = "target")]
    pub local: bool,
    /// First wait until the other machines can serve without this one, for at most LIMIT (4h if
    /// omitted); exit with code 4 if they cannot
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, require_equals = true,
          default_missing_value = "4h", value_parser = parse_duration, conflicts_with = "force")]
    pub take_turns: Option<Duration>,
    /// Empty this machine as its shutdown does: jobs get up to 5 minutes, and it returns by itself after
    /// the restart, or after 10 minutes without one
    #[arg(long, conflicts_with_all = ["target", "take_turns", "deadline", "reason", "force"])]
    pub for_reboot: bool,
    /// Close the sessions that remain after this time
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "30m")]
    pub deadline: Duration,
    /// Reason, shown in the status and the event log
    #[arg(long, value_name = "TEXT", default_value = "patching")]
    pub reason: String,
    /// Proceed even if this leaves a backend without a usable server
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub yes: Yes,
}

#[derive(Debug, Args)]
pub struct ReturnArgs {
    /// NODE, BACKEND/SERVER, NODE/BACKEND or a server's address
    #[arg(required_unless_present = "local")]
    pub target: Option<String>,
    /// Return the machine on which this command runs
    #[arg(long, conflicts_with = "target")]
    pub local: bool,
    /// How long to wait for the agent, its quorum and the servers, in addition to their `warmup`
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "5m")]
    pub back_within: Duration,
}

#[derive(Debug, Args)]
pub struct RebalanceArgs {
    /// Backend or group; the backends that share its stick table move with it [default: all]
    pub backend: Option<String>,
    /// Move a device only after it has had no open connection for this long [default: 5m]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub idle: Option<Duration>,
    /// Also move devices whose connections stay open but idle, and close those connections
    #[arg(long, conflicts_with = "cancel")]
    pub close_idle: bool,
    /// Show progress until the spread is even, for at most LIMIT (30m if omitted)
    #[arg(long, value_name = "LIMIT", num_args = 0..=1, require_equals = true,
          default_missing_value = "30m", value_parser = parse_duration)]
    pub wait: Option<Duration>,
    /// Only show the plan or the progress
    #[arg(long, conflicts_with = "wait")]
    pub dry_run: bool,
    /// End the rebalancing; devices that have moved stay on their new servers
    #[arg(long, conflicts_with_all = ["idle", "wait", "dry_run"])]
    pub cancel: bool,
    #[command(flatten)]
    pub yes: Yes,
}

#[derive(Debug, Args)]
pub struct OverrideArgs {
    /// State to force, or `end` to clear the override
    #[arg(value_enum)]
    pub state: Forced,
    /// NODE, BACKEND/SERVER or NODE/BACKEND
    pub target: String,
    /// Clear the override at this local time (22:00) or after this period (2h) [default: keep it
    /// until `override end`]
    #[arg(long, value_name = "TIME", value_parser = crate::local_time::remaining)]
    pub until: Option<Duration>,
    /// Reason, shown in the status and the event log; required for up and down
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true,
          required_if_eq_any([("state", "up"), ("state", "down")]))]
    pub reason: String,
    /// Proceed even if this is the last usable server
    #[arg(long)]
    pub force: bool,
}

/// The state that an override forces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Forced {
    Up,
    Down,
    /// Clear the override; health checks apply again
    End,
}

#[derive(Debug, Args)]
pub struct RollingArgs {
    /// Command to run locally with `sh -c` while each node is drained. It gets HA_NODE (name),
    /// HA_NODE_ADDRESS (IP and port) and HA_NODE_HOST (IP). On Windows it runs with `cmd /c`, so
    /// write %HA_NODE%
    #[arg(long, value_name = "COMMAND")]
    pub command: String,
    /// Timeout for the command, per node
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10m")]
    pub command_within: Duration,
    #[command(flatten)]
    pub steps: StepArgs,
}

/// Arguments shared by the rolling commands.
#[derive(Debug, Args)]
pub struct StepArgs {
    /// Only these nodes, in this order (repeat or separate with commas) [default: all nodes, leader
    /// last]
    #[arg(long, value_name = "NODE", value_delimiter = ',', value_parser = ha_core::base::list::item)]
    pub node: Vec<String>,
    /// Drain deadline per node; remaining sessions are then closed. Sessions that pass through a
    /// former VIP owner get this time again
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "10m")]
    pub deadline: Duration,
    /// How long to wait for a node to rejoin and its servers to come up
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, default_value = "5m")]
    pub back_within: Duration,
    /// Proceed even if this leaves a backend without a usable server
    #[arg(long)]
    pub force: bool,
    #[command(flatten)]
    pub yes: Yes,
}

/// How a drain treats sticky clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Sticky {
    /// Keep sending them to the server, as HAProxy does
    Honour,
    /// Send their next connection to another server
    Move,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Then {
    /// No traffic and no health checks
    Maintenance,
    /// Normal service, for example after flushing old sessions
    Ready,
}
