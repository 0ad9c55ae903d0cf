//! Upgraded connections are relayed unchanged.

use crate::http::client::Client;
use crate::http::in_front_of;
use crate::http::servers::*;
use crate::lab::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const ASK: &str = "GET /chat HTTP/1.1\r\nHost: print\r\nConnection: keep-alive, Upgrade\r\nUpgrade: websocket\r\n\
                   Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n";
const BIG: usize = 4 << 20;

#[tokio::test]
pub async fn a_websocket_echoes_through_it() {
    let at = handling(|mut reader| async move {
        // An ordinary request first, on the same connections.
        while let Some(request) = reader.head().await? {
            if request.value("upgrade") != Some("websocket") {
                reader.send(&whole("200 OK", b"plain")).await?;
                continue;
            }
            assert_eq!(request.value("connection"), Some("upgrade"));
            assert_eq!(request.value("sec-websocket-version"), Some("13"));
            assert!(request.value("x-forwarded-for").is_some());
            let accepted = b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n\
                Sec-WebSocket-Accept: s3pPLMBiTxaQ9kYGzzhZRbK+xOo=\r\n\r\nfirst";
            reader.send(accepted).await?;
            let (mut r, mut w) = reader.stream.split();
            tokio::io::copy(&mut r, &mut w).await?;
            return w.shutdown().await;
        }
        Ok(())
    })
    .await;
    let (lab, at) = in_front_of(at).await;
    let mut client = Client::of(at).await;
    assert_eq!(client.get("/").await.text(), "plain");
    // Bytes that follow the request in the same packet reach the server too.
    client.say(format!("{ASK}early")).await;
    let answer = client.hear().await;
    assert_eq!(
        (answer.status, answer.value("upgrade")),
        (101, Some("websocket"))
    );
    assert_eq!(answer.value("connection"), Some("upgrade"));
    assert_eq!(
        answer.value("sec-websocket-accept"),
        Some("s3pPLMBiTxaQ9kYGzzhZRbK+xOo=")
    );
    let sent: Vec<u8> = (0..BIG).map(|n| (n * 7 % 251) as u8).collect();
    let copy = sent.clone();
    let rest = client.rest();
    let (mut r, mut w) = client.stream.into_split();
    let writing = tokio::spawn(async move {
        w.write_all(&copy).await.unwrap();
        w.shutdown().await.unwrap();
    });
    let mut got = rest;
    in_time(r.read_to_end(&mut got)).await;
    writing.await.unwrap();
    assert_eq!(&got[..10], b"firstearly");
    assert!(got[10..] == sent, "{} bytes came back", got.len());
    lab.wait_idle().await;
    let server = lab.server_counters(1);
    assert_eq!((server.total, server.now), (1, 0));
    assert!(server.bytes_in > BIG as u64 && server.bytes_out > BIG as u64);
}

#[tokio::test]
async fn a_server_that_does_not_upgrade_answers_as_usual() {
    let (at, heard) = echoing_paths().await;
    let (_lab, at) = in_front_of(at).await;
    let mut client = Client::sending(at, ASK).await;
    let answer = client.hear().await;
    assert_eq!((answer.status, answer.text()), (200, "/chat"));
    assert_eq!(client.get("/next").await.text(), "/next");
    assert_eq!(heard.all().len(), 2);
}
