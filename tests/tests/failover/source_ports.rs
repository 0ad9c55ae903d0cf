//! The source ports of the VIP owner's machine run out, or include a port of its application.

use ha_tests::application::served_by;
use ha_tests::client::Session;
use ha_tests::cluster::{Cluster, Mode, Plan};
use ha_tests::scenario::SOON;
use ha_tests::system::System;
use ha_tests::{require_root, wait};
use std::time::Duration;

/// Longer than an owner waits before it hands over.
const HANDOVER: Duration = Duration::from_secs(12);

fn exhaust(cluster: &Cluster, node: u8) {
    let machine = cluster.machine(node);
    machine.sh("echo 1024-65535 >/proc/sys/net/ipv4/ip_local_reserved_ports");
}

fn wait_for_text(cluster: &Cluster, node: u8, wanted: &str) {
    wait::until(wanted, SOON, || {
        let text = cluster.cli_at(node, &["status"], SOON).text();
        assert!(!text.contains("server-down"), "{text}");
        text.contains(wanted).then_some(()).ok_or(text)
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn only_the_first_owner_without_source_ports_hands_over() {
    require_root!();
    let cluster = Cluster::start(Plan::beside_others());
    cluster.make_owner(1, SOON);
    exhaust(&cluster, 1);
    let second = cluster.wait_for_other_owner(1, HANDOVER + SOON);
    wait::until("a client to be served", SOON, || served_by(&cluster, SOON));
    wait_for_text(
        &cluster,
        second,
        "node-1 cannot own the VIP: its machine has no source port",
    );
    wait_for_text(&cluster, 1, "its machine has no source port");

    exhaust(&cluster, second);
    std::thread::sleep(HANDOVER);
    let stays = format!("node-{second} owns the virtual IPs but cannot serve new connections");
    wait_for_text(&cluster, second, &stays);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_proxy_leaves_the_port_of_a_stopped_application_free() {
    require_root!();
    // The clients use another port, because their connections would keep Linux from choosing 50000.
    let mut plan = Mode::Proxy.plan(445);
    plan.ports.push(50000);
    plan.config.frontends[0].listeners = "445, 50000".to_owned();
    let mut cluster = Cluster::start(plan);
    cluster.make_owner(1, SOON);
    cluster.kill_server(1);
    cluster.wait_for_server("server-1", "DOWN");
    // Linux takes the even ports first, so 30 sessions with each server would include 50000.
    cluster
        .machine(1)
        .sysctl("net/ipv4/ip_local_port_range", "49980 50019");
    let open = |_| {
        Session::open(cluster.topology().client(1), cluster.address(), SOON).expect("a session")
    };
    let mut sessions = Vec::from_iter((0..60).map(open));
    assert_eq!(
        cluster
            .machine(1)
            .sh("ss -Htn state established src 10.77.0.1:50000"),
        ""
    );
    cluster.start_server(1);
    cluster.wait_for_server("server-1", "UP");
    for session in &mut sessions {
        session.ping().expect("an echo");
    }
}
