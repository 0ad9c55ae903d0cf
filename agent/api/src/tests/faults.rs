//! The record of faults and its readers, compared with the faults that a test causes.

use super::repair::{SITE as ON_NODES, hang};
use super::*;
use crate::test_cluster::PausedClock;
use ha_core::base::time::Timestamp;
use ha_core::control::conditions::ConditionKind;
use ha_core::control::outage_history::periods;
use ha_core::model::AdminState;
use ha_core::state::command::{AdminChange, AdminTarget, Command};
use ha_core::state::faults::Fault;
use ha_core::state::outage_history::{Evidence, Service, ServiceState, Span};
use ha_core::state::stick::{StickEntry, StickKey};
use ha_format::backup::Backup;
use ha_node::environment::Clock as _;
use tokio_stream::StreamExt as _;

/// The verdict follows the first failure by five seconds.
const SLOW_CHECKS: (&str, &str) = ("fall = 3", "fall = 6");

/// Waits, and returns the time at which the wait ended.
async fn after(seconds: u64) -> u64 {
    sleep(Duration::from_secs(seconds)).await;
    PausedClock.wall().0
}

#[track_caller]
fn assert_near(found: u64, expected: u64) {
    let error = found.cast_signed() - expected.cast_signed();
    assert!(error.abs() <= 2000, "off by {error} ms");
}

async fn report(cluster: &TestCluster, node: u8) -> pb::OutagesReply {
    let request = pb::OutagesRequest {
        until_ms: u64::MAX,
        ..Default::default()
    };
    let reply = cluster.admin(node).outages(request).await;
    reply.unwrap().into_inner()
}

async fn only_fault(cluster: &TestCluster, node: u8, kind: &str, subject: &str) -> pb::Fault {
    let all = report(cluster, node).await.faults;
    let found = Vec::from_iter(
        all.iter()
            .filter(|f| f.kind == kind && f.subject == subject),
    );
    assert_eq!(found.len(), 1, "{kind} {subject}: {all:#?}");
    found[0].clone()
}

async fn card_since(cluster: &TestCluster, node: u8, kind: &str) -> u64 {
    let problems = cluster.status(node).await.problems;
    let card = problems.iter().find(|problem| problem.kind == kind);
    card.unwrap_or_else(|| panic!("{problems:?}")).since_ms
}

/// The events that begin or end this fault.
async fn events_of(cluster: &TestCluster, node: u8, fault: &pb::Fault) -> usize {
    let stream = cluster
        .admin(node)
        .events(pb::EventsRequest::default())
        .await;
    let events: Vec<_> = stream.unwrap().into_inner().collect().await;
    let shown = events.into_iter().map(|event| event.unwrap().fault);
    shown.filter(|shown| shown.as_ref() == Some(fault)).count()
}

async fn commit(cluster: &TestCluster, command: Command) {
    let stamped = command.stamp(PausedClock.wall(), "");
    cluster
        .consensus(1)
        .propose(stamped)
        .await
        .unwrap()
        .unwrap();
}

fn set_admin(node: ha_core::base::id::NodeId, state: AdminState) -> Command {
    Command::SetAdmin {
        target: AdminTarget::Node(node),
        order: AdminChange {
            state,
            ..AdminChange::default()
        },
        force: true,
        expect: None,
    }
}

/// Gives each server this many sticky clients.
async fn add_devices(cluster: &TestCluster, each: u16) {
    let facts = cluster.consensus(1).facts();
    let table = &facts.config.backends[0].persistence.as_ref().unwrap().table;
    let mut bindings = Vec::new();
    for &server in facts.server_ids.values() {
        for [high, low] in (0..each).map(u16::to_be_bytes) {
            let key = StickKey {
                table: table.as_str().into(),
                client: [10, 64 + server.0 as u8, high, low].into(),
            };
            let entry = StickEntry {
                server,
                host: [10, 0, 0, server.0 as u8].into(),
                bound_at: PausedClock.wall(),
                used_at: PausedClock.wall(),
                expire: Duration::from_secs(3600),
            };
            bindings.push((key, entry));
        }
    }
    commit(cluster, Command::Bind(bindings)).await;
}

