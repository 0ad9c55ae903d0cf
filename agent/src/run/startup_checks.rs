//! Repeats the preflight checks at start-up and logs their warnings.

use ha_api::Consensus;
use ha_config::AgentConfig;
use ha_node::environment::Environment;
use ha_setup::preflight::{self, PreflightContext, PreflightStage, Verdict};
use std::time::Duration;

/// Delay after start-up, which gives the other members time to start.
const MEMBERS_AFTER: Duration = Duration::from_secs(10);

/// Logs the preflight warnings for this machine.
pub async fn check_machine(config: &AgentConfig) {
    log_findings(preflight::run_all(&starting(config, None)).await);
}

/// Logs the preflight warnings for the connection to each other member.
pub async fn check_members(config: AgentConfig, consensus: Consensus, env: Environment) {
    env.clock.sleep(MEMBERS_AFTER).await;
    let others: Vec<String> = consensus
        .read()
        .facts
        .members
        .values()
        .filter(|m| m.id != consensus.me())
        .map(|m| m.listen.to_string())
        .collect();
    for other in others {
        log_findings(preflight::check_member(&starting(&config, Some(&other))).await);
    }
}

fn starting<'a>(config: &'a AgentConfig, member: Option<&'a str>) -> PreflightContext<'a> {
    PreflightContext {
        config,
        cluster: None,
        failover_timeout: None,
        member,
        authority: None,
        stage: PreflightStage::Starting,
    }
}

fn log_findings(findings: Vec<preflight::Finding>) {
    for f in findings
        .into_iter()
        .filter(|f| f.verdict >= Verdict::Warning)
    {
        tracing::warn!(check = f.check, found = %f.found, remedy = %f.remedy, "preflight");
    }
}
