//! Tests the forwarding of headers and bodies, and connection reuse.

use crate::http::client::Client;
use crate::http::servers::*;
use crate::http::{http_lab, in_front_of};
use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::model::proxy_header::{self, HeaderParse};
use ha_core::model::{ForwardFor, HttpMode, SendProxy};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

#[tokio::test]
async fn both_connections_are_reused_and_servers_get_the_client_address() {
    let (at, heard) = echoing_paths().await;
    let (lab, at) = in_front_of(at).await;
    let mut client = Client::of(at).await;
    for n in 0..50 {
        let answer = client.get(&format!("/{n}")).await;
        assert_eq!((answer.status, answer.text()), (200, &*format!("/{n}")));
    }
    let own = client.stream.local_addr().unwrap();
    for request in heard.all() {
        assert_eq!(request.connection, 1, "one connection to the server");
        assert_eq!(
            request.value("x-forwarded-for"),
            Some(&*own.ip().to_string())
        );
        let forwarded = format!("for={};proto=http", own.ip());
        assert_eq!(request.value("forwarded"), Some(&*forwarded));
        assert_eq!(request.value("x-forwarded-proto"), Some("http"));
        assert_eq!(
            request.value("x-forwarded-port"),
            Some(&*at.port().to_string())
        );
        assert_eq!(request.value("host"), Some("print"));
        assert_eq!(request.value("connection"), None);
    }
    let counters = lab.proxy.counters();
    let server = counters.servers[&ServerId(1)];
    assert_eq!((counters.sessions, server.total, server.now), (1, 1, 0));
    drop(client);
    lab.wait_idle().await;
    let server = lab.server_counters(1);
    assert!(
        server.bytes_in > 50 * 30 && server.bytes_out > 50 * 30,
        "{server:?}"
    );
}

#[tokio::test]
async fn a_clients_forwarding_headers_are_kept_or_replaced() {
    let (server_at, heard) = echoing_paths().await;
    for (forwardfor, expected) in [
        (ForwardFor::Add, vec!["1.1.1.1", "127"]),
        (ForwardFor::Replace, vec!["127"]),
        (ForwardFor::Keep, vec!["1.1.1.1"]),
    ] {
        let mode = HttpMode {
            forwardfor,
            ..HttpMode::default()
        };
        let (_lab, at) = http_lab(mode, backend_of(server_at)).await;
        let mut client = Client::sending(
            at,
            "GET / HTTP/1.1\r\nHost: print\r\nX-Forwarded-For: 1.1.1.1\r\n\r\n",
        )
        .await;
        client.hear().await;
        let request = heard.last();
        let reported = request.values("x-forwarded-for");
        assert_eq!(reported.len(), expected.len(), "{reported:?}");
        assert!(
            reported
                .iter()
                .zip(&expected)
                .all(|(t, e)| t.starts_with(e)),
            "{reported:?}"
        );
    }
}

#[tokio::test]
async fn an_excepted_client_gets_no_forwarding_header() {
    let (server_at, heard) = echoing_paths().await;
    let (lab, at) = in_front_of(server_at).await;
    for (except, lines) in [("127.0.0.0/8", 0), ("192.0.2.0/24", 1)] {
        lab.change(|f, _| f.spec.forwardfor_except = vec![except.parse().unwrap()]);
        Client::of(at).await.get("/").await;
        assert_eq!(heard.last().values("x-forwarded-for").len(), lines);
    }
}

