//! Server selection, retries and redispatch.

use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::model::{AdminState, Balance};
use ha_core::routing::view::CutReason;
use ha_proxy::{ProxyEvent, SessionFilter};
use std::net::IpAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::Instant;

#[tokio::test]
async fn a_frontend_that_turns_direct_resets_its_sessions_and_accepts_no_more() {
    let (lab, at) = Lab::in_front_of(2, echo_server("a").await).await;
    let mut client = connect(at).await;
    assert_eq!(name_of(&mut client).await, 'a');
    lab.change(|frontend, _| frontend.spec.forward = ha_core::model::ForwardMode::Direct);
    expect_reset(&mut client).await;
    // The listener closes a moment later.
    let deadline = Instant::now() + BOUND;
    while try_name(at).await.is_some() {
        assert!(Instant::now() < deadline, "clients are still served");
    }
}

#[tokio::test]
async fn without_a_usable_server_a_silent_client_is_reset() {
    let at = echo_server("a").await;
    let mut down = server(1, at);
    down.up = false;
    for servers in [
        vec![],
        vec![down],
        vec![server(2, refusing().await), server(3, refusing().await)],
    ] {
        let (lab, at) = Lab::tcp(1, backend("b", servers)).await;
        let begin = Instant::now();
        expect_refused(at).await;
        // A client gets this long to begin a job, which would wait for a server.
        assert!(begin.elapsed() >= Duration::from_secs(1));
        lab.wait_idle().await;
    }
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn three_silent_clients_are_reset_in_time() {
    ha_test_support::assert_ends_within(
        without_a_usable_server_a_silent_client_is_reset,
        Duration::from_secs(4),
    );
}

#[tokio::test]
async fn a_refusing_or_hanging_server_is_skipped_transparently() {
    let (hanging, _listener, _fillers) = hanging().await;
    for (first, ms) in [(refusing().await, 0), (hanging, 200)] {
        let good = echo_server("g").await;
        let mut b = backend("b", vec![server(1, first), server(2, good)]);
        (b.balance, b.connect_timeout) = (Balance::First, Duration::from_millis(200));
        let (mut lab, at) = Lab::tcp(1, b).await;
        let begin = Instant::now();
        let mut client = connect(at).await;
        assert_eq!(name_of(&mut client).await, 'g');
        assert!(begin.elapsed() >= Duration::from_millis(ms));
        echoes(&mut client).await;
        let expected = ProxyEvent::ConnectFailed {
            server: ServerId(1),
        };
        lab.event("the failure", |e| *e == expected).await;
        for result in [(first.port(), false), (good.port(), true)] {
            let is_reported = |e: &ProxyEvent| matches!(e, ProxyEvent::ClientConnect(c) if (c.port, c.has_worked) == result);
            lab.event("the port's result", is_reported).await;
        }
        let [failed, serving] = [1, 2].map(|id| lab.server_counters(id));
        assert_eq!((failed.connect_errors, failed.now, serving.now), (1, 0, 1));
        let sessions = |client, server| lab.proxy.sessions(SessionFilter { client, server }, 10);
        let (found, matching) = sessions(None, Some(ServerId(2)));
        assert_eq!(
            (found.len(), matching, found[0].frontend.as_str()),
            (1, 1, "f")
        );
        // A session is counted at once, but listed with its server only when it has one.
        let mut second = connect(at).await;
        assert_eq!(name_of(&mut second).await, 'g');
        let (all, _) = lab.proxy.sessions(SessionFilter::default(), 10);
        assert!(all[0].id != all[1].id && all.iter().all(|s| s.id > 0));
        assert_eq!(sessions(Some(IpAddr::from([9, 9, 9, 9])), None).1, 0);
    }
}

#[tokio::test]
async fn without_redispatch_the_same_server_is_tried_again_after_a_pause() {
    let refusing = refusing().await;
    let other = echo_server("o").await;
    let mut b = backend("b", vec![server(1, refusing), server(2, other)]);
    (b.balance, b.redispatch, b.connect_timeout) =
        (Balance::First, false, Duration::from_millis(300));
    // The retries must outlast any delay of this thread.
    b.retries = 100;
    let (mut lab, at) = Lab::tcp(1, b).await;
    let begin = Instant::now();
    let mut client = connect(at).await;
    let expected = ProxyEvent::ConnectFailed {
        server: ServerId(1),
    };
    lab.event("the first failure", |e| *e == expected).await;
    let back = tokio::net::TcpListener::bind(refusing).await.unwrap();
    let (mut arrived, _) = in_time(back.accept()).await;
    assert!(
        begin.elapsed() > Duration::from_millis(200),
        "a turn-around of 300 ms"
    );
    arrived.write_all(b"b").await.unwrap();
    assert_eq!(name_of(&mut client).await, 'b');
    let expected = ProxyEvent::ConnectWorked {
        server: ServerId(1),
    };
    lab.event("it works again", |e| *e == expected).await;
}

#[tokio::test]
async fn retries_are_counted() {
    let mut b = backend("b", Vec::new());
    for id in 1..=5 {
        b.servers.push(server(id, refusing().await));
    }
    b.retries = 2;
    let (lab, at) = Lab::tcp(1, b).await;
    expect_refused(at).await;
    until("counted", || {
        let servers = lab.proxy.counters().servers;
        servers.values().map(|s| s.connect_errors).sum::<u64>() == 3
    })
    .await;
}

#[tokio::test]
async fn a_backup_server_is_used_only_when_no_other_is_usable() {
    let (a, b) = (echo_server("a").await, echo_server("b").await);
    let mut servers = vec![server(1, a), server(2, b)];
    servers[1].backup = true;
    let (lab, at) = Lab::tcp(1, backend("b", servers)).await;
    for (up, expected) in [(true, 'a'), (false, 'b'), (true, 'a')] {
        lab.change(|_, b| b.servers[0].up = up);
        for _ in 0..3 {
            assert_eq!(name_of(&mut connect(at).await).await, expected);
        }
    }
}

#[tokio::test]
async fn cutting_a_server_resets_only_its_sessions() {
    for (n, cut) in [CutReason::Down, CutReason::Maintenance, CutReason::Drained]
        .into_iter()
        .enumerate()
    {
        let (a, b) = (echo_server("a").await, echo_server("b").await);
        let (lab, at) = Lab::tcp(2, backend("b", vec![server(1, a), server(2, b)])).await;
        let (mut on_a, mut on_b) = (Vec::new(), Vec::new());
        while on_a.len() < 5 || on_b.len() < 5 {
            let mut client = connect(at).await;
            if name_of(&mut client).await == 'a' {
                on_a.push(client)
            } else {
                on_b.push(client)
            }
        }
        lab.change(|_, b| {
            b.servers[0].cut = Some(cut);
            b.servers[0].up = n != 0;
            b.servers[0].admin = [
                AdminState::Ready,
                AdminState::Maintenance,
                AdminState::Drain,
            ][n];
        });
        for client in &mut on_a {
            expect_reset(client).await;
        }
        for client in &mut on_b {
            echoes(client).await;
        }
        until("their slots are free", || lab.server_counters(1).now == 0).await;
    }
}

#[tokio::test]
async fn sessions_outlive_their_frontend_and_server_in_the_configuration() {
    let a = echo_server("a").await;
    let (lab, at) = Lab::tcp(1, backend_of(a)).await;
    let mut client = connect(at).await;
    name_of(&mut client).await;
    lab.change(|f, b| {
        f.spec.listeners.clear();
        b.servers.clear();
    });
    until("the listener is gone", || !is_listening(at)).await;
    expect_refused(at).await;
    echoes(&mut client).await;
    assert_eq!(lab.proxy.counters().sessions, 1);
    drop(client);
    lab.wait_idle().await;
    lab.change(|_, _| {});
    until("its counters are forgotten", || {
        lab.proxy.counters().servers.is_empty()
    })
    .await;
}

#[tokio::test]
async fn a_frontend_at_its_maxconn_takes_the_next_when_one_ends() {
    let a = echo_server("a").await;
    let (lab, at) = Lab::tcp(2, backend_of(a)).await;
    lab.change(|f, _| f.spec.maxconn = 2);
    let mut first = connect(at).await;
    name_of(&mut first).await;
    let mut second = connect(at).await;
    name_of(&mut second).await;
    let mut third = connect(at).await;
    let early = tokio::time::timeout(Duration::from_millis(200), third.read(&mut [0])).await;
    assert!(early.is_err(), "it waits in the backlog");
    assert_eq!(lab.proxy.counters().sessions, 2);
    drop(first);
    assert_eq!(name_of(&mut third).await, 'a');
    echoes(&mut second).await;
}
