//! Each cause is one problem, which keeps all its symptoms.

use crate::test_cluster::TestCluster;
use ha_proto::control as pb;
use ha_proto::{Service, Verdict};
use std::time::Duration;
use tokio::time::sleep;

const SITE: &str = r#"
virtual_ip = [{ name = "print", address = "10.0.0.100/24" }]
frontend = [{ name = "raw", virtual_ip = "print", listeners = [9100], backend = "app" }]

[[backend]]
name = "app"
check = { tcp = 9100, inter = "1s", fall = 3, rise = 2 }
server = [{ name = "a", node = "node-1" }, { name = "b", node = "node-2" }, { name = "c", node = "node-3" }]
"#;

fn set_failing(cluster: &TestCluster, node: u8, is_failing: bool) {
    cluster.set_failing([10, 0, 0, node].into(), is_failing);
}

/// Lets the checks settle, and returns the problem that must then have every condition.
async fn only_problem(cluster: &TestCluster) -> pb::Problem {
    sleep(Duration::from_secs(8)).await;
    let mut status = cluster.status(3).await;
    let worst = match Verdict::of(&status).service {
        Service::Well => "notice",
        Service::Degraded => "warning",
        _ => "crit",
    };
    assert_eq!(status.problems[0].severity, worst, "{status:?}");
    status.problems.retain(|p| p.kind != "advisory");
    assert_eq!(status.problems.len(), 1, "{status:?}");
    let problem = status.problems.remove(0);
    assert!(
        status
            .conditions
            .iter()
            .all(|c| problem.symptoms.contains(c)),
        "{status:?}"
    );
    problem
}

