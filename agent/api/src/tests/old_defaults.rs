//! A configuration with an old default, before the cluster has converted it.

use super::*;
use ha_core::base::time::Timestamp;
use ha_core::base::version::CURRENT;
use ha_core::model::OnDown;
use ha_core::state::command::Command;

#[tokio::test(start_paused = true)]
async fn an_unchanged_file_creates_no_version_during_a_rolling_upgrade() {
    let cluster = TestCluster::start_at(CURRENT.min, 1, SITE).await;
    let consensus = cluster.consensus(1);
    let mut config = ha_config::parse_cluster("", SITE).unwrap().config;
    config.backends[0].on_down = OnDown::Purge;
    let as_stored_by_0_4_0 = Command::Configure {
        config,
        text: SITE.to_owned(),
        expect: None,
    };
    let stamped = as_stored_by_0_4_0.stamp(Timestamp(1), "");
    consensus.propose(stamped).await.unwrap().unwrap();
    assert_eq!(consensus.facts().config_version, 2);

    let reply = cluster.admin(1).apply(apply(SITE.to_owned())).await;
    let reply = reply.unwrap().into_inner();
    assert_eq!((reply.version, reply.changes), (2, vec![]));
    assert_eq!(consensus.facts().active_version, CURRENT.min);
}
