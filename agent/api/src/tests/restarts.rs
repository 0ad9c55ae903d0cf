//! A machine shuts down and returns, and no administrator acts.

use super::usability::set_state;
use super::*;
use ha_core::state::events::rating::rated;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

fn site() -> String {
    let (services, _) = SITE.split_once("check =").unwrap();
    let servers = r#"server = [{ name = "a", node = "node-1" }, { name = "b", node = "node-2" }]"#;
    format!("{services}check = {{ tcp = 9100 }}\n{servers}")
}

async fn start() -> TestCluster {
    let cluster = TestCluster::start(3, &site()).await;
    sleep(15 * SECOND).await;
    cluster
}

async fn announce(cluster: &TestCluster, node: u8) -> String {
    let request = pb::PrepareShutdownRequest::default();
    let reply = cluster.admin(node).prepare_shutdown(request).await;
    reply.unwrap().into_inner().result
}

async fn shut_down(cluster: &mut TestCluster, node: u8) {
    assert_eq!(announce(cluster, node).await, "finished");
    cluster.set_failing([10, 0, 0, node].into(), true);
    cluster.stop_cleanly(node).await;
}

async fn usabilities(cluster: &TestCluster) -> Vec<String> {
    let servers = cluster.status(3).await.servers;
    servers.into_iter().map(|server| server.usability).collect()
}

/// The kinds of the events after the first owner's that a channel with these settings gets.
fn sent(cluster: &TestCluster, channel: &str) -> Vec<String> {
    let text = format!("{}\n[[notify]]\nname = 'ops'\n{channel}", site());
    let config = ha_config::parse_cluster("test", &text).unwrap().config;
    let facts = cluster.consensus(3).facts();
    let wanted = rated(&facts).filter(|r| r.is_wanted_by(&config.notifies[0]));
    let kinds = wanted.map(|r| r.event.what.kind().to_owned());
    kinds.skip_while(|kind| kind == "holder").collect()
}

const MAIL: &str = "mail = 'a@example.org'\nmailer = 'm:25'\nfrom = 'ha@example.org'";
const WEBHOOK: &str = "webhook = 'https://a.example.org/'";

#[tokio::test(start_paused = true)]
async fn a_reboot_of_the_owner_tells_programs_but_no_person() {
    let mut cluster = start().await;
    shut_down(&mut cluster, 1).await;
    sleep(30 * SECOND).await;
    let status = cluster.status(3).await;
    assert!(status.nodes[0].restarting);
    assert_eq!(status.problems[0].what, "node-1 is restarting.");
    assert_eq!(status.problems[0].severity, "warning");
    cluster.start_agent(1).await;
    sleep(30 * SECOND).await;
    assert!(
        cluster.status(3).await.nodes[0].restarting,
        "its application is still down"
    );
    cluster.set_failing([10, 0, 0, 1].into(), false);
    cluster
        .wait_for_event(3, "node-1 is no longer restarting")
        .await;
    assert_eq!(usabilities(&cluster).await, ["serving", "serving"]);
    assert_eq!(sent(&cluster, MAIL), [""; 0]);
    assert!(sent(&cluster, WEBHOOK).contains(&"node-down".to_owned()));
    cluster.set_failing([10, 0, 0, 1].into(), true);
    sleep(15 * SECOND).await;
    assert_eq!(sent(&cluster, MAIL), ["health", "redundancy-lost"]);
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_stays_away_is_reported_after_half_an_hour() {
    let mut cluster = start().await;
    shut_down(&mut cluster, 2).await;
    cluster.set_clock_ahead(1, 29 * MINUTE);
    sleep(30 * SECOND).await;
    assert_eq!(sent(&cluster, MAIL), [""; 0]);
    sleep(40 * SECOND).await;
    assert_eq!(sent(&cluster, MAIL), ["node-overdue"]);
    assert_eq!(
        sent(&cluster, &format!("events = ['node-down']\n{MAIL}")),
        ["node-overdue"]
    );
    assert!(!cluster.status(3).await.nodes[1].restarting);
    cluster.set_failing([10, 0, 0, 2].into(), false);
    cluster.start_agent(2).await;
    sleep(40 * SECOND).await;
    assert_eq!(sent(&cluster, MAIL), ["node-overdue", "node-returned"]);
}

#[tokio::test(start_paused = true)]
async fn the_last_usable_server_keeps_its_clients_and_its_loss_is_reported() {
    let mut cluster = start().await;
    announce(&cluster, 2).await;
    assert_eq!(usabilities(&cluster).await, ["serving", "restarting"]);
    assert!(!set_state(&cluster, "node-1", "drain").await);
    cluster.set_failing([10, 0, 0, 1].into(), true);
    sleep(15 * SECOND).await;
    assert_eq!(usabilities(&cluster).await, ["down", "serving"]);
    assert_eq!(sent(&cluster, MAIL), ["health"]);
    shut_down(&mut cluster, 2).await;
    sleep(20 * SECOND).await;
    // The outage begins when the machine falls silent, and the verdict of the checks follows.
    assert_eq!(
        sent(&cluster, &format!("severity = 'crit'\n{MAIL}")),
        ["backend-down", "health"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_hook_takes_its_machine_out_only_while_it_runs() {
    let cluster = start().await;
    let consensus = cluster.consensus(2);
    let taken_out = consensus.take_out_for_hook();
    sleep(3 * SECOND).await;
    assert_eq!(usabilities(&cluster).await, ["serving", "restarting"]);
    drop(taken_out);
    sleep(3 * SECOND).await;
    assert_eq!(usabilities(&cluster).await, ["serving", "serving"]);

    let taken_out = consensus.take_out_for_hook();
    announce(&cluster, 2).await;
    drop(taken_out);
    sleep(3 * SECOND).await;
    let after_hook = usabilities(&cluster).await;
    assert_eq!(after_hook, ["serving", "restarting"], "a real shutdown");
}

#[tokio::test(start_paused = true)]
async fn an_announcement_expires_after_ten_minutes() {
    let cluster = start().await;
    announce(&cluster, 2).await;
    sleep(595 * SECOND).await;
    assert_eq!(usabilities(&cluster).await, ["serving", "restarting"]);
    sleep(10 * SECOND).await;
    assert_eq!(usabilities(&cluster).await, ["serving", "serving"]);
}

#[tokio::test(start_paused = true)]
async fn a_patch_outlasts_the_reboot_and_is_recalled_once_after_a_day() {
    let mut cluster = start().await;
    assert!(set_state(&cluster, "node-2", "maint").await);
    shut_down(&mut cluster, 2).await;
    cluster.start_agent(2).await;
    cluster
        .wait_for_event(3, "node-2 is no longer restarting")
        .await;
    assert_eq!(usabilities(&cluster).await, ["serving", "taken-out"]);
    assert_eq!(sent(&cluster, MAIL), [""; 0]);
    for node in 1..=3 {
        cluster.set_clock_ahead(node, 24 * 60 * MINUTE);
    }
    sleep(40 * SECOND).await;
    assert_eq!(sent(&cluster, MAIL), ["left-out"]);
    let conditions = cluster.status(3).await.conditions;
    assert!(
        conditions
            .iter()
            .any(|c| c.kind == "left-out" && c.severity == "notice")
    );
}

#[tokio::test(start_paused = true)]
async fn nothing_is_announced_without_quorum() {
    let mut cluster = start().await;
    cluster.kill(1).await;
    cluster.kill(3).await;
    sleep(10 * SECOND).await;
    assert_eq!(announce(&cluster, 2).await, "no-quorum");
}
