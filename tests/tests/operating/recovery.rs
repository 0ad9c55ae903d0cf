//! Disaster recovery after two of three nodes are lost permanently.

use std::collections::BTreeMap;
use std::time::Duration;

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Plan, cli_program};
use ha_tests::observer::Observer;
use ha_tests::process::Process;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

const BOUND: Duration = Duration::from_secs(30);
pub(crate) const NAMED: [&str; 6] = [
    "recover",
    "--alone",
    "--switched-off",
    "node-1",
    "--switched-off",
    "node-2",
];

/// The client's sticky server and the time of the assignment.
pub(crate) fn binding(cluster: &Cluster, node: u8) -> Result<(String, u64), String> {
    let client = cluster.topology().client(1).ip().to_string();
    let output = cluster
        .cli_at(node, &["whereis", &client], Duration::from_secs(3))
        .ok()?;
    let output: serde_json::Value = serde_json::from_str(&output).map_err(|e| e.to_string())?;
    let binding = &output["bindings"][0];
    let server = binding["server"]
        .as_str()
        .ok_or_else(|| output.to_string())?;
    let since = binding["bound_at_ms"].as_u64().ok_or("no time")?;
    Ok((server.to_owned(), since))
}

/// Creates a sticky session, a drain and a user, and waits until every node has them.
pub(crate) fn something_of_everything(cluster: &Cluster) -> ((String, u64), String) {
    let cli = |words: &[&str]| {
        cluster
            .cli(words)
            .unwrap_or_else(|why| panic!("{words:?}: {why}"))
    };
    let context = cluster.topology().dir().join("alice.json");
    let context = context.to_string_lossy().into_owned();
    cli(&[
        "user", "add", "alice", "--role", "viewer", "--file", &context,
    ]);
    for server in ["server-1", "server-2"] {
        let target = format!("terminal-servers/{server}");
        cli(&["drain", &target, "--force", "--yes", "--reason", "its disk"]);
    }
    let mut session = Session::open(cluster.topology().client(1), cluster.address(), SOON)
        .expect("the client is served");
    assert_eq!(session.server, "server-3");
    session.ping().expect("an echo");
    cli(&["ready", "terminal-servers/server-1"]);
    let bound = wait::until("the binding", SOON, || {
        binding(cluster, cluster.wait_for_agreed_owner(SOON))
    });
    for node in 1..=3 {
        wait::until("every node to know the last change", SOON, || {
            let words = ["events", "--grep", "server-1 set to ready"];
            match cluster.cli_at(node, &words, BOUND).ok()? {
                text if text.contains("set to ready") => Ok(()),
                text => Err(text),
            }
        });
    }
    (bound, context)
}

/// The names and sizes of the regular files in a node's data directory.
fn looks(cluster: &Cluster, node: u8) -> BTreeMap<String, u64> {
    let entries = std::fs::read_dir(cluster.data(node)).expect("its data");
    let all = entries.map(|e| e.expect("an entry"));
    // A running agent saves its counters and fills its reserve at any time.
    let all = all.filter(|e| e.file_name() != "reserve");
    let all = all.filter(|e| !e.file_name().to_string_lossy().starts_with("counters"));
    let plain = all.filter(|e| e.file_type().is_ok_and(|t| t.is_file()));
    plain
        .map(|e| {
            let size = e.metadata().map_or(0, |m| m.len());
            (e.file_name().to_string_lossy().into_owned(), size)
        })
        .collect()
}

