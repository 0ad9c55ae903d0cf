//! What an administrator sees and does in direct mode.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ha_tests::client::many;
use ha_tests::cluster::{Cluster, Config, DIRECT};
use ha_tests::netns::{Family, Machine};
use ha_tests::scenario::SOON;
use ha_tests::streams::{banners, wait_for_servers};
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};
use serde_json::Value;

use super::{
    NODES, PORT, add_service, all_but, client, plan, session_with, start, streams, wait_for_reach,
};

const STICKY: u16 = 5012;

ha_tests::in_both_families!(a_cluster_switches_to_direct_mode_is_operated_and_switches_back);

fn a_cluster_switches_to_direct_mode_is_operated_and_switches_back(family: Family) {
    let mut plan = plan(family);
    let direct = plan.config.clone();
    plan.config.frontends[0].settings.clear();
    let proxied = plan.config.clone();
    let mut cluster = start(plan);
    let owner = cluster.wait_for_agreed_owner(SOON);
    let before = NODES.map(|node| kernel_state(cluster.machine(node)));

    switch_to(&mut cluster, direct);
    for (node, before) in NODES.into_iter().zip(&before) {
        assert_ne!(&kernel_state(cluster.machine(node)), before);
    }
    the_commands_show_the_connections(&cluster);
    a_flushed_standby_does_not_answer_for_the_vip(&cluster, all_but(owner)[0]);
    a_drain_waits_for_the_last_connection(&cluster, all_but(owner)[1]);

    switch_to(&mut cluster, proxied);
    cluster.make_owner(owner, SOON);
    for (node, before) in NODES.into_iter().zip(&before) {
        wait::until(&format!("node-{node} to be as before"), SOON, || {
            let after = kernel_state(cluster.machine(node));
            let changes: Vec<_> = after.symmetric_difference(before).collect();
            let is_clean = changes.is_empty();
            is_clean.then_some(()).ok_or(format!("{changes:#?}"))
        });
    }
    wait_for_reach(&cluster, &all_but(all_but(owner)[1]));
}

/// Returns when the owner forwards as `config` says.
fn switch_to(cluster: &mut Cluster, config: Config) {
    cluster.apply(&config).unwrap();
    let is_direct = !config.direct_ports().is_empty();
    cluster.plan.config = config;
    if is_direct {
        wait::until("all servers to be active", SOON, || {
            let status = cluster.cli_json(&["status"])?;
            let mut servers = list(&status["servers"]).iter();
            let are_active = servers.all(|server| server["direct"]["phase"] == "active");
            are_active.then_some(()).ok_or(status.to_string())
        });
        wait_for_reach(cluster, &NODES);
    }
}

