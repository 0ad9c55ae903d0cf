//! A deposed leader never presents stale data as current.

use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use ha_tests::client::many;
use ha_tests::cluster::{CUT_OFF, Cluster, Plan, cli_program};
use ha_tests::process::{self, Finished};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

const ROUNDS: u32 = 4;
const ASKING: usize = 4;
/// A request to a frozen agent waits in its socket.
const PATIENT: Duration = Duration::from_secs(6);
const NOT_FOUND: i32 = 7;

struct Changed {
    /// The node and the number of its last command.
    node: u8,
    order: u64,
    /// A client that has a sticky session.
    client: String,
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_resumed_leader_returns_no_stale_data() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    let (mut current, mut all) = (0, 0);
    for round in 1..=ROUNDS {
        let old = cluster.wait_for_agreed_owner(SOON);
        cluster.freeze(old);
        let changed = change(&cluster, old, round);
        // Some requests wait in the socket and are answered as soon as the agent resumes.
        let ends = AtomicBool::new(false);
        let answers = thread::scope(|scope| {
            let asking: Vec<_> = (0..ASKING)
                .map(|n| {
                    let (cluster, changed, ends) = (&cluster, &changed, &ends);
                    scope.spawn(move || ask(cluster, old, changed, n, ends))
                })
                .collect();
            // Wait until every client has a connection in the backlog.
            wait::until("the questions to wait", SOON, || waiting(&cluster, old));
            cluster.thaw(old);
            wait::until("the woken node to follow", SOON, || {
                let status = cluster.status_at(old)?;
                match status.owner == Some(format!("node-{old}")) {
                    true => Err("it believes to hold".to_owned()),
                    false => Ok(()),
                }
            });
            ends.store(true, Ordering::Relaxed);
            let answers = asking.into_iter().map(|a| a.join().expect("no panic"));
            answers.flatten().collect::<Vec<_>>()
        });
        all += answers.len();
        current += answers.iter().filter(|a| is_current(a, &changed)).count();
    }
    println!("{all} answers, {current} of them current, none old");
    assert!(current > 0, "nobody was answered");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_isolated_leader_returns_no_stale_data() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    let old = cluster.wait_for_agreed_owner(SOON);
    cluster.topology().cut_from_peers(old);
    let changed = change(&cluster, old, 1);
    let ends = AtomicBool::new(true);
    for n in 0..2 {
        let answers = ask(&cluster, old, &changed, n, &ends);
        for output in &answers {
            assert!(!is_current(output, &changed), "it cannot know");
            assert_eq!(
                output.code,
                Some(CUT_OFF),
                "{}{}",
                output.text(),
                output.stderr
            );
        }
    }
    cluster.topology().heal();
    wait::until("it to know what is", SOON, || {
        let ends = AtomicBool::new(true);
        let answers = ask(&cluster, old, &changed, 0, &ends);
        match answers.iter().all(|a| is_current(a, &changed)) {
            true => Ok(()),
            false => Err("not yet".to_owned()),
        }
    });
}

/// Commits a command and a sticky session through the majority.
fn change(cluster: &Cluster, old: u8, round: u32) -> Changed {
    let through = cluster.other_than(old);
    let named = format!("node-{old}");
    // This changes only the command number, so every node can still lead.
    let order = wait::until("an order to be acknowledged", SOON, || {
        let words = ["ready", &named, "--yes"];
        cluster
            .cli_at(through, &words, Duration::from_secs(5))
            .ok()?;
        let words = ["status"];
        let status = cluster
            .cli_at(through, &words, Duration::from_secs(5))
            .ok()?;
        order_of(&status, old).ok_or(status)
    });
    let client = many::address(round - 1).to_string();
    wait::until("a client to be bound", SOON, || {
        let machine = cluster.topology().client(1);
        many::ask(machine, round, cluster.address(), Duration::from_secs(2));
        let words = ["whereis", &client];
        cluster.cli_at(through, &words, Duration::from_secs(5)).ok()
    });
    Changed {
        node: old,
        order,
        client,
    }
}

fn order_of(status: &str, node: u8) -> Option<u64> {
    let status: serde_json::Value = serde_json::from_str(status).ok()?;
    let name = format!("node-{node}");
    let nodes = status["nodes"].as_array()?;
    let node = nodes.iter().find(|n| n["name"] == name.as_str())?;
    node["order"].as_u64()
}

/// Queries the old leader until `ends` is set, and asserts that no reply is stale.
fn ask(
    cluster: &Cluster,
    old: u8,
    changed: &Changed,
    number: usize,
    ends: &AtomicBool,
) -> Vec<Finished> {
    let mut answers = Vec::new();
    let socket = socket(cluster, old);
    loop {
        let mut command = Command::new(cli_program());
        command.args(["--address", &socket, "--output", "json", "--timeout", "5s"]);
        match number % 2 {
            0 => command.arg("status"),
            _ => command.args(["whereis", &changed.client]),
        };
        let output = process::run(command, b"", PATIENT);
        // A reply marked as stale, or no reply, is acceptable.
        if let Some(0 | NOT_FOUND) = output.code {
            let words = output.text();
            assert!(
                is_current(&output, changed),
                "old: {words}{}",
                output.stderr
            );
        }
        answers.extend(output.code.is_some().then_some(output));
        if ends.load(Ordering::Relaxed) {
            return answers;
        }
    }
}

fn is_current(output: &Finished, changed: &Changed) -> bool {
    let Ok(value) = serde_json::from_str::<serde_json::Value>(&output.text()) else {
        return false;
    };
    if output.code != Some(0) {
        return false;
    }
    match value["bindings"].as_array() {
        Some(bindings) => !bindings.is_empty(),
        None => order_of(&output.text(), changed.node) >= Some(changed.order),
    }
}

fn socket(cluster: &Cluster, node: u8) -> String {
    let path = cluster.machine(node).dir().join("data/control.sock");
    format!("unix:{}", path.display())
}

fn waiting(cluster: &Cluster, node: u8) -> Result<(), String> {
    let socket = socket(cluster, node);
    let path = socket.trim_start_matches("unix:");
    // This lists both ends of each connection from this namespace, even before it is accepted.
    let all = std::fs::read_to_string("/proc/net/unix").map_err(|e| e.to_string())?;
    let lines = all.lines().filter(|l| l.ends_with(path)).count();
    match lines >= ASKING {
        true => Ok(()),
        false => Err(format!("{lines} sockets at {path}")),
    }
}