fn refused(cluster: &Cluster, node: u8, words: &[&str]) -> String {
    let before = (looks(cluster, node), cluster.identity(node));
    let output = cluster.ha_agent(node, words);
    assert_ne!(output.code, Some(0), "{words:?}: {}", output.text());
    let after = (looks(cluster, node), cluster.identity(node));
    assert_eq!(before, after, "{words:?} changed something");
    output.stderr
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_recovered_node_serves_alone_and_refuses_the_old_majority() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let (bound, context) = something_of_everything(&cluster);
    let token = cluster.token(1, &[]).expect("a token, for later");

    let epoch = cluster.status().expect("a status").term;

    // Cases in which recovery is refused.
    let output = refused(&cluster, 3, &NAMED);
    assert!(output.contains("in use by another process"), "{output}");
    cluster.stop_agent(3);
    let output = refused(&cluster, 3, &NAMED);
    assert!(
        output.contains("is not lost") && output.contains("generation 1"),
        "{output}"
    );
    for node in [1, 2] {
        cluster.kill_machine(node);
    }
    let output = refused(&cluster, 3, &["recover"]);
    assert!(output.contains("--alone"), "{output}");
    let output = refused(&cluster, 3, &["recover", "--alone"]);
    assert!(
        output.contains("--switched-off node-1 --switched-off node-2")
            && output.contains("node-1, node-2"),
        "{output}"
    );
    assert!(
        output.contains("(Raft log index") && output.contains("will be lost"),
        "{output}"
    );
    let output = refused(&cluster, 3, &NAMED[..4]);
    assert!(output.contains("node-2 was not named"), "{output}");
    let wrong = [&NAMED[..], &["--switched-off", "node-7"]].concat();
    let output = refused(&cluster, 3, &wrong);
    assert!(
        output.contains("node-7 is not one of the other members"),
        "{output}"
    );
    assert!(cluster.kept(3).is_empty());

    // Recovery keeps everything that was acknowledged.
    let before = cluster.identity(3);
    let done = cluster.ha_agent(3, &NAMED).ok().expect("it goes on");
    println!("{done}");
    assert!(
        done.contains("generation 2") && done.contains("(Raft log index"),
        "{done}"
    );
    let after = cluster.identity(3);
    assert_eq!(after["cluster_id"], before["cluster_id"]);
    assert_ne!(after["node_id"], before["node_id"]);
    assert_eq!(after["generation"], 2);
    let kept = cluster.kept(3);
    assert!(
        matches!(kept.as_slice(), [dir] if dir.join("log/db").is_file()),
        "{kept:?}"
    );
    cluster.start_agent(3);
    cluster.wait_for_agreed_owner(SOON);
    let observer = Observer::start(cluster.topology(), &[cluster.plan.vip()]);
    let status = cluster.status().expect("a status");
    assert_eq!(status.names(), ["node-3"]);
    // The epoch must grow, because fencing consumers reject a lower one.
    assert!(status.term > epoch, "{} after {epoch}", status.term);
    assert_eq!(status.servers[1].admin, "drain", "{status:?}");
    for server in ["server-1", "server-2"] {
        assert_eq!(status.server(server), "DOWN (not joined)");
    }
    let failovers = cluster.cli(&["failovers"]).expect("failovers");
    assert!(failovers.contains("recover --alone"), "{failovers}");
    assert_eq!(binding(&cluster, 3), Ok(bound.clone()));
    let client = cluster.topology().client(1);
    let program = cli_program();
    let looks = || client.run(&[&program, "--context", &context, "status"], BOUND);
    looks().ok().expect("alice may still look");
    let mut session = Session::open(client, cluster.address(), SOON).expect("it serves");
    session.ping().expect("an echo");
    assert_eq!(session.server, "server-3");

    // Both others come back with their old data, and would be a majority.
    for node in [1, 2] {
        cluster.machine(node).power_on();
        cluster.start_agent(node);
    }
    for node in [1, 2] {
        cluster.wait_for_exit(node, SOON);
        let output = cluster.agent(node).tail();
        assert!(
            output.contains("recovered as generation 2 by node-3")
                && output.contains("ha-agent rejoin"),
            "{output}"
        );
        assert!(cluster.identity(node)["outdated"].is_string());
    }
    assert_eq!(
        cluster.topology().who_has(cluster.plan.vip()),
        [3],
        "nobody beside it"
    );
    // They remember that they are obsolete, even with no peer running.
    cluster.stop_agent(3);
    cluster.start_agent(1);
    cluster.wait_for_exit(1, SOON);
    cluster.start_agent(3);
    cluster.wait_for_owner(SOON);

    // One rejoins with a token from before the recovery, and one with a new token.
    cluster
        .rejoin_with(1, 3, &token)
        .expect("a token of before");
    for node in [1, 2] {
        cluster.start_server(node);
    }
    cluster.start_agent(1);
    cluster.wait_for_member(1);
    cluster.rejoin(2, 3);
    wait::until("three voters", SOON, || {
        let status = cluster.status()?;
        let all = (1..=3).all(|n| status.votes(&format!("node-{n}")));
        if all && status.nodes.len() == 3 {
            Ok(())
        } else {
            Err(format!("{:?}", status.nodes))
        }
    });
    assert_eq!(binding(&cluster, 3), Ok(bound));
    observer.finish().assert_single_owner();
    // The rejoined nodes form a quorum.
    cluster.kill_machine(3);
    cluster.wait_for_other_owner(3, SOON);
}

