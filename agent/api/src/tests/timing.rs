//! Changes of `timing` and `failover_timeout`.

use super::*;

const SETTLE: Duration = Duration::from_secs(3);

fn site_with(keys: &str) -> pb::ApplyRequest {
    apply(SITE.replace("voter_timeout", &format!("{keys}, voter_timeout")))
}

async fn change(cluster: &TestCluster, keys: &str) -> pb::ApplyReply {
    cluster
        .admin(2)
        .apply(site_with(keys))
        .await
        .unwrap()
        .into_inner()
}

async fn assert_refused(cluster: &TestCluster, keys: &str, why: &str) {
    let problems = change(cluster, keys).await.problems;
    assert!(
        problems.iter().any(|p| p.found.contains(why)),
        "{problems:?}"
    );
}

/// What the status says about the change once the cluster has settled.
async fn remains(cluster: &TestCluster) -> Option<String> {
    sleep(SETTLE).await;
    let status = cluster.wait_for_status(2, |s| !s.holder.is_empty()).await;
    status
        .warnings
        .into_iter()
        .find(|w| w.contains("timing change"))
}

#[tokio::test(start_paused = true)]
async fn a_failover_timeout_needs_no_restart_and_survives_a_rollback() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let reply = change(&cluster, "failover_timeout = '4s'").await;
    assert_eq!(reply.changes, ["~ failover_timeout: 300ms -> 4s"]);
    assert_eq!(remains(&cluster).await, None);
    assert_eq!(change(&cluster, "failover_timeout = '4s'").await.version, 2);

    let preview = pb::ApplyRequest {
        keep_timing: true,
        dry_run: true,
        ..site_with("timing = 'fast'")
    };
    let preview = cluster.admin(2).apply(preview).await.unwrap().into_inner();
    assert_eq!((preview.changes, preview.problems), (vec![], vec![]));
    assert!(preview.notes[0].contains("a rollback keeps"));
    let reply = cluster
        .admin(2)
        .rollback(pb::RollbackRequest::default())
        .await;
    assert_eq!(reply.unwrap().into_inner().notes, preview.notes);
    let shown = cluster
        .admin(2)
        .config_history(pb::ConfigHistoryRequest { version: 3 })
        .await;
    let text = &shown.unwrap().into_inner().versions[0].text;
    assert!(text.contains("failover_timeout = \"4s\""), "{text}");

    // An earlier version shows the timing that the cluster had then.
    let later = apply(text.replace("fall = 3", "fall = 4"));
    cluster.admin(2).apply(later).await.unwrap();
    for (version, has_timeout) in [(1, false), (3, true)] {
        let request = pb::ConfigHistoryRequest { version };
        let shown = cluster.admin(2).config_history(request).await;
        let text = &shown.unwrap().into_inner().versions[0].text;
        assert_eq!(text.contains("failover_timeout"), has_timeout, "{text}");
    }

    cluster.kill(1).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(cluster.owners(), [1], "the longer lease lasts");
    sleep(Duration::from_secs(4)).await;
    assert!(matches!(cluster.owners()[..], [2 | 3]));
}

#[tokio::test(start_paused = true)]
async fn the_status_names_the_nodes_that_a_change_waits_for() {
    let mut cluster = TestCluster::start(3, SITE).await;
    assert_eq!(change(&cluster, "timing = 'wan'").await.problems, []);
    cluster.kill(3).await;
    let text = remains(&cluster).await.unwrap();
    assert!(text.contains("waiting for node-3 to"), "{text}");
    cluster.start_agent(3).await;
    let text = remains(&cluster).await.unwrap();
    assert!(
        text.contains("restart ha-agent on node-1, node-2"),
        "{text}"
    );
    let status = cluster.status(1).await;
    let card = status
        .problems
        .iter()
        .find(|p| p.kind == "timing-change")
        .unwrap();
    let owner_last = format!("{}, one node at a time", status.holder);
    assert!(card.next_step.contains(&owner_last), "{card:?}");
    assert_ne!(card.since_ms, 0);
    assert_refused(&cluster, "on_quorum_loss = 'serve'", "incomplete").await;
    for node in [3, 2, 1] {
        cluster.kill(node).await;
        cluster.start_agent(node).await;
        sleep(SETTLE * 2).await;
    }
    assert_eq!(remains(&cluster).await, None);
}

