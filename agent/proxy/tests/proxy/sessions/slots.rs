//! Queueing for slots. As in HAProxy, each server has a queue and the backend has one.

use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::model::{Balance, BindingMode};
use ha_core::routing::view::{BackendView, CutReason};
use ha_core::state::stick::{StickEntry, StickKey};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Two servers with one slot each.
async fn two() -> BackendView {
    let mut servers = vec![
        server(1, echo_server("a").await),
        server(2, echo_server("b").await),
    ];
    servers.iter_mut().for_each(|s| s.maxconn = 1);
    backend("b", servers)
}

/// The queue lengths of the first server, the second server and the backend.
fn queued(lab: &Lab) -> (u32, u32, u32) {
    let c = lab.proxy.counters();
    let of = |id| c.servers[&ServerId(id)].queued;
    (of(1), of(2), c.backends["b"].queued_for_any)
}

async fn connect_named(at: SocketAddr, name: char) -> TcpStream {
    let mut client = connect(at).await;
    assert_eq!(name_of(&mut client).await, name);
    client
}

#[tokio::test]
async fn a_freed_slot_serves_the_oldest_eligible_waiter_across_workers() {
    for (workers, balance) in [(1, Balance::LeastConn), (4, Balance::First)] {
        let mut b = two().await;
        b.balance = balance;
        let (lab, at) = Lab::tcp(workers, b).await;
        let mut owners = [connect(at).await, connect(at).await];
        let names = [name_of(&mut owners[0]).await, name_of(&mut owners[1]).await];
        let mut owners: Vec<(char, TcpStream)> = names.into_iter().zip(owners).collect();
        let mut waiting = Vec::new();
        for n in 1..=12 {
            waiting.push(connect(at).await);
            until("it waits for any", || queued(&lab) == (0, 0, n)).await;
        }
        // Free the two servers' slots alternately. The oldest waiter gets each one.
        for (n, mut next) in waiting.into_iter().enumerate() {
            let (name, freed) = owners.remove(usize::from(n % 3 == 0));
            drop(freed);
            assert_eq!(name_of(&mut next).await, name, "{workers} workers, {n}");
            owners.push((name, next));
        }
        assert_eq!(queued(&lab), (0, 0, 0));
    }
}

/// Two workers can choose a server's last slot at the same moment.
#[tokio::test]
async fn concurrent_clients_never_queue_beside_a_free_server() {
    const SERVERS: u8 = 8;
    for persistence in [None, sticky(BindingMode::Async)] {
        let mut servers = Vec::new();
        for id in 1..=SERVERS {
            let mut limited = server(id.into(), echo_server("s").await);
            limited.maxconn = 1;
            servers.push(limited);
        }
        let mut b = backend("b", servers);
        b.balance = Balance::First;
        b.persistence = persistence;
        let (lab, at) = Lab::tcp(4, b).await;
        for round in 0..200 {
            let mut connects = tokio::task::JoinSet::new();
            for host in 1..=SERVERS {
                connects.spawn(connect_from([127, 96, round, host].into(), at));
            }
            // Every client keeps its slot until all have one.
            for client in &mut connects.join_all().await {
                assert_eq!(name_of(client).await, 's');
            }
            lab.wait_idle().await;
        }
    }
}

#[tokio::test]
async fn a_bound_client_queues_for_its_server_and_the_oldest_goes_first() {
    let mut b = two().await;
    (b.persistence, b.table, b.balance) = (sticky(BindingMode::Commit), "g".into(), Balance::First);
    let (lab, at) = Lab::tcp(2, b).await;
    let to_a = connect_from([127, 97, 0, 1].into(), at).await;
    until("a is taken", || lab.server_counters(1).now == 1).await;
    let to_b = connect_from([127, 97, 0, 2].into(), at).await;
    until("b is taken", || lab.server_counters(2).now == 1).await;
    let client = IpAddr::from([127, 97, 0, 3]);
    let entry = StickEntry {
        server: ServerId(1),
        host: lab.view.borrow().routes.backends[0].servers[0]
            .address
            .unwrap(),
        bound_at: wall(),
        used_at: wall(),
        expire: Duration::from_secs(60),
    };
    let table = "g".into();
    lab.bind(StickKey { table, client }, entry);
    let mut any = connect_from([127, 97, 0, 4].into(), at).await;
    until("one waits for any", || queued(&lab) == (0, 0, 1)).await;
    let mut bound = connect_from(client, at).await;
    until("one waits for a", || queued(&lab) == (1, 0, 1)).await;
    let mut youngest = connect_from([127, 97, 0, 5].into(), at).await;
    until("another for any", || queued(&lab) == (1, 0, 2)).await;
    drop(to_a);
    assert_eq!(name_of(&mut any).await, 'a', "the oldest eligible client");
    drop(to_b);
    assert_eq!(
        name_of(&mut youngest).await,
        'b',
        "the sticky client is skipped"
    );
    assert_eq!(queued(&lab), (1, 0, 0));
    drop(any);
    assert_eq!(name_of(&mut bound).await, 'a');
}

