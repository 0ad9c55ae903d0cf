//! The commands that test the configuration and the machine: `check`, `preflight` and `selftest`.

use super::{
    AlreadyReported, Incomplete, agent_and_warnings, cluster_of, print_result, read_agent,
    stop_on_signal,
};
use crate::args::Output;
use ha_agent::BoxError;
use ha_config::{NodeNames, Problems, cluster_warnings, parse_cluster};
use ha_core::model::ClusterConfig;
use ha_setup::preflight::{self, PreflightContext, PreflightStage};
use ha_vip_selftest::Outcome;
use std::collections::BTreeSet;
use std::path::Path;
use std::path::PathBuf;
use tokio_util::sync::CancellationToken;

/// Validates the configuration files.
pub(super) fn files(
    config: Option<PathBuf>,
    cluster: Option<PathBuf>,
    output: Output,
) -> Result<(), BoxError> {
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
        warnings.extend(ha_config::address_warnings(&file, &text, &cluster));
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
    Ok(())
}

/// The nodes that the configured servers refer to.
fn nodes_of(config: &ClusterConfig) -> Vec<String> {
    let servers = config.backends.iter().flat_map(|b| &b.servers);
    let nodes: BTreeSet<String> = servers.filter_map(|s| s.node.clone()).collect();
    nodes.into_iter().collect()
}

/// Runs the preflight checks.
pub(super) async fn machine(
    config: &Path,
    cluster: Option<PathBuf>,
    member: Option<String>,
    output: Output,
) -> Result<(), BoxError> {
    let agent = read_agent(config)?;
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
        failover_timeout: cluster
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
    Ok(())
}

pub(super) async fn selftest(
    options: &ha_vip_selftest::Options,
    output: Output,
) -> Result<(), BoxError> {
    let stop = CancellationToken::new();
    stop_on_signal(&stop)?;
    let summary = ha_vip_selftest::run(options, ha_version::version!(), &stop).await?;
    print_result(output, &summary.text, &summary.json);
    match summary.outcome {
        Outcome::Passed => Ok(()),
        Outcome::Incomplete => Err(Incomplete.into()),
        Outcome::Failed => Err(AlreadyReported.into()),
    }
}