#[tokio::test(start_paused = true)]
async fn the_status_warns_until_a_planned_change_has_ended() {
    let cluster = TestCluster::start(3, SITE).await;
    let plan = "planned_timing = 'lan', planned_failover_timeout = '1s'";
    for keys in [plan.to_owned(), format!("{plan}, failover_timeout = '1s'")] {
        assert_eq!(change(&cluster, &keys).await.problems, []);
        let text = remains(&cluster).await.unwrap();
        assert!(text.contains("suspended"), "{text}");
        let planned = cluster.consensus(1).facts().history[1].at;
        let problems = cluster.status(1).await.problems;
        let card = problems.iter().find(|p| p.kind == "timing-change");
        assert_eq!(card.unwrap().since_ms, planned.0);
    }
    let serve = "on_quorum_loss = 'serve'";
    assert_refused(&cluster, &format!("{plan}, {serve}"), "a planned timing").await;
    // These agents have no network to check, so they cannot return to "serve".
    let without_plan = "on_quorum_loss = 'stop'";
    assert_eq!(change(&cluster, without_plan).await.problems, []);
    assert_eq!(remains(&cluster).await, None);
}

#[tokio::test(start_paused = true)]
async fn an_unsafe_change_is_refused() {
    let cluster = TestCluster::start(3, &site_with("timing = 'wan'").text).await;
    assert_refused(&cluster, "failover_timeout = '1s'", "at least 2s").await;
    assert_refused(
        &cluster,
        "timing = 'lan', on_quorum_loss = 'serve'",
        "same timing",
    )
    .await;
    cluster.set_fence_minimum(3, Duration::from_millis(1600));
    sleep(SETTLE).await;
    assert_refused(&cluster, "timing = 'lan'", "fence of node-3").await;
    assert_refused(&cluster, "planned_timing = 'lan'", "fence of node-3").await;
    cluster.isolate(3);
    sleep(SETTLE).await;
    assert_refused(&cluster, "failover_timeout = '3s'", "node-3 is unreachable").await;
    assert_refused(&cluster, "planned_timing = 'wan'", "node-3 is unreachable").await;
    assert_eq!(cluster.status(1).await.config_version, 1);
}

#[tokio::test(start_paused = true)]
async fn an_owner_whose_fence_turns_out_too_slow_hands_over() {
    let cluster = TestCluster::start(3, &site_with("failover_timeout = '2s'").text).await;
    assert_eq!(
        change(&cluster, "failover_timeout = '300ms'")
            .await
            .problems,
        []
    );
    cluster.set_fence_minimum(1, Duration::from_millis(1600));
    sleep(SETTLE).await;
    assert!(matches!(cluster.owners()[..], [2 | 3]));
}

#[tokio::test(start_paused = true)]
async fn a_join_preview_uses_the_applied_timeout_while_the_change_is_incomplete() {
    let mut cluster = TestCluster::start(3, &site_with("failover_timeout = '4s'").text).await;
    let request = pb::JoinRequest {
        name: "node-4".to_owned(),
        token: cluster.token(1, Role::Server).await,
        preview: true,
        ..Default::default()
    };
    change(&cluster, "failover_timeout = '2s'").await;
    cluster.kill(3).await;
    let reply = cluster.admin(1).join(request).await.unwrap().into_inner();
    let obstacles = reply.preview.unwrap().native_obstacles;
    assert!(obstacles[0].contains("timeout of 2s"), "{obstacles:?}");
}
