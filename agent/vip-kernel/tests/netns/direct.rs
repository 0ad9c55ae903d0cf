//! Direct mode: the VIP owner forwards packets, and the servers answer the clients themselves.

mod choice;
mod lab;
mod lifecycle;

use std::io::ErrorKind;

use ha_core::control::direct::DirectProbe;
use ha_core::model::Protocol;
use ha_core::routing::direct::Target;

use crate::bridge::move_to_bridge;
use crate::net::{Net, V4, V6, ip, sh};
use crate::service::{start_echo, wait_served};
use lab::{A, B, D, DIRECT, Lab, NODES, Node, VIPS, assert_alive, id, listen};

/// Accepts only connections that begin with a SYN, as the strictest common firewalls do.
const FIREWALL: &str = "nft \"table inet host {
    chain input { type filter hook input priority 0; policy drop;
        ct state invalid drop
        ct state established,related accept
        iif lo accept
        meta l4proto { icmp, icmpv6 } accept
        tcp dport 5022 ct state new tcp flags & (fin | syn | rst | ack) == syn accept
        udp dport 5022 ct state new accept
    }
    chain output { type filter hook output priority 0; policy accept;
        ct state invalid drop
    }
}\"";

fn with_firewall(net: &Net) {
    for (node, _) in NODES {
        net.sh(node, FIREWALL);
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn every_server_gets_streams_and_fragmented_datagrams_beside_a_proxied_port() {
    let Some(lab) = Lab::new() else { return };
    start_echo(&lab.net, "a");
    for server in NODES {
        lab.send_to(server);
        lab.connect("c", server);
        for (vip, length) in VIPS.into_iter().flat_map(|vip| [(vip, 10), (vip, 20_000)]) {
            let answer = lab.datagram("c", vip, length);
            assert_eq!(answer.ok(), Some(server.1), "{length} bytes to {vip}");
        }
    }
    for vip in VIPS {
        wait_served(&lab.net, "c", vip);
        wait_served(&lab.net, "b", vip);
    }
    assert_eq!(lab.direct(B, |direct| direct.links()), lab.links(B));
}

/// Opens a connection to each server, and moves all buckets twice around the servers.
fn connections_survive_moves(lab: &Lab) {
    let mut clients = Vec::new();
    for server in [NODES, NODES].concat() {
        lab.send_to(server);
        clients.extend(lab.connect("c", server));
        assert_alive(&clients, &format!("with the buckets on {}", server.0));
    }
    lab.install_with(&NODES, &[], |_| {});
    assert_alive(&clients, "while all servers drain");
    for vip in VIPS {
        let refused = lab.connect_from("c", None, vip).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused, "{vip}");
        let refused = lab.datagram("c", vip, 10).unwrap_err();
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused, "{vip}");
    }
}

