//! Nodes join, leave and are replaced while a client connects every 5 ms.

use std::time::{Duration, Instant};

use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched, assert_gap};
use ha_tests::system::System;
use ha_tests::wait;

const UNNOTICED: Duration = Duration::from_millis(100);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_fourth_node_joins_through_a_follower_while_traffic_flows() {
    require_root!();
    let mut run = Watched::start(Plan {
        nodes: 4,
        ..Plan::default()
    });
    let owner = run.owner();
    let follower = run.cluster.other_than(owner);
    let at = Instant::now();
    run.cluster.start_server(4);
    run.cluster.join(4, follower);
    let gap = run.noticed_since(at);
    assert_gap(&gap, UNNOTICED, &run.client.history());
    assert_eq!(
        run.cluster.status().expect("a status").names(),
        ["node-1", "node-2", "node-3", "node-4"]
    );
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_follower_leaves_while_traffic_flows() {
    require_root!();
    let run = Watched::start(Plan {
        config: Config::print(&[1, 2, 3]),
        ..Plan::default()
    });
    let owner = run.owner();
    let leaver = run.cluster.other_than(owner);
    let at = Instant::now();
    remove(&run.cluster, leaver);
    let gap = run.noticed_since(at);
    assert_gap(&gap, UNNOTICED, &run.client.history());
    run.assert_still_owner(owner);
    run.finish().assert_changes_of_hand(0);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_owner_hands_over_before_it_leaves() {
    require_root!();
    let run = Watched::start(Plan::default());
    let owner = run.owner();
    let at = Instant::now();
    remove(&run.cluster, owner);
    let (_, gap) = run.taken_over(owner, at);
    assert_gap(&gap, Duration::from_millis(300), &run.client.history());
    run.finish().assert_changes_of_hand(1);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_dead_node_is_replaced_by_a_new_machine() {
    require_root!();
    let mut run = Watched::start(Plan {
        nodes: 4,
        ..Plan::default()
    });
    let owner = run.owner();
    let dead = run.cluster.other_than(owner);
    run.cluster.kill_machine(dead);
    run.served_again();
    run.cluster
        .cli(&["member", "remove", &format!("node-{dead}"), "--yes"])
        .expect("member remove");
    run.cluster.start_server(4);
    run.cluster.join(4, owner);
    let names = run.cluster.status().expect("a status");
    assert!(
        names.votes("node-4") && !names.names().contains(&format!("node-{dead}").as_str()),
        "{:?}",
        names.nodes
    );

    // The replacement counts: the cluster survives the loss of the VIP owner.
    run.phase("the holder dies too");
    let at = run.cluster.kill_machine(owner);
    let (_, gap) = run.taken_over(owner, at);
    assert_gap(&gap, Duration::from_secs(1), &run.client.history());
    run.finish().assert_changes_of_hand(1);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn from_three_to_one_and_back_while_traffic_flows() {
    require_root!();
    let mut run = Watched::start(Plan::default());
    let owner = run.owner();
    let others: Vec<_> = (1..=3).filter(|&node| node != owner).collect();
    for &node in &others {
        remove(&run.cluster, node);
        run.cluster.stop_agent(node);
        run.served_again();
    }
    assert_eq!(
        run.cluster.status().expect("a status").names(),
        [format!("node-{owner}")]
    );
    for &node in &others {
        std::fs::remove_dir_all(run.cluster.machine(node).dir().join("data"))
            .expect("a node that comes back comes back new");
        run.cluster.join(node, owner);
        run.served_again();
    }
    run.cluster.wait_for_all_serving();
    run.phase("the two that came back must be worth their votes");
    let at = run.cluster.kill_machine(owner);
    let (_, gap) = run.taken_over(owner, at);
    assert_gap(&gap, Duration::from_secs(1), &run.client.history());
    // By design, shrinking may briefly drop the VIP and move it.
    run.finish().assert_changes_of_hand_within(1..=3);
}

/// A dead node's log position does not show that it is alive. The change would block all others.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_removal_without_quorum_is_refused_and_names_the_missing_nodes() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let owner = cluster.wait_for_agreed_owner(SOON);
    let dead = cluster.other_than(owner);
    let leaver = (1..=3).find(|n| ![owner, dead].contains(n));
    let leaver = format!("node-{}", leaver.expect("a third"));
    cluster.kill_machine(dead);
    for force in [&[][..], &["--force"]] {
        let words = [&["member", "remove", &leaver, "--yes"], force].concat();
        let output = cluster.cli_at(owner, &words, SOON);
        assert_eq!(output.code, Some(4), "{words:?}: {}", output.stderr);
        let why = format!("reachable and caught up. Bring back node-{dead} first");
        assert!(output.stderr.contains(&why), "{words:?}: {}", output.stderr);
    }
    // The refusal left no change pending.
    assert!(cluster.status().expect("a status").votes(&leaver));
    cluster
        .cli_at(
            owner,
            &["member", "remove", &format!("node-{dead}"), "--yes"],
            SOON,
        )
        .ok()
        .expect("the dead one can go");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_whose_name_is_taken_is_refused() {
    require_root!();
    let mut cluster = Cluster::start(Plan::beside_others());
    let owner = cluster.wait_for_agreed_owner(SOON);
    let other = cluster.other_than(owner);
    // The same name with an empty disk, as after reinstalling a machine without removing it.
    cluster.kill_machine(other);
    cluster.machine(other).power_on();
    std::fs::remove_dir_all(cluster.machine(other).dir().join("data"))
        .expect("its disk is emptied");
    let refused = cluster
        .try_join(other, owner)
        .expect_err("the name is taken");
    assert!(
        refused.contains(&format!("node-{other}")),
        "the refusal names it: {refused}"
    );
    assert_eq!(cluster.wait_for_agreed_owner(SOON), owner);
}

fn remove(cluster: &Cluster, node: u8) {
    let name = format!("node-{node}");
    cluster
        .cli(&["member", "remove", &name, "--yes"])
        .unwrap_or_else(|why| panic!("member remove {name}: {why}"));
    wait::until(&format!("{name} to be no member"), SOON, || {
        let status = cluster.status()?;
        if status.names().contains(&name.as_str()) {
            Err(format!("{:?}", status.nodes))
        } else {
            Ok(())
        }
    });
}
