//! What happens to connections when the VIPs move, agents restart or the kernel's state is lost.

use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};

use ha_core::routing::direct::DirectPlan;
use ha_vip_kernel::platform::{cleanup, remove_direct_rules};
use ha_vip_kernel::{Vip, VipSettings};

use super::lab::{A, B, D, DIRECT, Lab, NODES, Node, VIPS, assert_alive};
use crate::net::{V4, V6, ip};
use crate::probes::probe_all;
use crate::tools::{ms, sleep, vip, wait_for};

/// Everything that direct mode adds to a node, except the contents of the steering sets.
fn state(lab: &Lab, node: Node) -> String {
    let show = "nft list chains | grep -c direct; nft list chains | grep ha_direct | sort; \
                for v in 4 6; do ip -$v rule; ip -$v route show table all | sed -n /table.121/p; \
                ip -$v route show table local dev lo; done; ip -o addr show dev lo";
    lab.net.sh(node.0, show)
}

/// Runs a command that destroys something, and waits until the agent has restored it.
pub fn break_and_wait(lab: &Lab, node: Node, command: &str) {
    let before = state(lab, node);
    lab.net.sh(node.0, command);
    wait_for(command, ms(5000), || state(lab, node) == before);
    // The chains appear before the elements that lead to them.
    sleep(100);
    assert_eq!(lab.direct(node, |direct| direct.problem()), None);
}