/// The lines that describe a machine's addresses, routes, routing rules and nftables rules.
fn kernel_state(machine: &Machine) -> BTreeSet<String> {
    let script = "ip -brief address; ip route show table all; ip -4 rule; ip -6 rule
        nft --stateless --terse list ruleset";
    let text = machine.sh(script);
    // The VIP's lifetime counts down.
    let line = |line: &str| line.split(" expires ").next().unwrap().to_owned();
    // Each renewal replaces this rule.
    let is_lasting = |line: &&str| !line.contains("end of the lease");
    text.lines().filter(is_lasting).map(line).collect()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

fn the_commands_show_the_connections(cluster: &Cluster) {
    let streams = streams(cluster);
    streams.settle(SOON).assert_intact("without a fault");
    let open = streams.servers();
    wait::until("status to count the connections", SOON, || {
        let servers = cluster.status()?.servers.into_iter();
        let counts: BTreeMap<_, _> = servers.map(|s| (s.server, s.sessions as usize)).collect();
        (counts == open).then_some(()).ok_or(format!("{counts:?}"))
    });

    let reply = cluster.cli_json(&["sessions"]).unwrap();
    let mut listed = BTreeMap::new();
    for session in list(&reply["sessions"]) {
        assert_eq!(session["forward"], "direct", "{session}");
        assert!(session["bytes_in"].as_u64() > Some(0), "{session}");
        let server = session["server"].as_str().unwrap().to_owned();
        *listed.entry(server).or_default() += 1;
    }
    assert_eq!(listed, open, "{reply}");

    let reached = banners(client(cluster), 0..5, cluster.address()).unwrap();
    for (index, server) in (0..).zip(reached) {
        let address = many::address_like(cluster.plan.vip(), index).to_string();
        let reply = cluster.cli_json(&["whereis", &address]).unwrap();
        assert_eq!(reply["direct"][0]["server"], format!("back/{server}"));
        assert_eq!(reply["direct"][0]["by"], "bucket", "{reply}");
        assert_eq!(reply["connections"][0]["server"], server, "{reply}");
    }
}

/// The agent is frozen, so that it cannot restore the rules before the test has asked.
fn a_flushed_standby_does_not_answer_for_the_vip(cluster: &Cluster, standby: u8) {
    let (topology, vip) = (cluster.topology(), cluster.plan.vip());
    let (observer, streams) = (cluster.observe(), streams(cluster));
    cluster.freeze(standby);
    cluster.machine(standby).sh("nft flush ruleset");
    wait::throughout("silence of the standby", Duration::from_secs(1), || {
        // The server must resolve its clients' router again, while it replies from the VIP.
        cluster.machine(standby).sh("ip neighbour flush dev eth0");
        let nodes = topology.who_answers(vip, Duration::from_secs(1));
        let is_silent = !nodes.contains(&standby);
        is_silent.then_some(()).ok_or(format!("{nodes:?} answer"))
    });
    cluster.thaw(standby);
    wait::until("the agent to restore its rules", SOON, || {
        let tables = cluster.machine(standby).sh("nft list chains");
        tables.contains("ha_direct").then_some(()).ok_or(tables)
    });
    wait_for_reach(cluster, &NODES);
    streams.settle(SOON).assert_intact("after a flush");
    observer.finish().assert_changes_of_hand(vip, 0);
}

fn a_drain_waits_for_the_last_connection(cluster: &Cluster, node: u8) {
    let (mut session, target) = (session_with(cluster, node), format!("back/server-{node}"));
    std::thread::scope(|scope| {
        let drain = scope.spawn(|| {
            let finished = cluster.cli_at(1, &["drain", &target, "--wait"], SOON * 2);
            (finished, Instant::now())
        });
        wait_for_reach(cluster, &all_but(node));
        wait::throughout("a waiting drain", Duration::from_millis(1500), || {
            session.ping().map_err(|error| error.to_string())?;
            let is_waiting = !drain.is_finished();
            is_waiting.then_some(()).ok_or("it has ended".into())
        });
        let closed = Instant::now();
        drop(session);
        let (finished, at) = drain.join().unwrap();
        finished.ok().unwrap();
        assert!(at >= closed);
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_returning_server_takes_no_sticky_client_even_after_a_failover() {
    require_root!();
    let mut plan = plan(Family::Four);
    add_service(&mut plan, "sticky", STICKY, DIRECT, "persistence = {}\n");
    let mut cluster = start(plan);
    let (sticky, clients) = (cluster.address_on(STICKY), 0..60);
    cluster.kill_server(3);
    wait_for_servers(client(&cluster), sticky, &[1, 2]);
    let before = banners(client(&cluster), clients.clone(), sticky).unwrap();
    assert!(!before.contains(&"server-3".to_owned()), "{before:?}");

    cluster.start_server(3);
    let mut next = 1000;
    wait::until("server-3 to get new clients", SOON, || {
        next += 1;
        let reached = banners(client(&cluster), next..next + 1, sticky)?;
        (reached == ["server-3"])
            .then_some(())
            .ok_or(reached.concat())
    });
    let again = |cluster: &Cluster| banners(client(cluster), clients.clone(), sticky).unwrap();
    assert_eq!(again(&cluster), before);
    // The same servers have the same buckets in both backends.
    wait_for_reach(&cluster, &NODES);
    let by_bucket = banners(client(&cluster), clients.clone(), cluster.address_on(PORT)).unwrap();
    assert!(by_bucket.contains(&"server-3".to_owned()), "{by_bucket:?}");

    let old = cluster.wait_for_agreed_owner(SOON);
    cluster.kill_process(old);
    cluster.wait_for_other_owner(old, SOON);
    assert_eq!(again(&cluster), before);
}
