//! Runs the preflight checks for a configuration that the leader is about to propose.

use ha_api::Consensus;
use ha_node_host::vip::VipManager;
use ha_setup::preflight::{self, PreflightContext, PreflightStage, Verdict};

use ha_api::node_checks::ConfigChecker;
use ha_api::node_checks::survivors;
use ha_config::AgentConfig;
use ha_core::base::id::NodeId;
use ha_core::model::ClusterConfig;
use ha_node::environment::Boxed;
use ha_node_transport::segment_hosts::SegmentHosts;
use ha_proto::control::ConfigFinding;
use std::sync::Arc;
use tokio::sync::Mutex;

pub(super) struct Checker {
    /// The lock keeps checks from overlapping, because each may delay the lease renewals a little.
    config: Arc<Mutex<AgentConfig>>,
    consensus: Consensus,
    vips: VipManager,
}

impl Checker {
    pub(super) fn new(
        config: &AgentConfig,
        consensus: Consensus,
        vips: VipManager,
    ) -> Arc<Checker> {
        let config = Arc::new(Mutex::new(config.clone()));
        Arc::new(Checker {
            config,
            consensus,
            vips,
        })
    }
}

impl ConfigChecker for Checker {
    fn check(
        &self,
        active: Arc<ClusterConfig>,
        new: Arc<ClusterConfig>,
    ) -> Boxed<Vec<ConfigFinding>> {
        let (config, failover_timeout) = (self.config.clone(), Some(self.consensus.grant_length()));
        let facts = self.consensus.facts();
        Box::pin(async move {
            let config = config.lock_owned().await;
            let check = move || {
                let context = |cluster| PreflightContext {
                    config: &config,
                    cluster: Some(cluster),
                    failover_timeout,
                    member: None,
                    authority: None,
                    stage: PreflightStage::Applying,
                };
                let mut found = preflight::introduced(&context(&active), &context(&new));
                let hosts = |cluster| SegmentHosts::of(cluster, Some(&facts));
                let segment = preflight::survivor::introduced(&config, hosts(&active), hosts(&new));
                found.extend(segment.into_iter().map(|finding| (survivors::KEY, finding)));
                found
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

    fn exchange_beacons(&self) -> Boxed<Option<Vec<NodeId>>> {
        let (vips, me) = (self.vips.clone(), self.consensus.me());
        Box::pin(async move {
            match vips.is_on_segment() {
                true => Some(vips.beacons().exchange(me).await),
                false => None,
            }
        })
    }
}
