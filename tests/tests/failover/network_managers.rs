//! Running connections survive when the host's network manager configures the interface again.
//!
//! The tests run the real systemd-networkd and NetworkManager in the nodes' namespaces.

use std::time::Duration;

use ha_tests::cluster::{Cluster, Mode, Timing};
use ha_tests::netns::Family;
use ha_tests::network_manager::{Change, Manager};
use ha_tests::scenario::SOON;
use ha_tests::streams::{Streams, wait_for_servers};
use ha_tests::system::System as _;

const NODES: [u8; 3] = [1, 2, 3];

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clientip_survives_a_networkd_restart_in_ipv4() {
    survives(Mode::ClientIp, Change::RestartNetworkd, Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clientip_survives_a_networkd_restart_in_ipv6() {
    survives(Mode::ClientIp, Change::RestartNetworkd, Family::Six);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clientip_survives_nmcli_reapply_in_ipv4() {
    survives(Mode::ClientIp, Change::Reapply, Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clientip_survives_nmcli_reapply_in_ipv6() {
    survives(Mode::ClientIp, Change::Reapply, Family::Six);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clientip_survives_nmcli_up_in_ipv4() {
    survives(Mode::ClientIp, Change::ConnectionUp, Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn clientip_survives_nmcli_up_in_ipv6() {
    survives(Mode::ClientIp, Change::ConnectionUp, Family::Six);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn direct_survives_a_networkd_restart_in_ipv4() {
    survives(Mode::Direct, Change::RestartNetworkd, Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn direct_survives_a_networkd_restart_in_ipv6() {
    survives(Mode::Direct, Change::RestartNetworkd, Family::Six);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn direct_survives_nmcli_reapply_in_ipv4() {
    survives(Mode::Direct, Change::Reapply, Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn direct_survives_nmcli_reapply_in_ipv6() {
    survives(Mode::Direct, Change::Reapply, Family::Six);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn direct_survives_nmcli_up_in_ipv4() {
    survives(Mode::Direct, Change::ConnectionUp, Family::Four);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn direct_survives_nmcli_up_in_ipv6() {
    survives(Mode::Direct, Change::ConnectionUp, Family::Six);
}

fn survives(mode: Mode, change: Change, family: Family) {
    if !change.is_ready() {
        return;
    }
    let mut plan = mode.plan(5022).in_family(family);
    plan.config.timing = Timing::Wan;
    let mut cluster = Cluster::machines_only(plan);
    let mut managers = std::thread::scope(|scope| {
        let machines = NODES.map(|node| cluster.machine(node));
        let starts = machines.map(|machine| scope.spawn(move || Manager::start(machine, change)));
        starts.map(|start| start.join().unwrap())
    });
    for node in NODES {
        cluster.start_server(node);
    }
    cluster.init_three();
    cluster.wait_for_all_serving();
    let owner = cluster.wait_for_agreed_owner(SOON);
    let standby = owner % 3 + 1;
    let client = cluster.topology().client(1);
    wait_for_servers(client, cluster.address(), &NODES);
    let streams = Streams::open(client, cluster.address(), 60, Duration::from_millis(50));
    assert_eq!(streams.servers().len(), NODES.len());

    let mut check = |cluster: &Cluster, node: u8, place: &str| {
        managers[usize::from(node) - 1].apply(cluster.machine(node));
        let tally = streams.settle(SOON);
        println!("{place}: the longest silence was {:?}", tally.silence);
        tally.assert_intact(place);
        wait_for_servers(cluster.topology().client(1), cluster.address(), &NODES);
    };
    check(&cluster, standby, "on a standby");
    // Duplicate address detection can take so long that the VIP moves, which resets proxied sessions.
    if (mode, change, family) != (Mode::ClientIp, Change::ConnectionUp, Family::Six) {
        check(&cluster, owner, "on the owner");
    }
    // The kernel deletes the routes to the other nodes with the address. Only an agent restores them.
    let removes_address = change == Change::ConnectionUp
        || (change, family) == (Change::RestartNetworkd, Family::Four);
    if mode == Mode::Direct || !removes_address {
        cluster.stop_agent(standby);
        check(&cluster, standby, "without an agent");
    }
}
