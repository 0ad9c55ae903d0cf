//! Server selection and redispatch of UDP flows.

use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::model::{Balance, BindingMode, OnDown, Protocol};
use ha_core::routing::dispatch::COMMIT_WAIT;
use ha_core::routing::view::{BackendView, CutReason};
use ha_proxy::{ProxyEvent, SessionFilter};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// Two servers, `a` and `b`, of which `a` is chosen first.
async fn two() -> (Answering, Answering, BackendView) {
    let (a, b) = (Answering::start("a").await, Answering::start("b").await);
    let mut behind = backend("b", vec![server(1, a.at), server(2, b.at)]);
    behind.balance = Balance::First;
    (a, b, behind)
}

/// Starts a proxy with one UDP port in front of the backend.
async fn in_front_of(behind: BackendView) -> (Lab, SocketAddr) {
    let address = own_address();
    let [port] = free_ports(address).await;
    let lab = Lab::start(2, routes(udp_frontend(address, &[port]), behind)).await;
    (lab, SocketAddr::new(address, port))
}

#[tokio::test]
pub async fn a_reply_comes_from_the_original_destination() {
    let (_a, _b, behind) = two().await;
    let (lab, front) = in_front_of(behind).await;
    // A connected socket receives only from its peer.
    let client = sends_to(front).await;
    assert_eq!(asks(&client, "hello").await, "ahello");
    assert_eq!(asks(&client, "").await, "a", "an empty one is a datagram");
    let (found, all) = lab.proxy.sessions(SessionFilter::default(), 9);
    assert_eq!((found.len(), all), (1, 1));
    let flow = &found[0];
    let ends = (flow.protocol, flow.client, flow.local);
    assert_eq!(ends, (Protocol::Udp, client.local_addr().unwrap(), front));
    assert_eq!((flow.bytes_in, flow.bytes_out), (5, 7));
    let counters = lab.proxy.counters();
    assert_eq!((counters.flows, counters.sessions), (1, 1));
    assert_eq!(counters.servers[&ServerId(1)].now, 1);
    until("the bytes are counted", || {
        lab.server_counters(1).bytes_in == 5
    })
    .await;
}

#[tokio::test]
pub async fn two_clients_behind_one_address_have_separate_flows() {
    let (_a, _b, mut behind) = two().await;
    behind.balance = Balance::RoundRobin;
    let (lab, front) = in_front_of(behind).await;
    let from = own_address();
    let (one, two) = (sends_from(from, front).await, sends_from(from, front).await);
    let (first, second) = (asks(&one, "1").await, asks(&two, "2").await);
    assert_eq!([&first[1..], &second[1..]], ["1", "2"]);
    assert_ne!(first[..1], second[..1], "each has a server of its own");
    for _ in 0..3 {
        assert_eq!(asks(&one, "1").await, first, "and keeps it");
        assert_eq!(asks(&two, "2").await, second);
    }
    assert_eq!(lab.proxy.counters().flows, 2);
}

#[tokio::test]
async fn sticky_flows_share_a_server_and_wait_for_the_commit() {
    let (_a, _b, mut behind) = two().await;
    behind.balance = Balance::RoundRobin;
    behind.persistence = sticky(BindingMode::Commit);
    let address = own_address();
    let [port] = free_ports(address).await;
    let settings = settings(1, 0);
    let routes = routes(udp_frontend(address, &[port]), behind);
    let lab = Lab::with(settings, routes, TestBinder::new(false)).await;
    let (front, from) = (SocketAddr::new(address, port), own_address());
    let first = sends_from(from, front).await;
    let began = Instant::now();
    first.send(b"1").await.unwrap();
    until("a binding is requested", || {
        !lab.binder.bound_servers().is_empty()
    })
    .await;
    first.send(b"2").await.unwrap();
    let reported = [hears(&first).await, hears(&first).await];
    // No commit comes, so the datagrams wait for its timeout.
    assert!(began.elapsed() >= COMMIT_WAIT, "{:?}", began.elapsed());
    assert_eq!(
        [&reported[0][1..], &reported[1][1..]],
        ["1", "2"],
        "in order"
    );
    for _ in 0..5 {
        let next = sends_from(from, front).await;
        next.send(b"x").await.unwrap();
        lab.binder.commit_all();
        assert_eq!(hears(&next).await[..1], reported[0][..1]);
    }
}

