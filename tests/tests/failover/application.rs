//! A failover-only cluster, whose address follows the application.

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Mode};
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::{require_root, wait};

#[track_caller]
fn wait_for_states(cluster: &Cluster, expected: [&str; 3]) {
    wait::until(&format!("the states {expected:?}"), SOON * 2, || {
        let nodes = &cluster.cli_json(&["status"])?["nodes"];
        let matches = (0..3).all(|n| nodes[n]["application"]["state"] == expected[n]);
        matches.then_some(()).ok_or_else(|| nodes.to_string())
    });
}

#[track_caller]
fn assert_cli(cluster: &Cluster, command: &str, code: i32, words: &str) {
    let launcher = cluster.cli_launcher(1);
    let line = Vec::from_iter(
        launcher
            .iter()
            .map(String::as_str)
            .chain(command.split(' ')),
    );
    let result = cluster.machine(1).run(&line, SOON * 6);
    let text = result.text() + &result.stderr;
    println!("$ ha-cli {command}\n{text}");
    assert!(
        result.code == Some(code) && text.contains(words),
        "{command}: {:?}",
        result.code
    );
}

fn set_warmup(cluster: &Cluster, warmup: &str) {
    let active = cluster
        .cli_json(&["config", "show"])
        .expect("the configuration");
    let lines = active["text"].as_str().expect("its text").lines();
    let text = Vec::from_iter(lines.filter(|line| !line.starts_with("warmup"))).join("\n");
    let path = cluster.machine(1).dir().join("warmup.toml");
    std::fs::write(
        &path,
        text.replace("local_ports", &format!("warmup = {warmup:?}\nlocal_ports")),
    )
    .expect("a file");
    assert_cli(
        cluster,
        &format!("apply {} --yes", path.display()),
        0,
        "warmup",
    );
}

fn open_job(cluster: &Cluster) -> Session {
    wait::until("a session", SOON, || {
        Session::open(cluster.topology().client(1), cluster.address(), SOON)
            .map_err(|e| format!("{e:?}"))
    })
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn drains_and_patches_move_the_address_between_jobs() {
    require_root!();
    // Linux nodes, with the long failover timeout that native mode needs.
    let plan = Mode::native_plan(5022);

    let mut cluster = Cluster::start(plan);
    cluster.make_owner(1, SOON);
    wait_for_states(&cluster, ["active", "standby", "standby"]);
    assert_cli(&cluster, "status --check", 0, "3 of 3 servers up");
    assert_cli(&cluster, "whereis 192.0.2.1", 0, "node-1");

    cluster.kill_server(2);
    cluster.kill_server(3);
    wait_for_states(&cluster, ["active", "failed", "failed"]);
    assert_cli(&cluster, "drain node-1", 0, "no other node can take over");
    assert_cli(&cluster, "status --check", 1, "still serves the clients");

    let mut job = open_job(&cluster);
    set_warmup(&cluster, "1h");
    cluster.start_server(2);
    wait_for_states(&cluster, ["draining", "warming", "failed"]);
    assert_cli(&cluster, "status", 0, "ports 5022");
    set_warmup(&cluster, "1s");
    wait_for_states(&cluster, ["draining", "standby", "failed"]);
    assert_cli(&cluster, "drain node-1 --wait=2s", 3, "1 connection");
    job.ping().expect("the drain leaves the job alone");
    drop(job);
    assert_cli(&cluster, "drain node-1 --wait", 0, "node-1 is drained");
    assert!(!cluster.owners().contains(&1));
    assert_cli(&cluster, "ready node-1 --wait", 0, "node-1 is ready");

    let mut job = open_job(&cluster);
    assert_cli(&cluster, "patch node-2 --deadline 2s", 3, "can be patched");
    assert!(job.ping().is_err());
    wait_for_states(&cluster, ["active", "maint", "failed"]);
    cluster.start_server(3);
    assert_cli(&cluster, "return node-2", 0, "in service");
    assert_cli(&cluster, "patch node-1", 0, "can be patched");
    assert_cli(&cluster, "return node-3", 0, "in service");
    assert_cli(&cluster, "return node-1", 0, "in service");
    assert_cli(&cluster, "status --check", 0, "OK");

    // A rolling restart takes half a minute.
    if std::env::var_os("HA_FULL").is_some() {
        let mut job = open_job(&cluster);
        assert_cli(
            &cluster,
            "rolling-restart --command true --deadline 2s --yes",
            0,
            "the deadline closed 1 session",
        );
        assert!(job.ping().is_err());
        assert_cli(&cluster, "status --check", 0, "OK");
    }
}
