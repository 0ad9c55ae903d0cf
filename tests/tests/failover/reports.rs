//! Failover reports match the downtime observed on the switch. `HA_FULL=1` runs 50 kills.

use std::time::{Duration, Instant};

use ha_tests::cluster::{Cluster, Plan, Timing};
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched};
use ha_tests::system::System;
use ha_tests::wait;
use serde_json::Value;

/// The allowed difference between reported and observed downtime.
const EXACT_MS: u64 = 20;

/// Waits for a complete report of that kind with a number above `before`.
fn report_after(cluster: &Cluster, before: u64, kind: &str) -> Value {
    wait::until("the failover to be told", SOON, || {
        let all = cluster.cli_json(&["failovers"])?;
        let mut found = all["failovers"].as_array().into_iter().flatten();
        let new = |f: &&Value| {
            f["number"].as_u64() > Some(before) && f["kind"] == kind && f["told"] == true
        };
        found.find(new).cloned().ok_or(all.to_string())
    })
}

fn newest(cluster: &Cluster) -> u64 {
    let all = cluster.cli_json(&["failovers"]).expect("failovers");
    all["failovers"][0]["number"].as_u64().unwrap_or(0)
}

/// Kills the VIP owner. Returns the difference between reported and observed downtime, in ms.
fn lose_owner(run: &mut Watched, name: &str, is_power: bool) -> u64 {
    let (old, before) = (run.owner(), newest(&run.cluster));
    run.phase(name);
    let at = match is_power {
        true => run.cluster.kill_machine(old),
        false => run.cluster.kill_process(old),
    };
    let (new, client) = run.taken_over(old, at);
    let reported = report_after(&run.cluster, before, "holder");
    let vip = run.cluster.address().ip();
    let seen = run.observer.report().last_downtime(vip);
    let seen = seen.expect("the new owner has answered");
    let seen = u64::try_from(seen.as_millis()).expect("it was short");
    let text = |key: &str| reported[key].as_str().unwrap_or_default().to_owned();
    let names = (format!("node-{old}"), format!("node-{new}"));
    assert_eq!((text("from"), text("to")), names, "{reported:#}");
    let recorded = reported["gap_ms"].as_u64();
    let recorded = recorded.unwrap_or_else(|| panic!("nobody saw the gap: {reported:#}"));
    let apart = recorded.abs_diff(seen);
    println!(
        "{name}: recorded {recorded} ms, seen on the switch {seen} ms, by the client {:?}",
        client.gap
    );
    let exact = reported["gap_within_ms"].as_u64().unwrap_or(0);
    // Power is lost between two heartbeats, and the report states that uncertainty.
    let allowed = if is_power { EXACT_MS + exact } else { EXACT_MS };
    ha_tests::assert_timing!(Latency, apart <= allowed, "{apart} ms apart: {reported:#}");
    let lines: Vec<&str> = reported["lines"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|l| l["text"].as_str())
        .collect();
    for part in [
        "last heard from",
        "was elected",
        "acquired the VIP",
        "announced the VIP by ARP",
        "answer again",
    ] {
        assert!(
            lines.iter().any(|l| l.contains(part)),
            "{part}: {reported:#}"
        );
    }
    run.cluster.restore(old);
    run.served_again();
    apart
}

/// The kernel of a frozen owner answers for most of the outage, so only a client can measure it.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_downtime_of_a_frozen_agent_is_that_of_its_clients() {
    require_root!();
    let mut plan = Plan::default();
    plan.config.timing = Timing::Wan;
    let run = Watched::start(plan);
    let (old, before) = (run.owner(), newest(&run.cluster));
    let at = run.cluster.freeze(old);
    let (_, client) = run.taken_over(old, at);
    run.cluster.thaw(old);
    let reported = report_after(&run.cluster, before, "holder");
    let recorded = Duration::from_millis(reported["gap_ms"].as_u64().expect("a downtime"));
    println!("recorded {recorded:?}, seen by the client {:?}", client.gap);
    let is_close = recorded.abs_diff(client.gap) <= client.gap / 4;
    ha_tests::assert_timing!(Latency, is_close, "{:?}: {reported:#}", client.gap);
    run.served_again();
    run.finish();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_failover_report_matches_the_observation() {
    require_root!();
    let kills = if std::env::var("HA_FULL").is_ok() {
        50
    } else {
        2
    };
    let mut run = Watched::start(Plan::default());
    let mut apart = Vec::new();
    for number in 1..=kills {
        apart.push(lose_owner(&mut run, &format!("kill {number}"), false));
    }
    apart.sort_unstable();
    println!("{kills} kills: apart by {apart:?} ms");
    lose_owner(&mut run, "power lost", true);
    let status = run.cluster.cli(&["status"]).expect("a status");
    assert!(status.contains("within a minute"), "{status}");

    // A server fails and its clients move.
    let served = run
        .client
        .history()
        .servers_since(Instant::now() - Duration::from_millis(200));
    let server = served.into_keys().next().expect("the client is served");
    let before = newest(&run.cluster);
    run.cluster
        .kill_server(Cluster::number(&server.replace("server", "node")));
    let reported = report_after(&run.cluster, before, "server");
    assert!(
        reported["servers"][0]
            .as_str()
            .is_some_and(|s| s.ends_with(&server)),
        "{reported:#}"
    );
    assert!(
        reported["sessions_moved"].as_u64() >= Some(1),
        "its client went elsewhere: {reported:#}"
    );
    run.cluster
        .start_server(Cluster::number(&server.replace("server", "node")));
    run.cluster.wait_for_all_serving();

    // Scheduled maintenance starts and ends without further commands.
    let out = run.cluster.other_than(run.owner());
    let name = format!("node-{out}");
    let words = [
        "maintenance",
        &name,
        "--at",
        "now",
        "--for",
        "3s",
        "--drain",
        "0",
    ];
    run.cluster.cli(&words).expect("it is planned");
    for admin in ["maint", "ready"] {
        wait::until(&format!("{name} to be {admin}"), SOON, || {
            let nodes = run.cluster.status()?.nodes;
            let node = nodes
                .into_iter()
                .find(|n| n.name == name)
                .ok_or("no such node")?;
            if node.admin == admin {
                Ok(())
            } else {
                Err(node.admin)
            }
        });
    }
    run.finish();
}