async fn sticky_site() -> TestCluster {
    let site = ON_NODES.replace(SLOW_CHECKS.0, SLOW_CHECKS.1) + "persistence = {}";
    let cluster = TestCluster::start(3, &site).await;
    add_devices(&cluster, 40).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn a_dead_server_that_was_not_the_owner_has_its_true_start_and_length() {
    let mut cluster = sticky_site().await;
    let lost = after(10).await;
    cluster.kill(2).await;
    cluster.set_failing([10, 0, 0, 2].into(), true);
    after(29).await;
    assert_near(card_since(&cluster, 3, "node-down").await, lost);
    cluster.set_failing([10, 0, 0, 2].into(), false);
    cluster.start_agent(2).await;
    let returned = after(0).await;
    after(30).await;
    let node = only_fault(&cluster, 3, "node-down", "node-2").await;
    assert_near(node.start_ms, lost);
    assert_near(node.end_ms, returned);
    assert_eq!(events_of(&cluster, 3, &node).await, 2);
    let server = only_fault(&cluster, 3, "server-down", "app/b").await;
    assert_near(server.start_ms, lost);
    assert_eq!(server.cause, "app was not answering on node-2.");
    assert_eq!((server.devices, server.is_ongoing), (Some(40), false));
    assert_eq!(events_of(&cluster, 3, &server).await, 2);
    let reports = cluster
        .admin(3)
        .failovers(pb::FailoversRequest::default())
        .await;
    assert_eq!(
        reports.unwrap().into_inner().failovers[0].began_ms,
        server.start_ms
    );
}

#[tokio::test(start_paused = true)]
async fn a_stopped_application_keeps_its_start_through_a_failover_and_a_restart() {
    let mut cluster = sticky_site().await;
    let stopped = after(10).await;
    cluster.set_failing([10, 0, 0, 2].into(), true);
    after(20).await;
    let since = card_since(&cluster, 3, "server-down").await;
    assert_near(since, stopped);
    let lost = after(0).await;
    cluster.kill(1).await;
    after(20).await;
    assert_near(card_since(&cluster, 3, "node-down").await, lost);
    assert_eq!(card_since(&cluster, 3, "server-down").await, since);
    for node in 2..=3 {
        cluster.kill(node).await;
    }
    for node in 1..=3 {
        cluster.start_agent(node).await;
    }
    after(30).await;
    cluster.set_failing([10, 0, 0, 2].into(), false);
    cluster
        .wait_for_status(3, |s| s.servers[1].status == "UP")
        .await;
    let returned = after(0).await;
    after(10).await;
    let fault = only_fault(&cluster, 3, "server-down", "app/b").await;
    assert_eq!(fault.start_ms, since);
    assert_near(fault.end_ms, returned);
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_names_the_nodes_that_had_no_event() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let lost = after(20).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    after(40).await;
    assert_near(card_since(&cluster, 3, "quorum-lost").await, lost);
    cluster.start_agent(1).await;
    let restored = after(0).await;
    after(30).await;
    let outage = report(&cluster, 1)
        .await
        .services
        .remove(0)
        .periods
        .remove(0);
    assert_eq!(
        outage.text,
        "The cluster had no quorum, because it had lost node-1 and node-2."
    );
    let loss = only_fault(&cluster, 1, "quorum-lost", "node-3").await;
    assert_near(loss.start_ms, lost);
    assert_near(loss.end_ms, outage.end_ms);
    let first = only_fault(&cluster, 1, "node-down", "node-1").await;
    assert_near(first.start_ms, lost);
    assert_near(first.end_ms, restored);
    assert_near(card_since(&cluster, 1, "node-down").await, lost);
}

#[tokio::test(start_paused = true)]
async fn an_isolated_node_blames_no_other() {
    let cluster = TestCluster::start(3, SITE).await;
    after(10).await;
    cluster.isolate(3);
    after(60).await;
    cluster.heal();
    after(40).await;
    let faults = report(&cluster, 3).await.faults;
    let blamed = faults.iter().map(|fault| fault.machine.as_str());
    let blamed = Vec::from_iter(blamed.filter(|machine| !machine.is_empty()));
    assert_eq!(blamed, ["node-3"; 2], "{faults:#?}");
    assert!(faults.iter().all(|fault| !fault.is_ongoing), "{faults:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_starts_without_a_network_blames_no_other() {
    let mut cluster = TestCluster::start(3, SITE).await;
    after(10).await;
    cluster.kill(3).await;
    after(20).await;
    cluster.isolate(3);
    cluster.start_agent(3).await;
    after(40).await;
    cluster.heal();
    after(40).await;
    let faults = report(&cluster, 3).await.faults;
    let lost = faults.iter().filter(|fault| fault.kind == "node-down");
    let lost = Vec::from_iter(lost.map(|fault| fault.subject.as_str()));
    assert_eq!(lost, ["node-3"], "{faults:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_machine_that_is_late_from_its_maintenance_fails_only_from_its_end() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let node = cluster.consensus(3).me();
    commit(&cluster, set_admin(node, AdminState::Maintenance)).await;
    let off = after(10).await;
    cluster.kill(3).await;
    let due = after(600).await;
    commit(&cluster, set_admin(node, AdminState::Ready)).await;
    after(30).await;
    let mut faults = report(&cluster, 1).await.faults;
    faults.retain(|fault| fault.kind == "node-down");
    let [planned, late] = &faults[..] else {
        panic!("{faults:#?}");
    };
    assert!(planned.is_planned && !late.is_planned, "{faults:#?}");
    assert_near(planned.start_ms, off);
    assert_near(late.start_ms, due);
}

#[tokio::test(start_paused = true)]
async fn what_a_survivor_saw_is_stored_when_quorum_returns() {
    let site = SITE.replace(r#"voter_timeout = "10s""#, r#"on_quorum_loss = "serve""#);
    let mut cluster = TestCluster::start(2, &site).await;
    let lost = after(60).await;
    cluster.kill(1).await;
    cluster.wait_for_status(2, |s| s.survivor == "node-2").await;
    let stopped = after(30).await;
    cluster.set_failing([10, 0, 1, 1].into(), true);
    after(30).await;
    cluster.set_failing([10, 0, 1, 1].into(), false);
    cluster
        .wait_for_status(2, |s| s.servers[0].status == "UP")
        .await;
    let repaired = after(0).await;
    let returned = after(30).await;
    cluster.start_agent(1).await;
    after(60).await;
    let node = only_fault(&cluster, 1, "node-down", "node-1").await;
    assert_near(node.start_ms, lost);
    assert_near(node.end_ms, returned);
    let server = only_fault(&cluster, 1, "server-down", "app/a").await;
    assert_near(server.start_ms, stopped);
    assert_near(server.end_ms, repaired);
}

#[tokio::test(start_paused = true)]
async fn a_hang_of_all_servers_is_one_outage_until_they_are_restarted() {
    let cluster = sticky_site().await;
    // The first unanswered request is sent two seconds into a hang.
    let first_hung = after(10).await + 2000;
    hang(&cluster, "b").await;
    assert_near(card_since(&cluster, 3, "server-hung").await, first_hung);
    let all_hung = after(0).await + 2000;
    hang(&cluster, "a").await;
    after(5).await;
    assert!(report(&cluster, 3).await.services[0].periods[0].is_ongoing);
    for is_stopped in [true, false] {
        for node in [1, 2] {
            cluster.set_failing([10, 0, 0, node].into(), is_stopped);
        }
        after(15).await;
    }
    let outages = report(&cluster, 3).await.services.remove(0).periods;
    assert_eq!(outages.len(), 1, "{outages:#?}");
    assert_near(outages[0].start_ms, all_hung);
    assert_eq!(outages[0].text, "app was hung on node-1 and node-2.");
    let fault = only_fault(&cluster, 3, "server-hung", "app/b:5022").await;
    assert_near(fault.start_ms, first_hung);
    assert_eq!((fault.devices, fault.is_ongoing), (Some(40), false));
}

#[tokio::test(start_paused = true)]
async fn a_backup_has_all_observed_time_and_ends_its_open_faults() {
    let cluster = TestCluster::start(1, SITE).await;
    after(10).await;
    cluster.set_failing([10, 0, 1, 1].into(), true);
    let now = after(600).await;
    let reply = cluster.admin(1).backup(pb::BackupRequest::default()).await;
    let backup = Backup::from_bytes(&reply.unwrap().into_inner().content).unwrap();
    let history = backup.facts.availability.values().next().unwrap();
    assert_eq!(
        periods(&history.timeline, history.since, Timestamp(now)),
        []
    );
    let ends = Vec::from_iter(backup.facts.faults.iter().map(|fault| fault.end));
    assert_eq!(ends, [Some(backup.made)]);
}

#[tokio::test(start_paused = true)]
async fn a_year_of_faults_is_kept_and_sent_only_for_a_report() {
    const HOUR: u64 = 3_600_000;
    let cluster = sticky_site().await;
    add_devices(&cluster, 2500).await;
    let year_ago = after(5).await - 365 * 24 * HOUR;
    let up = (Evidence::Owner, ServiceState::Available);
    let down = (Evidence::Owner, ServiceState::NoServer);
    let mut spans = Vec::new();
    let mut faults = Vec::new();
    for hour in 0..8000 {
        let start = Timestamp(year_ago + hour * HOUR);
        let end = start + Duration::from_secs(60);
        if hour % 5 == 0 {
            spans.push(Span {
                start,
                end,
                finding: down,
            });
            let next = start + Duration::from_millis(5 * HOUR);
            spans.push(Span {
                start: end,
                end: next,
                finding: up,
            });
        }
        faults.push(Fault {
            kind: ConditionKind::ServerDown,
            subject: "app/a".to_owned(),
            severity: ha_core::model::Severity::Warning,
            machine: "node-1".to_owned(),
            backend: "app".to_owned(),
            start,
            end: Some(end),
            is_planned: false,
            is_drill: false,
            cause: "app was not answering".to_owned(),
            devices: Some(2500),
            jobs_cut: 0,
        });
    }
    for some in faults.chunks(500) {
        commit(&cluster, Command::RecordFaults(some.to_vec())).await;
    }
    // A history begins no later than its first report.
    let observed = vec![(Service::new("auth", false), spans)];
    let early = Command::RecordAvailability(observed.clone()).stamp(Timestamp(year_ago), "");
    cluster.consensus(1).propose(early).await.unwrap().unwrap();
    commit(&cluster, Command::RecordAvailability(observed)).await;
    let all = report(&cluster, 1).await;
    assert_eq!(all.faults.len(), 8000);
    assert!(all.services[0].periods.len() >= 1600);
    let polled = cluster
        .admin(1)
        .outages(pb::OutagesRequest::default())
        .await;
    assert_eq!(polled.unwrap().into_inner().faults, []);
}
