//! Runs the subcommands of `ha-agent` and prints their results.

mod create;
mod recovery;

pub use create::PreflightFailure;

use super::args::{AgentCommand, Args, Output};
use clap::CommandFactory as _;
use ha_agent::BoxError;
use ha_agent::preflight::{self, PreflightContext, PreflightStage};
use ha_agent::selftest::{self, Outcome};
use ha_config::{
    AgentConfig, ClusterFile, NodeNames, Problems, agent_warnings, cluster_warnings, parse_cluster,
};
use ha_core::model::ClusterConfig;
use std::collections::BTreeSet;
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
        AgentCommand::Setup(options) => {
            let report = ha_agent::setup::run(*options, output == Output::Json).await?;
            print_result(output, &report.text, &report.json);
        }
        AgentCommand::Selftest(options) => run_selftest(&options, output).await?,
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
            let agent = read_agent(&config)?;
            let cluster = cluster
                .map(|path| {
                    cluster_of(
                        &agent,
                        &path.display().to_string(),
                        &ha_config::read(&path)?,
                    )
                })
                .transpose()?;
            let findings = preflight::run_all(&PreflightContext {
                config: &agent,
                cluster: cluster.as_ref().map(|c| &c.config),
                promise: cluster
                    .as_ref()
                    .filter(|_| agent.vip_mode() == ha_config::VipMode::Native)
                    .and_then(ha_config::ClusterFile::failover_timeout),
                member: member.as_deref(),
                authority: None,
                stage: PreflightStage::Manual,
            })
            .await;
            let failed = preflight::failed(&findings);
            let last = if failed == 0 {
                "this machine is ready".to_owned()
            } else {
                format!("this machine is not ready: {failed} failed")
            };
            let lines: Vec<String> = findings
                .iter()
                .map(ToString::to_string)
                .chain([last])
                .collect();
            print_result(
                output,
                &lines.join("\n"),
                &serde_json::json!({ "findings": findings, "failed": failed }),
            );
            if failed > 0 {
                return Err(AlreadyReported.into());
            }
        }
        AgentCommand::Run { config, .. } => {
            ha_web::this_agent::CONFIG_PATH.get_or_init(|| config.clone());
            let (agent, warnings) = agent_and_warnings(&config)?;
            for warning in warnings {
                tracing::warn!("{warning}");
            }
            let stop = CancellationToken::new();
            stop_on_signal(&stop)?;
            let data_dir = agent.data_dir.clone();
            ha_agent::migrate::upgrade_data_dir(&data_dir)
                .map_err(|e| explain_full_disk(e, &data_dir))?;
            let ended = ha_agent::run::run(agent, stop).await;
            ended.map_err(|e| explain_full_disk(e, &data_dir))?;
        }
        AgentCommand::Check { config, cluster } => {
            let problems = ha_config::check(config.as_deref(), cluster.as_deref());
            if !problems.is_empty() {
                return Err(Problems(problems).into());
            }
            let (mut unchecked, mut notes) = (Vec::new(), Vec::new());
            let agent = config.as_deref().map(agent_and_warnings).transpose()?;
            let (agent, warnings) = agent.unzip();
            let mut warnings = warnings.unwrap_or_default();
            if let Some(path) = &cluster {
                let (file, text) = (path.display().to_string(), ha_config::read(path)?);
                let parsed = parse_cluster(&file, &text)?;
                let cluster = parsed.config;
                unchecked = nodes_of(&cluster);
                let names = agent.as_ref().map(NodeNames::of_agent).unwrap_or_default();
                warnings.extend(cluster_warnings(&file, &text, &names));
                notes = ha_config::exposed_port_warnings(&cluster, agent.as_ref());
                notes.extend(parsed.direct_notes);
                notes.extend(ha_config::backend_notes(&cluster));
            }
            let mut message = "the configuration is valid".to_owned();
            for warning in &warnings {
                message += &format!("\nwarning: {warning}");
            }
            for note in &notes {
                message += &format!("\nnote: {note}");
            }
            if !unchecked.is_empty() {
                message += &format!(
                    "\nnot checked: whether these nodes exist (`name` in their agent.toml): {}. `ha-cli diff` shows which have not joined",
                    unchecked.join(", ")
                );
            }
            print_result(
                output,
                &message,
                &serde_json::json!({ "ok": true, "nodes": unchecked, "notes": notes, "warnings": warnings }),
            );
        }
        AgentCommand::Install {
            settings_only: true,
            start,
            ..
        } => {
            // The firewall must be open before the service starts.
            let mut done = ha_agent::install::apply_settings()?;
            done.extend(ha_agent::setup::reapply());
            if start {
                done.extend(ha_agent::install::start_if_set_up()?);
            }
            print_steps(output, &done);
        }
        AgentCommand::Uninstall {
            settings_only: true,
            ..
        } => {
            let mut done = ha_agent::install::remove_settings()?;
            done.extend(ha_agent::setup::revert());
            print_steps(output, &done);
        }
        AgentCommand::Install { root, .. } => {
            let mut done = ha_agent::install::install(&root)?;
            if root == Path::new("/") {
                done.extend(ha_agent::setup::reapply());
            }
            let next = format!(
                "next: run `ha-agent setup`; or write {}, then `ha-agent init` or `ha-agent join`, then `{}`",
                ha_os::paths::agent_config(),
                ha_os::service::COMMANDS.enable
            );
            print_result(
                output,
                &format!("{}\n{next}", done.join("\n")),
                &serde_json::json!({ "done": done }),
            );
        }
        AgentCommand::Uninstall { root, .. } => {
            let mut done = ha_agent::install::uninstall(&root)?;
            // The service of a Linux package remains, and still needs its permissions.
            if root == Path::new("/") && (ha_os::WINDOWS || !has_service()) {
                done.extend(ha_agent::setup::revert());
            }
            if root == Path::new("/") && ha_agent::platform::HAS_KERNEL_MODE {
                let left = ha_agent::cleanup::cleanup(false)?.removed;
                done.extend(left.iter().map(|what| format!("removed {what}")));
            }
            print_steps(output, &done);
        }
        AgentCommand::Completions { shell, output_file } => {
            // In memory first: clap_complete would panic on a closed pipe.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Args::command(), "ha-agent", &mut script);
            match output_file {
                Some(path) => std::fs::write(&path, script)
                    .map_err(|e| format!("cannot write {}: {e}", path.display()))?,
                None => std::io::Write::write_all(&mut std::io::stdout(), &script)?,
            }
        }
        AgentCommand::Manual { directory } => {
            std::fs::create_dir_all(&directory)?;
            clap_mangen::generate_to(
                Args::command().version(env!("CARGO_PKG_VERSION")),
                &directory,
            )?;
        }
        AgentCommand::TryWrite => preflight::answer_try_write()?,
        AgentCommand::Warden { mark } => ha_agent::platform::run_warden(mark, std::io::stdin())?,
        AgentCommand::AddressWatchdog => {
            ha_native::watchdog::run(&*ha_native::system()?, std::io::stdin(), std::io::stdout())?;
        }
        AgentCommand::SuspendParent { pid, milliseconds } => {
            let length = std::time::Duration::from_millis(milliseconds);
            ha_os::fault::suspend_parent(pid, length.min(ha_core::control::drill::SUSPENSION_MAX))?;
        }
        AgentCommand::Cleanup { for_restart, .. } => cleanup(for_restart, output)?,
    }
    Ok(())
}

