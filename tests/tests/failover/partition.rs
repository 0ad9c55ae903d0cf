//! In a network partition, only the majority serves, and there is no split brain.

use std::time::{Duration, Instant};

use ha_tests::cluster::{Cluster, Plan};
use ha_tests::in_both_families;
use ha_tests::netns::Family;
use ha_tests::require_root;
use ha_tests::scenario::{SOON, Watched};
use ha_tests::system::System;
use ha_tests::wait;

in_both_families!(
    an_owner_that_only_clients_reach_loses_the_vip,
    an_owner_that_cannot_receive_loses_the_vip,
    an_owner_that_cannot_send_loses_the_vip,
    the_vip_is_served_only_with_quorum,
);

fn an_owner_that_only_clients_reach_loses_the_vip(family: Family) {
    let run = Watched::start(Plan::default().in_family(family));
    let old = run.owner();
    let at = Instant::now();
    run.cluster.topology().cut_from_peers(old);
    let (new, gap) = run.taken_over(old, at);
    run.assert_failover_gap(&gap);

    run.cluster.topology().heal();
    run.cluster.wait_for_all_serving();
    // Healing the partition does not move the VIP.
    run.assert_still_owner(new);
    run.finish().assert_changes_of_hand(1);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_isolated_owner_is_replaced() {
    require_root!();
    let run = Watched::start(Plan::beside_others());
    let old = run.owner();
    let topology = run.cluster.topology();
    let rest: Vec<_> = topology
        .nodes()
        .iter()
        .filter(|node| node.number != old)
        .chain(topology.clients())
        .collect();
    let at = Instant::now();
    topology.cut(&[topology.node(old)], &rest);
    let (_, gap) = run.taken_over(old, at);
    run.assert_failover_gap(&gap);
    run.cluster.topology().heal();
    run.cluster.wait_for_all_serving();
    run.finish().assert_changes_of_hand(1);
}

fn an_owner_that_cannot_receive_loses_the_vip(family: Family) {
    one_way(family, Lost::ToOwner);
}

fn an_owner_that_cannot_send_loses_the_vip(family: Family) {
    one_way(family, Lost::FromOwner);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_cut_between_two_of_three_leaves_the_address_served() {
    require_root!();
    for one_way in [false, true] {
        let run = Watched::start(Plan::beside_others());
        let owner = run.owner();
        // The cut spares the client's server. A client with a session open there would wait for it,
        // in case it is only frozen, and this test would count that wait as downtime of the VIP.
        let other = run.bystander(owner);
        let topology = run.cluster.topology();
        let (a, b) = (topology.node(owner), topology.node(other));
        let at = Instant::now();
        if one_way {
            topology.cut_one_way(&[a], &[b]);
        } else {
            topology.cut(&[a], &[b]);
        }
        // The owner keeps the VIP through the third node, or it moves once. Both meet the limit.
        wait::stable_for("service every second", Duration::from_secs(5), || {
            let gap = run.client.history().gap_between(at, Instant::now());
            let downtime_max = run.cluster.plan.config.timing.downtime_max();
            let allowed = downtime_max + run.client.history().own_pause;
            if gap.gap == Duration::MAX || gap.gap <= allowed {
                Ok(())
            } else {
                Err(format!("gap {:?}", gap.gap))
            }
        });
        let topology = run.cluster.topology();
        topology.heal();
        run.cluster.wait_for_all_serving();
        run.served_again();
        let seen = run.finish();
        let changes = seen.report.changes_of_hand(seen.vip);
        ha_tests::assert_timing!(
            Stability,
            changes <= 1,
            "one_way {one_way}: the address moved {changes} times\n{}",
            seen.report
        );
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_followers_partition_does_not_affect_clients() {
    require_root!();
    let run = Watched::start(Plan::default());
    let owner = run.owner();
    let lonely = run.bystander(owner);
    let term = run.cluster.status().expect("a status").term;
    run.cluster.topology().cut_from_peers(lonely);
    wait::until("the leader to miss the lonely node", SOON, || {
        let status = run.cluster.status_at(owner)?;
        if status.votes(&format!("node-{lonely}")) {
            Err(format!("{:?}", status.nodes))
        } else {
            Ok(())
        }
    });
    run.cluster.topology().heal();
    run.cluster.wait_for_all_serving();
    let after = run.cluster.status().expect("a status");
    ha_tests::assert_timing!(
        Stability,
        (after.term, run.owner()) == (term, owner),
        "no election was needed"
    );
    run.finish()
        .assert_changes_of_hand(0)
        .assert_nothing_failed();
}

fn the_vip_is_served_only_with_quorum(family: Family) {
    let run = Watched::start(Plan::beside_others().in_family(family));
    let topology = run.cluster.topology();
    for number in 1..=3 {
        topology.cut_from_peers(number);
    }
    wait::until("nobody to have the address", SOON, || {
        match topology.who_has(run.cluster.address().ip()) {
            nobody if nobody.is_empty() => Ok(()),
            some => Err(format!("{some:?} have it")),
        }
    });
    run.phase("all cut from all; then healed");
    topology.heal();
    run.cluster.wait_for_all_serving();
    run.served_again();
    run.finish();
}

/// The frames dropped between the VIP owner and its peers. Client traffic is unaffected.
#[derive(Debug)]
enum Lost {
    ToOwner,
    FromOwner,
}

fn one_way(family: Family, lost: Lost) {
    // The old owner may still list a session of the client. If that led to its own server, the client
    // would wait for it in case it is only frozen, which is no downtime of the VIP.
    let mut plan = Plan::beside_others().in_family(family);
    for backend in &mut plan.config.backends {
        backend.servers.remove(0);
    }
    let cluster = Cluster::start(plan);
    cluster.make_owner(1, SOON);
    let run = Watched::over(cluster);
    let old = run.owner();
    let topology = run.cluster.topology();
    let others: Vec<_> = topology
        .nodes()
        .iter()
        .filter(|node| node.number != old)
        .collect();
    let at = Instant::now();
    match lost {
        Lost::ToOwner => topology.cut_one_way(&others, &[topology.node(old)]),
        Lost::FromOwner => topology.cut_one_way(&[topology.node(old)], &others),
    }
    let (new, gap) = run.taken_over(old, at);
    println!(
        "{lost:?}: node-{new} took over from node-{old}, gap {:?}",
        gap.gap
    );
    run.assert_failover_gap(&gap);
    run.cluster.topology().heal();
    run.cluster.wait_for_all_serving();
    run.assert_still_owner(new);
    run.finish().assert_changes_of_hand(1);
}
