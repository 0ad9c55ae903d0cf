//! A server without an agent, on which an administrator has configured the VIP.

use std::time::Duration;

use ha_tests::cluster::{Cluster, Plan, Server};
use ha_tests::netns::Family;
use ha_tests::scenario::SOON;
use ha_tests::streams::Streams;
use ha_tests::system::System as _;
use ha_tests::wait;

use super::{NODES, PORT, client, plan, start, wait_for_reach};

const EXTERNAL: u8 = 4;

ha_tests::in_both_families!(a_server_gets_clients_only_when_it_is_set_up_correctly);

fn a_server_gets_clients_only_when_it_is_set_up_correctly(family: Family) {
    let mut cluster = start(Plan {
        nodes: EXTERNAL,
        ..plan(family)
    });
    cluster.start_server(EXTERNAL);
    let (machine, vip) = (cluster.machine(EXTERNAL), cluster.plan.vip());
    let mut config = cluster.plan.config.clone();
    config.backends[0].servers.push(Server {
        name: format!("server-{EXTERNAL}"),
        settings: format!("address = \"{}\"\n", machine.ip()),
    });
    cluster.apply(&config).unwrap();
    wait_for_problem(&cluster, "add the VIP to a loopback adapter");
    wait_for_reach(&cluster, &NODES);

    machine.sh(&format!("ip address add {vip} dev eth0"));
    wait_for_problem(&cluster, "IP address conflict");

    machine.sysctl("net/ipv4/conf/all/arp_ignore", "1");
    machine.sysctl("net/ipv4/conf/all/arp_announce", "2");
    let to_loopback = format!("ip address flush dev eth0 to {vip}; ip address add {vip} dev lo");
    machine.sh(&to_loopback);
    wait_for_reach(&cluster, &[1, 2, 3, EXTERNAL]);
    wait_for_corrected_neighbours(&cluster);

    let observer = cluster.observe();
    let asking = cluster.topology().keep_asking(vip);
    let every = Duration::from_millis(50);
    let streams = Streams::open(client(&cluster), cluster.address_on(PORT), 60, every);
    assert!(streams.servers().contains_key("server-4"));
    let old = cluster.wait_for_agreed_owner(SOON);
    let at = cluster.kill_machine(old);
    streams.abandon(&format!("server-{old}"), at);
    cluster.wait_for_other_owner(old, SOON);
    streams.settle(SOON).assert_intact("after a power loss");
    drop(asking);
    observer.finish().assert_changes_of_hand(vip, 1);
}

/// Since the conflict, other machines may map the VIP to the external server. The owner's next
/// announcement corrects them, so the owner must live until then.
fn wait_for_corrected_neighbours(cluster: &Cluster) {
    let external = cluster.machine(EXTERNAL).mac_text();
    let show = format!("ip neighbour show to {}", cluster.plan.vip());
    let topology = cluster.topology();
    for machine in topology.nodes().iter().chain(topology.clients()) {
        wait::until("the owner's announcement", SOON, || {
            let entry = machine.sh(&show);
            (!entry.contains(&external)).then_some(()).ok_or(entry)
        });
    }
}

/// Waits until `status` shows the server as down, for a reason that contains `text`.
#[track_caller]
fn wait_for_problem(cluster: &Cluster, text: &str) {
    wait::until(&format!("a problem with {text:?}"), SOON, || {
        let status = cluster.cli_json(&["status"])?;
        let server = &status["servers"][usize::from(EXTERNAL) - 1];
        let problem = server["direct"]["problem"].as_str().unwrap_or_default();
        let is_shown = problem.contains(text) && server["status"] == "DOWN (direct)";
        is_shown.then_some(()).ok_or(server.to_string())
    });
}
