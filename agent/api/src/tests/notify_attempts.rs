//! The recent deliveries and tests of the alert channels.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_follower_lists_the_leaders_test_and_names_a_silent_node() {
    let site = format!("{SITE}\n[[notify]]\nname = \"pager\"\naction = \"missing\"\n");
    let mut cluster = TestCluster::start(3, &site).await;
    let test = pb::NotifyTestRequest {
        name: "pager".to_owned(),
        ..Default::default()
    };
    let tested = cluster
        .admin(1)
        .notify_test(test)
        .await
        .unwrap()
        .into_inner();
    cluster.kill(3).await;
    let reply = cluster
        .admin(2)
        .notify_attempts(pb::NotifiesRequest {})
        .await
        .unwrap()
        .into_inner();
    assert_eq!(reply.silent, ["node-3"]);
    let test = reply.attempts.iter().find(|a| a.is_test).unwrap();
    assert!(!test.is_accepted);
    assert_eq!((&test.node, &test.error), (&tested.node, &tested.failed));
}
