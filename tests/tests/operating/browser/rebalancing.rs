//! A patch day by the manual ends with an even spread, with `ha-cli` and in the browser.

use std::time::{Duration, Instant};

use ha_tests::client::{Session, connect_from, many};
use ha_tests::cluster::{Cluster, Plan, Timing};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;

use super::WebUi;
use super::patching::start;

const DEVICES: u32 = 30;

/// An automatic rebalancing would replace the offers and the notice.
fn start_without_automatic_rebalancing() -> Cluster {
    let mut plan = Plan::beside_others();
    plan.config.timing = Timing::Wan;
    plan.config.auto_rebalance = Some(false);
    Cluster::start(plan)
}

/// Lets each device connect, and returns how many reached each server that has any.
fn spread(cluster: &Cluster) -> Vec<usize> {
    cluster.wait_for_agreed_owner(SOON);
    let answers = many::ask(
        cluster.topology().client(1),
        DEVICES,
        cluster.address(),
        SOON,
    );
    many::count(&answers).into_values().collect()
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_patch_day_ends_with_an_even_spread_and_no_job_is_cut() {
    require_root!();
    let cluster = start_without_automatic_rebalancing();
    let launcher = cluster.cli_launcher(1);
    let as_text = |words: &[&str]| {
        let line = launcher
            .iter()
            .map(String::as_str)
            .chain(words.iter().copied());
        cluster.machine(1).run(&Vec::from_iter(line), 4 * SOON)
    };
    let run = |words: &[&str]| as_text(words).ok().expect("the command succeeds");
    spread(&cluster);
    for node in ["node-1", "node-2", "node-3"] {
        run(&["patch", node]);
        spread(&cluster);
        assert!(run(&["return", node]).contains("ha-cli rebalance"));
    }
    assert_eq!(spread(&cluster).len(), 2);
    assert!(run(&["status"]).contains("notice: The devices of"));
    let unconfirmed = cluster.cli(&["rebalance"]).expect_err("no terminal");
    assert!(unconfirmed.contains("Move 10 devices"), "{unconfirmed}");

    let to = cluster.address();
    let open = |n| {
        Session::over(
            connect_from(many::address(n).into(), to).expect("a connection"),
            SOON,
        )
        .expect("a session")
    };
    let mut jobs: Vec<Session> =
        ha_tests::sys::in_netns(cluster.topology().client(1).namespace(), || {
            (0..DEVICES).map(open).collect()
        })
        .expect("the namespace");
    let waited = as_text(&["rebalance", "--idle", "1s", "--yes", "--wait=4s"]);
    assert_eq!(waited.code, Some(3), "{waited:?}");
    assert!(
        String::from_utf8_lossy(&waited.stdout).contains("NOT IDLE YET")
            && waited.stderr.contains("always connected"),
        "{waited:?}"
    );
    assert_eq!(spread(&cluster).len(), 2);

    // Connections that are too short to be seen open count too.
    run(&["rebalance", "--idle", "4s", "--yes"]);
    jobs.truncate(3);
    let until = Instant::now() + Duration::from_secs(6);
    while Instant::now() < until {
        assert_eq!(spread(&cluster).len(), 2);
        std::thread::sleep(Duration::from_millis(500));
    }
    run(&["rebalance", "--wait=15s"]);
    assert_eq!(spread(&cluster), [10, 10, 10]);
    jobs.iter_mut()
        .for_each(|job| job.ping().expect("the job continues"));
    let status = cluster.cli_json(&["status"]).expect("a status");
    assert_eq!(status["servers"][2]["sticky_clients"], 10);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_operator_rebalances_after_return() {
    require_root!("chromium", "chromedriver", "curl");
    let cluster = start_without_automatic_rebalancing();
    cluster.cli(&["patch", "node-3"]).expect("an empty node");
    spread(&cluster);
    let ui = WebUi::start(&cluster);
    ui.sign_in("operator");
    ui.follow("a[href*='do=return']");
    ui.submit(&[]);
    ui.wait_for("#progress", "is in service");
    ui.inspect("rebalance-offer");
    ui.follow("a[href='/rebalance']");
    ui.wait_for("main", "10 of 30 devices should move");
    ui.submit(&[("idle", "soon")]);
    ui.assert_field_error("idle", "soon");
    ui.submit(&[("idle", "5m")]);
    ui.wait_for("#progress", "have not been idle for 5m");
    ui.inspect("rebalance-progress");
    ui.follow("button[name=cancel]");
    ui.wait_for("main", "was cancelled");

    ui.visit("/");
    ui.wait_for("#verdict[data-health=ok]", "has 0 instead of 10");
    ui.inspect("rebalance-notice");
    ui.follow("#verdict a");
    ui.submit(&[("idle", "2s")]);
    ui.wait_for("main", "is complete");
    assert_eq!(spread(&cluster), [10, 10, 10]);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn fifty_thousand_devices_are_rebalanced_without_losing_the_lease() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    let run = |words: &[&str]| cluster.cli_json(words).expect("the command succeeds");
    run(&["patch", "node-3"]);
    many::ask(
        cluster.topology().client(1),
        50_000,
        cluster.address(),
        SOON,
    );
    run(&["return", "node-3"]);
    let owner = cluster.wait_for_agreed_owner(SOON);
    let log_lines = || cluster.agent_log(owner).lines().count();
    let (before, lines, began) = (run(&["status"]), log_lines(), Instant::now());
    run(&["rebalance", "--idle", "1s", "--yes"]);
    let mut least_lease = u64::MAX;
    ha_tests::wait::until("an even spread", Duration::from_secs(120), || {
        let status = run(&["status"]);
        assert_eq!(status["holder_since_ms"], before["holder_since_ms"]);
        least_lease = least_lease.min(status["lease_left_ms"].as_u64().expect("a number"));
        let devices = &status["servers"][2]["sticky_clients"];
        (devices.as_u64() >= Some(16_666))
            .then_some(())
            .ok_or_else(|| devices.to_string())
    });
    let lines = log_lines() - lines;
    println!(
        "{:?}, {lines} log lines, at least {least_lease} ms of the lease left",
        began.elapsed()
    );
    assert!(least_lease > 0 && lines < 20);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_returning_server_gets_connected_clients_back_on_request() {
    require_root!();
    let cluster = start();
    cluster.cli(&["patch", "node-3", "--yes"]).expect("a patch");
    cluster.wait_for_agreed_owner(SOON);
    let to = cluster.address();
    let open = |n| {
        let stream = connect_from(many::address(n).into(), to).expect("a connection");
        Session::over(stream, SOON).expect("a session")
    };
    let namespace = cluster.topology().client(1).namespace();
    let sessions = ha_tests::sys::in_netns(namespace, || Vec::from_iter((0..DEVICES).map(open)));
    let mut sessions = sessions.expect("the namespace");
    cluster.cli(&["return", "node-3"]).expect("a return");
    let words = ["rebalance", "--close-idle", "--idle", "1s", "--yes"];
    cluster.cli(&words).expect("a rebalancing");
    ha_tests::wait::until("the end of the rebalancing", 6 * SOON, || {
        let events = cluster.cli(&["events"])?;
        events.contains("is complete").then_some(()).ok_or(events)
    });
    sessions.retain_mut(|session| session.ping().is_ok());
    assert_eq!((sessions.len(), spread(&cluster)), (20, vec![10; 3]));
}
