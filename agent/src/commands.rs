//! Runs the subcommands of `ha-agent` and prints their results.

mod agent;
mod check;
mod create;
mod generate;
mod install;
mod recovery;

pub use create::PreflightFailure;

use super::args::{AgentCommand, Output};
use ha_agent::BoxError;
use ha_config::{
    AgentConfig, ClusterFile, NodeNames, Problems, agent_warnings, cluster_warnings, parse_cluster,
};
use ha_setup::preflight;
use std::path::Path;
use tokio_util::sync::CancellationToken;

pub async fn run(command: AgentCommand, output: Output) -> Result<(), BoxError> {
    if matches!(
        command,
        AgentCommand::Init { .. }
            | AgentCommand::Join { .. }
            | AgentCommand::Restore(_)
            | AgentCommand::Export(_)
            | AgentCommand::Recover(_)
            | AgentCommand::Rejoin(_)
            | AgentCommand::Run { .. }
    ) {
        // The Raft log and snapshots contain the encrypted CA key.
        ha_os::fs::set_private_umask();
    }
    match command {
        AgentCommand::Init {
            config,
            cluster,
            profile,
            set,
            failover_only,
            id,
            skip_preflight,
        } => {
            let source = create::ConfigSource::new(cluster, profile, set, failover_only)?;
            create::init(&config, &source, id, skip_preflight, output).await?;
        }
        AgentCommand::Join {
            address,
            token,
            config,
            id,
            skip_preflight,
        } => create::join(&address, token, &config, id, skip_preflight, output).await?,
        AgentCommand::Setup(options) => install::setup(*options, output).await?,
        AgentCommand::Selftest(options) => check::selftest(&options, output).await?,
        AgentCommand::Restore(args) => recovery::restore(args, output).await?,
        AgentCommand::Export(args) => recovery::export(&args, output)?,
        AgentCommand::Recover(args) => recovery::recover(args, output).await?,
        AgentCommand::Rejoin(args) => recovery::rejoin(args, output).await?,
        AgentCommand::Preflight {
            config,
            cluster,
            member,
            json,
        } => {
            let output = if json { Output::Json } else { output };
            check::machine(&config, cluster, member, output).await?;
        }
        AgentCommand::Run { config, .. } => agent::run(config).await?,
        AgentCommand::Check { config, cluster } => check::files(config, cluster, output)?,
        AgentCommand::Install {
            settings_only: true,
            start,
            ..
        } => install::apply_settings(start, output)?,
        AgentCommand::Uninstall {
            settings_only: true,
            ..
        } => install::remove_settings(output)?,
        AgentCommand::Install { root, .. } => install::install(&root, output)?,
        AgentCommand::Uninstall { root, .. } => install::uninstall(&root, output)?,
        AgentCommand::Completions { shell, output_file } => {
            generate::completions(shell, output_file)?
        }
        AgentCommand::Manual { directory } => generate::manual(&directory)?,
        AgentCommand::StopService => ha_os::service::stop()?,
        AgentCommand::TryWrite => preflight::answer_try_write()?,
        AgentCommand::Warden { mark } => {
            ha_node_host::platform::run_warden(mark, std::io::stdin())?
        }
        AgentCommand::AddressWatchdog => {
            ha_vip_native::watchdog::run(
                &*ha_vip_native::system()?,
                std::io::stdin(),
                std::io::stdout(),
            )?;
        }
        AgentCommand::SuspendParent { pid, milliseconds } => {
            let length = std::time::Duration::from_millis(milliseconds);
            ha_os::fault::suspend_parent(pid, length.min(ha_core::control::drill::SUSPENSION_MAX))?;
        }
        AgentCommand::Cleanup { for_restart, .. } => install::cleanup(for_restart, output)?,
    }
    Ok(())
}

/// Cancels `stop` when this process is asked to stop, so that it can hand over first.
/// Returns a token that a second signal cancels.
#[allow(
    clippy::disallowed_methods,
    reason = "this task exists before the node does"
)]
pub fn stop_on_signal(stop: &CancellationToken) -> std::io::Result<CancellationToken> {
    let mut signals = ha_os::process::StopSignal::listen_respecting_nohup()?;
    let stop = stop.clone();
    let stop_now = CancellationToken::new();
    let second = stop_now.clone();
    tokio::spawn(async move {
        signals.received().await;
        stop.cancel();
        signals.received().await;
        second.cancel();
    });
    Ok(stop_now)
}

/// A failure that the command has already printed.
#[derive(Debug, thiserror::Error)]
#[error("see above")]
pub struct AlreadyReported;

/// `selftest` has printed a result in which some checks did not run.
#[derive(Debug, thiserror::Error)]
#[error("see above")]
pub struct Incomplete;

fn agent_and_warnings(path: &Path) -> Result<(AgentConfig, Vec<String>), Problems> {
    let (file, text) = (path.display().to_string(), ha_config::read(path)?);
    let agent = AgentConfig::parse(&file, &text)?;
    Ok((agent, agent_warnings(&file, &text)))
}

/// Reads an `agent.toml` and prints its warnings.
fn read_agent(path: &Path) -> Result<AgentConfig, Problems> {
    let (agent, warnings) = agent_and_warnings(path)?;
    print_warnings(&warnings);
    Ok(agent)
}

/// Parses the `cluster.toml` for this node and prints its warnings.
fn cluster_of(agent: &AgentConfig, file: &str, text: &str) -> Result<ClusterFile, Problems> {
    let cluster = parse_cluster(file, text)?;
    print_warnings(&ha_config::address_warnings(file, text, &cluster.config));
    print_warnings(&cluster_warnings(file, text, &NodeNames::of_agent(agent)));
    Ok(cluster)
}

fn has_service() -> bool {
    ha_os::service::query().is_ok_and(|status| status != ha_os::service::Status::NotInstalled)
}

/// The command that starts the agent with this `agent.toml`.
fn start_command(config: &Path) -> String {
    let of_service = std::fs::canonicalize(ha_os::paths::agent_config());
    let is_same = of_service.is_ok_and(|path| config.canonicalize().is_ok_and(|own| own == path));
    match is_same && has_service() {
        true => ha_os::service::COMMANDS.enable.to_owned(),
        false => format!("ha-agent run --config {}", config.display()),
    }
}

fn print_warnings(warnings: &[String]) {
    for warning in warnings {
        eprintln!("warning: {warning}");
    }
}

fn print_result(output: Output, text: &str, json: &serde_json::Value) {
    if output == Output::Json {
        println!("{json}")
    } else {
        println!("{text}")
    }
}