/// Whether a client whose neighbour entry for the VIP names `node` gets any answer.
fn answers_client(lab: &Lab, node: Node, vip: &'static str) -> bool {
    let mac = lab.net.mac(node.0);
    let entry = format!("ip neigh replace {vip} lladdr {mac} dev eth0 nud permanent");
    lab.net.sh("c", &entry);
    let to = SocketAddr::new(ip(vip), DIRECT);
    let outcome = lab
        .net
        .within("c", move || TcpStream::connect_timeout(&to, ms(150)));
    lab.net.sh("c", &format!("ip neigh del {vip} dev eth0"));
    outcome
        .err()
        .is_none_or(|e| e.kind() != ErrorKind::TimedOut)
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn connections_survive_a_handover_and_restarts() {
    let Some(mut lab) = Lab::new() else { return };
    let mut clients = Vec::new();
    for server in NODES {
        lab.send_to(server);
        clients.extend(lab.connect("c", server));
    }
    lab.agents[&A].hand_over();
    lab.take_over(B);
    assert_alive(&clients, "after the handover");
    for node in [A, D] {
        lab.agents.remove(&node);
        let settings = VipSettings::new(ip("10.77.0.1"));
        lab.net
            .within(node.0, move || cleanup(&settings, &[]).unwrap());
        assert_alive(&clients, "with a stopped agent");
        lab.start_agent(node);
        assert_alive(&clients, "before the new agent has a plan");
        clients.extend(lab.connect("c", D));
        lab.send_to(D);
        assert_alive(&clients, "after the new agent has a plan");
    }
    lab.agents.remove(&B);
    lab.take_over(A);
    assert_alive(&clients, "after the owner has stopped");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_outside_the_subnet_of_the_vip_keeps_its_return_route() {
    let Some(mut lab) = Lab::new() else { return };
    let no_subnet = "ip addr del 10.77.0.2/24 dev eth0 && ip addr add 10.77.0.2/32 dev eth0 && \
                     ip addr del fd77::2/64 dev eth0";
    lab.net.sh("b", no_subnet);
    let vips = [(V4, 24), (V6, 64)].map(|(address, prefix)| Vip {
        prefix: Some(prefix),
        ..vip(address)
    });
    let configured = lab.agents[&B].kernel.configure(vips.to_vec(), Vec::new());
    configured.unwrap();
    lab.send_to(B);
    let clients = lab.connect("c", B);
    lab.agents.remove(&B);
    assert_alive(&clients, "with a stopped agent");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_without_the_lease_neither_steers_nor_answers() {
    let Some(mut lab) = Lab::new() else { return };
    lab.send_to(B);
    assert!(VIPS.iter().all(|vip| answers_client(&lab, A, vip)));
    lab.agents[&A].release();
    let assert_silent = |lab: &Lab, nodes: &[Node], when| {
        for (node, vip) in nodes.iter().flat_map(|node| VIPS.map(|vip| (*node, vip))) {
            assert!(!answers_client(lab, node, vip), "{when}: {node:?} at {vip}");
        }
    };
    assert_silent(&lab, &[A, B], "after the release");
    let set_ttl = "sysctl -qw net.ipv4.ip_default_ttl=200 net.ipv6.conf.eth0.hop_limit=200";
    lab.net.sh("c", set_ttl);
    assert_silent(&lab, &[B], "with a marker from another machine");
    lab.net.sh("c", &set_ttl.replace("200", "64"));
    lab.agents.clear();
    lab.net.sh("b", "nft flush ruleset");
    assert_silent(&lab, &[A, B], "without agents");
    let probers = probe_all(&lab.net);
    sleep(300);
    assert!(probers.iter().all(|prober| prober.last().is_zero()));
    let neighbours = lab.net.sh("c", "ip neigh");
    let is_resolved = |line: &str| line.contains("100 ") && line.contains("lladdr");
    assert!(!neighbours.lines().any(is_resolved), "{neighbours}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_server_answers_no_arp_after_loopback_has_been_down() {
    let Some(mut lab) = Lab::new() else { return };
    lab.send_to(B);
    let clients = lab.connect("c", B);
    let assert_silent = |lab: &Lab, when| {
        // Both ends must resolve each other again, and the client must still find the VIP owner.
        lab.net.sh("b", "ip -4 neigh flush all");
        assert_alive(&clients[..1], when);
        let entry = lab.net.sh("c", &format!("ip neigh show {V4}"));
        assert!(entry.contains(&lab.net.mac("a")), "{when}: {entry}");
        lab.net.sh(
            "sw",
            "ip link set to-a type bridge_slave flood off bcast_flood off",
        );
        let ask = format!("ip neigh flush to {V4}; bash -c \"echo >/dev/udp/{V4}/9\"");
        lab.net.sh("c", &ask);
        sleep(100);
        let entry = lab.net.sh("c", &format!("ip neigh show {V4}"));
        assert!(!entry.contains(&lab.net.mac("b")), "{when}: {entry}");
        lab.net.sh(
            "sw",
            "ip link set to-a type bridge_slave flood on bcast_flood on",
        );
        lab.net.sh("c", &format!("ip neigh flush to {V4}"));
    };
    lab.agents.remove(&B);
    let settings = VipSettings::new(ip("10.77.0.2"));
    lab.net
        .within("b", move || cleanup(&settings, &[]).unwrap());
    lab.net.sh("b", "ip link set lo down && ip link set lo up");
    let routes = lab.net.sh("b", "ip route show table local dev lo");
    assert!(routes.contains(V4), "{routes}");
    assert_silent(&lab, "with a stopped agent");
    lab.start_agent(B);
    lab.send_to(B);
    assert_silent(&lab, "with the next agent");
    lab.agents[&A].release();
    lab.take_over(B);
    lab.net.sh("c", "ip neigh flush all");
    lab.connect("c", B);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_packet_that_a_former_member_returns_is_not_steered_again() {
    let Some(lab) = Lab::new() else { return };
    lab.send_to(B);
    for (ttl, is_steered) in [(200, true), (206, false), (208, false)] {
        let set = format!("net.ipv4.ip_default_ttl={ttl}");
        lab.net.sh("c", &format!("sysctl -qw {set}"));
        assert_eq!(answers_client(&lab, A, V4), is_steered, "{set}");
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_thread_sleeps_while_no_frontend_is_direct() {
    let Some(lab) = Lab::new() else { return };
    lab.install_on(B, DirectPlan::default(), Vec::new());
    let show = format!(
        "cd /proc/{}/task; for t in $(grep -lsx ha-direct */comm | cut -d/ -f1); do \
         if [ $t/ns/net -ef /proc/self/ns/net ]; then grep ^voluntary $t/status; fi; done",
        std::process::id()
    );
    sleep(200);
    let before = lab.net.sh("b", &show);
    assert!(before.contains("ctxt_switches"), "{before}");
    sleep(600);
    assert_eq!(lab.net.sh("b", &show), before);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn lost_rules_routes_and_addresses_are_restored() {
    let Some(mut lab) = Lab::new() else { return };
    lab.send_to(B);
    let clients = lab.connect("c", B);
    for (node, command) in [
        (A, "nft flush ruleset"),
        (B, "nft flush ruleset"),
        (B, "ip link set lo down && ip link set lo up"),
        (
            B,
            &format!("ip addr del {V4}/32 dev lo && ip addr del {V6}/128 dev lo"),
        ),
        (B, "ip rule del priority 48 && ip -6 rule del priority 48"),
    ] {
        break_and_wait(&lab, node, command);
        assert_alive(&clients, command);
        lab.connect("c", B);
    }
    lab.net
        .sh("b", "ip link set eth0 address 02:77:00:00:00:02");
    lab.read_mac(B);
    wait_for("the new link", ms(5000), || {
        lab.direct(B, |direct| direct.links()) == lab.links(B)
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn removal_resets_the_connections_and_leaves_nothing() {
    let Some(mut lab) = Lab::new() else { return };
    let clean = NODES.map(|node| state(&lab, node));
    let mut clients = Vec::new();
    for server in [B, D] {
        lab.send_to(server);
        clients.extend(lab.connect("c", server));
    }
    assert_eq!(
        lab.direct(B, |direct| direct.connections()).unwrap().len(),
        2
    );
    lab.install_on(B, DirectPlan::default(), Vec::new());
    lab.agents.remove(&D);
    let settings = VipSettings::new(ip("10.77.0.4"));
    assert!(
        lab.net
            .within("d", move || remove_direct_rules(&settings).unwrap())
    );
    for client in clients {
        wait_for("the reset", ms(2000), || {
            client.stream.take_error().unwrap().is_some()
        });
    }
    lab.install_on(A, DirectPlan::default(), Vec::new());
    assert_eq!(NODES.map(|node| state(&lab, node)), clean);
    assert!(!lab.net.sh("a", "nft -t list ruleset").contains("direct"));
}
