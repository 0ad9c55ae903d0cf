//! Servers are drained, put into maintenance, killed and restarted under traffic.

use std::time::{Duration, Instant};

use ha_tests::client::{GapClient, Outcome, Session, many};
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched};
use ha_tests::system::System;
use ha_tests::wait;

const PORT: u16 = 5022;

/// Asserts that none of 60 new clients reaches that server.
#[track_caller]
fn assert_no_new_client(run: &Watched, server: &str) {
    let met = many::ask(run.cluster.topology().client(1), 60, run.on(PORT), SOON);
    let there = Outcome::Answered(server.to_owned());
    let came = met.values().any(|m| *m == there);
    assert!(!came, "nobody new: {:?}", many::count(&met));
}

/// Waits until one of 120 new clients reaches that server.
#[track_caller]
fn wait_for_new_clients(run: &Watched, server: &str) {
    let there = Outcome::Answered(server.to_owned());
    wait::until("it to get clients again", SOON, || {
        let met = many::ask(run.cluster.topology().client(1), 120, run.on(PORT), SOON);
        if met.values().any(|m| *m == there) {
            Ok(())
        } else {
            Err(format!("{:?}", many::count(&met)))
        }
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn drain_with_honour_keeps_sticky_clients_and_refuses_new_ones() {
    require_root!();
    let run = Watched::start(Plan::beside_others());
    let server = the_server(&run.client);
    let mut session =
        Session::open(run.cluster.topology().client(1), run.on(5014), SOON).expect("a session");
    assert_eq!(
        session.server, server,
        "one client, one server, whatever the port"
    );

    run.cluster
        .cli(&["drain", &target(&server), "--sticky", "honour"])
        .expect("drain");
    run.cluster.wait_for_server(&server, "DRAIN");
    session.ping().expect("an open session goes on");
    let at = Instant::now();
    run.served_again();
    assert_eq!(
        keys(&run.client.history().servers_since(at)).join(" "),
        server,
        "a bound client is honoured"
    );
    assert_no_new_client(&run, &server);

    run.cluster
        .cli(&["ready", &target(&server)])
        .expect("ready");
    run.cluster.wait_for_server(&server, "UP");
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_drain_takes_a_returning_client_elsewhere_without_a_failure() {
    require_root!();
    let run = Watched::start(Plan::beside_others());
    let server = the_server(&run.client);
    run.cluster
        .cli(&["drain", &target(&server)])
        .expect("drain");
    run.cluster.wait_for_server(&server, "DRAIN");
    let at = Instant::now();
    run.served_again();
    let met = run.client.history().servers_since(at);
    assert!(
        !met.contains_key(&server),
        "moved at its next connection: {met:?}"
    );
    assert_eq!(met.len(), 1, "and then it stays: {met:?}");
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn drain_with_wait_ends_when_the_last_session_has_ended() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    let client = cluster.topology().client(1);
    let mut session = Session::open(client, cluster.address_on(PORT), SOON).expect("a session");
    // A drain would close a session that has sent no document.
    let document = "x".repeat(ha_core::routing::jobs::BULK_BYTES as usize);
    session.echo(&document).expect("a job");
    let server = session.server.clone();
    let node = cluster.plan.members().next().expect("a member");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| {
            let words = ["drain", &target(&server), "--wait", "--deadline", "30s"];
            (
                cluster.cli_at(node, &words, Duration::from_secs(40)),
                Instant::now(),
            )
        });
        cluster.wait_for_server(&server, "DRAIN");
        let status = cluster.status().expect("a status");
        assert!(
            status
                .servers
                .iter()
                .any(|one| one.server == server && one.sessions == 1),
            "{:?}",
            status.servers
        );
        assert!(!waiting.is_finished(), "one session is open");
        let closed = Instant::now();
        drop(session);
        let (ended, at) = waiting.join().expect("no panic");
        assert_eq!(ended.code, Some(0), "{}{}", ended.stderr, ended.text());
        assert!(at >= closed, "not before the session ended");
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_last_usable_server_is_not_drained_without_force() {
    require_root!();
    let run = Watched::start(Plan::beside_others());
    let node = run.owner();
    let drain = |server, more: &[&str]| {
        let words = ["drain", &target(server), "--sticky", "move"];
        run.cluster.cli_at(node, &[&words, more].concat(), SOON)
    };
    drain("server-1", &[])
        .ok()
        .expect("the first is not asked about");
    run.cluster.wait_for_server("server-1", "DRAIN");
    let asked = drain("server-2", &[]);
    let words = asked.text() + &asked.stderr;
    assert!(
        asked.code == Some(4) && words.contains("2 of 3 servers"),
        "{words}"
    );
    drain("server-2", &["--yes"]).ok().expect("it is meant");
    run.cluster.wait_for_server("server-2", "DRAIN");
    let refused = run
        .cluster
        .cli_at(node, &["drain", &target("server-3")], SOON);
    assert!(
        !matches!(refused.code, Some(0) | None),
        "refused: {}",
        refused.text()
    );
    assert!(
        refused.stderr.contains("--force") || refused.text().contains("--force"),
        "and says how: {}",
        refused.stderr
    );
    run.served_again();
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_in_maintenance_gets_no_session_and_no_check() {
    require_root!();
    let run = Watched::start(Plan::beside_others());
    let server = the_server(&run.client);
    run.cluster
        .cli(&["maintenance", &target(&server)])
        .expect("maintenance");
    run.cluster.wait_for_server(&server, "MAINT");
    let at = Instant::now();
    run.served_again();
    assert!(!run.client.history().servers_since(at).contains_key(&server));
    assert_no_new_client(&run, &server);

    run.cluster
        .cli(&["ready", &target(&server)])
        .expect("ready");
    run.cluster.wait_for_server(&server, "UP");
    wait_for_new_clients(&run, &server);
    run.finish().assert_changes_of_hand(0);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn server_failure_fails_no_connection_and_recovery_restores_traffic() {
    require_root!();
    let mut run = Watched::patient(Plan::default(), Duration::from_secs(20));
    let server = the_server(&run.client);
    let node = Cluster::number(&server.replace("server", "node"));
    // Measure from before the kill, because an attempt may already be waiting when it completes.
    let before = Instant::now();
    run.served_again();
    run.cluster.kill_server(node);
    let gap = run.noticed_since(before);
    // The server's agent reports the closed port, so the client is rebound without a turn-around.
    // It is never refused, but an open request may fail.
    ha_tests::assert_timing!(
        Latency,
        gap.stall < Duration::from_secs(1),
        "waited {:?}",
        gap.stall
    );
    run.cluster.wait_for_server(&server, "DOWN");

    run.cluster.start_server(node);
    run.cluster.wait_for_server(&server, "UP");
    wait_for_new_clients(&run, &server);
    let seen = run.finish();
    seen.assert_changes_of_hand(0);
    let failures = seen.history.failures();
    // The kernel resets a killed server's connections that have unread data, and closes the others.
    let ended = |outcome| failures.get(&outcome).copied().unwrap_or(0);
    let in_flight = ended(Outcome::Reset) + ended(Outcome::Closed);
    // A connection starts every 5 ms, so several are in flight on a busy machine.
    assert!(
        in_flight == failures.values().sum::<usize>() && in_flight <= 8,
        "only what was in flight in the instant of death may fail: {}",
        seen.history
    );
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn when_nothing_is_usable_the_client_gets_a_reset_at_once() {
    require_root!();
    let mut cluster = Cluster::start(Plan::default());
    for node in 1..=3 {
        cluster.kill_server(node);
        cluster.wait_for_server(&format!("server-{node}"), "DOWN");
    }
    let began = Instant::now();
    let client = cluster.topology().client(1);
    let refused =
        Session::open(client, cluster.address_on(PORT), SOON).map(|session| session.server);
    assert!(refused.is_err(), "nobody can have answered: {refused:?}");
    ha_tests::assert_timing!(
        Latency,
        began.elapsed() < Duration::from_millis(500),
        "at once, not after {:?}",
        began.elapsed()
    );
}

fn the_server(client: &GapClient) -> String {
    let servers = client.history().servers();
    assert_eq!(servers.len(), 1, "one client has one server: {servers:?}");
    servers.into_keys().next().expect("one")
}

fn keys(map: &std::collections::BTreeMap<String, usize>) -> Vec<String> {
    map.keys().cloned().collect()
}

fn target(server: &str) -> String {
    format!("terminal-servers/{server}")
}
