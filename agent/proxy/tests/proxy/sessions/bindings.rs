//! Sticky sessions: a binding is decided once, committed before the first byte, and used
//! everywhere.

use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::base::time::Timestamp;
use ha_core::model::{Balance, BindingMode};
use ha_core::routing::view::CutReason;
use ha_core::state::overlay::Liveness;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_proxy::ProxyEvent;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, timeout};

async fn lab(mode: BindingMode, servers: &[SocketAddr], commits: bool) -> (Lab, [SocketAddr; 4]) {
    let servers = servers
        .iter()
        .zip(1..)
        .map(|(at, id)| server(id, *at))
        .collect();
    let mut b = backend("b", servers);
    (b.persistence, b.table) = (sticky(mode), "g".into());
    let address = own_address();
    let ports: [u16; 4] = free_ports(address).await;
    let routes = routes(frontend(address, &ports), b);
    let lab = Lab::with(settings(2, 0), routes, TestBinder::new(commits)).await;
    (lab, ports.map(|p| SocketAddr::new(address, p)))
}

fn key(client: IpAddr) -> StickKey {
    StickKey {
        table: "g".into(),
        client,
    }
}

#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn the_first_byte_follows_a_commit_in_time() {
    let (lab, at) = lab(BindingMode::Commit, &[echo_server("a").await], false).await;
    let mut client = connect(at[0]).await;
    until("connected to the server", || {
        lab.server_counters(1).total == 1
    })
    .await;
    let early = timeout(Duration::from_millis(50), client.read(&mut [0])).await;
    assert!(early.is_err(), "nothing is forwarded before the commit");
    lab.binder.commit_all();
    assert_eq!(name_of(&mut client).await, 'a');
    assert_eq!(lab.proxy.counters().bindings_uncommitted, 0);
}

