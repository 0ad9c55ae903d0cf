//! Flows end on an idle timeout, with the lease, and at shutdown.

use crate::lab::*;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::{Instant, timeout};

const SILENCE: Duration = Duration::from_millis(1500);

async fn lab(timeout: Duration) -> (Lab, SocketAddr, Answering) {
    let a = Answering::start("a").await;
    let address = own_address();
    let [port] = free_ports(address).await;
    let mut f = udp_frontend(address, &[port]);
    f.spec.udp_timeout = timeout;
    let lab = Lab::start(2, routes(f, backend_of(a.at))).await;
    (lab, SocketAddr::new(address, port), a)
}

#[tokio::test]
async fn an_idle_flow_times_out() {
    let (lab, front, _a) = lab(SILENCE).await;
    let client = sends_to(front).await;
    let began = Instant::now();
    asks(&client, "x").await;
    until("the flow ends", || lab.proxy.counters().flows == 0).await;
    assert!(began.elapsed() >= SILENCE / 2, "{:?}", began.elapsed());
    assert_eq!(lab.server_counters(1).now, 0);
    assert_eq!(asks(&client, "y").await, "ay", "a new flow");
}

#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn traffic_keeps_a_flow_and_silence_ends_it_in_time() {
    let (lab, front, _a) = lab(SILENCE).await;
    let (quiet, busy) = (sends_to(front).await, sends_to(front).await);
    asks(&quiet, "x").await;
    let last_sent = Instant::now();
    asks(&busy, "x").await;
    assert_eq!(lab.proxy.counters().flows, 2);
    while last_sent.elapsed() < SILENCE * 2 {
        asks(&busy, "x").await;
        tokio::time::sleep(SILENCE / 10).await;
    }
    let counters = lab.proxy.counters();
    assert_eq!(
        (counters.flows, counters.total),
        (1, 2),
        "the busy one is left"
    );
    let last_sent = Instant::now();
    until("the other one ends too", || lab.proxy.counters().flows == 0).await;
    let late = Duration::from_secs(1);
    ha_test_support::assert_timing!(
        Latency,
        (SILENCE / 2..SILENCE + late).contains(&last_sent.elapsed()),
        "{:?}",
        last_sent.elapsed()
    );
}

#[tokio::test]
async fn without_the_lease_nothing_is_answered_and_no_flow_is_left() {
    let (lab, front, _a) = lab(NEVER).await;
    let client = sends_to(front).await;
    for _ in 0..3 {
        assert_eq!(asks(&client, "x").await, "ax");
        let end = boot() + Duration::from_millis(100);
        lab.gate.open(end);
        // Send continuously across the end, and mark the datagrams that leave after it.
        let mut late = 0;
        while late < 20 {
            let is_late = boot() >= end;
            late += u32::from(is_late);
            // The datagram is refused once the listener has closed.
            let _ = client.send(&[u8::from(is_late)]).await;
            let mut answer = [0; 2];
            let _ = timeout(Duration::from_millis(1), client.recv(&mut answer)).await;
            assert_ne!(answer[1], 1, "a datagram was answered after the lease");
        }
        until("no flow is left", || lab.proxy.counters().flows == 0).await;
        assert!(!is_receiving(front), "another process may have the port");
        lab.gate.open(boot() + Duration::from_secs(60));
        until("it listens again", || is_receiving(front)).await;
        // A pending error shows that the port was closed.
        while timeout(Duration::from_millis(10), client.recv(&mut [0; 9]))
            .await
            .is_ok()
        {}
    }
}

#[tokio::test]
pub async fn flows_end_even_if_the_gate_reopens_at_once() {
    let (lab, front, _a) = lab(NEVER).await;
    let client = sends_to(front).await;
    asks(&client, "x").await;
    lab.gate.close();
    lab.gate.open(boot() + Duration::from_secs(60));
    assert_eq!(insists(&client, "y").await, "ay");
    until("it is another flow", || lab.proxy.counters().total == 2).await;
    assert_eq!(lab.proxy.counters().flows, 1);
}

#[tokio::test]
async fn shutdown_ends_flows() {
    let (lab, front, _a) = lab(NEVER).await;
    let client = sends_to(front).await;
    asks(&client, "x").await;
    lab.proxy.shutdown();
    assert!(!is_receiving(front));
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn a_shutdown_with_flows_ends_in_time() {
    ha_test_support::assert_ends_within(shutdown_ends_flows, Duration::from_secs(1));
}

#[tokio::test]
async fn a_flow_ends_when_its_server_is_removed_or_readdressed() {
    let (lab, front, a) = lab(BOUND * 10).await;
    let (client, b) = (sends_to(front).await, Answering::start("b").await);
    for (id, at) in [(1, b.at), (2, a.at)] {
        let before = asks(&client, "x").await;
        lab.change(|_, backend| backend.servers = vec![server(id, at)]);
        until("the flow ends", || lab.proxy.counters().flows == 0).await;
        assert_ne!(asks(&client, "x").await, before);
    }
}
