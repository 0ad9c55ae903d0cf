//! Watches over a node in direct mode. It does nothing while no frontend is direct.

use ha_api::context::Context;
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::state::Facts;
use ha_setup::preflight::{self, Finding, PreflightContext, PreflightStage, Verdict};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
/// The preflight checks are repeated after this many intervals.
const CHECK_EVERY: u64 = 15;

/// Logs each new preflight warning for direct mode.
pub(super) async fn watch(config: AgentConfig, cx: Arc<Context>) {
    let (config, mut logged, mut round) = (Arc::new(config), Vec::new(), 0);
    loop {
        cx.env.clock.rest(INTERVAL).await;
        let facts = cx.consensus.facts();
        if facts.direct.is_empty() {
            (logged, round) = (Vec::new(), 0);
            continue;
        }
        if round % CHECK_EVERY == 0 {
            let (config, me) = (config.clone(), cx.member.id);
            let checking = tokio::task::spawn_blocking(move || warnings(&config, &facts, me));
            let found = checking.await.unwrap_or_default();
            for f in found.iter().filter(|f| !logged.contains(*f)) {
                tracing::warn!(check = f.check, found = %f.found, remedy = %f.remedy, "preflight");
            }
            logged = found;
        }
        round += 1;
    }
}

fn warnings(config: &AgentConfig, facts: &Facts, me: NodeId) -> Vec<Finding> {
    let mut members = BTreeMap::new();
    for (node, links) in facts.direct.nodes.iter().filter(|(node, _)| **node != me) {
        let name = format!("member {}", facts.node_name(*node));
        members.extend(links.iter().map(|l| ((l.vip, l.address), name.clone())));
    }
    let context = PreflightContext {
        config,
        cluster: Some(&facts.config),
        failover_timeout: None,
        member: None,
        authority: None,
        stage: PreflightStage::Starting,
    };
    let mut findings = preflight::check_direct(&context, members);
    findings.retain(|f| f.verdict >= Verdict::Warning);
    findings
}