/// Cancels `stop` when this process is asked to stop, so that it can hand over first.
#[allow(
    clippy::disallowed_methods,
    reason = "this task exists before the node does"
)]
pub fn stop_on_signal(stop: &CancellationToken) -> std::io::Result<()> {
    let mut signals = ha_os::process::StopSignal::listen_respecting_nohup()?;
    let stop = stop.clone();
    tokio::spawn(async move {
        signals.received().await;
        stop.cancel();
    });
    Ok(())
}

/// A failure that the command has already printed.
#[derive(Debug, thiserror::Error)]
#[error("see above")]
pub struct AlreadyReported;

/// `selftest` has printed a result in which some checks did not run.
#[derive(Debug, thiserror::Error)]
#[error("see above")]
pub struct Incomplete;

async fn run_selftest(options: &selftest::Options, output: Output) -> Result<(), BoxError> {
    let stop = CancellationToken::new();
    stop_on_signal(&stop)?;
    let summary = selftest::run(options, &stop).await?;
    print_result(output, &summary.text, &summary.json);
    match summary.outcome {
        Outcome::Passed => Ok(()),
        Outcome::Incomplete => Err(Incomplete.into()),
        Outcome::Failed => Err(AlreadyReported.into()),
    }
}

/// The nodes that the configured servers refer to.
fn nodes_of(config: &ClusterConfig) -> Vec<String> {
    let servers = config.backends.iter().flat_map(|b| &b.servers);
    let nodes: BTreeSet<String> = servers.filter_map(|s| s.node.clone()).collect();
    nodes.into_iter().collect()
}

/// Explains a full disk. sled and openraft pass the cause on only as text.
fn explain_full_disk(error: BoxError, data_dir: &Path) -> BoxError {
    let text = error.to_string();
    // Windows translates its messages, so only the number identifies ERROR_DISK_FULL.
    let system = match ha_os::WINDOWS {
        true => "(os error 112)",
        false => "No space left on device",
    };
    let signs = [system, "StorageFull"];
    if !signs.iter().any(|sign| text.contains(sign)) {
        return error;
    }
    format!(
        "the disk that holds {} is full (No space left on device): free some space and restart the agent. No acknowledged change was lost",
        data_dir.display()
    )
    .into()
}

fn cleanup(for_restart: bool, output: Output) -> Result<(), BoxError> {
    let found = ha_agent::cleanup::cleanup(for_restart)?;
    print_result(
        output,
        &found.to_string(),
        &serde_json::json!({ "removed": found.removed, "rules_looked_at": found.rules_checked }),
    );
    if found.rules_checked {
        Ok(())
    } else {
        Err(AlreadyReported.into())
    }
}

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

fn print_steps(output: Output, done: &[String]) {
    let json = serde_json::json!({ "done": done });
    if output == Output::Json || !done.is_empty() {
        print_result(output, &done.join("\n"), &json);
    }
}

fn print_result(output: Output, text: &str, json: &serde_json::Value) {
    if output == Output::Json {
        println!("{json}")
    } else {
        println!("{text}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_disk_is_explained() {
        let library = "storage error: when Write Logs: Os { code: 28, kind: StorageFull, message: \"No space left on device\" }";
        let message = explain_full_disk(library.into(), Path::new("/data")).to_string();
        assert!(
            message.starts_with(
                "the disk that holds /data is full (No space left on device): free some space"
            ),
            "{message}"
        );
        assert!(!message.contains("Os {"), "{message}");
        let other = explain_full_disk("another".into(), Path::new("/data"));
        assert_eq!(other.to_string(), "another");
    }
}
