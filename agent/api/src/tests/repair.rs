//! The cards of stopped and hung services, and their restart from the web UI.

use super::sign_in::{PASSWORD, alice, set_alice, text};
use crate::test_cluster::{PausedClock, TestCluster};
use ha_core::control::controller::Event;
use ha_core::routing::replies::{Exchange, Outcome};
use ha_health_check::Action;
use ha_node::environment::Clock as _;
use ha_proto::control as pb;
use std::time::Duration;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);
pub(super) const SITE: &str = r#"
virtual_ip = [{ name = "print", address = "10.0.0.100/24" }]
frontend = [{ name = "auth", virtual_ip = "print", listeners = [5012, 5022], backend = "app" }]

[[backend]]
name = "app"
check = { tcp = 5022, inter = "1s", fall = 3, rise = 2 }
server = [{ name = "a", node = "node-1" }, { name = "b", node = "node-2" }]
"#;

/// The server answers two clients on both ports, and then leaves their requests unanswered. The
/// server `a` answers those that `b` has failed.
pub(super) async fn hang(cluster: &TestCluster, server: &str) {
    let facts = cluster.consensus(1).facts();
    let exchange = |server: &str, outcome, age| {
        for (port, client) in [(5012, 1), (5012, 2), (5022, 1), (5022, 2)] {
            cluster.driver(1).send(Event::Exchange(Exchange {
                server: facts.server_id("app", server).unwrap(),
                port,
                local: ([10, 0, 0, 100], port).into(),
                client: [10, 1, 0, client].into(),
                outcome,
                began: PausedClock.now().saturating_sub(age),
            }));
        }
    };
    exchange(server, Outcome::Answered, Duration::ZERO);
    for _ in 0..4 {
        sleep(5 * SECOND).await;
        exchange(server, Outcome::Failed, 3 * SECOND);
    }
    if server == "b" {
        exchange("a", Outcome::Answered, Duration::ZERO);
    }
    sleep(5 * SECOND).await;
}

async fn only_card(cluster: &TestCluster) -> pb::Problem {
    let mut problems = cluster.status(3).await.problems;
    problems.retain(|p| p.kind != "advisory");
    assert_eq!(problems.len(), 1, "{problems:?}");
    problems.remove(0)
}

fn failed(node: &str, ports: &[u32]) -> pb::FailedService {
    pb::FailedService {
        node: node.to_owned(),
        ports: ports.to_vec(),
    }
}

#[tokio::test(start_paused = true)]
async fn a_hung_server_is_one_card_and_so_is_a_hang_of_all() {
    for (key, effect) in [
        ("avoid_hung = false", "remove `avoid_hung = false`"),
        ("", "devices use node-1 from"),
    ] {
        let cluster = TestCluster::start(3, &format!("{SITE}{key}")).await;
        sleep(10 * SECOND).await;
        hang(&cluster, "b").await;
        let card = only_card(&cluster).await;
        assert_eq!(card.kind, "server-hung");
        assert!(card.effect.contains(effect), "{card:?}");
        assert_eq!(card.failed_services, [failed("node-2", &[5012, 5022])]);

        hang(&cluster, "a").await;
        let card = only_card(&cluster).await;
        assert_eq!(card.severity, "crit");
        assert_eq!(
            card.effect,
            "Devices that use ports 5012 and 5022 are not served."
        );
        assert_eq!(card.failed_services.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn no_restart_is_offered_for_a_server_that_may_be_passive() {
    for (key, expected) in [("", 2), ("expected_up = 1", 0)] {
        let cluster = TestCluster::start(3, &format!("{SITE}{key}")).await;
        for node in [1, 2] {
            cluster.set_failing([10, 0, 0, node].into(), true);
        }
        sleep(30 * SECOND).await;
        assert_eq!(only_card(&cluster).await.failed_services.len(), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restart_has_the_refusals_of_the_command_and_runs_once() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let action = Action {
        name: "again".into(),
        command: Vec::new(),
        service: Some("app".into()),
        ports: vec![5022],
        by_hand: true,
        user: None,
        directory: None,
        timeout: SECOND,
    };
    cluster.kill(2).await;
    cluster.start_agent_with(2, vec![action]).await;
    cluster.set_failing([10, 0, 0, 2].into(), true);
    sleep(10 * SECOND).await;
    set_alice(&cluster, true, "operator", PASSWORD).await;
    let browser = alice(&cluster, 3).await;
    let page = text(browser.send(&cluster, 3, "/", "").await).await;
    assert!(page.contains("node-2&amp;name=again\">Restart<"), "{page}");

    // By the time of the confirmation, node-2 has the last server that works.
    cluster.set_failing([10, 0, 0, 2].into(), false);
    cluster.set_failing([10, 0, 0, 1].into(), true);
    sleep(10 * SECOND).await;
    let token = &page.split_once("name=\"token\" value=\"").unwrap().1[..64];
    let form = "do=restart&target=node-2&name=again&id=1";
    let refusal = text(
        browser
            .send(&cluster, 3, "/change", &format!("token={token}&{form}"))
            .await,
    )
    .await;
    assert!(refusal.contains("name=\"force\""), "{refusal}");
    assert_eq!(cluster.status(3).await.incidents, []);
    let forced = format!("{form}&force=1");
    for _ in 0..2 {
        assert_eq!(browser.submit(&cluster, 3, "/change", &forced).await, 303);
    }
    assert_eq!(cluster.status(3).await.incidents.len(), 1);
    let facts = cluster.consensus(1).facts();
    assert!(facts.events.kept().last().unwrap().by.contains("alice"));
}
