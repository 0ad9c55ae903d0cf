//! The outage history, compared with the faults that a test causes.

mod split_brain;

use super::*;
use crate::test_cluster::PausedClock;
use ha_core::control::controller::Event;
use ha_core::routing::connects::Connect;
use ha_node::environment::Clock as _;

/// Waits, and returns the time at which the wait ended.
async fn after(seconds: u64) -> u64 {
    sleep(Duration::from_secs(seconds)).await;
    PausedClock.wall().0
}

async fn outages(cluster: &TestCluster, node: u8) -> pb::OutagesReply {
    let reply = cluster
        .admin(node)
        .outages(pb::OutagesRequest::default())
        .await;
    reply.unwrap().into_inner()
}

/// Checks the cause, start and end of every period, to within 1.5 s.
async fn expect(cluster: &TestCluster, nodes: &[u8], expected: &[(&str, u64, u64)]) {
    for node in nodes {
        let found = outages(cluster, *node).await.services.remove(0).periods;
        let agrees = found.iter().zip(expected).all(|(p, (cause, start, end))| {
            p.cause == *cause && p.start_ms.abs_diff(*start).max(p.end_ms.abs_diff(*end)) <= 1500
        });
        assert!(
            agrees && found.len() == expected.len(),
            "node-{node}: {found:?}, not {expected:?}"
        );
    }
}

async fn served_by_other_than(cluster: &TestCluster, lost: u8) -> u64 {
    for _ in 0..1000 {
        if cluster.owners().iter().any(|node| *node != lost) {
            return after(0).await;
        }
        sleep(Duration::from_millis(50)).await;
    }
    panic!("no node took over");
}

#[tokio::test(start_paused = true)]
async fn isolation_a_restart_and_a_handover_are_no_outage() {
    let mut cluster = TestCluster::start(3, SITE).await;
    after(5).await;
    cluster.isolate(3);
    after(8).await;
    assert_ne!(outages(&cluster, 3).await.may_be_old, "");
    cluster.heal();
    after(10).await;
    expect(&cluster, &[1, 2, 3], &[]).await;
    for node in [2, 1] {
        cluster.stop_cleanly(node).await;
        after(3).await;
        cluster.start_agent(node).await;
        after(20).await;
        expect(&cluster, &[1, 2, 3], &[]).await;
    }
    let before = cluster.log_size(1);
    after(180).await;
    assert_eq!(cluster.log_size(1), before);
}

#[tokio::test(start_paused = true)]
async fn a_power_loss_makes_at_most_the_last_minute_unknown() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let lost = after(200).await;
    for node in 1..=3 {
        cluster.kill(node).await;
    }
    let started = after(30).await;
    for node in 1..=3 {
        cluster.start_agent(node).await;
    }
    after(20).await;
    let found = outages(&cluster, 2).await.services.remove(0).periods;
    assert!(
        found[0].is_unknown
            && (lost - 62_000..=lost).contains(&found[0].start_ms)
            && found[0].end_ms >= started,
        "{lost}: {found:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn the_time_until_a_passive_server_takes_over_is_an_outage() {
    let site = SITE
        .replace("fall = 3", "fall = 6")
        .replace("check =", "balance = \"active-passive\"\ncheck =");
    let cluster = TestCluster::start(3, &site).await;
    let stopped = after(10).await;
    cluster.set_failing([10, 0, 1, 1].into(), true);
    after(30).await;
    expect(&cluster, &[1, 2], &[("no-server", stopped, stopped + 6000)]).await;
}

#[tokio::test(start_paused = true)]
async fn a_failover_and_a_lost_quorum_survive_a_recovery() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let killed = after(40).await;
    cluster.kill(1).await;
    let failover = ("failover", killed, served_by_other_than(&cluster, 1).await);
    let lost = after(5).await;
    expect(&cluster, &[2, 3], &[failover]).await;
    let owner = cluster.owners()[0];
    let last = 5 - owner;
    let text = &outages(&cluster, last).await.services[0].periods[0].text;
    assert!(
        text.ends_with(&format!("from node-1 to node-{owner}.")),
        "{text}"
    );
    cluster.kill(owner).await;
    let now = after(30).await;
    expect(&cluster, &[last], &[failover, ("quorum-lost", lost, now)]).await;
    let report = || cluster.consensus(last).facts().failovers.kept[0].clone();
    let before = report();
    last_server::recover(&cluster, last, &[1, owner])
        .await
        .unwrap();
    let served = served_by_other_than(&cluster, owner).await;
    after(5).await;
    expect(
        &cluster,
        &[last],
        &[failover, ("quorum-lost", lost, served)],
    )
    .await;
    assert_eq!(report(), before);
}

