//! The displays and the guards agree with the routes of the proxy, long before the checks do.

use super::*;
use crate::test_cluster::PausedClock;
use ha_admin_client::redundancy::Fallback;
use ha_admin_client::states::{self, Tone};
use ha_core::routing::balance::open_to_new_clients;
use ha_node::environment::Clock as _;

/// These checks need at least 20 s for a verdict.
const CHECK: &str =
    r#"check = { tcp = 9100, inter = "10s", fastinter = "10s", fall = 3, rise = 2 }"#;
const SECOND: Duration = Duration::from_secs(1);
const NODE_2: [u8; 4] = [10, 0, 0, 2];

async fn start(settings: &str) -> TestCluster {
    let (services, _) = SITE.split_once("check =").unwrap();
    let servers = r#"server = [{ name = "a", node = "node-1" }, { name = "b", node = "node-2" }]"#;
    let cluster = TestCluster::start(3, &format!("{services}{settings}\n{servers}")).await;
    sleep(60 * SECOND).await;
    cluster
}

async fn cut_power(cluster: &mut TestCluster) {
    cluster.set_failing(NODE_2.into(), true);
    cluster.kill(2).await;
}

pub(super) async fn set_state(cluster: &TestCluster, target: &str, state: &str) -> bool {
    let request = pb::SetStateRequest {
        target: target.to_owned(),
        state: state.to_owned(),
        yes: true,
        ..Default::default()
    };
    match cluster.admin(1).set_state(request).await {
        Ok(_) => true,
        Err(refusal) => {
            assert_eq!(
                refusal.metadata().get(ha_proto::HINT).unwrap(),
                ha_proto::FORCE
            );
            false
        }
    }
}

/// Compares every reader with what a new client gets from server b, in each of these seconds.
/// Returns whether b serves at the end.
async fn assert_agreement(cluster: &TestCluster, listens: bool, seconds: u32) -> bool {
    let mut serves = false;
    sleep(2 * SECOND).await;
    for second in 2..seconds {
        let view = cluster.view(1);
        serves = listens && open_to_new_clients(&view.routes.backends[0]).contains(&1);
        let status = cluster.status(1).await;
        let b = &status.servers[1];
        let tolerance = status.endures.clone().unwrap();
        for (reader, counts_on_b) in [
            ("count", states::usability(b).works()),
            ("badge", states::of_server(&status, b).0 == Tone::Good),
            (
                "dialog",
                matches!(Fallback::of(&status, "app", &[b]), Fallback::Servers(_)),
            ),
            ("tolerance", tolerance.weaknesses.is_empty()),
            (
                "check",
                ha_proto::plugin_line(&status).contains(" servers=2;"),
            ),
            ("guard", set_state(cluster, "app/a", "drain").await),
        ] {
            assert_eq!(counts_on_b, serves, "{reader} after {second} s: {b:?}");
        }
        assert!(set_state(cluster, "app/a", "ready").await);
        for card in status.problems.iter().filter(|p| p.kind == "node-down") {
            assert_eq!(
                card.effect.contains("Devices stay on node-2"),
                serves,
                "{card:?}"
            );
        }
        sleep(SECOND).await;
    }
    serves
}

#[tokio::test(start_paused = true)]
async fn all_readers_agree_after_a_power_loss() {
    let mut cluster = start(CHECK).await;
    cut_power(&mut cluster).await;
    assert!(!assert_agreement(&cluster, true, 35).await);
}

#[tokio::test(start_paused = true)]
async fn all_readers_count_on_a_server_whose_agent_alone_has_stopped() {
    let mut cluster = start(CHECK).await;
    cluster.kill(2).await;
    assert!(assert_agreement(&cluster, true, 10).await);
}

#[tokio::test(start_paused = true)]
async fn all_readers_agree_through_a_stop_a_warm_up_and_a_drain() {
    let cluster = start(&format!("{CHECK}\ndefault_server.warmup = \"20s\"")).await;
    assert!(assert_agreement(&cluster, true, 4).await);
    cluster.set_failing(NODE_2.into(), true);
    // These machines list no listeners and have no clients, so the next check is the first sign.
    sleep(10 * SECOND).await;
    assert!(!assert_agreement(&cluster, false, 27).await);
    cluster.set_failing(NODE_2.into(), false);
    assert!(!assert_agreement(&cluster, true, 18).await);
    assert!(assert_agreement(&cluster, true, 30).await);
    assert!(set_state(&cluster, "app/b", "drain").await);
    assert!(!assert_agreement(&cluster, true, 4).await);
}

#[tokio::test(start_paused = true)]
async fn no_override_restart_or_window_takes_out_the_last_server_that_works() {
    let mut cluster = start(CHECK).await;
    cut_power(&mut cluster).await;
    sleep(2 * SECOND).await;
    let down = pb::AdjustRequest {
        target: "app/a".to_owned(),
        what: Some(pb::adjust_request::What::Override(pb::Override::default())),
        ..Default::default()
    };
    cluster.admin(1).adjust(down).await.unwrap_err();
    let restart = pb::AdjustRequest {
        target: "node-1".to_owned(),
        what: Some(pb::adjust_request::What::RunAction("restart".into())),
        interrupts: true,
        ..Default::default()
    };
    cluster.admin(1).adjust(restart).await.unwrap_err();
    let window = pb::PlanRequest {
        target: "app/a".to_owned(),
        from_ms: PausedClock.wall().0,
        lasts_ms: 600_000,
        ..Default::default()
    };
    cluster.admin(1).plan(window).await.unwrap();
    sleep(SECOND).await;
    assert_ne!(cluster.status(1).await.planned[0].waits, "");
    sleep(45 * SECOND).await;
    let status = cluster.status(1).await;
    assert_eq!(status.servers[0].usability, "serving");
    assert_ne!(status.planned[0].waits, "");
}

