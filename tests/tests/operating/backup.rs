//! A lost cluster is restored from its backup with the same identity, but not while it runs.

use std::time::Duration;

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Plan, agent_program, cli_program};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;

const BOUND: Duration = Duration::from_secs(30);

fn cluster_id(cluster: &Cluster, node: u8) -> String {
    let identity = cluster.identity(node);
    identity["cluster_id"].as_str().expect("text").to_owned()
}

fn restore(cluster: &Cluster, node: u8, words: &[&str]) -> Result<String, String> {
    let (agent, program) = (cluster.write_agent(node), agent_program());
    cluster
        .machine(node)
        .run(
            &[&[program.as_str(), "restore", "--config", &agent], words].concat(),
            BOUND,
        )
        .ok()
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_restored_cluster_keeps_its_identity() {
    require_root!();
    let mut cluster = Cluster::start(Plan {
        nodes: 4,
        ..Plan::beside_others()
    });
    let path = |name: &str| {
        cluster
            .topology()
            .dir()
            .join(name)
            .to_string_lossy()
            .into_owned()
    };
    let (file, phrase, context) = (path("backup"), path("phrase"), path("alice.json"));
    std::fs::write(&phrase, "correct horse").expect("a passphrase");
    cluster
        .cli(&[
            "user", "add", "alice", "--role", "viewer", "--file", &context,
        ])
        .expect("alice");
    cluster
        .cli(&[
            "maintenance",
            "terminal-servers/server-2",
            "--reason",
            "its disk",
        ])
        .expect("maintenance");
    std::thread::sleep(Duration::from_secs(5));
    let backed_up_at = ha_tests::sys::wall();
    cluster
        .cli(&["backup", &file, "--passphrase-file", &phrase])
        .expect("a backup");
    let was = cluster_id(&cluster, 1);
    let epoch = cluster.status().expect("a status").term;

    // A restore is refused while the VIP is in use.
    let refused = restore(&cluster, 4, &[&file, "--passphrase-file", &phrase])
        .expect_err("the address is in use");
    assert!(
        refused.contains("10.77.0.100") && refused.contains("not ready"),
        "{refused}"
    );
    let wrong = cluster.machine(4).dir().join("wrong");
    std::fs::write(&wrong, "correct horsf").expect("another passphrase");
    let refused = restore(
        &cluster,
        4,
        &[&file, "--passphrase-file", &wrong.to_string_lossy()],
    )
    .expect_err("another passphrase");
    assert!(refused.contains("wrong passphrase or corrupt"), "{refused}");

    // It is also refused while a member is reachable, even without a VIP owner.
    for node in 1..=2 {
        cluster.stop_agent(node);
    }
    let refused = restore(
        &cluster,
        4,
        &[&file, "--passphrase-file", &phrase, "--skip-preflight"],
    )
    .expect_err("node-3 runs");
    assert!(refused.contains("node-3 is not lost"), "{refused}");
    cluster.stop_agent(3);
    // The data of node-3 survives, but is obsolete after the restore.
    for node in 1..=2 {
        std::fs::remove_dir_all(cluster.machine(node).dir().join("data"))
            .expect("its disk is gone");
    }
    restore(&cluster, 1, &[&file, "--passphrase-file", &phrase]).expect("restored");
    assert_eq!(cluster_id(&cluster, 1), was);
    assert_eq!(cluster.identity(1)["generation"], 2);
    cluster.start_agent(1);
    cluster.join(2, 1);
    cluster.start_agent(3);
    // It learns of the newer generation and exits.
    cluster.wait_for_exit(3, SOON);
    let output = cluster.agent(3).tail();
    assert!(
        output.contains("recovered as generation 2 by node-"),
        "{output}"
    );
    let status = cluster.status_at(1).expect("a status");
    assert!(!status.names().contains(&"node-3"), "{:?}", status.names());
    assert!(status.term > epoch, "{} after {epoch}", status.term);
    cluster.stop_agent(3);
    std::fs::remove_dir_all(cluster.machine(3).dir().join("data")).expect("it comes back new");
    cluster.join(3, 1);
    cluster.wait_for_owner(SOON);

    let status = cluster.status().expect("a status");
    assert_eq!(
        (status.server("server-2"), status.server("server-1")),
        ("MAINT", "UP"),
        "{status:?}"
    );
    let text = cluster.cli(&["status"]).expect("a status");
    assert!(!text.contains("was recovered on"), "all are back: {text}");
    let periods = cluster.outages_at(1).services.remove(0).periods;
    let unknown = periods.iter().find(|period| period.is_unknown);
    let known_until = Duration::from_millis(unknown.expect("the time of the loss").start_ms);
    let lost = backed_up_at.saturating_sub(known_until);
    assert!(lost < Duration::from_secs(2), "{lost:?}: {periods:?}");
    let (program, client) = (cli_program(), cluster.topology().client(1));
    client
        .run(&[&program, "--context", &context, "status"], BOUND)
        .ok()
        .expect("alice may still look");
    Session::open(client, cluster.address(), SOON)
        .and_then(|mut s| s.ping())
        .expect("clients are served");
    let events = cluster.cli(&["events"]).expect("events");
    assert!(
        events.contains("backup created") && events.contains("restored from a backup"),
        "{events}"
    );
}
