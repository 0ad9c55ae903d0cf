//! A member's probe is answered by the proxy. Every other connection is a client.

use crate::lab::*;
use ha_core::base::network_map::AccessList;
use ha_core::control::drill::{HOLD_BYTES, HOLD_REQUEST};
use ha_core::control::vip_probe::{FULL_REQUEST, GREETING, PADDING, SMALL_REQUEST, SOURCE_PORTS};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// Starts a proxy in front of the echo server `a`, and returns its address and a member's.
async fn with_member() -> (Lab, SocketAddr, IpAddr) {
    let (at, member) = (free_address().await, own_address());
    let backend = backend_of(echo_server("a").await);
    let mut routes = Arc::unwrap_or_clone(routes(frontend_at(at), backend));
    routes.members = Arc::new([member].into());
    (Lab::start(1, Arc::new(routes)).await, at, member)
}

async fn send_from_probe_port(from: IpAddr, at: SocketAddr, bytes: &[u8]) -> TcpStream {
    let (socket, mut ports) = (TcpSocket::new_v4().unwrap(), SOURCE_PORTS);
    socket.set_zero_linger().unwrap();
    assert!(ports.any(|port| socket.bind((from, port).into()).is_ok()));
    let mut stream = in_time(socket.connect(at)).await;
    stream.write_all(bytes).await.unwrap();
    stream
}

async fn receive(stream: &mut TcpStream, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    in_time(stream.read_exact(&mut bytes)).await;
    bytes
}

#[tokio::test]
pub async fn a_probe_ignores_access_rules_and_changes_no_counter() {
    let (lab, at, member) = with_member().await;
    // Only this peer may connect.
    lab.change(|f, _| f.spec.accept_proxy = vec!["192.0.2.1/32".parse().unwrap()]);
    let mut probe = send_from_probe_port(member, at, FULL_REQUEST).await;
    assert_eq!(receive(&mut probe, GREETING.len()).await, GREETING);
    let padding = vec![7; PADDING.iter().sum()];
    probe.write_all(&padding).await.unwrap();
    assert_eq!(receive(&mut probe, padding.len()).await, padding);
    let counters = lab.proxy.counters();
    assert_eq!((counters.sessions, counters.refused), (0, 0));
    assert_eq!(lab.proxy.recent_clients(), []);
    expect_refused_from(member, at).await;
}

#[tokio::test]
async fn probes_and_drills_outside_allow_work_and_are_no_rejected_clients() {
    let (lab, at, member) = with_member().await;
    let allow = ["192.0.2.0/24".parse().unwrap()];
    lab.change(|f, _| f.access = Arc::new(AccessList::of(&allow, &[])));
    for request in [SMALL_REQUEST, HOLD_REQUEST] {
        let mut probe = send_from_probe_port(member, at, request).await;
        assert_eq!(receive(&mut probe, GREETING.len()).await, GREETING);
    }
    expect_reset(&mut send_from_probe_port(member, at, b"no request").await).await;
    assert_eq!(lab.proxy.counters().frontends["f"].denied.connections, 0);
    expect_refused_from(member, at).await;
    assert_eq!(lab.proxy.counters().frontends["f"].denied.connections, 1);
}

#[tokio::test]
async fn clients_on_a_member_are_served_even_from_a_probe_port() {
    let (_lab, at, member) = with_member().await;
    assert_eq!(name_of(&mut connect_from(member, at).await).await, 'a');
    let mut talking = send_from_probe_port(member, at, b"job").await;
    assert_eq!(receive(&mut talking, 4).await, b"ajob");
    let mut waiting = send_from_probe_port(member, at, b"").await;
    assert_eq!(name_of(&mut waiting).await, 'a');
}

#[tokio::test]
pub async fn a_probe_from_another_address_is_an_ordinary_client() {
    let (_lab, at, _) = with_member().await;
    let mut client = send_from_probe_port(own_address(), at, SMALL_REQUEST).await;
    assert_eq!(name_of(&mut client).await, 'a');
    assert_eq!(receive(&mut client, 16).await, SMALL_REQUEST);
}

#[tokio::test]
async fn a_held_probe_is_carried_over_until_the_gate_is_reset() {
    let (lab, at, member) = with_member().await;
    let mut held = send_from_probe_port(member, at, HOLD_REQUEST).await;
    assert!(receive(&mut held, 32).await.starts_with(GREETING));
    lab.gate.finish(boot() + Duration::from_secs(3600));
    let bytes = vec![7; HOLD_BYTES];
    held.write_all(&bytes).await.unwrap();
    assert_eq!(receive(&mut held, HOLD_BYTES).await, bytes);
    let listed = lab.proxy.carried_connections().into_iter();
    let listed = Vec::from_iter(listed.map(|(c, session)| (c.vip, c.client, session)));
    assert_eq!(listed, [(at, held.local_addr().unwrap(), None)]);

    lab.gate.close();
    lab.gate.open(boot() + Duration::from_secs(3600));
    let read = in_time(async { Ok::<_, io::Error>(held.read_u8().await) }).await;
    assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    assert!(lab.proxy.carried_connections().is_empty());
}

/// After a move of the VIP, a probe's request and its reset go to the new owner.
#[tokio::test]
pub async fn a_silent_probe_ends_with_the_lease_even_if_another_lease_follows() {
    let (lab, at, member) = with_member().await;
    let mut silent = send_from_probe_port(member, at, b"").await;
    // The listener accepts in order, so this greeting shows that `silent` is being inspected.
    let mut later = send_from_probe_port(member, at, SMALL_REQUEST).await;
    assert_eq!(receive(&mut later, GREETING.len()).await, GREETING);
    lab.gate.close();
    lab.gate.open(boot() + Duration::from_secs(3600));
    let read = in_time(async { Ok::<_, io::Error>(silent.read_u8().await) }).await;
    assert_eq!(
        read.map_err(|e| e.kind()),
        Err(io::ErrorKind::ConnectionReset)
    );
}
