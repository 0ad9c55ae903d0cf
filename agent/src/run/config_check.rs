//! Runs the preflight checks for a configuration that the leader is about to propose.

use crate::preflight::{self, PreflightContext, PreflightStage, Verdict};
use ha_api::node_checks::ConfigChecker;
use ha_config::AgentConfig;
use ha_core::model::ClusterConfig;
use ha_node::environment::Boxed;
use ha_proto::control::ConfigFinding;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

pub(super) struct Checker {
    /// The lock keeps checks from overlapping, because each may delay the lease renewals a little.
    config: Arc<Mutex<AgentConfig>>,
    promise: Duration,
}

impl Checker {
    pub(super) fn new(config: &AgentConfig, promise: Duration) -> Arc<Checker> {
        let config = Arc::new(Mutex::new(config.clone()));
        Arc::new(Checker { config, promise })
    }
}

impl ConfigChecker for Checker {
    fn check(
        &self,
        active: Arc<ClusterConfig>,
        new: Arc<ClusterConfig>,
    ) -> Boxed<Vec<ConfigFinding>> {
        let (config, promise) = (self.config.clone(), Some(self.promise));
        Box::pin(async move {
            let config = config.lock_owned().await;
            let check = move || {
                let context = |cluster| PreflightContext {
                    config: &config,
                    cluster: Some(cluster),
                    promise,
                    member: None,
                    authority: None,
                    stage: PreflightStage::Applying,
                };
                preflight::introduced(&context(&active), &context(&new))
            };
            let found = match tokio::task::spawn_blocking(check).await {
                Ok(found) => found,
                Err(error) => {
                    return vec![ConfigFinding {
                        found: format!("the check did not finish ({error})"),
                        remedy: "run `ha-agent preflight --cluster FILE` there".to_owned(),
                        ..ConfigFinding::default()
                    }];
                }
            };
            let findings = found.into_iter().map(|(key, finding)| ConfigFinding {
                key: key.to_owned(),
                failed: finding.verdict == Verdict::Failed,
                found: finding.found,
                remedy: finding.remedy,
            });
            findings.collect()
        })
    }
}