#[tokio::test(start_paused = true)]
async fn what_a_node_saw_without_quorum_survives_its_restart() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let lost = after(20).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    after(30).await;
    cluster.kill(3).await;
    let started = after(100).await;
    for node in 1..=3 {
        cluster.start_agent(node).await;
    }
    after(20).await;
    let found = outages(&cluster, 1).await.services.remove(0).periods;
    assert_eq!(found[0].cause, "quorum-lost", "{found:?}");
    assert!(
        found[0].start_ms.abs_diff(lost) < 1000 && found[0].end_ms > lost + 19_000,
        "{found:?}"
    );
    assert!(
        found[1].is_unknown && found[1].start_ms == found[0].end_ms && found[1].end_ms >= started,
        "{found:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn an_outage_begins_with_the_first_failed_check_of_the_last_server() {
    let cluster = TestCluster::start(3, &SITE.replace("fall = 3", "fall = 6")).await;
    let mut stopped = 0;
    for server in [1, 2] {
        stopped = after(4).await;
        cluster.set_failing([10, 0, 1, server].into(), true);
    }
    let started = after(30).await;
    assert!(outages(&cluster, 2).await.services[0].periods[0].is_ongoing);
    cluster.set_failing([10, 0, 1, 1].into(), false);
    after(10).await;
    expect(&cluster, &[1, 2], &[("no-server", stopped, started + 1500)]).await;
}

#[tokio::test(start_paused = true)]
async fn the_cause_names_the_program_and_the_machines_that_failed() {
    let site = SITE.replace("fall = 3", "fall = 8") + "port_names = { 9100 = 'Spooler' }";
    let cluster = TestCluster::start(3, &site).await;
    after(5).await;
    // Server b stays down. The second failure of a ends before a verdict, and b does not explain it.
    for seconds in [15, 4] {
        set_all_failing(&cluster, true);
        after(seconds).await;
        cluster.set_failing([10, 0, 1, 1].into(), false);
        after(20).await;
    }
    let periods = outages(&cluster, 2).await.services.remove(0).periods;
    assert_eq!(
        Vec::from_iter(periods.into_iter().map(|p| p.text)),
        [
            "Spooler was not answering on a and b.",
            "No server of app served new clients on at least one port."
        ]
    );
}

fn set_all_failing(cluster: &TestCluster, is_failing: bool) {
    for server in [1, 2] {
        cluster.set_failing([10, 0, 1, server].into(), is_failing);
    }
}

/// The kind and the subject of each critical condition.
async fn critical(cluster: &TestCluster, node: u8) -> Vec<String> {
    let conditions = cluster.status(node).await.conditions.into_iter();
    let critical = conditions.filter(|c| c.severity == "crit");
    critical
        .map(|c| format!("{} {}", c.kind, c.subject))
        .collect()
}

