//! Tests of the API across nodes and over time, on a [`TestCluster`].

mod absence;
mod agent_log;
mod backup;
mod check_trial;
mod compaction;
mod config_secrets;
mod devices;
mod drill_reports;
mod faults;
mod last_server;
mod notify_attempts;
mod old_defaults;
mod old_files;
mod outage_history;
mod problems;
mod rebalance;
mod removal;
mod repair;
mod replication;
mod restarts;
mod sign_in;
mod survivor;
mod timing;
mod typed_values;
mod usability;

use crate::node_checks::ConfigChecker;
use crate::test_cluster::TestCluster;
use ha_core::model::{ClusterConfig, Role};
use ha_core::state::trust::Access;
use ha_node::environment::Boxed;
use ha_node_transport::listener::ClientCredential;
use ha_proto::control as pb;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tonic::Code;

const SITE: &str = r#"
cluster = { name = "site", voter_timeout = "10s" }
virtual_ip = [{ name = "print", address = "10.0.0.100/24" }]
frontend = [{ name = "raw", virtual_ip = "print", listeners = [9100], backend = "app" }]

[[backend]]
name = "app"
check = { tcp = 9100, inter = "1s", fall = 3, rise = 2 }
server = [{ name = "a", address = "10.0.1.1" }, { name = "b", address = "10.0.1.2" }]
"#;

/// Until the loss is certain, a follower only says that the leader does not respond.
fn has_no_quorum(status: &pb::StatusReply) -> bool {
    status.cut_off.contains("no quorum for")
}