/// Without powering off the old nodes, both sides serve until the partition heals.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_partitioned_old_majority_stops_when_it_reconnects() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let old = cluster.wait_for_agreed_owner(SOON);
    let alone = cluster.other_than(old);
    let named: Vec<String> = (1..=3)
        .filter(|n| *n != alone)
        .flat_map(|n| ["--switched-off".to_owned(), format!("node-{n}")])
        .collect();
    cluster.stop_agent(alone);
    cluster.topology().cut_from_peers(alone);
    let mut words = vec!["recover", "--alone", "--skip-preflight"];
    words.extend(named.iter().map(String::as_str));
    cluster
        .ha_agent(alone, &words)
        .ok()
        .expect("a lie, and nobody answers");
    cluster.start_agent(alone);
    wait::until("the recovered one to lead", SOON, || {
        match cluster.status_at(alone)?.leader {
            Some(name) if name == format!("node-{alone}") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    cluster.topology().heal();
    for node in (1..=3).filter(|n| *n != alone) {
        cluster.wait_for_exit(node, SOON);
        let output = cluster.agent(node).tail();
        assert!(output.contains("recovered as generation 2"), "{output}");
    }
    assert_eq!(cluster.wait_for_owner(SOON), alone);
}

/// An export of a stopped node recreates the cluster on a fourth machine, with sticky sessions.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_export_without_a_majority_is_restored_with_its_bindings() {
    require_root!();
    let mut cluster = Cluster::start(Plan {
        nodes: 4,
        ..Plan::beside_others()
    });
    let (bound, _) = something_of_everything(&cluster);
    let path = |name: &str| {
        let path = cluster.topology().dir().join(name);
        path.to_string_lossy().into_owned()
    };
    let (file, phrase) = (path("export"), path("phrase"));
    std::fs::write(&phrase, "correct horse").expect("a passphrase");
    let words = ["export", &file, "--passphrase-file", &phrase];
    let output = refused(&cluster, 3, &words);
    assert!(output.contains("in use by another process"), "{output}");
    for node in [1, 2] {
        cluster.kill_machine(node);
    }
    cluster.stop_agent(3);
    let done = cluster.ha_agent(3, &words).ok().expect("an export");
    println!("{done}");
    assert!(done.contains("with 1 sticky session"), "{done}");
    let output = refused(&cluster, 3, &words);
    assert!(output.contains("already exists"), "{output}");

    // A restore can also change the timing.
    let words = [
        "restore",
        &file,
        "--passphrase-file",
        &phrase,
        "--timing",
        "fast",
    ];
    cluster.ha_agent(4, &words).ok().expect("restored");
    let timers = |node| {
        let identity = cluster.identity(node);
        let failover_timeout = identity["promise_ms"].as_u64();
        (
            identity["timing"].as_str().map(str::to_owned),
            failover_timeout,
        )
    };
    assert_eq!(timers(4), (Some("fast".to_owned()), Some(160)));
    cluster.start_agent(4);
    cluster.wait_for_owner(SOON);
    assert_eq!(binding(&cluster, 4), Ok(bound));
    let status = cluster.status().expect("a status");
    assert_eq!(status.servers[1].admin, "drain", "{status:?}");
    // A former member rejoins under its name and keeps its previous data.
    cluster.rejoin(3, 4);
    assert_eq!(cluster.kept(3).len(), 1);
    assert_eq!(cluster.identity(3)["timing"], "fast");
    let status = cluster.status().expect("a status");
    assert_eq!(status.names(), ["node-3", "node-4"]);
    // The warning about the other two ends when they are declared lost.
    for (lost, awaited) in [("node-1", "node-1, node-2"), ("node-2", "node-2")] {
        let status = cluster.cli(&["status"]).expect("a status");
        assert!(
            status.contains(&format!("rejoin {awaited}: `ha-cli token create --replace")),
            "{status}"
        );
        let remove = ["member", "remove", lost, "--yes"];
        cluster.cli(&remove).expect("a former member is removed");
    }
    let status = cluster.cli(&["status"]).expect("a status");
    assert!(!status.contains("was recovered on"), "{status}");
}

/// After a kill, the node is unchanged or the next run completes the recovery.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_interrupted_recovery_is_completed_by_the_next_run() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let (bound, _) = something_of_everything(&cluster);
    for node in [1, 2] {
        cluster.kill_machine(node);
    }
    cluster.stop_agent(3);
    let before = cluster.identity(3)["node_id"].clone();
    let words = [&NAMED[..], &["--skip-preflight"]].concat();
    let agent = cluster.write_agent(3);
    let log = cluster.machine(3).dir().join("recover.log");
    let (mut killed, mut after) = (0, Duration::from_millis(100));
    loop {
        let mut command = cluster
            .machine(3)
            .command(ha_tests::cluster::agent_program());
        command.args(&words).args(["--config", &agent]);
        let mut recovering = Process::start("ha-agent recover", command, &log);
        // The sleep selects the moment of the kill.
        std::thread::sleep(after);
        let ended = recovering.ended();
        recovering.kill();
        let switching = cluster.data(3).join("switch.json").exists();
        match ended {
            Some(how) => {
                assert!(how.success(), "{how}: {}", recovering.tail());
                break;
            }
            None if switching => println!("killed while contents were exchanged, after {after:?}"),
            // Before the commit point the node is unchanged. After it, the node is recovered.
            None if cluster.kept(3).is_empty() => {
                assert_eq!(cluster.identity(3)["node_id"], before)
            }
            None => break,
        }
        killed += 1;
        after += Duration::from_millis(15);
    }
    println!("{killed} times killed");
    assert!(killed > 5, "it was hardly tried: {killed}");
    assert_eq!(cluster.identity(3)["generation"], 2);
    assert_eq!(cluster.kept(3).len(), 1, "{:?}", cluster.kept(3));
    cluster.start_agent(3);
    cluster.wait_for_owner(SOON);
    assert_eq!(binding(&cluster, 3), Ok(bound));
}
