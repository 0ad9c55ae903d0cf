//! Tests how HTTP sessions end, and which error pages clients get.

use crate::http::client::Client;
use crate::http::servers::*;
use crate::http::{http_lab, in_front_of};
use crate::lab::*;
use ha_core::model::{AdminState, Balance, HttpMode};
use ha_core::routing::view::CutReason;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Instant, sleep};

fn within(request_timeout: Duration) -> HttpMode {
    HttpMode {
        request_timeout,
        ..HttpMode::default()
    }
}

#[tokio::test]
async fn slow_request_headers_time_out() {
    let (server_at, heard) = echoing_paths().await;
    let behind = backend_of(server_at);
    let (lab, at) = http_lab(within(Duration::from_millis(800)), behind).await;
    let begun = Instant::now();
    let mut slow = Client::of(at).await;
    for byte in "GET / HTTP/1.1\r\nX: yyyyyyyyyyyyyyyyyyyyyyyyyyyy".bytes() {
        // Trickling bytes does not extend the timeout.
        if slow.stream.write_all(&[byte]).await.is_err() {
            break;
        }
        sleep(Duration::from_millis(50)).await;
    }
    let answer = slow.hear().await;
    let waited = begun.elapsed();
    assert_eq!(
        (answer.status, answer.value("connection")),
        (408, Some("close"))
    );
    assert!(waited > Duration::from_millis(790), "{waited:?}");
    // An idle client gets no error page.
    let begun = Instant::now();
    assert_eq!(Client::of(at).await.try_hear(true).await, None);
    let waited = begun.elapsed();
    assert!(waited > Duration::from_millis(790), "{waited:?}");
    lab.wait_idle().await;
    assert!(heard.all().is_empty());
}

#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn requests_keep_a_connection_and_silence_ends_it_in_time() {
    let (server_at, _) = echoing_paths().await;
    let behind = backend_of(server_at);
    let (_lab, at) = http_lab(within(Duration::from_millis(800)), behind).await;
    // The timeout restarts after each response.
    let mut client = Client::of(at).await;
    for _ in 0..3 {
        assert_eq!(client.get("/").await.status, 200);
        sleep(Duration::from_millis(400)).await;
    }
    let begun = Instant::now();
    assert_eq!(client.get("/").await.status, 200);
    assert_eq!(client.try_hear(true).await, None);
    let waited = begun.elapsed();
    let bounds = Duration::from_millis(790)..Duration::from_millis(2500);
    ha_test_support::assert_timing!(Latency, bounds.contains(&waited), "{waited:?}");
}

#[tokio::test]
async fn header_sizes_are_limited() {
    let (at, heard) = echoing_paths().await;
    let (_lab, at) = in_front_of(at).await;
    let head = |lines: usize, length: usize| {
        let line = |n: usize| format!("X-{n}: {}\r\n", "x".repeat(length));
        let lines: String = (0..lines).map(line).collect();
        format!("GET / HTTP/1.1\r\nHost: print\r\n{lines}\r\n")
    };
    for (head, status) in [
        (head(90, 10), 200),
        (head(110, 10), 431),
        (head(1, 30_000), 200),
        (head(1, 40_000), 431),
        (head(1, 200_000), 431),
    ] {
        let mut client = Client::of(at).await;
        // The response may arrive before the request is complete.
        let _ = client.stream.write_all(head.as_bytes()).await;
        assert_eq!(client.hear().await.status, status, "{} bytes", head.len());
    }
    assert_eq!(heard.all().len(), 2);
    // Response headers are limited too.
    let (at, _heard) = answering(move |_| {
        let line = "x".repeat(70_000);
        format!("HTTP/1.1 200 OK\r\nX: {line}\r\nContent-Length: 0\r\n\r\n").into_bytes()
    })
    .await;
    let (_lab, at) = in_front_of(at).await;
    assert_eq!(Client::of(at).await.get("/").await.status, 502);
}