fn apply(text: String) -> pb::ApplyRequest {
    pb::ApplyRequest {
        text,
        file: "cluster.toml".to_owned(),
        ..Default::default()
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_through_a_follower_survives_the_leader() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let change = apply(SITE.replace("[9100]", "[9100, 515]"));
    let viewer = ClientCredential::Local("nobody".to_owned(), Access::Viewer);
    let refused = cluster.client(2, viewer, None).apply(change.clone()).await;
    assert_eq!(refused.unwrap_err().code(), Code::PermissionDenied);
    let applied = cluster.admin(2).apply(change).await.unwrap().into_inner();
    assert_eq!((applied.version, applied.problems), (2, vec![]));

    cluster.kill(1).await;
    let has_moved = |s: &pb::StatusReply| ["node-2", "node-3"].contains(&s.holder.as_str());
    let status = cluster.wait_for_status(3, has_moved).await;
    assert_eq!(status.config_version, 2);
    assert_eq!(status.holder, format!("node-{}", cluster.owners()[0]));
}

#[tokio::test(start_paused = true)]
async fn an_isolated_node_refuses_changes_until_the_network_heals() {
    let cluster = TestCluster::start(3, SITE).await;
    cluster.isolate(3);
    let status = cluster.wait_for_status(3, has_no_quorum).await;
    assert!(status.cut_off.contains("node-3 cannot reach"), "{status:?}");
    let change = apply(SITE.replace("fall = 3", "fall = 4"));
    let refused = cluster.admin(3).apply(change.clone()).await.unwrap_err();
    assert!(refused.message().contains("no quorum"), "{refused}");
    assert_eq!(cluster.status(1).await.config_version, 1);
    assert_eq!(cluster.owners(), [1]);

    cluster.heal();
    cluster.wait_for_status(3, |s| s.cut_off.is_empty()).await;
    let applied = cluster.admin(3).apply(change).await.unwrap().into_inner();
    assert_eq!(applied.version, 2);
}

#[tokio::test(start_paused = true)]
async fn a_standby_that_cannot_call_the_leader_knows_the_owner_while_it_receives_leases() {
    let cluster = TestCluster::start(3, SITE).await;
    cluster.block_inbound(1);
    sleep(Duration::from_secs(3)).await;
    let status = cluster.status(3).await;
    assert!(status.cut_off.contains("does not respond"), "{status:?}");
    assert!(status.receives_leases, "{status:?}");
    assert_eq!(status.observed().holder, "node-1");

    cluster.isolate(3);
    let status = cluster.wait_for_status(3, has_no_quorum).await;
    assert!(!status.receives_leases, "{status:?}");
    assert_eq!(status.observed().holder, "");
}

#[tokio::test(start_paused = true)]
async fn both_survivors_name_the_failed_sole_voter() {
    let mut cluster = TestCluster::start(3, SITE).await;
    cluster.kill(2).await;
    let shrunk = "node-1 is now the only voter";
    cluster.wait_for_event(3, shrunk).await;
    cluster.kill(1).await;
    // Node 2 has missed the change of voters.
    cluster.start_agent(2).await;
    for node in [2, 3] {
        let status = cluster.wait_for_status(node, has_no_quorum);
        let why = status.await.cut_off;
        assert!(why.contains("node-1, the only voter"), "{why}");
        assert_eq!(why.contains("on node-3, which"), node == 2, "{why}");
    }
    assert_eq!(cluster.owners(), [0; 0]);
    cluster.start_agent(1).await;
    let is_restored = |s: &pb::StatusReply| {
        !s.holder.is_empty() && s.endures.as_ref().is_some_and(|found| found.deaths == 1)
    };
    cluster.wait_for_status(2, is_restored).await;
    assert_eq!(cluster.owners().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_witness_makes_two_servers_fault_tolerant_in_one_step() {
    let site = SITE.replace(r#", voter_timeout = "10s""#, "");
    let mut cluster = TestCluster::start(2, &site).await;
    let token = cluster.token(2, Role::Witness).await;
    cluster.join(3, Role::Witness, &token).await.unwrap();
    cluster.wait_for_event(2, "are now the voters").await;
    let mut changes = cluster.events(2).await;
    changes.retain(|event| event.contains("are now the voters"));
    assert!(
        changes[0].starts_with("node-1, node-2, node-3 are"),
        "{changes:?}"
    );
    cluster.kill(1).await;
    cluster.wait_for_status(3, |s| s.holder == "node-2").await;
    assert_eq!(cluster.owners(), [2]);
}

#[tokio::test(start_paused = true)]
async fn a_failed_server_is_a_condition_until_it_recovers() {
    let cluster = TestCluster::start(1, SITE).await;
    let is_healthy = |s: &pb::StatusReply| {
        s.conditions.is_empty() && s.servers.iter().all(|server| server.status == "UP")
    };
    cluster.wait_for_status(1, is_healthy).await;
    let (server, began) = ([10, 0, 1, 2].into(), Instant::now());
    cluster.set_failing(server, true);
    let status = cluster.wait_for_status(1, |s| !s.conditions.is_empty());
    let conditions = status.await.conditions;
    assert!(began.elapsed() >= Duration::from_secs(2), "three checks");
    assert_eq!(conditions.len(), 1, "{conditions:?}");
    assert!(conditions[0].text.contains("app/b"), "{conditions:?}");
    cluster.set_failing(server, false);
    cluster.wait_for_status(1, is_healthy).await;
}

#[tokio::test(start_paused = true)]
async fn an_address_that_guesses_tokens_may_join_again_after_a_minute() {
    let mut cluster = TestCluster::start(1, SITE).await;
    let expired = cluster.token(1, Role::Server).await;
    sleep(Duration::from_secs(61)).await;
    for _ in 0..10 {
        let refused = cluster.join(2, Role::Server, &expired).await.unwrap_err();
        assert!(refused.message().contains("expired"), "{refused}");
    }
    let valid = cluster.token(1, Role::Server).await;
    let refused = cluster.join(2, Role::Server, &valid).await.unwrap_err();
    assert_eq!(refused.code(), Code::ResourceExhausted, "{refused}");
    sleep(Duration::from_secs(61)).await;
    let valid = cluster.token(1, Role::Server).await;
    cluster.join(2, Role::Server, &valid).await.unwrap();
    assert_eq!(cluster.status(1).await.nodes.len(), 2);
}

/// A machine that cannot serve this port.
struct Refuses(u16);

impl ConfigChecker for Refuses {
    fn check(
        &self,
        _: Arc<ClusterConfig>,
        new: Arc<ClusterConfig>,
    ) -> Boxed<Vec<pb::ConfigFinding>> {
        let is_used = new.frontends[0].listeners.iter().any(|l| l.first == self.0);
        let finding = is_used.then(|| pb::ConfigFinding {
            key: "frontend".to_owned(),
            failed: true,
            found: "its kernel\nrefuses".to_owned(),
            remedy: "upgrade it".to_owned(),
        });
        Box::pin(std::future::ready(Vec::from_iter(finding)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_unsupported_by_one_node_is_refused_with_its_reason() {
    let mut cluster = TestCluster::start(3, SITE).await;
    cluster.attach_checker(1, Refuses(1));
    cluster.attach_checker(2, Refuses(515));
    let on_port = |port: &str| apply(SITE.replace("9100]", &format!("{port}]")));
    let diff = cluster.admin(3).diff(on_port("515")).await;
    let applied = cluster.admin(3).apply(on_port("515")).await;
    for reply in [diff, applied].map(|reply| reply.unwrap().into_inner()) {
        let found: Vec<&str> = reply.problems.iter().map(|p| &*p.found).collect();
        assert_eq!(
            found,
            ["a change that node-2 cannot carry out: its kernel refuses"]
        );
        assert_eq!(reply.version, 1);
    }

    let other = apply(SITE.replace("fall = 3", "fall = 4"));
    let reply = cluster.admin(1).apply(other).await.unwrap().into_inner();
    assert_eq!(
        (reply.version, reply.warnings),
        (2, vec![]),
        "no node is asked"
    );

    cluster.kill(2).await;
    let is_missed = |s: &pb::StatusReply| s.nodes.iter().any(|n| n.state == "unreachable");
    cluster.wait_for_status(1, is_missed).await;
    let reply = cluster
        .admin(1)
        .apply(on_port("515"))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(reply.version, 3);
    let [absent, failed] = &reply.warnings[..] else {
        panic!("{reply:?}");
    };
    assert!(
        absent.starts_with("node-2") && absent.contains("unreachable"),
        "{absent}"
    );
    assert!(
        failed.starts_with("node-3") && failed.contains("cannot check"),
        "{failed}"
    );
}

#[tokio::test(start_paused = true)]
async fn no_node_reports_a_fault_during_a_planned_move() {
    let cluster = TestCluster::start(3, SITE).await;
    sleep(Duration::from_secs(5)).await;
    let request = pb::MoveLeaderRequest {
        to: "node-2".to_owned(),
        ..Default::default()
    };
    let watch = async |node| {
        // The clock stands still for the first samples, so that they interleave with each message.
        for sample in 0..150 {
            let status = cluster.status(node).await;
            let is_calm = status.conditions.is_empty()
                && status.warnings.is_empty()
                && status.cut_off.is_empty();
            assert!(
                is_calm && !status.holder.is_empty(),
                "node-{node}: {status:?}"
            );
            if sample > 50 {
                sleep(Duration::from_millis(5)).await;
            }
        }
    };
    let mut admin = cluster.admin(1);
    let (moved, ..) = tokio::join!(admin.move_leader(request), watch(1), watch(2), watch(3));
    assert_eq!(moved.unwrap().into_inner().to, "node-2");
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_a_warning_and_the_warm_up_after_it_counts_down() {
    use tokio_stream::StreamExt as _;
    let site = SITE.replace(r#"name = "a","#, r#"name = "a", warmup = "20s","#);
    let cluster = TestCluster::start(1, &site).await;
    sleep(Duration::from_secs(30)).await;
    cluster.set_failing([10, 0, 1, 1].into(), true);
    cluster.wait_for_event(1, "app/a is DOWN").await;
    let request = pb::EventsRequest {
        grep: "app/a is DOWN".to_owned(),
        ..Default::default()
    };
    let mut events = cluster.admin(1).events(request).await.unwrap().into_inner();
    assert_eq!(events.next().await.unwrap().unwrap().severity, "warning");

    cluster.set_failing([10, 0, 1, 1].into(), false);
    cluster
        .wait_for_status(1, |s| s.servers[0].warmup_left_ms > 0)
        .await;
    sleep(Duration::from_secs(10)).await;
    let left = cluster.status(1).await.servers[0].warmup_left_ms;
    assert!((8000..=10_000).contains(&left), "{left}");
}
