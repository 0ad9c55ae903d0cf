//! The last of three nodes keeps serving if the others fail one at a time, but not if both do.

use ha_tests::cluster::status::Node;
use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched, assert_gap};
use ha_tests::system::System;
use ha_tests::wait;
use std::time::{Duration, Instant};

/// The minimum allowed value.
const TIMEOUT: &str = "10s";
/// The timeout, three probes of the silent voter, and a reply to `status`.
const GIVEN_UP: Duration = Duration::from_secs(30);
/// A returning node must be stable for 10 s.
const VOTES_AGAIN: Duration = Duration::from_secs(40);
/// A packet or two.
const NO_GAP: Duration = Duration::from_millis(100);

/// The client's server is on `node-1`, which owns the VIP.
fn plan() -> Plan {
    Plan {
        config: Config {
            voter_timeout: Some(TIMEOUT),
            ..Config::print(&[1])
        },
        ..Plan::default()
    }
}

/// The nodes that vote and answer.
fn voters(nodes: &[Node]) -> Vec<&str> {
    let voting = nodes
        .iter()
        .filter(|node| matches!(node.state.as_str(), "leader" | "follower"));
    voting.map(|node| node.name.as_str()).collect()
}

#[track_caller]
fn wait_for_the_only_voter(cluster: &Cluster, node: u8) {
    let name = format!("node-{node}");
    wait::until(&format!("{name} to vote alone"), GIVEN_UP, || {
        let status = cluster.status_at(node)?;
        if voters(&status.nodes) == [name.as_str()] {
            Ok(())
        } else {
            Err(format!("{:?} {:?}", status.fault_tolerance, status.nodes))
        }
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn two_successive_node_failures_cause_no_downtime() {
    require_root!();
    one_after_the_other(plan());
}

/// With a witness, the voter timeout applies only if it is configured, as it is here.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn successive_witness_and_server_failures_cause_no_downtime() {
    require_root!();
    one_after_the_other(Plan {
        witnesses: vec![3],
        ..plan()
    });
}

fn one_after_the_other(plan: Plan) {
    let mut run = Watched::start(plan);
    let owner = run.owner();
    assert_eq!(owner, 1, "it founded the cluster");
    let began = Instant::now();
    let status = run.cluster.status().expect("a status");
    assert_eq!(voters(&status.nodes).len(), 3);
    assert_eq!(
        status.critical_nodes(),
        ["node-1"],
        "it has the only server"
    );
    run.cluster.kill_machine(3);
    wait_for_the_only_voter(&run.cluster, 1);
    run.cluster.kill_machine(2);
    let alone = Instant::now();
    wait::until("node-2 to be noticed", SOON, || {
        let status = run.cluster.status_at(1)?;
        let silent = |n: &&Node| n.state == "unreachable";
        if status.nodes.iter().filter(silent).count() == 2 {
            Ok(())
        } else {
            Err(format!("{:?}", status.nodes))
        }
    });
    // The only voter commits a change, which must persist.
    run.cluster
        .cli_at(1, &["drain", "node-2", "--force", "--yes"], SOON)
        .ok()
        .expect("an order is taken");
    assert_gap(&run.noticed_since(alone), NO_GAP, &run.client.history());

    run.cluster.restore(2);
    run.cluster.restore(3);
    wait::until("three voters again", VOTES_AGAIN, || {
        let status = run.cluster.status_at(1)?;
        if voters(&status.nodes).len() == 3 {
            Ok(())
        } else {
            Err(format!("{:?} {:?}", status.fault_tolerance, status.nodes))
        }
    });
    assert_gap(&run.noticed_since(began), NO_GAP, &run.client.history());
    let admin = run.cluster.status_at(2).expect("a status of node-2").nodes;
    assert!(
        admin
            .iter()
            .any(|n| n.name == "node-2" && n.admin == "drain"),
        "{admin:?}"
    );
    run.assert_still_owner(owner);
    run.finish().assert_changes_of_hand(0);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_sole_vote_moves_with_the_vip() {
    require_root!();
    let mut run = Watched::start(plan());
    assert_eq!(run.owner(), 1, "it founded the cluster");
    run.cluster.kill_machine(3);
    wait_for_the_only_voter(&run.cluster, 1);
    let at = Instant::now();
    run.cluster
        .cli_at(1, &["move-leader", "node-2"], SOON)
        .ok()
        .expect("it moves");
    let (new, gap) = run.taken_over(1, at);
    assert_eq!(new, 2);
    assert_gap(&gap, Duration::from_millis(500), &run.client.history());
    wait_for_the_only_voter(&run.cluster, 2);
    run.phase("the one that gave its vote away may die");
    let at = run.cluster.kill_process(1);
    std::thread::sleep(Duration::from_secs(1));
    assert_gap(&run.noticed_since(at), NO_GAP, &run.client.history());
    run.finish().assert_changes_of_hand(1);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn two_simultaneous_failures_cause_a_reported_outage() {
    require_root!();
    let mut run = Watched::start(plan());
    assert_eq!(run.owner(), 1, "it founded the cluster");
    run.cluster.kill_machine(2);
    run.cluster.kill_machine(3);
    wait::until("nobody to hold", SOON, || {
        let output = run.cluster.cli_at(1, &["status"], SOON);
        let text = output.ok().unwrap_or_else(|why| why);
        if text.contains("no quorum for") {
            Ok(())
        } else {
            Err(text)
        }
    });
    std::thread::sleep(Duration::from_secs(15));
    let vip = run.cluster.address().ip();
    assert!(
        !run.cluster.machine(1).has_address(vip),
        "not even after its timeout"
    );
    run.phase("one comes back");
    run.cluster.restore(2);
    run.served_again();
    run.finish().assert_changes_of_hand_within(0..=1);
}