#[tokio::test]
pub async fn without_a_server_the_client_gets_an_error_page() {
    let (server_at, _heard) = echoing_paths().await;
    let mut down = server(1, server_at);
    down.up = false;
    for servers in [vec![], vec![down], vec![server(2, refusing().await)]] {
        let mut behind = backend("b", servers);
        behind.retries = 0;
        let (lab, at) = http_lab(HttpMode::default(), behind).await;
        let mut client = Client::of(at).await;
        let answer = client.get("/").await;
        assert_eq!(answer.status, 503);
        assert_eq!(answer.value("connection"), Some("close"));
        assert!(
            answer.text().contains("No server is available"),
            "{answer:?}"
        );
        lab.wait_idle().await;
    }
}

#[tokio::test]
async fn a_server_that_takes_too_long_is_a_gateway_timeout() {
    expect_gateway_timeout(NEVER).await;
}

/// A client that waits for a response is not idle, so its shorter timeout does not apply.
#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn a_waiting_client_gets_its_gateway_timeout_in_time() {
    let begun = Instant::now();
    expect_gateway_timeout(Duration::from_millis(300)).await;
    let waited = begun.elapsed();
    ha_test_support::assert_timing!(Latency, waited < Duration::from_secs(2), "{waited:?}");
}

async fn expect_gateway_timeout(client_timeout: Duration) {
    let at = handling(|mut reader| async move {
        reader.head().await?;
        // The server stays silent until the connection closes.
        let _ = reader.stream.read(&mut [0]).await;
        Ok(())
    })
    .await;
    let mut behind = backend_of(at);
    behind.server_timeout = Duration::from_millis(700);
    let (lab, at) = http_lab(HttpMode::default(), behind).await;
    lab.change(|f, _| f.spec.client_timeout = client_timeout);
    let mut client = Client::of(at).await;
    let begun = Instant::now();
    let answer = client.get("/").await;
    assert_eq!(answer.status, 504);
    let waited = begun.elapsed();
    assert!(waited > Duration::from_millis(690), "{waited:?}");
    lab.wait_idle().await;
    assert_eq!(lab.server_counters(1).now, 0);
}

#[tokio::test]
async fn a_safe_request_is_retried_when_a_reused_connection_closes() {
    // The server answers two requests per connection and closes at the third.
    let (at, heard) = {
        let counts = std::sync::Arc::new(std::sync::Mutex::new(std::collections::BTreeMap::new()));
        answering(move |request| {
            let mut counts = counts.lock().unwrap();
            let count = counts.entry(request.connection).or_insert(0);
            *count += 1;
            if *count > 2 {
                Vec::new()
            } else {
                whole("200 OK", request.path.as_bytes())
            }
        })
        .await
    };
    let (_lab, at) = in_front_of(at).await;
    let mut client = Client::of(at).await;
    for n in 0..7 {
        assert_eq!(client.get(&format!("/{n}")).await.text(), format!("/{n}"));
    }
    let seen = heard.all();
    assert_eq!(
        seen.iter().filter(|r| r.path == "/2").count(),
        2,
        "sent again"
    );
    // An unsafe request is never retried.
    let mut client = Client::of(at).await;
    let post = "POST /order HTTP/1.1\r\nHost: print\r\nContent-Length: 2\r\n\r\nhi";
    for status in [200, 200, 502] {
        client.say(post).await;
        assert_eq!(client.hear().await.status, status);
    }
    let orders = heard.all().iter().filter(|r| r.path == "/order").count();
    assert_eq!(orders, 3, "the third was seen, and not again");
}

#[tokio::test]
async fn a_truncated_response_is_visible_to_the_client() {
    let at = handling(|mut reader| async move {
        reader.head().await?;
        reader
            .send(b"HTTP/1.1 200 OK\r\nContent-Length: 10\r\n\r\nhalf")
            .await
    })
    .await;
    let (_lab, at) = in_front_of(at).await;
    let mut client = Client::sending(at, "GET / HTTP/1.1\r\nHost: print\r\n\r\n").await;
    expect_reset(&mut client.stream).await;
}

