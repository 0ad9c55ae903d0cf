//! Unusual but unambiguous messages, such as old devices send.

use crate::http::client::Client;
use crate::http::haproxy::through_both;
use crate::http::in_front_of;
use crate::http::servers::*;
use crate::lab::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{Duration, sleep};

fn words(value: Option<&str>) -> Vec<&str> {
    value.unwrap().split_whitespace().collect()
}

#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn every_printable_character_of_a_target_arrives_unchanged() {
    let (server, _) = echoing_paths().await;
    through_both(server, async |at| {
        let mut client = Client::of(at).await;
        for c in ('!'..='~').filter(|c| *c != '#') {
            let target = format!("/a{c}?name={c}");
            assert_eq!(client.get(&target).await.text(), target);
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn unusual_requests_are_forwarded() {
    let (server, received) = echoing_paths().await;
    through_both(server, async |at| {
        for head in [
            "GET http://print:80/ HTTP/1.1\r\nHost: print",
            "GET http://print/ HTTP/1.1\r\nHost: PRINT:80",
            "GET https://print:443/ HTTP/1.1\r\nHost: print",
            "GET http://user@print/ HTTP/1.1\r\nHost: print",
            "GET http://[fd00::80]:80/ HTTP/1.1\r\nHost: [fd00::80]",
            "OPTIONS * HTTP/1.1\r\nHost: print",
            "GET / HTTP/1.1",
            "GET / HTTP/1.1\r\nHost: print\r\nHost: print",
            "\r\nGET  /  HTTP/1.1\r\nHost: print",
            "POST / HTTP/1.1\r\nHost: print\r\nContent-Length: 0, 0",
            "GET / HTTP/1.1\r\nHost: print\r\nX: a;\r\n\tb",
        ] {
            let response = Client::sending(at, &format!("{head}\r\n\r\n"))
                .await
                .hear()
                .await;
            assert_eq!(response.status, 200, "{head}");
            assert!(received.last().values("host").len() <= 1, "{head}");
        }
        assert_eq!(words(received.last().value("x")), ["a;", "b"]);
    })
    .await;
}

#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn unusual_responses_are_forwarded() {
    const RESPONSES: [&str; 6] = [
        "HTTP/1.1 200 OK\r\nX: a\r\n b\r\nContent-Length: 2\r\n\r\nok",
        "HTTP/1.1 200\r\nX: a b\r\nContent-Length: 2\r\n\r\nok",
        "\r\nHTTP/1.1  200  OK\nX: a\n\tb\nContent-Length: 2\n\nok",
        "HTTP/1.1 200 OK\r\nX: a b\r\nContent-Length: 2, 2\r\n\r\nok",
        "HTTP/1.0 200 OK\r\nX: a b\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nok\r\n0\r\n\r\n",
        "HTTP/1.1 200 OK\r\nX: a b\r\nTransfer-Encoding: chunked\r\n\r\n2 \nok\n0\n\n",
    ];
    let (server, _) = answering(|r| RESPONSES[r.path[1..].parse::<usize>().unwrap()].into()).await;
    through_both(server, async |at| {
        for (index, sent) in RESPONSES.iter().enumerate() {
            let response = Client::of(at).await.get(&format!("/{index}")).await;
            assert_eq!((response.status, response.text()), (200, "ok"), "{sent}");
            assert_eq!(words(response.value("x")), ["a", "b"], "{sent}");
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn a_chunked_body_is_forwarded_with_any_method() {
    let (server, received) = answering(|_| whole("200 OK", b"")).await;
    through_both(server, async |at| {
        for method in ["GET", "HEAD", "DELETE", "OPTIONS", "POST"] {
            let request = format!(
                "{method} / HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n\
                 3\r\njob\r\n0\r\n\r\n"
            );
            assert_eq!(Client::sending(at, &request).await.hear().await.status, 200);
            assert_eq!(received.last().body, b"job", "{method}");
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn http_1_0_keep_alive_stays_on_one_server_connection() {
    let response = "HTTP/1.0 200 OK\r\nConnection: Keep-Alive\r\nContent-Length: 0\r\n\r\n";
    let (server, received) = answering(move |_| response.into()).await;
    through_both(server, async |at| {
        let mut client = Client::of(at).await;
        let mut connections = Vec::new();
        for _ in 0..2 {
            client
                .say("GET / HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n")
                .await;
            assert_eq!(client.hear().await.value("connection"), Some("keep-alive"));
            assert_eq!(received.last().value("connection"), Some("keep-alive"));
            connections.push(received.last().connection);
        }
        assert_eq!(connections[0], connections[1]);
    })
    .await;
}

#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn upgrade_required_names_the_protocol() {
    let status = "426 Upgrade Required\r\nConnection: Upgrade\r\nUpgrade: TLS/1.2";
    let (server, _) = answering(move |_| whole(status, b"")).await;
    through_both(server, async |at| {
        assert_eq!(
            Client::of(at).await.get("/").await.value("upgrade"),
            Some("TLS/1.2")
        );
    })
    .await;
}

/// HAProxy answers 502. The agent does so only for HTTP/1.0, which has no transfer codings.
#[tokio::test]
async fn a_response_keeps_its_transfer_coding() {
    for rest in ["gzip, chunked\r\n\r\n1\r\nz\r\n0\r\n\r\n", "gzip\r\n\r\nz"] {
        let server = handling(move |mut reader| async move {
            reader.head().await?;
            let response = format!("HTTP/1.1 200 OK\r\nTransfer-Encoding: {rest}");
            reader.send(response.as_bytes()).await
        })
        .await;
        let (_lab, at) = in_front_of(server).await;
        let mut client = Client::sending(at, "GET / HTTP/1.1\r\nHost: print\r\n\r\n").await;
        assert_eq!(
            client.hear_head().await.value("transfer-encoding"),
            Some("gzip, chunked")
        );
        let mut body = String::new();
        in_time(client.read_to_string(&mut body)).await;
        assert_eq!(body, "1\r\nz\r\n0\r\n\r\n");
        assert_eq!(
            Client::sending(at, "GET / HTTP/1.0\r\n\r\n")
                .await
                .hear()
                .await
                .status,
            502
        );
    }
}

/// The server echoes the chunked body, so both directions see every possible split.
#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn chunks_and_trailers_survive_when_sent_byte_by_byte() {
    let server = handling(|mut reader| async move {
        reader.head().await?;
        reader.stream.set_nodelay(true)?;
        reader
            .send(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
            .await?;
        loop {
            let byte = reader.read_u8().await?;
            reader.stream.write_u8(byte).await?;
            sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
    through_both(server, async |at| {
        let request = "PUT / HTTP/1.1\r\nHost: print\r\nX: a\r\n b\r\nConnection: close\r\n\
            Transfer-Encoding: chunked\r\n\r\n01;x=y\r\na\r\n1\r\nb\r\n0\r\nSum: 7\r\n\r\n";
        let mut client = Client::of(at).await;
        client.stream.set_nodelay(true).unwrap();
        for byte in request.bytes() {
            client.say([byte]).await;
            sleep(Duration::from_millis(1)).await;
        }
        assert_eq!(client.hear_head().await.status, 200);
        let mut body = String::new();
        in_time(client.read_to_string(&mut body)).await;
        let merged = body.replace("1\r\na\r\n1\r\nb", "2\r\nab");
        assert_eq!(merged, "2\r\nab\r\n0\r\nsum: 7\r\n\r\n");
    })
    .await;
}