#[tokio::test]
async fn a_closed_port_redispatches_the_buffered_datagrams() {
    let (a, _b, behind) = two().await;
    a.stop().await;
    let (mut lab, front) = in_front_of(behind).await;
    let client = sends_to(front).await;
    assert_eq!(asks(&client, "hello").await, "bhello", "it was not lost");
    let failed = ServerId(1);
    lab.event(
        "a failed connect",
        |e| matches!(e, ProxyEvent::ConnectFailed { server } if *server == failed),
    )
    .await;
    let counters = lab.proxy.counters();
    assert_eq!(counters.servers[&failed].connect_errors, 1);
    assert_eq!(counters.servers[&failed].now, 0, "its slot is free again");
    assert_eq!(
        (counters.flows, counters.total),
        (1, 1),
        "one flow all the time"
    );
    assert_eq!(asks(&client, "again").await, "bagain");
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn a_closed_port_is_skipped_in_time() {
    ha_test_support::assert_ends_within(
        a_closed_port_redispatches_the_buffered_datagrams,
        Duration::from_millis(500),
    );
}

#[tokio::test]
async fn a_udp_connect_without_a_reply_does_not_prove_liveness() {
    let (a, b, behind) = two().await;
    let at = a.at;
    a.stop().await;
    let (mut lab, front) = in_front_of(behind).await;
    for _ in 0..3 {
        asks(&sends_to(front).await, "x").await;
    }
    let mut reported = Vec::new();
    while let Ok(event) = lab.events.try_recv() {
        reported.push(event);
    }
    let server = ServerId(1);
    assert_eq!(reported, vec![ProxyEvent::ConnectFailed { server }; 3]);
    let _a = Answering::start_at("a", at).await;
    assert_eq!(asks(&sends_to(front).await, "x").await, "ax");
    lab.event("it works again", |e| {
        *e == ProxyEvent::ConnectWorked { server }
    })
    .await;
    b.stop().await;
}

#[tokio::test]
pub async fn a_port_closed_mid_flow_restarts_the_flow_elsewhere() {
    let (a, _b, behind) = two().await;
    let (lab, front) = in_front_of(behind).await;
    let client = sends_to(front).await;
    assert_eq!(asks(&client, "x").await, "ax");
    a.stop().await;
    // One datagram reveals the closed port.
    assert_eq!(insists(&client, "y").await, "by");
    let errors = lab.server_counters(1).connect_errors;
    assert!(errors >= 1, "{errors}");
    assert_eq!(lab.proxy.counters().flows, 1);
}

#[tokio::test]
async fn a_flow_without_a_server_ends_and_the_next_datagram_retries() {
    let (a, b, behind) = two().await;
    let at = a.at;
    a.stop().await;
    b.stop().await;
    let (lab, front) = in_front_of(behind).await;
    let client = sends_to(front).await;
    client.send(b"x").await.unwrap();
    until("the flow ends", || {
        let counters = lab.proxy.counters();
        counters.total == 1 && counters.flows == 0
    })
    .await;
    let _a = Answering::start_at("a", at).await;
    assert_eq!(asks(&client, "y").await, "ay");
}

#[tokio::test]
async fn flows_leave_a_cut_server_and_stay_on_a_drained_one() {
    let cuts = [CutReason::Down, CutReason::Maintenance, CutReason::Drained];
    for cut in cuts {
        let (_a, _b, behind) = two().await;
        let (lab, front) = in_front_of(behind).await;
        let client = sends_to(front).await;
        assert_eq!(asks(&client, "x").await, "ax");
        lab.change(|_, b| b.servers[0].admin = ha_core::model::AdminState::Drain);
        assert_eq!(asks(&client, "x").await, "ax", "a drain keeps the flow");
        let new_client = sends_to(front).await;
        assert_eq!(asks(&new_client, "x").await, "bx", "new flows go elsewhere");
        lab.change(|_, b| {
            (b.on_down, b.servers[0].cut) = (OnDown::Purge, Some(cut));
        });
        until("the flow is cut", || lab.server_counters(1).now == 0).await;
        assert_eq!(asks(&client, "x").await, "bx", "{cut:?}: at once elsewhere");
    }
}

#[tokio::test]
async fn datagrams_from_a_listener_address_are_dropped() {
    let (_a, _b, behind) = two().await;
    let address = own_address();
    let [one, two] = free_ports(address).await;
    let lab = Lab::start(1, routes(udp_frontend(address, &[one]), behind)).await;
    // Bind the address before it becomes a listener, so that this socket can imitate spoofed
    // datagrams.
    let forger = sends_from(address, SocketAddr::new(address, one)).await;
    let forged = forger.local_addr().unwrap().port();
    lab.change(|f, _| {
        f.spec.listeners = udp_frontend(address, &[one, forged, two]).spec.listeners;
    });
    until("the new listeners are open", || {
        is_receiving(SocketAddr::new(address, two))
    })
    .await;
    forger.send(b"x").await.unwrap();
    until("it is refused", || lab.proxy.counters().refused == 1).await;
    assert_eq!(lab.proxy.counters().total, 0, "a reply would loop");
}
