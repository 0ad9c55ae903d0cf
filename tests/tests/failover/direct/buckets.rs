//! Buckets move between servers while clients stay connected and others connect.

use std::time::{Duration, Instant};

use ha_tests::client::{GapClient, Pace, many};
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::netns::Family;
use ha_tests::scenario::SOON;
use ha_tests::streams::banners;
use ha_tests::system::System as _;
use ha_tests::turn::Turn;
use ha_tests::{assert_timing, wait};

use super::{NODES, client, is_full, plan, start, streams};

/// Ten changes take four seconds.
const INTERVAL: Duration = Duration::from_millis(400);
/// Linux repeats a SYN after this time.
const SYN_TIMEOUT: Duration = Duration::from_secs(1);

ha_tests::in_both_families!(ten_changes_in_four_seconds_lose_no_connection);

fn ten_changes_in_four_seconds_lose_no_connection(family: Family) {
    let cluster = start(Plan {
        turn: Turn::Alone,
        ..plan(family)
    });
    let (to, streams) = (cluster.address(), streams(&cluster));
    let pace = Pace {
        every: Duration::from_millis(20),
        bound: SOON,
    };
    let churn = |index| {
        let from = many::address_like(to.ip(), index);
        GapClient::start_with(client(&cluster), Some(from), to, pace)
    };
    let churn: Vec<_> = (1000..1010).map(churn).collect();

    let changes = if is_full() { 100 } else { 10 };
    let mut favourites = NODES.into_iter().cycle();
    give_the_buckets_to(&cluster, favourites.next().unwrap());
    // The time runs from the moment at which the first change has taken effect.
    let began = Instant::now();
    for (change, node) in (0..changes - 1).zip(favourites) {
        std::thread::sleep((INTERVAL * change).saturating_sub(began.elapsed()));
        give_the_buckets_to(&cluster, node);
    }
    let took = began.elapsed();
    streams.settle(SOON).assert_intact("after the changes");

    let mut connections = 0;
    for client in churn {
        client.wait_for_service(1, SOON);
        let history = client.finish();
        assert!(history.failures().is_empty(), "{history}");
        assert_eq!(history.servers().len(), NODES.len(), "{history}");
        let times = history.attempts.iter().map(|a| a.ended - a.started);
        let slowest = times.max().unwrap();
        assert_timing!(Latency, slowest < SYN_TIMEOUT, "a client took {slowest:?}");
        connections += history.attempts.len();
    }
    println!("{changes} changes in {took:?}, beside {connections} new connections");
    assert_timing!(Latency, took <= INTERVAL * changes, "{took:?}");
}

/// Changes the weights so that nearly all buckets move, and waits until new clients show it.
fn give_the_buckets_to(cluster: &Cluster, favourite: u8) {
    let mut config = cluster.plan.config.clone();
    for (node, server) in NODES.into_iter().zip(&mut config.backends[0].servers) {
        let weight = if node == favourite { 256 } else { 1 };
        server.settings = format!("node = \"node-{node}\"\nweight = {weight}\n");
    }
    cluster.apply(&config).unwrap();
    let favourite = format!("server-{favourite}");
    wait::until(&format!("{favourite} to get the clients"), SOON, || {
        // These clients also have the long-lived connections.
        let reached = banners(client(cluster), 0..20, cluster.address()).unwrap();
        let moved = reached.iter().filter(|name| **name == favourite).count();
        (moved >= 18).then_some(()).ok_or(format!("{reached:?}"))
    });
}