#[tokio::test]
async fn the_next_request_avoids_a_drained_or_cut_server() {
    let (a, heard_a) = echoing_paths().await;
    let (b, heard_b) = echoing_paths().await;
    let mut behind = backend("b", vec![server(1, a), server(2, b)]);
    behind.balance = Balance::First;
    let (lab, at) = http_lab(HttpMode::default(), behind).await;
    let mut client = Client::of(at).await;
    assert_eq!(client.get("/").await.status, 200);
    lab.change(|_, b| b.servers[0].admin = AdminState::Drain);
    assert_eq!(client.get("/").await.status, 200);
    assert_eq!((heard_a.all().len(), heard_b.all().len()), (1, 1));
    // The client is between requests when its server is cut, so it notices nothing.
    lab.change(|_, b| {
        b.servers[0].admin = AdminState::Ready;
        (b.servers[1].cut, b.servers[1].up) = (Some(CutReason::Down), false);
    });
    assert_eq!(client.get("/").await.status, 200);
    assert_eq!((heard_a.all().len(), heard_b.all().len()), (2, 1));
}

#[tokio::test]
async fn an_idle_connection_to_the_former_active_server_is_not_reused() {
    let (a, heard_a) = echoing_paths().await;
    let (b, heard_b) = echoing_paths().await;
    let all_to = |i| std::sync::Arc::new([("0.0.0.0/0".parse().unwrap(), i)].into_iter().collect());
    let mut behind = backend("b", vec![server(1, a), server(2, b)]);
    (behind.balance, behind.pins) = (Balance::ActivePassive, all_to(0));
    let (lab, at) = http_lab(HttpMode::default(), behind).await;
    let mut client = Client::of(at).await;
    assert_eq!(client.get("/").await.status, 200);
    lab.change(|_, b| b.pins = all_to(1));
    assert_eq!(client.get("/").await.status, 200);
    assert_eq!((heard_a.all().len(), heard_b.all().len()), (1, 1));
    // The active server gets another address.
    lab.change(|_, b| b.servers[1] = server(2, a));
    assert_eq!(client.get("/").await.status, 200);
    assert_eq!((heard_a.all().len(), heard_b.all().len()), (2, 1));
}

#[tokio::test]
async fn cutting_a_server_aborts_its_active_requests() {
    let at = handling(|mut reader| async move {
        let request = reader.head().await?.unwrap();
        if request.path == "/half" {
            reader
                .send(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nh")
                .await?;
        }
        let _ = reader.stream.read(&mut [0]).await;
        Ok(())
    })
    .await;
    let (lab, at) = in_front_of(at).await;
    let mut asking = Client::sending(at, "GET /wait HTTP/1.1\r\nHost: print\r\n\r\n").await;
    let mut hearing = Client::sending(at, "GET /half HTTP/1.1\r\nHost: print\r\n\r\n").await;
    hearing.stream.readable().await.unwrap();
    until("both are at the server", || lab.server_counters(1).now == 2).await;
    lab.change(|_, b| (b.servers[0].cut, b.servers[0].up) = (Some(CutReason::Down), false));
    // A client without a response gets an error page. A partial response is visibly truncated.
    assert_eq!(asking.hear().await.status, 503);
    expect_reset(&mut hearing.stream).await;
    lab.wait_idle().await;
}

#[tokio::test]
async fn no_session_outlives_the_lease() {
    let (at, _heard) = echoing_paths().await;
    let (lab, at) = in_front_of(at).await;
    let mut idle = Client::of(at).await;
    assert_eq!(idle.get("/").await.status, 200);
    let mut asking = Client::sending(at, "GET /").await;
    lab.gate.close();
    expect_reset(&mut idle.stream).await;
    expect_reset(&mut asking.stream).await;
}

#[tokio::test]
async fn aborted_clients_leak_nothing() {
    let (at, _heard) = echoing_paths().await;
    let (lab, at) = in_front_of(at).await;
    for round in 0..20 {
        let mut clients = Vec::new();
        for _ in 0..32 {
            let mut client = Client::of(at).await;
            assert_eq!(client.get("/").await.status, 200);
            clients.push(client);
        }
        for client in &mut clients {
            client
                .say("GET /again HTTP/1.1\r\nHost: print\r\n\r\n")
                .await;
        }
        drop(clients);
        until(&format!("all sessions of round {round} end"), || {
            lab.proxy.counters().sessions == 0
        })
        .await;
        assert_eq!(Client::of(at).await.get("/").await.status, 200);
    }
}