#[tokio::test(start_paused = true)]
async fn a_failure_without_a_verdict_is_recorded_and_is_critical_after_ten_seconds() {
    let cluster = TestCluster::start(3, &SITE.replace("fall = 3", "fall = 30")).await;
    let stopped = after(10).await;
    set_all_failing(&cluster, true);
    after(9).await;
    assert!(critical(&cluster, 2).await.is_empty());
    after(3).await;
    assert_eq!(critical(&cluster, 2).await, ["backend-down app"]);
    let started = after(5).await;
    set_all_failing(&cluster, false);
    cluster.wait_for_event(2, "has a usable server again").await;
    assert!(cluster.consensus(1).facts().health.values().all(|h| h.up));
    expect(&cluster, &[1, 2], &[("no-server", stopped, started)]).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_port_stays_critical_through_a_failover_until_it_opens() {
    let mut cluster = TestCluster::start(3, &SITE.replace("check =", "# check =")).await;
    after(5).await;
    set_all_failing(&cluster, true);
    for &server in cluster.consensus(1).facts().server_ids.values() {
        for has_worked in [true, false] {
            cluster.driver(1).send(Event::ClientConnect(Connect {
                server,
                port: 9100,
                began: PausedClock.now(),
                has_worked,
            }));
        }
    }
    after(15).await;
    assert_eq!(critical(&cluster, 2).await, ["port-down raw:9100"]);
    cluster.kill(1).await;
    after(5).await;
    assert_eq!(critical(&cluster, 2).await, ["port-down raw:9100"]);
    cluster.set_failing([10, 0, 1, 2].into(), false);
    cluster.wait_for_event(2, "raw:9100 no longer fails").await;
}

#[tokio::test(start_paused = true)]
async fn a_history_lasts_from_the_addition_until_the_removal() {
    let cluster = TestCluster::start(3, SITE).await;
    let renamed = after(90).await;
    cluster
        .admin(1)
        .apply(apply(SITE.replace("\"raw\"", "\"spool\"")))
        .await
        .unwrap();
    after(10).await;
    let all = outages(&cluster, 2).await.services;
    assert!(
        all[0]
            .until_ms
            .abs_diff(renamed)
            .max(all[1].since_ms.abs_diff(renamed))
            <= 1000,
        "{all:?}"
    );
    assert!(all.iter().all(|s| s.periods.is_empty()), "{all:?}");
}

async fn lose_quorum_with_a_fast_clock(fast: u8) {
    let cluster = TestCluster::start(3, SITE).await;
    after(5).await;
    cluster.set_clock_ahead(fast, Duration::from_secs(25));
    let lost = after(40).await;
    (1..=3).for_each(|node| cluster.isolate(node));
    after(20).await;
    cluster.heal();
    let served = served_by_other_than(&cluster, 0).await;
    let mut expected = vec![("quorum-lost", lost, served)];
    // Election timers are random, so a late candidate may depose the first owner.
    while after(0).await < served + 10_000 {
        if cluster.owners().is_empty() {
            let deposed = after(0).await;
            let replaced = served_by_other_than(&cluster, 0).await;
            expected.push(("failover", deposed, replaced));
        }
        sleep(Duration::from_millis(20)).await;
    }
    expect(&cluster, &[1, 2, 3], &expected).await;
}

#[tokio::test(start_paused = true)]
async fn the_fast_clock_of_a_standby_erases_no_outage() {
    lose_quorum_with_a_fast_clock(2).await;
}

#[tokio::test(start_paused = true)]
async fn the_fast_clock_of_the_owner_erases_no_outage() {
    lose_quorum_with_a_fast_clock(1).await;
}

async fn set_state(cluster: &TestCluster, server: &str, state: &str) {
    let request = pb::SetStateRequest {
        target: format!("app/{server}"),
        state: state.to_owned(),
        force: true,
        ..Default::default()
    };
    cluster.admin(1).set_state(request).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_planned_only_if_every_server_was_taken_out() {
    let cluster = TestCluster::start(3, SITE).await;
    set_state(&cluster, "a", "maint").await;
    let mut expected = Vec::new();
    for (state, cause) in [("drain", "drained"), ("maint", "maintenance")] {
        let began = after(10).await;
        set_state(&cluster, "b", state).await;
        expected.push((cause, began, after(10).await));
        set_state(&cluster, "b", "ready").await;
    }
    let crashed = after(10).await;
    cluster.set_failing([10, 0, 1, 2].into(), true);
    after(5).await;
    set_state(&cluster, "b", "maint").await;
    expected.push(("no-server", crashed, after(10).await));
    expect(&cluster, &[1, 2], &expected).await;
}

#[tokio::test(start_paused = true)]
async fn a_drill_explains_an_outage_until_its_lock_expires() {
    let mut cluster = TestCluster::start(3, SITE).await;
    let locked = after(5).await;
    let lock = pb::LockRequest {
        owner: ha_core::control::drill::lock_owner("1", "node-1"),
        purpose: "a drill".to_owned(),
        ttl_ms: 20_000,
        ..Default::default()
    };
    cluster.admin(1).lock(lock).await.unwrap();
    let killed = after(5).await;
    cluster.kill(1).await;
    cluster.kill(2).await;
    let expired = locked + 20_000;
    let now = after(30).await;
    expect(
        &cluster,
        &[3],
        &[("drill", killed, expired), ("quorum-lost", expired, now)],
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_service_keeps_its_name_and_its_absence_is_not_unknown() {
    let site = SITE.replace("listeners", "display_name = \"Printing\", listeners");
    let cluster = TestCluster::start(3, &site).await;
    let removed = after(10).await;
    let renamed = SITE.replace("\"raw\"", "\"spool\"");
    cluster.admin(1).apply(apply(renamed)).await.unwrap();
    let restored = after(20).await;
    let service = outages(&cluster, 2).await.services.remove(0);
    assert!(
        service.is_removed && service.last_name == "Printing",
        "{service:?}"
    );
    cluster.admin(1).apply(apply(site)).await.unwrap();
    after(10).await;
    expect(&cluster, &[1, 2], &[("removed", removed, restored)]).await;
}

#[tokio::test(start_paused = true)]
async fn the_application_of_a_floating_ip_is_down_with_or_without_a_verdict() {
    let site = r#"virtual_ip = [{ name = "print", address = "10.0.0.100/24", local_ports = [515], check = { tcp = 515, inter = "1s", fall = 9 } }]"#;
    let cluster = TestCluster::start(3, site).await;
    let owner = [10, 0, 0, 1].into();
    let restarted = after(20).await;
    cluster.set_failing(owner, true);
    let restart = ("no-server", restarted, after(4).await);
    cluster.set_failing(owner, false);
    let stopped = after(20).await;
    cluster.set_failing(owner, true);
    let moved = served_by_other_than(&cluster, 1).await;
    after(10).await;
    expect(&cluster, &[1, 2], &[restart, ("no-server", stopped, moved)]).await;
    let report = cluster.consensus(2).facts().failovers.kept[0].clone();
    let gap = report.course.as_ref().and_then(|c| c.gap.as_ref()).unwrap();
    let error = gap.length.abs_diff(Duration::from_millis(moved - stopped));
    assert!(error < Duration::from_secs(1), "{report:?}");
}
