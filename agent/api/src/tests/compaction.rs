//! Tests of the size limit of the Raft log.

use super::{SITE, apply};
use crate::test_cluster::TestCluster;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::sleep;

/// The limit, and the entries that arrive during a compaction.
const SIZE_MAX: usize = 5 << 20;

/// Each version adds 200 kB to the log.
async fn apply_large(cluster: &TestCluster, versions: RangeInclusive<u32>) {
    for version in versions {
        // An absent node keeps its vote.
        let site = SITE.replace("10s", "10m");
        let text = site.replace("[9100]", &format!("[9100, {}]", 20_000 + version));
        let change = apply(text + &"#".repeat(200_000));
        let reply = cluster.admin(1).apply(change).await.unwrap().into_inner();
        assert_eq!(reply.problems, []);
    }
}

#[tokio::test(start_paused = true)]
async fn large_entries_are_compacted_early_and_an_absent_node_catches_up() {
    let mut cluster = TestCluster::start(3, SITE).await;
    apply_large(&cluster, 2..=18).await;
    cluster.kill(3).await;
    apply_large(&cluster, 19..=34).await;
    cluster.start_agent(3).await;
    for node in 1..=3 {
        cluster
            .wait_for_status(node, |s| s.config_version == 34)
            .await;
    }
    sleep(Duration::from_secs(2)).await;
    let sizes = [1, 2, 3].map(|node| cluster.log_size(node));
    assert!(sizes.iter().all(|size| *size < SIZE_MAX), "{sizes:?}");
    assert!(sizes[2] <= sizes[0], "node 3 got no snapshot: {sizes:?}");
}

#[tokio::test(start_paused = true)]
async fn a_sole_voter_keeps_its_entries_until_it_has_compared_them() {
    let mut cluster = TestCluster::start(2, SITE).await;
    cluster.kill(2).await;
    apply_large(&cluster, 2..=30).await;
    assert!(cluster.log_size(1) > SIZE_MAX);
    cluster.start_agent(2).await;
    sleep(Duration::from_secs(5)).await;
    apply_large(&cluster, 31..=34).await;
    assert!(cluster.log_size(1) < SIZE_MAX);
}
