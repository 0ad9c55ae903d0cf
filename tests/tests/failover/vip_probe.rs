//! The standbys' probes find a missing route, an MTU mismatch and a firewall rule on the VIP owner.
//! A firewall on the standbys leaves the VIP with the working node.

use std::time::{Duration, Instant};

use ha_tests::client::{Session, many};
use ha_tests::cluster::{AGENT_PORT, Cluster, Plan, Timing};
use ha_tests::netns::MANY_CLIENTS;
use ha_tests::process::must;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::wait;

/// Detection takes up to 8 s, and 14 s for one port of ten. The rest allows for a busy machine.
const NOTICED: Duration = Duration::from_secs(25);

fn run(namespace: &str, command: &str) {
    let words = ["ip", "netns", "exec", namespace].into_iter();
    must(&words.chain(command.split(' ')).collect::<Vec<_>>(), "");
}

/// Waits until `old` has handed over, and asserts that the event names the cause.
fn hands_over(cluster: &Cluster, old: u8, cause: &str) -> u8 {
    let began = Instant::now();
    let new = cluster.wait_for_other_owner(old, NOTICED);
    println!("{cause}: handed over after {:?}", began.elapsed());
    let handover = format!("node-{old} hands over to node-{new}");
    wait::until("the event", SOON, || {
        let events = cluster.cli(&["events", "--grep", &handover])?;
        events.contains(cause).then_some(()).ok_or(events)
    });
    new
}

/// Waits until `status --check` is CRITICAL with this cause or, without one, no longer CRITICAL.
fn check_says(cluster: &Cluster, node: u8, cause: Option<&str>) {
    let began = Instant::now();
    wait::until("status --check", NOTICED, || {
        std::thread::sleep(Duration::from_millis(200));
        let output = cluster.cli_at(node, &["status", "--check"], SOON);
        let printed = output.text();
        let agrees = match cause {
            Some(cause) => output.code == Some(2) && printed.contains(cause),
            // The failovers leave a warning.
            None => matches!(output.code, Some(0 | 1)),
        };
        agrees.then_some(()).ok_or(printed)
    });
    println!("{cause:?}: reported after {:?}", began.elapsed());
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_unreachable_owner_hands_over_and_the_last_candidate_reports_the_cause() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    let topology = cluster.topology();
    let on = |node: u8, command: &str| run(cluster.machine(node).namespace(), command);
    let set_port_mtu = |node: u8, mtu: u16| {
        let port = cluster.machine(node).port();
        run(topology.switch(), &format!("ip link set {port} mtu {mtu}"));
    };

    // The standbys share the owner's segment, so only a routed client is affected.
    let first = cluster.wait_for_agreed_owner(SOON);
    let served = many::ask(topology.client(1), 1, cluster.address(), SOON);
    assert!(served.values().all(|o| !o.never_connected()), "{served:?}");
    on(first, &format!("ip route del {MANY_CLIENTS}"));
    let second = hands_over(&cluster, first, "no route to clients in 10.78.1.0/24");

    for node in 1..=3 {
        set_port_mtu(node, if node == second { 1500 } else { 9000 });
    }
    (1..=3).for_each(|node| on(node, "ip link set eth0 mtu 9000"));
    let third = hands_over(&cluster, second, "full-size packets do not");
    set_port_mtu(second, 9000);
    assert_ne!(third, first, "a node that has failed is not tried again");

    let port = cluster.plan.ports[3];
    // Only new connections are blocked. A probe that loses both its request and its reset looks like
    // a client that waits for a greeting, and the proxy rightly admits it.
    let vip = cluster.plan.vip();
    let rule = format!("ip daddr {vip} tcp dport {port} tcp flags syn drop");
    on(third, "nft add table inet wall");
    on(
        third,
        "nft add chain inet wall input { type filter hook input priority 0 ; }",
    );
    on(third, &format!("nft add rule inet wall input {rule}"));
    let failure = format!("{}: no answer", cluster.address_on(port));
    check_says(&cluster, third, Some(&failure));
    cluster.assert_vip_stays(third, Duration::from_secs(1));
    on(third, "nft delete table inet wall");
    check_says(&cluster, third, None);

    let bindings = cluster.status().expect("status").bindings;
    assert_eq!(bindings, 1, "only the client has a sticky session");
}

/// A cluster whose standbys have a firewall that admits only the agents' port. Returns the owner too.
fn with_blocked_standbys() -> (Cluster, u8) {
    let mut plan = Plan::beside_others();
    plan.config.timing = Timing::Wan;
    let cluster = Cluster::start(plan);
    let owner = cluster.wait_for_agreed_owner(SOON);
    for node in (1..=3).filter(|node| *node != owner) {
        for (hook, side) in [("input", "iif"), ("output", "oif")] {
            cluster.machine(node).sh(&format!(
                "nft 'add table ip wall
                add chain ip wall {hook} {{ type filter hook {hook} priority 0; policy drop; }}
                add rule ip wall {hook} {side} lo accept
                add rule ip wall {hook} tcp dport {AGENT_PORT} accept
                add rule ip wall {hook} tcp sport {AGENT_PORT} accept'"
            ));
        }
    }
    (cluster, owner)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_owner_with_clients_keeps_the_vip_when_the_standbys_are_blocked() {
    require_root!();
    let (cluster, owner) = with_blocked_standbys();
    let (client, last) = (
        cluster.topology().client(1),
        *cluster.plan.ports.last().unwrap(),
    );
    wait::until("a warning about the standbys", 2 * NOTICED, || {
        client
            .connect(cluster.address_on(last), SOON)
            .expect("the owner accepts");
        assert_eq!(cluster.owners(), [owner]);
        let output = cluster.cli_at(owner, &["status", "--check"], SOON);
        assert_ne!(output.code, Some(2), "{}", output.text());
        let status = cluster.cli_at(owner, &["status"], SOON).text();
        status
            .contains("cannot reach the VIP")
            .then_some(())
            .ok_or(status)
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn an_idle_owner_gets_the_vip_back_from_blocked_standbys() {
    require_root!();
    let (cluster, owner) = with_blocked_standbys();
    cluster.wait_for_other_owner(owner, NOTICED);
    wait::until("the VIP to return", 2 * NOTICED, || {
        let owners = cluster.owners();
        (owners == [owner])
            .then_some(())
            .ok_or(format!("{owners:?}"))
    });
    cluster.assert_vip_stays(owner, Duration::from_secs(10));
    wait::until("a client to be served", NOTICED, || {
        Session::open(cluster.topology().client(1), cluster.address(), SOON)
            .map_err(|e| e.to_string())
    });
}
