//! With `on_quorum_loss = "serve"`, the gateway decides which servers are cut off. `client-1` is the
//! gateway, and `client-2` is another guest on the hypervisor of a node.

use std::thread::sleep;
use std::time::Duration;

use ha_tests::carry_over::wait_for_fault_tolerance;
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::survivor::{BOUND, plan};
use ha_tests::system::System as _;
use ha_tests::{require_root, wait};

/// Twice the wait of a survivor.
const WATCHED_FOR: Duration = Duration::from_secs(7);

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_lost_uplink_gives_no_second_owner_in_kernel_mode() {
    require_root!();
    lose_uplinks(2, "kernel");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_lost_uplink_gives_no_second_owner_in_packet_mode() {
    require_root!();
    lose_uplinks(3, "packet");
}

fn lose_uplinks(nodes: u8, vip: &'static str) {
    let mut cluster = start(nodes, vip);
    let owner = cluster.wait_for_agreed_owner(BOUND);
    let (observer, address) = (cluster.observe(), cluster.plan.vip());
    let _asking = cluster.topology().keep_asking(address);
    let topology = cluster.topology();
    let others = topology.nodes().iter().filter(|node| node.number != owner);
    let others = Vec::from_iter(others.chain([topology.client(1)]));
    topology.cut(&[topology.node(owner), topology.client(2)], &others);
    let next = cluster.wait_for_other_owner(owner, BOUND);
    wait_for_gateway_fault(&cluster, owner);

    // The node remembers that a gateway has answered.
    cluster.stop_agent(owner);
    cluster.start_agent(owner);
    sleep(WATCHED_FOR);
    wait_for_gateway_fault(&cluster, owner);
    assert_eq!(owners(&cluster), [next]);
    observer.finish().assert_no_overlap(address);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_administrator_lets_the_last_server_serve_without_the_gateway() {
    require_root!();
    let mut cluster = start(3, "packet");
    let last = cluster.other_than(wait_for_fault_tolerance(&cluster));
    let refusal = cluster.cli_at(last, &["serve-alone", "--yes"], BOUND).ok();
    assert!(refusal.is_err_and(|text| text.contains("is not waiting for the gateway")));

    let topology = cluster.topology();
    topology.cut(&[topology.node(last)], &[topology.client(1)]);
    for node in (1..=3).filter(|node| *node != last) {
        cluster.kill_machine(node);
    }
    wait_for_gateway_fault(&cluster, last);
    sleep(WATCHED_FOR);
    assert_eq!(owners(&cluster), [0; 0]);
    let unasked = cluster.cli_at(last, &["serve-alone"], BOUND).ok();
    assert!(unasked.is_err_and(|text| text.contains("--yes")));
    let allowed = cluster.cli_at(last, &["serve-alone", "--yes"], BOUND);
    allowed.ok().expect("the node may serve");
    assert_eq!(cluster.wait_for_owner(BOUND), last);

    cluster.stop_agent(last);
    cluster.start_agent(last);
    assert_eq!(cluster.wait_for_owner(BOUND), last);
}

/// Returns once each node knows both hosts.
fn start(nodes: u8, vip: &'static str) -> Cluster {
    let cluster = Cluster::start(Plan {
        clients: 2,
        ..plan(nodes, vip)
    });
    let topology = cluster.topology();
    topology.remove_switch_addresses();
    for node in topology.nodes() {
        let server = (node.ip4(), 5022).into();
        let connected = topology.client(2).connect(server, BOUND);
        connected.expect("the guest reaches the node");
        wait::until("the gateway to be remembered", BOUND, || {
            let record = cluster.data(node.number).join("gateway-answers");
            std::fs::metadata(record).map_err(|error| error.to_string())
        });
    }
    cluster
}

fn owners(cluster: &Cluster) -> Vec<u8> {
    let within = Duration::from_millis(300);
    cluster.topology().who_answers(cluster.plan.vip(), within)
}

fn wait_for_gateway_fault(cluster: &Cluster, node: u8) {
    wait::until("the status to name the gateway", BOUND, || {
        let status = cluster.cli_at(node, &["status", "--check"], BOUND).ok();
        let (Ok(text) | Err(text)) = status;
        text.contains("ha-cli serve-alone")
            .then_some(())
            .ok_or(text)
    });
}