#[tokio::test(start_paused = true)]
async fn a_stopped_application_grows_into_a_lost_service() {
    let cluster = TestCluster::start(3, SITE).await;
    set_failing(&cluster, 2, true);
    let problem = only_problem(&cluster).await;
    assert_eq!(problem.what, "app on node-2 is not answering.");
    assert_eq!(problem.effect, "Devices now use node-1 and node-3.");
    assert!(
        problem
            .next_step
            .starts_with("Start the service on node-2.")
    );

    set_failing(&cluster, 1, true);
    set_failing(&cluster, 3, true);
    let problem = only_problem(&cluster).await;
    assert_eq!(problem.severity, "crit");
    assert!(
        problem.effect.ends_with("Devices cannot use raw."),
        "{problem:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_dead_owner_is_one_problem_that_names_the_failover() {
    let mut cluster = TestCluster::start(3, SITE).await;
    set_failing(&cluster, 1, true);
    cluster.kill(1).await;
    let problem = only_problem(&cluster).await;
    assert_eq!(problem.what, "node-1 is unreachable.");
    for part in ["has taken over the virtual IP", "now use node-2 and node-3"] {
        assert!(problem.effect.contains(part), "{problem:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_names_the_nodes_to_start() {
    let mut cluster = TestCluster::start(3, SITE).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    let problem = only_problem(&cluster).await;
    assert!(
        problem.next_step.starts_with("Start node-1 and node-2,"),
        "{problem:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_warm_up_is_a_notice_and_is_not_called_down() {
    let text = format!("{SITE}default_server = {{ warmup = \"30s\" }}");
    let cluster = TestCluster::start(3, &text).await;
    set_failing(&cluster, 2, true);
    sleep(Duration::from_secs(40)).await;
    set_failing(&cluster, 2, false);
    let problem = only_problem(&cluster).await;
    assert_eq!(problem.what, "app on node-2 is warming up.");
    assert_eq!(problem.severity, "notice");
    assert!(!format!("{problem:?}").contains("DOWN"), "{problem:?}");
}

#[tokio::test(start_paused = true)]
async fn a_last_resort_is_to_be_left_running() {
    let text = format!("{SITE}default_server = {{ warmup = \"60s\" }}");
    let cluster = TestCluster::start(3, &text).await;
    (1..=3).for_each(|node| set_failing(&cluster, node, true));
    sleep(Duration::from_secs(8)).await;
    set_failing(&cluster, 2, false);
    let is_it = |p: &pb::Problem| {
        p.what == "app on node-2 is in use before the end of the warm-up."
            && p.next_step.starts_with("Leave the application running")
    };
    cluster
        .wait_for_status(3, |s| s.problems.iter().any(is_it))
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_survivor_blames_the_missing_nodes_for_their_servers() {
    let text = format!("cluster = {{ name = 'site', on_quorum_loss = 'serve' }}{SITE}");
    let mut cluster = TestCluster::start(3, &text).await;
    sleep(Duration::from_secs(60)).await;
    for node in [1, 2] {
        set_failing(&cluster, node, true);
        cluster.kill(node).await;
    }
    cluster.wait_for_status(3, |s| s.survivor == "node-3").await;
    let problem = only_problem(&cluster).await;
    assert_eq!(problem.severity, "warning");
    assert!(problem.effect.starts_with("node-3 serves"), "{problem:?}");
}

#[tokio::test(start_paused = true)]
async fn a_drain_beside_a_silent_passive_server_needs_confirmation() {
    let cluster = TestCluster::start(3, &format!("{SITE}expected_up = 2")).await;
    set_failing(&cluster, 2, true);
    only_problem(&cluster).await;
    let drain = pb::SetStateRequest {
        target: "node-3".to_owned(),
        state: "drain".to_owned(),
        expect_order: Some(0),
        ..Default::default()
    };
    let refusal = cluster.admin(1).set_state(drain).await.unwrap_err();
    assert!(refusal.message().contains("already out"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn a_silent_passive_server_is_not_simply_to_be_started() {
    let cluster = TestCluster::start(3, &format!("{SITE}expected_up = 2")).await;
    set_failing(&cluster, 2, true);
    let problem = only_problem(&cluster).await;
    assert_eq!(problem.severity, "warning");
    assert_eq!(problem.effect, "app still runs on node-1 and node-3.");
    assert!(
        problem.next_step.contains("active or passive"),
        "{problem:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_external_server_may_have_lost_its_machine() {
    let cluster = TestCluster::start(3, super::SITE).await;
    cluster.set_failing([10, 0, 1, 1].into(), true);
    let problem = only_problem(&cluster).await;
    assert_eq!(problem.effect, "Devices now use b.");
    assert_eq!(
        problem.next_step,
        "Check the machine, the network and the service of a."
    );
}

#[tokio::test(start_paused = true)]
async fn a_failover_only_cluster_names_the_application() {
    let text = r#"virtual_ip = [{ name = "print", address = "10.0.0.100/24", local_ports = [515], check = { tcp = 515, inter = "1s" } }]"#;
    let cluster = TestCluster::start(3, text).await;
    set_failing(&cluster, 2, true);
    let problem = only_problem(&cluster).await;
    assert_eq!(
        problem.what,
        "The application on node-2 fails its health check."
    );
    assert!(
        problem
            .effect
            .starts_with("Clients reach the virtual IP on node-1."),
        "{problem:?}"
    );

    set_failing(&cluster, 3, true);
    sleep(Duration::from_secs(8)).await;
    set_failing(&cluster, 1, true);
    let problem = only_problem(&cluster).await;
    assert_eq!(
        problem.what,
        "The application on node-1, node-2 and node-3 fails its health check."
    );
    assert_eq!(problem.severity, "crit");
}

#[tokio::test(start_paused = true)]
async fn a_failover_only_cluster_is_critical_before_a_slow_verdict() {
    let text = r#"virtual_ip = [{ name = "print", address = "10.0.0.100/24", local_ports = [515], check = { tcp = 515, inter = "30s", fall = 3 } }]"#;
    let cluster = TestCluster::start(3, text).await;
    sleep(Duration::from_secs(5)).await;
    set_failing(&cluster, 1, true);
    sleep(Duration::from_secs(33)).await;
    let problem = only_problem(&cluster).await;
    assert_eq!(problem.severity, "crit");
    assert_eq!(
        problem.what,
        "The application on node-1 fails its health check."
    );

    // The repeats notice the recovery before the next check, and have caused no verdict.
    set_failing(&cluster, 1, false);
    sleep(Duration::from_secs(3)).await;
    let status = cluster.status(3).await;
    assert!(status.conditions.is_empty(), "{status:?}");
    assert_eq!(status.holder, "node-1");
}

#[tokio::test(start_paused = true)]
async fn many_lost_backends_share_one_problem() {
    let mut text = SITE.to_owned();
    for n in 0..30 {
        text += &format!("[[backend]]\nname = 'b{n}'\ncheck = {{ tcp = 9100, inter = '1s' }}\n");
        text += "server = [{ name = 's', address = '10.0.0.9' }]\n";
    }
    let cluster = TestCluster::start(3, &text).await;
    set_failing(&cluster, 9, true);
    sleep(Duration::from_secs(8)).await;
    let mut problems = cluster.status(3).await.problems;
    problems.retain(|p| p.kind != "advisory");
    assert_eq!(problems.len(), 21, "{problems:?}");
    assert_eq!(
        problems[20].symptoms.len(),
        20,
        "ten backends and their servers"
    );
}

#[tokio::test(start_paused = true)]
async fn servers_on_a_node_that_has_not_joined_are_one_problem() {
    let cluster = TestCluster::start(3, &SITE.replace("node-2", "node-9")).await;
    let problem = only_problem(&cluster).await;
    assert_eq!(
        problem.next_step,
        "Add node-9 to the cluster, or remove the servers."
    );
    let applied = cluster.consensus(1).facts().history[0].at;
    assert_eq!(problem.since_ms, applied.0);
    assert_eq!(problem.symptoms[0].since_ms, 0);
}

#[tokio::test(start_paused = true)]
async fn a_search_of_the_events_finds_the_shown_words_in_any_case() {
    let cluster = TestCluster::start(3, &format!("{SITE}display_name = \"Phoenix\"")).await;
    let drain = pb::SetStateRequest {
        target: "app/b".into(),
        state: "drain".into(),
        yes: true,
        ..Default::default()
    };
    cluster.admin(1).set_state(drain).await.unwrap();
    for (grep, finds_drain) in [
        ("app/b", true),
        ("is set to drain", true),
        ("IS SET TO Drain", true),
        ("phoenix on NODE-2", true),
        ("Phoenix on node-3", false),
    ] {
        let search = pb::EventsRequest {
            grep: grep.into(),
            ..Default::default()
        };
        let mut found = cluster.admin(1).events(search).await.unwrap().into_inner();
        let mut shown = String::new();
        while let Some(event) = found.message().await.unwrap() {
            assert_eq!(event.headline.is_empty(), event.transition.is_none());
            shown += &event.display_text;
        }
        assert_eq!(shown.contains("Phoenix on node-2"), finds_drain, "{shown}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_search_of_the_events_finds_the_name_that_a_problem_uses() {
    let cluster =
        TestCluster::start(3, &format!("{SITE}port_names = {{ 9100 = \"Spooler\" }}")).await;
    set_failing(&cluster, 2, true);
    assert!(only_problem(&cluster).await.what.starts_with("Spooler"));
    let search = pb::EventsRequest {
        grep: "SPOOLER fails".into(),
        ..Default::default()
    };
    let mut found = cluster.admin(1).events(search).await.unwrap().into_inner();
    assert_eq!(
        found.message().await.unwrap().unwrap().headline,
        "app on node-2 is down, because Spooler fails its check."
    );
}

#[tokio::test(start_paused = true)]
async fn more_active_servers_than_expected_are_a_warning() {
    let floating = r#"virtual_ip = [{ name = "print", address = "10.0.0.100/24", local_ports = [515], check = { tcp = 515, inter = "1s" }, expected_up = 2 }]"#;
    for text in [&format!("{SITE}expected_up = 2"), floating] {
        let cluster = TestCluster::start(3, text).await;
        let problem = only_problem(&cluster).await;
        assert!(problem.what.starts_with("Too many servers"), "{problem:?}");
        assert_eq!(problem.severity, "warning");
        set_failing(&cluster, 2, true);
        assert_ne!(only_problem(&cluster).await.kind, problem.kind);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_on_a_lost_node_is_a_destination_only_while_it_answers() {
    let mut cluster = TestCluster::start(3, &SITE.replace("1s", "5s")).await;
    set_failing(&cluster, 3, true);
    sleep(Duration::from_secs(20)).await;
    cluster.kill(2).await;
    for (answers, names) in [(true, "node-1 and node-2"), (false, "node-1")] {
        set_failing(&cluster, 2, !answers);
        sleep(Duration::from_secs(2)).await;
        let problems = cluster.status(3).await.problems;
        let stopped = problems.iter().find(|p| p.subject == "app/c").unwrap();
        assert_eq!(stopped.effect, format!("Devices now use {names}."));
    }
}

#[tokio::test(start_paused = true)]
async fn an_outage_before_any_verdict_names_the_application() {
    let cluster = TestCluster::start(3, &SITE.replace("fall = 3", "fall = 60")).await;
    sleep(Duration::from_secs(70)).await;
    (1..=3).for_each(|node| set_failing(&cluster, node, true));
    sleep(Duration::from_secs(5)).await;
    assert_eq!(
        only_problem(&cluster).await.effect,
        "app on node-1, node-2 and node-3 is not answering. Devices cannot use raw."
    );
}

#[tokio::test(start_paused = true)]
async fn a_problem_keeps_its_start_under_a_new_leader() {
    let mut cluster = TestCluster::start(3, SITE).await;
    set_failing(&cluster, 2, true);
    let before = only_problem(&cluster).await;
    cluster.kill(1).await;
    sleep(Duration::from_secs(8)).await;
    let problems = cluster.status(3).await.problems;
    let after = problems
        .iter()
        .find(|p| p.subject == before.subject)
        .unwrap();
    assert_ne!(before.since_ms, 0);
    assert_eq!(after.since_ms, before.since_ms);
}

#[tokio::test(start_paused = true)]
async fn a_service_behind_a_firewall_is_not_reported_as_stopped() {
    let cluster = TestCluster::start(3, SITE).await;
    cluster.block_servers(2);
    let problem = only_problem(&cluster).await;
    assert_eq!(
        problem.what,
        "app on node-2 is running, but the VIP owner cannot connect."
    );
    assert!(problem.next_step.starts_with("Check the firewall"));
}