/// Takes `d` out of the plan without telling it, as if it had died.
fn connections_of_a_dead_server_are_reset(lab: &Lab) {
    for taking in [&[A][..], &[B], &[]] {
        lab.send_to(D);
        let clients = lab.connect("c", D);
        lab.install_on(A, lab.plan(A, &[A, B], taking), Vec::new());
        for client in clients {
            let error = client.echo().unwrap_err();
            let is_reset = [ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
            assert!(is_reset.contains(&error.kind()), "{taking:?}: {error}");
        }
    }
}

fn members_are_served(lab: &Lab) {
    let mut clients = Vec::new();
    for server in NODES {
        lab.send_to(server);
        for (member, _) in [A, B] {
            clients.extend(lab.connect(member, server));
            for vip in VIPS {
                let answer = lab.datagram(member, vip, 10);
                assert_eq!(answer.ok(), Some(server.1), "{member} to {vip}");
            }
        }
        assert_alive(&clients, &format!("with the buckets on {}", server.0));
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_search_finds_connections_after_their_buckets_have_moved() {
    let Some(lab) = Lab::new() else { return };
    connections_survive_moves(&lab);
    connections_of_a_dead_server_are_reset(&lab);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_listener_on_the_vip_leaves_other_connections_alone() {
    let Some(lab) = Lab::new() else { return };
    for vip in VIPS {
        lab.net.within("a", move || listen(vip, A.1));
    }
    connections_survive_moves(&lab);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn the_search_works_without_early_demultiplexing() {
    let Some(lab) = Lab::new() else { return };
    for (node, _) in NODES {
        lab.net.sh(node, "sysctl -qw net.ipv4.ip_early_demux=0");
    }
    connections_survive_moves(&lab);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn two_backends_share_a_vip_and_one_server_is_receive_only() {
    let Some(mut lab) = Lab::new() else { return };
    lab.agents.remove(&D);
    let accept_vips = format!(
        "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2 && \
         ip addr add {V4}/32 dev lo && ip addr add {V6}/128 dev lo"
    );
    lab.net.sh("d", &accept_vips);
    let receive_only = Target::ReceiveOnly(lab.links(D)[0].mac);
    for (tcp, udp) in [(B, D), (D, B)] {
        for me in [B, A] {
            let mut plan = lab.plan(me, &[], &[]);
            let backend = |(server, protocol): (Node, Protocol)| {
                let mut backend = lab.plan(me, &[server], &[server]).backends.remove(0);
                backend.name = protocol.word().to_owned();
                for listener in &mut backend.listeners {
                    listener.ports.retain(|ports| ports.protocol == protocol);
                }
                backend.targets.insert(id(D), receive_only.clone());
                backend.search.retain(|server| *server != id(D));
                backend
            };
            plan.backends = [(tcp, Protocol::Tcp), (udp, Protocol::Udp)]
                .map(backend)
                .into();
            lab.install_on(me, plan, Vec::new());
        }
        lab.connect("c", tcp);
        lab.connect("a", tcp);
        for vip in VIPS {
            assert_eq!(lab.datagram("c", vip, 5000).ok(), Some(udp.1), "{vip}");
        }
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn members_reach_every_server() {
    let Some(lab) = Lab::new() else { return };
    members_are_served(&lab);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_stateful_firewall_changes_nothing() {
    let Some(lab) = Lab::prepared(with_firewall) else {
        return;
    };
    connections_survive_moves(&lab);
    connections_of_a_dead_server_are_reset(&lab);
    members_are_served(&lab);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn filtering_bridges_change_nothing() {
    let on_bridges = |net: &Net| {
        for (node, number) in NODES {
            move_to_bridge(net, node, number);
        }
    };
    let Some(lab) = Lab::prepared(on_bridges) else {
        return;
    };
    connections_survive_moves(&lab);
    connections_of_a_dead_server_are_reset(&lab);
    members_are_served(&lab);
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn syn_cookies_complete_their_handshake() {
    let Some(lab) = Lab::prepared(with_firewall) else {
        return;
    };
    for server in [A, B] {
        lab.net.sh(server.0, "sysctl -qw net.ipv4.tcp_syncookies=2");
        lab.send_to(server);
        lab.connect("c", server);
        let counter = lab.net.sh(server.0, "nstat -asz TcpExtSyncookiesRecv");
        let counted = counter.split_whitespace().nth(2);
        assert_eq!(counted, Some("2"), "{counter}");
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_partial_search_resets_no_connection() {
    let Some(lab) = Lab::new() else { return };
    lab.send_to(D);
    let clients = lab.connect("c", D);
    let mut plan = lab.plan(A, &[A, B], &[B]);
    plan.backends[0].is_search_partial = true;
    lab.install_on(A, plan, Vec::new());
    std::thread::scope(|scope| {
        scope.spawn(|| assert_alive(&clients, "after the server is back"));
        crate::tools::sleep(150);
        lab.send_to(B);
    });
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn servers_learn_the_path_mtu() {
    let Some(lab) = Lab::new() else { return };
    // Only the router knows that the link is narrow, so the client announces the full segment size.
    let (far, router) = (lab.net.name("far"), lab.net.name("c"));
    sh(&format!(
        "ip netns add {far} && ip -n {router} link add out type veth peer name eth0 netns {far}"
    ));
    lab.net.sh(
        "c",
        "sysctl -qw net.ipv4.ip_forward=1 net.ipv6.conf.all.forwarding=1 \
         net.ipv6.conf.out.accept_dad=0 && ip link set out up && \
         ip addr add 10.78.0.1/24 dev out && ip addr add fd78::1/64 dev out nodad && \
         ip route add 10.78.0.2 dev out mtu lock 1300 && ip route add fd78::2 dev out mtu lock 1300",
    );
    lab.net.sh(
        "far",
        "ip link set eth0 up && ip addr add 10.78.0.2/24 dev eth0 && \
         ip addr add fd78::2/64 dev eth0 nodad && ip route add default via 10.78.0.1 && \
         ip route add default via fd78::1",
    );
    for (node, _) in NODES {
        let routes = "ip route add default via 10.77.0.3 && ip route add default via fd77::3";
        lab.net.sh(node, routes);
    }
    for server in [D, A] {
        lab.send_to(server);
        lab.connect("far", server);
        for (client, vip) in [("10.78.0.2", V4), ("fd78::2", V6)] {
            let route = lab
                .net
                .sh(server.0, &format!("ip route get {client} from {vip}"));
            assert!(route.contains("mtu 1300"), "{}: {route}", server.0);
        }
    }
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_node_without_an_agent_passes_the_probe() {
    let Some(mut lab) = Lab::new() else { return };
    lab.send_to(B);
    lab.agents.remove(&B);
    let links = lab.links(B);
    for port in [Some(DIRECT), None] {
        let probe = DirectProbe {
            address: ip("10.77.0.2"),
            links: links.clone(),
            targets: VIPS.map(|vip| (ip(vip), port)).to_vec(),
        };
        let result = lab.direct(A, move |direct| direct.probe(&probe));
        assert_eq!(result, Ok(links[0].mac), "port {port:?}");
    }
}
