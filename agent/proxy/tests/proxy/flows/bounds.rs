//! Traffic above a limit is dropped and counted, and existing flows continue.

use crate::lab::*;
use ha_core::model::{ClientLimit, PortRange};
use ha_proxy::ProxyEvent;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::UdpSocket;
use tokio::time::timeout;

async fn is_silent(client: &UdpSocket) -> bool {
    client.send(b"x").await.unwrap();
    let mut buffer = [0; 9];
    let answer = client.recv(&mut buffer);
    timeout(Duration::from_millis(100), answer).await.is_err()
}

#[tokio::test]
async fn half_of_the_sessions_may_be_flows_and_connections_have_the_rest() {
    let a = Answering::start("a").await;
    // TCP on the same port.
    let listener = tokio::net::TcpListener::bind(a.at).await.unwrap();
    let address = own_address();
    let [port] = free_ports(address).await;
    let mut f = udp_frontend(address, &[port]);
    f.spec.listeners.push(PortRange::tcp(port));
    f.spec.udp_timeout = NEVER;
    let settings = settings(2, 8);
    let routes = routes(f, backend_of(a.at));
    let mut lab = Lab::with(settings, routes, TestBinder::new(true)).await;
    let front = SocketAddr::new(address, port);
    let mut clients = Vec::new();
    for _ in 0..4 {
        let client = sends_to(front).await;
        assert_eq!(asks(&client, "x").await, "ax");
        clients.push(client);
    }
    let late = sends_to(front).await;
    assert!(is_silent(&late).await, "the flow limit is reached");
    lab.event("shedding", |e| matches!(e, ProxyEvent::Shedding { .. }))
        .await;
    let counters = lab.proxy.counters();
    assert_eq!((counters.flows, counters.flows_max), (4, 4));
    assert_eq!(counters.shed, 1);
    for client in &clients {
        assert_eq!(asks(client, "x").await, "ax", "existing flows continue");
    }
    let mut connections = Vec::new();
    for _ in 0..4 {
        let connection = connect(front).await;
        connections.push((connection, listener.accept().await.unwrap()));
    }
    assert_eq!(lab.proxy.counters().sessions, 8, "TCP keeps its half");
    // The flows end with their server, which makes room.
    lab.change(|_, b| b.servers = vec![server(2, a.at)]);
    assert_eq!(insists(&late, "x").await, "ax");
}

#[tokio::test]
async fn the_flow_limit_applies_per_client() {
    let a = Answering::start("a").await;
    let address = own_address();
    let [port] = free_ports(address).await;
    let mut f = udp_frontend(address, &[port]);
    f.spec.limit = ClientLimit {
        sessions: Some(3),
        ..ClientLimit::NONE
    };
    let lab = Lab::start(2, routes(f, backend_of(a.at))).await;
    let (front, from) = (SocketAddr::new(address, port), own_address());
    let mut flows = Vec::new();
    for _ in 0..3 {
        let client = sends_from(from, front).await;
        asks(&client, "x").await;
        flows.push(client);
    }
    assert!(is_silent(&sends_from(from, front).await).await);
    until("the refusal is counted", || {
        lab.proxy.counters().frontends["f"].limited.last.is_some()
    })
    .await;
    let limited = lab.proxy.counters().frontends["f"].limited;
    assert_eq!((limited.connections, limited.last), (1, Some(from)));
    assert_eq!(asks(&sends_to(front).await, "x").await, "ax");
}

#[tokio::test]
async fn flows_take_frontend_and_server_slots() {
    let a = Answering::start("a").await;
    let address = own_address();
    let [port] = free_ports(address).await;
    let mut f = udp_frontend(address, &[port]);
    f.spec.udp_timeout = Duration::from_millis(1500);
    let mut b = backend_of(a.at);
    b.servers[0].maxconn = 1;
    let _lab = Lab::start(1, routes(f, b)).await;
    let front = SocketAddr::new(address, port);
    let (first, second) = (sends_to(front).await, sends_to(front).await);
    let began = tokio::time::Instant::now();
    asks(&first, "x").await;
    second.send(b"y").await.unwrap();
    // The first one falls silent and ends.
    assert_eq!(hears(&second).await, "ay", "the datagram was queued");
    let waited = began.elapsed();
    assert!(waited > Duration::from_secs(1), "{waited:?}");
}

/// The test must send and count within the 200 ms for which a flow awaits its commit.
#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn a_flow_buffers_its_first_datagrams_until_a_commit_in_time() {
    let a = Answering::start("a").await;
    let address = own_address();
    let [port] = free_ports(address).await;
    let mut b = backend_of(a.at);
    b.persistence = sticky(ha_core::model::BindingMode::Commit);
    let settings = settings(1, 0);
    let routes = routes(udp_frontend(address, &[port]), b);
    let lab = Lab::with(settings, routes, TestBinder::new(false)).await;
    let client = sends_to(SocketAddr::new(address, port)).await;
    for n in 0..20 {
        client.send(format!("{n}").as_bytes()).await.unwrap();
    }
    until("the rest is dropped", || lab.proxy.counters().dropped == 4).await;
    lab.binder.commit_all();
    for n in 0..16 {
        assert_eq!(
            hears(&client).await,
            format!("a{n}"),
            "the first ones, in order"
        );
    }
}
