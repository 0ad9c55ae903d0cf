//! A two-node cluster: losing either node, recovery, and adding a witness.

use std::time::{Duration, Instant};

use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Config, Plan};
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched, assert_gap};
use ha_tests::system::System;
use ha_tests::wait;

const UNNOTICED: Duration = Duration::from_millis(100);

fn two() -> Plan {
    Plan {
        nodes: 3,
        first_members: 2,
        witnesses: vec![3],
        config: Config::print(&[1, 2]),
        ..Plan::default()
    }
}

fn served(cluster: &Cluster) -> Result<String, String> {
    let client = cluster.topology().client(1);
    let quickly = Duration::from_millis(500);
    let mut session =
        Session::open(client, cluster.address(), quickly).map_err(|e| e.to_string())?;
    session.ping().map_err(|e| e.to_string())?;
    Ok(session.server)
}

/// Losing the learner is survived. Losing the only voter needs a manual recovery.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn losing_the_sole_voter_of_two_needs_manual_recovery() {
    require_root!();
    let mut cluster = Cluster::machines_only(Plan {
        turn: Plan::beside_others().turn,
        ..two()
    });
    for node in [1, 2] {
        cluster.start_server(node);
    }
    cluster.init(1);
    let token = cluster.token(1, &[]).expect("a token");
    let output = cluster.join_with(2, 1, &["--token", &token]);
    let output = output.expect("it is let in");
    assert!(
        output.contains("note: no redundancy: node-1 is the only voter, and losing it"),
        "{output}"
    );
    cluster.start_agent(2);
    cluster.wait_for_member(2);
    cluster.wait_for_all_serving();
    let votes = cluster.wait_for_agreed_owner(SOON);
    let other = 3 - votes;
    let output = wait::until("status to say who must not die", SOON, || {
        let text = cluster.cli(&["status"])?;
        let says = format!("no redundancy: node-{votes} is the only voter, and losing it");
        match text.contains(&says) {
            true => Ok(cluster.status()?),
            false => Err(text),
        }
    });
    assert_eq!(output.critical_nodes(), [format!("node-{votes}")]);
    cluster.kill_machine(other);
    wait::throughout(
        "its clients to be served",
        Duration::from_secs(3),
        || match cluster.owner() {
            Some(owner) if owner == votes => Ok(()),
            owner => Err(format!("{owner:?} holds")),
        },
    );
    wait::until("a client to be served", SOON, || served(&cluster));
    cluster.restore(other);

    let at = Instant::now();
    cluster.kill_machine(votes);
    wait::until("the service to stop", SOON, || match served(&cluster) {
        Err(_) => Ok(()),
        Ok(server) => Err(format!("served by {server}")),
    });
    wait::throughout(
        "nobody to be served",
        Duration::from_secs(3),
        || match served(&cluster) {
            Err(_) => Ok(()),
            Ok(server) => Err(format!("served by {server}")),
        },
    );
    println!("nobody was served {:?} after its death", at.elapsed());

    // Disaster recovery.
    let at = Instant::now();
    cluster.stop_agent(other);
    let gone = format!("node-{votes}");
    cluster
        .ha_agent(other, &["recover", "--alone", "--switched-off", &gone])
        .ok()
        .expect("it goes on alone");
    cluster.start_agent(other);
    wait::until("a client to be served", SOON, || served(&cluster));
    println!("served {:?} after the way out was begun", at.elapsed());
    cluster.machine(votes).power_on();
    cluster.start_server(votes);
    cluster.rejoin(votes, other);
    cluster.wait_for_all_serving();
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_witness_added_online_tolerates_the_loss_of_either_server() {
    require_root!();
    let mut run = Watched::start(two());
    let owner = run.owner();
    let at = Instant::now();
    run.cluster.join(3, owner);
    // The event follows the commit of the change. Until then, the sole voter must not fail.
    let events = wait::until("all three nodes to vote", SOON, || {
        let events = run.cluster.cli(&["events"])?;
        match events.contains("node-1, node-2, node-3 are now the voters") {
            true => Ok(events),
            false => Err(events),
        }
    });
    assert_eq!(events.matches("are now the voters").count(), 1, "{events}");
    run.cluster.wait_for_all_serving();
    let gap = run.noticed_since(at);
    assert_gap(&gap, UNNOTICED, &run.client.history());
    run.phase("the holder dies");
    let at = run.cluster.kill_machine(owner);
    let (new, gap) = run.taken_over(owner, at);
    assert_eq!(new, 3 - owner);
    assert_gap(&gap, Duration::from_secs(2), &run.client.history());
    run.finish().assert_changes_of_hand(1);
}

/// A sole voter has no lease grants to rule out another owner, so it probes the VIP at startup.
#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_starting_sole_voter_does_not_claim_a_vip_in_use() {
    require_root!();
    let mut cluster = Cluster::start(Plan {
        turn: Plan::beside_others().turn,
        ..two()
    });
    let votes = cluster.wait_for_agreed_owner(SOON);
    let vip = cluster.plan.vip().to_string();
    let client = cluster.topology().client(1);
    let with_prefix = format!("{vip}/32");
    let address = |word| {
        let words = ["ip", "address", word, &with_prefix, "dev", "eth0"];
        client.run(&words, SOON).ok().expect("ip address");
    };
    address("add");
    cluster.kill_process(votes);
    cluster.start_agent(votes);
    let words = format!("{vip} is used by another machine");
    // It passes the vote to the other node, which also probes.
    for node in [votes, 3 - votes] {
        wait::until("it to say who has the address", SOON, || {
            let output = cluster.agent(node).tail();
            output.contains(&words).then_some(()).ok_or(output)
        });
    }
    wait::throughout("both to leave the address alone", UNNOTICED * 20, || {
        for node in [votes, 3 - votes] {
            let shown = cluster.machine(node).run(&["ip", "address"], SOON);
            let text = shown.text();
            if text.contains(&format!("{vip}/")) {
                return Err(text);
            }
        }
        Ok(())
    });
    let client = cluster.topology().client(1);
    let words = ["ip", "address", "del", &with_prefix, "dev", "eth0"];
    client.run(&words, SOON).ok().expect("ip address");
    wait::until("a client to be served", SOON, || served(&cluster));
}
