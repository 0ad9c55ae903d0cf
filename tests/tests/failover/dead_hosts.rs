//! With `answer_for_dead`, connections to a dead machine are refused immediately.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

/// A majority must miss the node for 6 s, and then its machine is probed.
const NOTICED: Duration = Duration::from_secs(20);

fn call(cluster: &Cluster, node: u8) -> (io::Result<()>, Duration) {
    let to = SocketAddr::new(cluster.machine(node).ip(), cluster.plan.ports[0]);
    let began = Instant::now();
    let called = cluster
        .topology()
        .client(1)
        .connect(to, Duration::from_secs(3));
    (called.map(drop), began.elapsed())
}

fn refused(cluster: &Cluster, node: u8) -> Result<(), String> {
    match call(cluster, node) {
        (Err(e), took) if e.kind() == io::ErrorKind::ConnectionRefused => {
            println!("refused after {took:?}");
            Ok(())
        }
        other => Err(format!("{other:?}")),
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn connections_to_a_dead_machine_are_refused_until_it_returns() {
    require_root!();
    let mut cluster = Cluster::start(Plan {
        agent_lines: "answer_for_dead = true\n",
        ..Plan::beside_others()
    });
    let owner = cluster.wait_for_agreed_owner(SOON);
    let (dead, stopped) = (
        cluster.other_than(owner),
        6 - owner - cluster.other_than(owner),
    );
    call(&cluster, dead).0.expect("it lives");
    cluster.kill_machine(dead);
    wait::until("a refusal", NOTICED, || refused(&cluster, dead));
    let reported = cluster
        .cli(&["events", "--grep", "stand-in"])
        .expect("events");
    assert!(
        reported.contains(&format!("node-{dead} is unreachable from a majority")),
        "{reported}"
    );

    cluster.machine(dead).power_on();
    cluster.start_server(dead);
    cluster.start_agent(dead);
    cluster.wait_for_member(dead);
    wait::until("it to be found", SOON, || {
        call(&cluster, dead).0.map_err(|e| e.to_string())
    });

    // If only the agent is down, the machine's server stays reachable.
    cluster.stop_agent(stopped);
    wait::throughout("the server to be reached", NOTICED / 2, || {
        call(&cluster, stopped).0.map_err(|e| e.to_string())
    });
}
