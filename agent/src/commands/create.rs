//! The `init` and `join` commands, which run the preflight checks and then create a node.

use super::super::args::Output;
use super::{cluster_of, print_result, read_agent, start_command};
use ha_agent::BoxError;
use ha_config::VipMode;
use ha_core::base::id::NodeId;
use ha_core::base::text::printable;
use ha_core::model::node_address::REMEDY as OWN_REMEDY;
use ha_core::model::{Timing, TimingSettings};
use ha_setup::preflight::{self, Finding, PreflightContext, PreflightStage, Verdict};
use ha_setup_bootstrap::JoinOutcome;
use ha_setup_bootstrap::identity::Identity;
use ha_setup_bootstrap::preview;
use ha_trust::token::Token;
use std::path::{Path, PathBuf};

const DEFAULT_POLICY: &str = "note: the quorum policy is \"stop\", so the cluster serves only while a majority of its voters runs: see docs/concepts/quorum.md";

/// The configuration of a new cluster.
pub(super) enum ConfigSource {
    File(PathBuf),
    /// The name of a profile and the configuration that it generated.
    Profile(String, String),
}

impl ConfigSource {
    pub(super) fn new(
        file: Option<PathBuf>,
        profile: Option<String>,
        set: Vec<(String, String)>,
        failover_only: bool,
    ) -> Result<ConfigSource, BoxError> {
        match (file, profile) {
            (Some(file), _) => Ok(ConfigSource::File(file)),
            (None, Some(name)) => {
                let text = ha_config_profiles::find(&name)
                    .and_then(|profile| profile.failover_only(failover_only).write(&set));
                let text = text.map_err(|error| {
                    format!("{error}\nsee `ha-cli profile list` and `ha-cli profile show NAME`")
                })?;
                Ok(ConfigSource::Profile(name, text))
            }
            (None, None) => Err("specify a configuration with --cluster or --profile".into()),
        }
    }

    fn read(&self) -> Result<(String, String), BoxError> {
        Ok(match self {
            ConfigSource::File(path) => (path.display().to_string(), ha_config::read(path)?),
            ConfigSource::Profile(name, text) => (format!("profile {name}"), text.clone()),
        })
    }
}

pub(super) async fn init(
    config: &Path,
    source: &ConfigSource,
    id: Option<NodeId>,
    skip_preflight: bool,
    output: Output,
) -> Result<(), BoxError> {
    let agent = read_agent(config)?;
    // This comes before preflight, which would report the existing node's own ports as in use.
    Identity::check_unclaimed(&agent.data_dir)?;
    let (name, mut text) = source.read()?;
    if matches!(source, ConfigSource::Profile(..)) && agent.vip_mode() == VipMode::Native {
        let settings = TimingSettings {
            timing: Timing::Wan,
            failover_timeout: ha_vip_native::FAILOVER_TIMEOUT_MIN,
        };
        text = ha_config::with_timing(&text, settings);
    }
    let parsed = cluster_of(&agent, &name, &text)?;
    ha_config::check_new_addresses(&name, &text, None, &parsed.config)?;
    let timeout = Some(parsed.initial_timing().failover_timeout);
    let context = PreflightContext {
        config: &agent,
        cluster: Some(&parsed.config),
        failover_timeout: timeout,
        member: None,
        authority: None,
        stage: PreflightStage::Creating,
    };
    require_preflight(&context, skip_preflight).await?;
    // This command asks nothing, so it has the result of `setup --yes`.
    if !ha_config::states_quorum_policy(&text) && output != Output::Json {
        eprintln!("{DEFAULT_POLICY}");
    }
    let identity = ha_setup_bootstrap::create(&agent, parsed, text, None, id).await?;
    let message = format!(
        "created cluster {}; this node is {} ({})\nnext: {}",
        identity.cluster_id,
        agent.name,
        identity.node_id,
        start_command(config)
    );
    print_result(
        output,
        &message,
        &serde_json::json!({ "cluster_id": identity.cluster_id, "node_id": identity.node_id, "name": agent.name }),
    );
    Ok(())
}

pub(super) async fn join(
    address: &str,
    token: Option<String>,
    config: &Path,
    id: Option<NodeId>,
    skip_preflight: bool,
    output: Output,
) -> Result<(), BoxError> {
    let agent = read_agent(config)?;
    Identity::check_unclaimed(&agent.data_dir)?;
    let token = token.ok_or("a join token is required: run `ha-cli token create` on any member, and pass the token with --token or HA_TOKEN")?;
    let token: Token = token.parse()?;
    require_preflight(
        &PreflightContext {
            config: &agent,
            cluster: None,
            failover_timeout: None,
            member: Some(address),
            authority: Some(token.authority),
            stage: PreflightStage::Joining,
        },
        skip_preflight,
    )
    .await?;
    if !skip_preflight && agent.vip_mode() == ha_config::VipMode::Native {
        require_native_support(address, &token, &agent.name).await?;
    }
    let check = (!skip_preflight).then_some(preflight::survivor::before_join as _);
    let JoinOutcome {
        identity,
        cluster,
        notes,
    } = ha_setup_bootstrap::join(&agent, address, &token, id, check).await?;
    let message = format!(
        "{} ({}) joined cluster {cluster}\n{}next: {}",
        agent.name,
        identity.node_id,
        format_notes(&notes),
        start_command(config)
    );
    print_result(
        output,
        &message,
        &serde_json::json!({ "cluster": cluster, "cluster_id": identity.cluster_id, "node_id": identity.node_id, "name": agent.name, "notes": notes }),
    );
    Ok(())
}

async fn require_native_support(address: &str, token: &Token, name: &str) -> Result<(), BoxError> {
    let preview = preview::ask(address, token, name, ha_setup_bootstrap::JOIN_TIMEOUT).await?;
    let obstacles = preview.native_obstacles;
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(format!("{}. Nothing was changed, and the token is still valid. To join anyway, rerun with --skip-preflight", printable(&obstacles.join("; "))).into())
}

/// Formats the notes of a join reply, one per line.
pub(super) fn format_notes(notes: &[String]) -> String {
    notes.iter().map(|note| format!("note: {note}\n")).collect()
}

/// Runs the preflight checks, prints warnings and failures, and returns an error if a check failed.
pub(super) async fn require_preflight(
    context: &PreflightContext<'_>,
    skip: bool,
) -> Result<(), BoxError> {
    // This check cannot be skipped, because the mistake would disconnect the machine.
    if let Some(own) = context
        .config
        .conflicting_virtual_ips(context.virtual_ips())
        .first()
    {
        return Err(format!("virtual_ip {}: {own}: {OWN_REMEDY}", own.virtual_ip).into());
    }
    if skip {
        return Ok(());
    }
    let findings = preflight::run_all(context).await;
    for finding in findings.iter().filter(|f| f.verdict >= Verdict::Warning) {
        eprintln!("{finding}");
    }
    match preflight::failed(&findings) {
        0 => Ok(()),
        failed => Err(PreflightFailure { failed, findings }.into()),
    }
}

#[derive(Debug, thiserror::Error)]
#[error(
    "this machine is not ready: {failed} of the checks above failed. Nothing was changed. Fix them, or rerun with --skip-preflight"
)]
pub struct PreflightFailure {
    failed: usize,
    pub findings: Vec<Finding>,
}
