//! UDP flows through the virtual IP: reply address, persistence and server changes.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::{Duration, Instant};

use ha_tests::client::{Session, many};
use ha_tests::cluster::{Cluster, Plan};
use ha_tests::datagrams::{UdpClient, UdpServer};
use ha_tests::in_both_families;
use ha_tests::netns::Family;
use ha_tests::require_root;
use ha_tests::scenario::SOON;
use ha_tests::system::System;

const PORT: u16 = 5353;
const ANSWER: Duration = Duration::from_secs(2);

in_both_families!(
    replies_come_from_the_vip_despite_local_listeners,
    flows_move_when_their_server_is_taken_out_or_closes_its_port,
);

fn started(family: Family, sticky: bool) -> (Cluster, Vec<UdpServer>) {
    let mut plan = Plan::beside_others().in_family(family);
    plan.config.frontends[0].listeners += &format!(", \"udp/{PORT}\"");
    if !sticky {
        let settings = &mut plan.config.backends[0].settings;
        let kept = settings.lines().filter(|l| !l.starts_with("persistence"));
        *settings = kept.map(|l| format!("{l}\n")).collect();
    }
    let cluster = Cluster::start(plan);
    let any = match family {
        Family::Four => "0.0.0.0",
        Family::Six => "::",
    };
    let server = |n| UdpServer::start(cluster.machine(n), &format!("server-{n}"), any, PORT);
    let servers = (1..=3).map(server).collect();
    (cluster, servers)
}

fn replies_come_from_the_vip_despite_local_listeners(family: Family) {
    let (cluster, servers) = started(family, false);
    let owner = cluster.wait_for_agreed_owner(SOON);
    let (machine, to) = (cluster.topology().client(1), cluster.address_on(PORT));
    // A connected socket receives nothing from another address or port.
    let flows: Vec<_> = (0..12)
        .map(|_| UdpClient::open(machine, None, to))
        .collect();
    let met: Vec<String> = flows.iter().map(|flow| flow.insist("one", SOON)).collect();
    let all: BTreeSet<_> = met.iter().cloned().collect();
    assert_eq!(
        all.len(),
        3,
        "not intercepted, all would have met server-{owner}: {met:?}"
    );
    for (flow, server) in flows.iter().zip(&met) {
        let (again, _) = flow.ask("two", ANSWER).expect("an answer");
        assert_eq!(again, *server, "a flow keeps its server");
    }
    // Maximum-size datagrams, fragmented in both directions.
    let large = "x".repeat(20_000);
    let (_, answer) = flows[0].ask(&large, ANSWER).expect("an answer");
    assert_eq!(answer.len(), met[0].len() + 1 + large.len());

    let own = SocketAddr::new(cluster.machine(owner).ip(), PORT);
    let (direct, _) = UdpClient::open(machine, None, own)
        .ask("direct", ANSWER)
        .expect("the application stays reachable at the node's own address");
    assert_eq!(direct, format!("server-{owner}"));
    let closed = UdpClient::open(machine, None, cluster.address_on(PORT + 1));
    let refused = closed.ask("x", ANSWER).map_err(|e| e.kind());
    assert_eq!(
        refused,
        Err(ErrorKind::ConnectionRefused),
        "no listener has it"
    );
    // On the VIP owner itself, over loopback.
    let here = UdpClient::open(cluster.machine(owner), None, to);
    here.ask("here", ANSWER)
        .expect("a client on the holder is answered");

    let sessions = cluster.cli(&["sessions"]).expect("sessions");
    assert_eq!(sessions.matches("\"udp\"").count(), 13, "{sessions}");
    drop(servers);
}

fn flows_move_when_their_server_is_taken_out_or_closes_its_port(family: Family) {
    let (cluster, mut servers) = started(family, true);
    let (machine, to) = (cluster.topology().client(1), cluster.address_on(PORT));
    let flow = UdpClient::open(machine, None, to);
    let first = flow.insist("one", SOON);
    let session = Session::open(machine, cluster.address_on(5014), SOON).expect("a session");
    assert_eq!(
        session.server, first,
        "one client, one server, whatever the protocol"
    );
    for _ in 0..5 {
        let other = UdpClient::open(machine, None, to);
        assert_eq!(other.insist("one", SOON), first, "and whatever the flow");
    }
    // HAProxy's kind of drain keeps sticky clients and flows. Maintenance moves them.
    let target = format!("terminal-servers/{first}");
    cluster
        .cli(&["drain", &target, "--sticky", "honour"])
        .expect("drain");
    cluster.wait_for_server(&first, "DRAIN");
    assert_eq!(flow.ask("drained", ANSWER).expect("an answer").0, first);
    cluster.cli(&["maintenance", &target]).expect("maintenance");
    cluster.wait_for_server(&first, "MAINT");
    let second = flow.insist("out", SOON);
    assert_ne!(second, first);
    let (again, _) = flow.ask("still", ANSWER).expect("an answer");
    assert_eq!(again, second);

    // The UDP port is closed while the TCP checks still pass.
    servers.retain(|server| server.name != second);
    let began = Instant::now();
    let third = flow.insist("closed", SOON);
    let took = began.elapsed();
    println!("{first} -> {second} -> {third}: {took:?} after the port was closed");
    assert!(third != first && third != second);
    ha_tests::assert_timing!(Latency, took < Duration::from_secs(1), "{took:?}");
    // TCP traffic stays on that server.
    let session = Session::open(machine, cluster.address_on(5014), SOON).expect("a session");
    assert_eq!(session.server, second);
    let bound = cluster.cli(&["whereis", &machine.ip().to_string()]);
    let bound = bound.expect("a binding");
    assert!(bound.contains(&second), "{bound}");
}

#[test]
#[ignore = "end-to-end test: use tests/run"]
fn a_closed_port_redispatches_an_unbound_client_at_once() {
    require_root!();
    let (cluster, mut servers) = started(Family::Four, false);
    servers.remove(0);
    let (machine, to) = (cluster.topology().client(1), cluster.address_on(PORT));
    let mut slowest = Duration::ZERO;
    for number in 0..9 {
        let from: IpAddr = many::address(number).into();
        let flow = UdpClient::open(machine, Some(from), to);
        let began = Instant::now();
        // One send is enough: the refused datagram is forwarded to the next server.
        let (server, _) = flow.ask("x", ANSWER).expect("nothing is lost");
        slowest = slowest.max(began.elapsed());
        assert_ne!(server, "server-1");
    }
    println!("the slowest of nine was answered after {slowest:?}");
    ha_tests::assert_timing!(Latency, slowest < Duration::from_millis(500), "{slowest:?}");
}
