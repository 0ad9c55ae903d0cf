//! Stored drill reports through the API.

use super::*;
use ha_core::state::drill_reports::DrillReport;

async fn store(cluster: &TestCluster, drill: u8, size: usize) -> Result<(), Code> {
    let request = pb::StoreDrillReportRequest {
        drill: format!("drill {drill} node-1"),
        json: vec![b' '; size],
        by: String::new(),
    };
    let stored = cluster.admin(1).store_drill_report(request).await;
    stored.map(drop).map_err(|error| error.code())
}

#[tokio::test(start_paused = true)]
async fn the_latest_reports_are_stored_once_and_outlive_the_quorum() {
    let mut cluster = TestCluster::start(3, SITE).await;
    for drill in (1..=12).chain([12]) {
        store(&cluster, drill, 2).await.unwrap();
    }
    let oversized = store(&cluster, 13, DrillReport::SIZE_MAX + 1).await;
    assert_eq!(oversized, Err(Code::InvalidArgument));
    sleep(Duration::from_secs(2)).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    let reply = cluster
        .admin(3)
        .drill_reports(pb::DrillReportsRequest {})
        .await;
    let numbers = Vec::from_iter(reply.unwrap().get_ref().reports.iter().map(|r| r.number));
    assert_eq!(numbers, Vec::from_iter((3..=12_u64).rev()));
}