#[tokio::test]
pub async fn bodies_pass_both_ways_chunked_or_with_a_length() {
    let (at, heard) = answering(|request| match request.path.as_str() {
        "/chunked" => {
            let mut bytes = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n".to_vec();
            for piece in request.body.chunks(1000) {
                bytes.extend(format!("{:x}\r\n", piece.len()).bytes());
                bytes.extend(piece);
                bytes.extend(b"\r\n");
            }
            bytes.extend(b"0\r\n\r\n");
            bytes
        }
        _ => whole("200 OK", &request.body),
    })
    .await;
    let (_lab, at) = in_front_of(at).await;
    let mut client = Client::of(at).await;
    let body: Vec<u8> = (0..300_000_u32).map(|n| (n * 7 % 251) as u8).collect();
    for path in ["/chunked", "/length"] {
        client
            .say(format!(
                "POST {path} HTTP/1.1\r\nHost: print\r\nContent-Length: {}\r\n\r\n",
                body.len()
            ))
            .await;
        client.say(&body).await;
        let answer = client.hear().await;
        assert!(answer.body == body, "{path}: {} bytes", answer.body.len());
        client
            .say(format!(
                "PUT {path} HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n"
            ))
            .await;
        for piece in body.chunks(12_345) {
            client.say(format!("{:X};ext=1\r\n", piece.len())).await;
            client.say(piece).await;
            client.say("\r\n").await;
        }
        client.say("0\r\n\r\n").await;
        let answer = client.hear().await;
        assert!(answer.body == body, "{path}: {} bytes", answer.body.len());
        let chunked = heard.last();
        assert_eq!(chunked.value("transfer-encoding"), Some("chunked"));
        assert_eq!(chunked.value("content-length"), None);
    }
    let connections: Vec<_> = heard.all().iter().map(|r| r.connection).collect();
    assert_eq!(connections, [1, 1, 1, 1]);
}

#[tokio::test]
async fn bodiless_and_close_delimited_responses_are_forwarded() {
    let (at, heard) = answering(|request| match request.path.as_str() {
        "/none" => b"HTTP/1.1 204 No Content\r\n\r\n".to_vec(),
        "/same" => {
            b"HTTP/1.1 304 Not Modified\r\nContent-Length: 7\r\nETag: \"a\"\r\n\r\n".to_vec()
        }
        "/head" => b"HTTP/1.1 200 OK\r\nContent-Length: 123456\r\n\r\n".to_vec(),
        _ => whole("200 Fine By Me", b"x"),
    })
    .await;
    let (_lab, at) = in_front_of(at).await;
    let mut client = Client::of(at).await;
    assert_eq!(client.get("/none").await.status, 204);
    let same = client.get("/same").await;
    assert_eq!((same.status, same.value("etag")), (304, Some("\"a\"")));
    client
        .say("HEAD /head HTTP/1.1\r\nHost: print\r\n\r\n")
        .await;
    let head = client.hear_head().await;
    assert_eq!(head.value("content-length"), Some("123456"));
    assert_eq!(client.get("/").await.text(), "x");
    assert!(heard.all().iter().all(|r| r.connection == 1));
    // HTTP/1.0 clients and servers.
    let mut old = Client::of(at).await;
    old.say("GET / HTTP/1.0\r\n\r\n").await;
    assert_eq!(old.hear().await.text(), "x");
    assert_eq!(
        old.try_hear(true).await,
        None,
        "HTTP/1.0 closes the connection"
    );
    let ending = handling(|mut reader| async move {
        reader.head().await?;
        reader.send(b"HTTP/1.0 200 OK\r\n\r\nuntil ").await?;
        reader.send(b"the end").await
    })
    .await;
    let (_lab, at) = in_front_of(ending).await;
    let mut client = Client::of(at).await;
    for _ in 0..2 {
        let answer = client.get("/").await;
        assert_eq!(answer.text(), "until the end", "the client stays connected");
        assert_eq!(answer.value("transfer-encoding"), Some("chunked"));
    }
}

