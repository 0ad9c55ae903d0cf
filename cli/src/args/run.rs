//! Arguments of `run`, `run-rolling` and `service`.

use clap::{Args, Subcommand};

use super::Yes;
use super::states::StepArgs;

#[derive(Debug, Args)]
pub struct RunArgs {
    /// Node to run the action on [default: list the actions of all nodes]
    pub node: Option<String>,
    /// Name of an [[action]] in that node's agent.toml
    pub action: Option<String>,
    /// Restart a service even if another node is out of service or this is the last usable server
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct RunRollingArgs {
    /// Name of an [[action]]; it runs on every node that defines it in agent.toml
    pub action: String,
    #[command(flatten)]
    pub steps: StepArgs,
}

#[derive(Debug, Subcommand)]
pub enum ServiceCommand {
    /// List the load-balanced services, with their ports and state
    List,
    #[command(flatten)]
    Edit(super::edit::ServiceEdit),
    #[command(flatten)]
    Control(ServiceControl),
}

#[derive(Debug, Subcommand)]
pub enum ServiceControl {
    /// Show the system services in agent.toml; with NODE/SERVICE, exits with 1 if that service is not running
    Status {
        /// NODE or NODE/SERVICE [default: all]
        #[arg(default_value = "", hide_default_value = true)]
        target: String,
    },
    /// Start a system service on a node
    Start {
        /// NODE/SERVICE
        target: String,
    },
    /// Stop a system service on a node
    Stop {
        /// NODE/SERVICE
        target: String,
        /// Proceed even if another node is out of service or this is the last usable server
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        yes: Yes,
    },
    /// Restart a system service on a node
    Restart {
        /// NODE/SERVICE
        target: String,
        /// Proceed even if another node is out of service or this is the last usable server
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        yes: Yes,
    },
}
