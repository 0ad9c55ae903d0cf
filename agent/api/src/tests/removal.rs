//! The removal of a node by a leader that has briefly heard no quorum.

use super::*;
use crate::test_cluster::PausedClock;
use ha_core::control::controller::LagPolicy;
use ha_node::members::Members;

#[tokio::test(start_paused = true)]
async fn a_leader_retries_a_removal_for_a_limited_time() {
    let cluster = TestCluster::start(4, SITE).await;
    sleep(Duration::from_secs(5)).await;
    let consensus = cluster.consensus(1);
    let learner = *consensus.raft_status().learners.first().unwrap();
    let members = Members {
        consensus,
        driver: cluster.driver(1),
        clock: &PausedClock,
    };
    (1..=4).for_each(|node| cluster.isolate(node));
    sleep(Duration::from_secs(1)).await;
    let removal = || members.remove(learner, LagPolicy::IsMissing);
    removal().await.unwrap_err();

    let repair = async {
        sleep(Duration::from_millis(100)).await;
        cluster.heal();
        // The two followers must not elect each other.
        cluster.isolate(3);
    };
    let (result, ()) = tokio::join!(removal(), repair);
    assert_eq!(result, Ok(()));
    sleep(Duration::from_secs(1)).await;
    assert!(!consensus.raft_status().addresses.contains_key(&learner));
}
