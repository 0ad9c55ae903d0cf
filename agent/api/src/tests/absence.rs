//! Tests of the voters while one of three agents is stopped.

use super::*;

const OVER_A_MINUTE: Duration = Duration::from_secs(70);

async fn three_with_defaults() -> TestCluster {
    TestCluster::start(3, &SITE.replace(r#", voter_timeout = "10s""#, "")).await
}

async fn assert_accepts_changes(cluster: &TestCluster, node: u8) {
    sleep(Duration::from_secs(10)).await;
    assert_eq!(cluster.owners().len(), 1);
    let change = apply(SITE.replace("fall = 3", "fall = 4"));
    let applied = cluster.admin(node).apply(change).await.unwrap();
    assert_eq!(applied.into_inner().version, 2);
}

async fn returns_after_the_owner_has_died(absent: u8) {
    let mut cluster = three_with_defaults().await;
    cluster.stop_cleanly(absent).await;
    sleep(OVER_A_MINUTE).await;
    cluster.kill(cluster.owners()[0]).await;
    cluster.start_agent(absent).await;
    assert_accepts_changes(&cluster, absent).await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_standby_restores_the_quorum() {
    returns_after_the_owner_has_died(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_stopped_former_owner_restores_the_quorum() {
    returns_after_the_owner_has_died(1).await;
}

async fn serves_after_two_stops(second: u8, last: u8) {
    let mut cluster = three_with_defaults().await;
    cluster.stop_cleanly(3).await;
    sleep(Duration::from_secs(10)).await;
    cluster.stop_cleanly(second).await;
    assert_eq!(cluster.owners(), [last]);
    assert_accepts_changes(&cluster, last).await;
}

#[tokio::test(start_paused = true)]
async fn the_standby_may_stop_during_an_absence() {
    serves_after_two_stops(2, 1).await;
}

#[tokio::test(start_paused = true)]
async fn the_owner_may_stop_during_an_absence() {
    serves_after_two_stops(1, 2).await;
}

#[tokio::test(start_paused = true)]
async fn any_two_nodes_restart_a_cluster_that_was_stopped_at_once() {
    let mut cluster = three_with_defaults().await;
    for node in [3, 2, 1] {
        cluster.stop_cleanly(node).await;
        sleep(Duration::from_secs(1)).await;
    }
    for node in [2, 3] {
        cluster.start_agent(node).await;
    }
    assert_accepts_changes(&cluster, 2).await;
}

#[tokio::test(start_paused = true)]
async fn a_former_owner_may_stop_right_after_its_handover() {
    let mut cluster = three_with_defaults().await;
    cluster.stop_cleanly(3).await;
    sleep(Duration::from_secs(10)).await;
    let request = pb::MoveLeaderRequest::default();
    cluster.admin(1).move_leader(request).await.unwrap();
    cluster.wait_for_status(2, |s| s.holder == "node-2").await;
    cluster.stop_cleanly(1).await;
    assert_accepts_changes(&cluster, 2).await;
}