#[tokio::test]
async fn a_queued_client_follows_a_change_of_the_active_server() {
    let all_to = |i| Arc::new([("0.0.0.0/0".parse().unwrap(), i)].into_iter().collect());
    let mut b = two().await;
    (b.balance, b.persistence, b.pins) = (Balance::ActivePassive, None, all_to(0));
    let (lab, at) = Lab::tcp(1, b).await;
    let _first = connect_named(at, 'a').await;
    let mut waiting = connect(at).await;
    until("one waits for a", || queued(&lab) == (1, 0, 0)).await;
    lab.change(|_, b| b.pins = all_to(1));
    assert_eq!(name_of(&mut waiting).await, 'b');
}

#[tokio::test]
async fn queues_are_limited_by_timeout_and_maxqueue() {
    let mut b = two().await;
    (b.balance, b.persistence) = (Balance::Source, None);
    b.maxqueue = 1;
    // All clients share one address, so they hash to the same server.
    b.servers[1].share = 0;
    let (lab, at) = Lab::tcp(2, b).await;
    let mut first = connect_named(at, 'a').await;
    lab.change(|_, b| b.queue_timeout = Duration::from_millis(400));
    let begin = Instant::now();
    expect_refused(at).await;
    assert!(begin.elapsed() >= Duration::from_millis(400));
    echoes(&mut first).await;
    lab.change(|_, b| b.queue_timeout = NEVER);
    let waiting = connect(at).await;
    until("it waits for a", || queued(&lab) == (1, 0, 0)).await;
    // Only the full queue can refuse this one.
    expect_refused(at).await;
    reset(waiting);
    until("the aborted client leaves the queue", || {
        queued(&lab) == (0, 0, 0)
    })
    .await;
}

#[tokio::test]
async fn an_added_server_serves_the_backend_queue() {
    let mut b = two().await;
    let added = b.servers.remove(1);
    let (lab, at) = Lab::tcp(2, b).await;
    let _first = connect_named(at, 'a').await;
    let mut second = connect(at).await;
    let is_queued = || lab.proxy.counters().backends["b"].queued_for_any == 1;
    until("it waits", is_queued).await;
    lab.change(|_, b| b.servers.push(added.clone()));
    assert_eq!(name_of(&mut second).await, 'b');
}

#[tokio::test]
async fn a_recovered_server_serves_the_backend_queue() {
    let mut b = two().await;
    b.servers[1].up = false;
    let (lab, at) = Lab::tcp(2, b).await;
    let _first = connect_named(at, 'a').await;
    let mut second = connect(at).await;
    until("it waits", || queued(&lab) == (0, 0, 1)).await;
    lab.change(|_, b| b.servers[1].up = true);
    assert_eq!(name_of(&mut second).await, 'b');
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn maxconn_is_never_exceeded_and_the_queue_keeps_its_order() {
    const MAX: usize = 3;
    let (now, most) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
    let (n, m) = (now.clone(), most.clone());
    let at = serve(own_address(), move |mut s| {
        let (now, most) = (n.clone(), m.clone());
        async move {
            most.fetch_max(now.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            let done = async {
                s.write_all(b"s").await?;
                s.read_exact(&mut [0]).await
            };
            let result = done.await;
            // Mark the server down before the proxy sees the close, while it still counts the
            // session.
            now.fetch_sub(1, Ordering::SeqCst);
            result.map(|_| ())
        }
    })
    .await;
    let mut s = server(1, at);
    s.maxconn = MAX as u32;
    let (lab, at) = Lab::tcp(2, backend("b", vec![s])).await;
    let clients: Vec<_> = (0..60)
        .map(|_| {
            tokio::spawn(async move {
                let mut client = connect(at).await;
                name_of(&mut client).await;
                tokio::time::sleep(Duration::from_millis(5)).await;
                client.write_all(b"x").await.unwrap();
                let _ = client.read(&mut [0]).await;
            })
        })
        .collect();
    until("some wait", || {
        lab.proxy.counters().backends["b"].queued_for_any > 10
    })
    .await;
    for client in clients {
        tokio::time::timeout(BOUND, client).await.unwrap().unwrap();
    }
    assert_eq!(
        most.load(Ordering::SeqCst),
        MAX,
        "maxconn is reached, never exceeded"
    );
    until("all slots are free", || lab.server_counters(1).now == 0).await;
    assert_eq!(lab.proxy.counters().backends["b"].queued_for_any, 0);
}

#[tokio::test]
async fn a_queued_session_is_redispatched_when_its_server_goes_away() {
    let (a, b) = (echo_server("a").await, echo_server("b").await);
    let mut servers = vec![server(1, a), server(2, b)];
    servers[0].maxconn = 1;
    servers[1].up = false;
    let (lab, at) = Lab::tcp(1, backend("b", servers)).await;
    let mut first = connect(at).await;
    assert_eq!(name_of(&mut first).await, 'a');
    let mut second = connect(at).await;
    until("it waits", || queued(&lab) == (0, 0, 1)).await;
    lab.change(|_, b| {
        (b.servers[0].up, b.servers[0].cut) = (false, Some(CutReason::Down));
        b.servers[1].up = true;
    });
    assert_eq!(name_of(&mut second).await, 'b');
    expect_reset(&mut first).await;
}