#[tokio::test]
async fn expect_100_continue_is_relayed() {
    let at = handling(|mut reader| async move {
        while let Some(mut request) = reader.head().await? {
            assert_eq!(request.value("expect"), Some("100-continue"));
            if request.path == "/no" {
                reader.send(&whole("417 Expectation Failed", b"no")).await?;
                // The body is never sent.
                assert_eq!(reader.stream.read(&mut [0]).await.unwrap_or(0), 0);
                return Ok(());
            }
            if request.path == "/yes" {
                reader.send(b"HTTP/1.1 100 Continue\r\n\r\n").await?;
            }
            reader.body(&mut request).await?;
            reader.send(&whole("200 OK", &request.body)).await?;
        }
        Ok(())
    })
    .await;
    let (_lab, at) = in_front_of(at).await;
    let ask = |path| {
        format!(
            "POST {path} HTTP/1.1\r\nHost: print\r\nContent-Length: 5\r\nExpect: 100-continue\r\n\r\n"
        )
    };
    // A server that never sends `100 Continue` gets the body after a second.
    for path in ["/yes", "/silent"] {
        let mut client = Client::sending(at, ask(path)).await;
        assert_eq!(client.hear().await.status, 100, "{path}");
        client.say("hello").await;
        assert_eq!(client.hear().await.text(), "hello", "{path}");
    }
    let mut client = Client::sending(at, ask("/no")).await;
    assert_eq!(client.hear().await.status, 417, "without a 100 before it");
}

#[tokio::test]
async fn server_close_uses_one_connection_per_request() {
    let (server_at, heard) = echoing_paths().await;
    let mut behind = backend_of(server_at);
    behind.server_close = true;
    let (lab, at) = http_lab(HttpMode::default(), behind).await;
    let mut client = Client::of(at).await;
    for n in 1..=5 {
        assert_eq!(client.get("/").await.status, 200);
        let request = heard.last();
        assert_eq!(
            (request.connection, request.value("connection")),
            (n, Some("close"))
        );
    }
    assert_eq!(lab.proxy.counters().total, 1);
    assert_eq!(lab.server_counters(1).total, 5);
}

#[tokio::test]
pub async fn pipelined_requests_are_answered_in_order() {
    let (at, heard) = echoing_paths().await;
    let (_lab, at) = in_front_of(at).await;
    let mut client = Client::of(at).await;
    let many: String = (0..30)
        .map(|n| format!("GET /{n} HTTP/1.1\r\nHost: print\r\n\r\n"))
        .collect();
    client.say(many).await;
    for n in 0..30 {
        assert_eq!(client.hear().await.text(), format!("/{n}"));
    }
    assert!(heard.all().iter().all(|r| r.connection == 1));
}

#[tokio::test]
async fn the_proxy_header_precedes_the_first_request() {
    let at = serve(own_address(), |mut s| async move {
        let mut bytes = Vec::new();
        let reported = loop {
            s.read_buf(&mut bytes).await?;
            if let HeaderParse::Complete { length, ends } = proxy_header::read(&bytes)
                && bytes.ends_with(b"\r\n\r\n")
                && bytes.len() > length
            {
                break ends.unwrap().source;
            }
        };
        s.write_all(&whole("200 OK", reported.to_string().as_bytes()))
            .await
    })
    .await;
    let mut behind = backend_of(at);
    behind.send_proxy = SendProxy::V2;
    let (_lab, at) = http_lab(HttpMode::default(), behind).await;
    let mut client = Client::of(at).await;
    let own = client.stream.local_addr().unwrap();
    assert_eq!(client.get("/").await.text(), own.to_string());
}

#[tokio::test]
async fn a_slot_is_held_only_during_a_request() {
    let (server_at, _heard) = echoing_paths().await;
    let mut only = server(1, server_at);
    only.maxconn = 1;
    let (lab, at) = http_lab(HttpMode::default(), backend("b", vec![only])).await;
    // There are more keep-alive clients than slots, but an idle client holds no slot.
    let mut clients = Vec::new();
    for _ in 0..5 {
        let mut client = Client::of(at).await;
        assert_eq!(client.get("/").await.status, 200);
        clients.push(client);
    }
    for client in &mut clients {
        assert_eq!(client.get("/").await.status, 200);
    }
    let server = lab.server_counters(1);
    assert_eq!((server.now, server.total), (0, 5));
}