#[tokio::test(start_paused = true)]
async fn the_badge_of_a_service_shows_an_outage_before_the_checks_do() {
    let mut cluster = start(CHECK).await;
    assert!(set_state(&cluster, "app/a", "maint").await);
    assert_eq!(
        cluster.status(1).await.frontends[0].availability,
        "available"
    );
    cut_power(&mut cluster).await;
    sleep(2 * SECOND).await;
    let status = cluster.status(1).await;
    assert_eq!(status.frontends[0].status, "OPEN");
    assert_eq!(
        states::of_service(&status, &status.frontends[0]).0,
        Tone::Bad
    );
}

#[tokio::test(start_paused = true)]
async fn a_standby_that_fails_its_check_is_no_fallback() {
    let cluster = start(&format!("{CHECK}\nbalance = \"active-passive\"")).await;
    cluster.set_failing(NODE_2.into(), true);
    sleep(10 * SECOND).await;
    assert!(cluster.status(1).await.servers[1].is_up());
    assert!(!assert_agreement(&cluster, false, 4).await);
}

#[tokio::test(start_paused = true)]
async fn one_failed_check_does_not_make_the_last_server_dispensable() {
    let mut cluster = start(CHECK).await;
    cluster.set_failing([10, 0, 0, 1].into(), true);
    cut_power(&mut cluster).await;
    let both_fail = |s: &pb::StatusReply| s.servers.iter().all(|s| states::usability(s).fails());
    cluster.wait_for_status(1, both_fail).await;
    assert!(!set_state(&cluster, "app/a", "drain").await);
}

async fn start_three_servers() -> TestCluster {
    let (services, _) = SITE.split_once("check =").unwrap();
    let servers = r#"server = [{ name = "a", node = "node-1" }, { name = "b", node = "node-2" },
        { name = "c", node = "node-3" }]"#;
    let cluster = TestCluster::start(3, &format!("{services}{CHECK}\n{servers}")).await;
    sleep(60 * SECOND).await;
    cluster
}

fn unconfirmed_drain() -> pb::SetStateRequest {
    pb::SetStateRequest {
        target: "app/c".to_owned(),
        state: "drain".to_owned(),
        expect_order: Some(0),
        ..Default::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_beside_a_dead_server_needs_confirmation() {
    let mut cluster = start_three_servers().await;
    cut_power(&mut cluster).await;
    sleep(2 * SECOND).await;
    let result = cluster.admin(1).set_state(unconfirmed_drain()).await;
    let refusal = result.unwrap_err();
    assert!(refusal.message().contains("already out"), "{refusal}");
}

#[tokio::test(start_paused = true)]
async fn one_failed_check_stops_no_drain_that_leaves_a_working_server() {
    let cluster = start_three_servers().await;
    cluster.set_failing(NODE_2.into(), true);
    let is_failing = |s: &pb::StatusReply| s.servers[1].usability == "failing";
    cluster.wait_for_status(1, is_failing).await;
    let result = cluster.admin(1).set_state(unconfirmed_drain()).await;
    result.unwrap();
}

/// The refusals of a drain and of a restart of node-3.
async fn refusals_of_node_3(cluster: &TestCluster) -> [String; 2] {
    let drain = pb::SetStateRequest {
        target: "node-3".to_owned(),
        ..unconfirmed_drain()
    };
    let restart = pb::AdjustRequest {
        target: "node-3".to_owned(),
        what: Some(pb::adjust_request::What::RunAction("restart".into())),
        interrupts: true,
        ..Default::default()
    };
    let refusals = [
        cluster.admin(1).set_state(drain).await.unwrap_err(),
        cluster.admin(1).adjust(restart).await.unwrap_err(),
    ];
    refusals.map(|refusal| refusal.message().to_owned())
}

#[tokio::test(start_paused = true)]
async fn a_failing_server_does_not_hide_a_node_that_is_out() {
    let cluster = start_three_servers().await;
    assert!(set_state(&cluster, "node-1", "drain").await);
    cluster.set_failing(NODE_2.into(), true);
    for usability in ["failing", "down"] {
        let has_reached = |s: &pb::StatusReply| s.servers[1].usability == usability;
        cluster.wait_for_status(1, has_reached).await;
        for refusal in refusals_of_node_3(&cluster).await {
            assert!(refusal.contains("node-1"), "{refusal}");
            assert!(refusal.contains("app would have no usable"), "{refusal}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failing_server_does_not_hide_the_maintenance_lock() {
    let cluster = start_three_servers().await;
    assert!(set_state(&cluster, "app/a", "drain").await);
    let lock = pb::LockRequest {
        owner: "patch-tool".to_owned(),
        purpose: "monthly updates".to_owned(),
        ttl_ms: 600_000,
        ..Default::default()
    };
    cluster.admin(1).lock(lock).await.unwrap();
    cluster.set_failing(NODE_2.into(), true);
    let is_failing = |s: &pb::StatusReply| s.servers[1].usability == "failing";
    cluster.wait_for_status(1, is_failing).await;
    for refusal in refusals_of_node_3(&cluster).await {
        assert!(refusal.contains("monthly updates"), "{refusal}");
    }
}