#[tokio::test]
async fn a_missing_commit_times_out_after_200_ms_and_is_counted() {
    let (lab, at) = lab(BindingMode::Commit, &[echo_server("a").await], false).await;
    let begin = Instant::now();
    let mut client = connect(at[0]).await;
    assert_eq!(name_of(&mut client).await, 'a');
    let waited = begin.elapsed();
    assert!(waited >= Duration::from_millis(195), "{waited:?}");
    assert_eq!(lab.proxy.counters().bindings_uncommitted, 1);
    echoes(&mut client).await;
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn a_missing_commit_is_given_up_in_time() {
    ha_test_support::assert_ends_within(
        a_missing_commit_times_out_after_200_ms_and_is_counted,
        Duration::from_millis(400),
    );
}

#[tokio::test]
async fn async_mode_waits_for_nothing() {
    let (lab, at) = lab(BindingMode::Async, &[echo_server("a").await], false).await;
    assert_eq!(name_of(&mut connect(at[0]).await).await, 'a');
    // A wait for the missing commit would have been counted.
    assert_eq!(lab.proxy.counters().bindings_uncommitted, 0);
    assert_eq!(lab.binder.bound_servers().len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_first_connections_of_one_client_get_one_server() {
    let servers = [
        echo_server("a").await,
        echo_server("b").await,
        echo_server("c").await,
    ];
    let (_lab, at) = lab(BindingMode::Commit, &servers, false).await;
    let mut tasks = Vec::new();
    for client in 1..=20u8 {
        for port in at.into_iter().cycle().take(8) {
            tasks.push(tokio::spawn(async move {
                let mut c = connect_from(IpAddr::from([127, 99, 0, client]), port).await;
                (client, name_of(&mut c).await)
            }));
        }
    }
    let mut got: BTreeMap<u8, BTreeSet<char>> = BTreeMap::new();
    for task in tasks {
        let (client, name) = timeout(BOUND, task).await.unwrap().unwrap();
        got.entry(client).or_default().insert(name);
    }
    assert!(got.values().all(|names| names.len() == 1), "{got:?}");
    assert_eq!(
        got.values().flatten().collect::<BTreeSet<_>>().len(),
        3,
        "different clients spread"
    );
}

#[tokio::test]
async fn a_bound_client_comes_back_and_is_refreshed_sparingly() {
    let servers = [echo_server("a").await, echo_server("b").await];
    let (lab, at) = lab(BindingMode::Commit, &servers, true).await;
    let client = IpAddr::from([127, 98, 0, 1]);
    for (age, refreshes) in [(0, 0), (400_000, 0), (451_000, 1)] {
        let used_at = Timestamp(wall().0 - age);
        let entry = StickEntry {
            server: ServerId(2),
            host: servers[1].ip(),
            bound_at: used_at,
            used_at,
            expire: Duration::from_secs(1800),
        };
        lab.bind(key(client), entry);
        for port in &at {
            assert_eq!(name_of(&mut connect_from(client, *port).await).await, 'b');
        }
        let seen = lab.binder.refreshes.lock().unwrap().len();
        assert_eq!(seen, refreshes * at.len(), "age {age}");
    }
    assert!(lab.binder.bound_servers().is_empty());
}

#[tokio::test]
async fn a_client_moved_by_redispatch_is_bound_to_where_it_went() {
    for commits in [true, false] {
        let servers = [refusing().await, echo_server("b").await];
        let (lab, at) = lab(BindingMode::Commit, &servers, commits).await;
        lab.change(|_, b| b.balance = Balance::First);
        let mut client = connect(at[0]).await;
        if !commits {
            // The first binding has to be settled before there can be another.
            until("the first binding is requested", || {
                lab.binder.bound_servers().len() == 1
            })
            .await;
        }
        assert_eq!(name_of(&mut client).await, 'b');
        if commits {
            assert_eq!(lab.binder.bound_servers(), [ServerId(1), ServerId(2)]);
        }
    }
}

/// A client that is bound to the first of two servers, which refuses connections.
async fn bound_to_one_that_refuses() -> (Lab, [SocketAddr; 4], SocketAddr, IpAddr) {
    const TURN_AROUND: Duration = Duration::from_millis(300);
    let gone = refusing().await;
    let servers = [gone, echo_server("b").await];
    let (lab, at) = lab(BindingMode::Commit, &servers, true).await;
    lab.change(|_, b| b.connect_timeout = TURN_AROUND);
    let client = IpAddr::from([127, 98, 0, 2]);
    let entry = StickEntry {
        server: ServerId(1),
        host: gone.ip(),
        bound_at: wall(),
        used_at: wall(),
        expire: Duration::from_secs(1800),
    };
    lab.bind(key(client), entry);
    (lab, at, gone, client)
}

#[tokio::test]
async fn a_bound_client_is_rebound_on_its_last_retry() {
    let (lab, at, _, client) = bound_to_one_that_refuses().await;
    let begin = Instant::now();
    assert_eq!(name_of(&mut connect_from(client, at[0]).await).await, 'b');
    assert!(
        begin.elapsed() > Duration::from_millis(550),
        "two turn-arounds"
    );
    let errors = lab.server_counters(1).connect_errors;
    assert_eq!(errors, 3, "of four tries the last goes elsewhere");
    assert_eq!(lab.binder.bound_servers(), [ServerId(2)]);
}

#[tokio::test]
async fn a_service_that_is_back_within_the_turn_around_keeps_its_clients() {
    let (mut lab, at, gone, client) = bound_to_one_that_refuses().await;
    // The retries must outlast any delay of this thread.
    lab.change(|_, b| b.retries = 100);
    let mut session = connect_from(client, at[0]).await;
    let refused = |e: &ProxyEvent| matches!(e, ProxyEvent::ConnectFailed { .. });
    lab.event("it is refused", refused).await;
    let back = tokio::net::TcpListener::bind(gone).await.unwrap();
    let (mut served, _) = in_time(back.accept()).await;
    served.write_all(b"1").await.unwrap();
    assert_eq!(name_of(&mut session).await, '1');
    assert!(lab.binder.bound_servers().is_empty(), "bound as before");
}

#[tokio::test]
async fn a_server_that_goes_down_during_the_turn_around_is_replaced_transparently() {
    let (mut lab, at, _, client) = bound_to_one_that_refuses().await;
    let mut session = connect_from(client, at[0]).await;
    let refused = |e: &ProxyEvent| matches!(e, ProxyEvent::ConnectFailed { .. });
    lab.event("it is refused", refused).await;
    lab.change(|_, b| (b.servers[0].up, b.servers[0].cut) = (false, Some(CutReason::Down)));
    assert_eq!(name_of(&mut session).await, 'b');
}

#[tokio::test]
async fn a_client_of_a_silent_server_moves_on_all_ports_without_trying_it() {
    let (lab, at, _, client) = bound_to_one_that_refuses().await;
    lab.change(|_, b| b.servers[0].liveness = Liveness::Silent);
    for port in at {
        assert_eq!(name_of(&mut connect_from(client, port).await).await, 'b');
    }
    assert_eq!(lab.binder.bound_servers().last(), Some(&ServerId(2)));
    assert_eq!(lab.server_counters(1).connect_errors, 0);
}
