//! A complete body is delivered whole, and a truncated one never looks complete, also when the
//! server responds before the upload has ended.

use crate::http::client::Client;
use crate::http::haproxy::through_both;
use crate::http::servers::*;
use crate::http::{http_lab, in_front_of};
use crate::lab::*;
use ha_core::model::HttpMode;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};

const SIZE: usize = 1_000_000;
/// More than the kernel buffers of both connections hold.
const HUGE: usize = 32 << 20;

fn job() -> Vec<u8> {
    (0..SIZE).map(|n| (n % 251) as u8).collect()
}

fn post(length: usize) -> String {
    format!("POST / HTTP/1.1\r\nHost: print\r\nContent-Length: {length}\r\n\r\n")
}

/// Starts a server that responds to the headers, pauses, reads the body and reports the result.
async fn early_server(status: &'static str) -> (SocketAddr, mpsc::Receiver<io::Result<Vec<u8>>>) {
    let (report, bodies) = mpsc::channel(1);
    let at = handling(move |mut reader| {
        let report = report.clone();
        async move {
            let mut request = reader.head().await?.unwrap();
            reader.send(&whole(status, b"")).await?;
            sleep(Duration::from_millis(300)).await;
            let read = reader.body(&mut request).await;
            let _ = report.send(read.map(|()| request.body)).await;
            Ok(())
        }
    })
    .await;
    (at, bodies)
}

/// NTLM authenticates the connection, so the second round must arrive on the same one.
#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn an_early_challenge_keeps_both_connections() {
    let server = handling(|mut reader| async move {
        let mut first = reader.head().await?.unwrap();
        let challenge = whole("401 Unauthorized\r\nWWW-Authenticate: NTLM abcd", b"");
        reader.send(&challenge).await?;
        reader.body(&mut first).await?;
        let mut second = reader.head().await?.unwrap();
        reader.body(&mut second).await?;
        assert!(first.body == job() && second.body == job());
        reader.send(&whole("200 OK", b"")).await
    })
    .await;
    let chunked = "POST / HTTP/1.1\r\nHost: print\r\nTransfer-Encoding: chunked\r\n\r\n";
    let chunks = [format!("{SIZE:x}\r\n").as_bytes(), &job(), b"\r\n0\r\n\r\n"].concat();
    through_both(server, async |at| {
        for (head, body) in [(post(SIZE).as_str(), &job()), (chunked, &chunks)] {
            let mut client = Client::sending(at, [head.as_bytes(), &body[..1000]].concat()).await;
            assert_eq!(client.hear().await.status, 401);
            client
                .say([&body[1000..], head.as_bytes(), body].concat())
                .await;
            assert_eq!(client.hear().await.status, 200);
        }
    })
    .await;
}

#[tokio::test]
pub async fn an_upload_that_was_accepted_early_arrives_whole() {
    for status in ["200 OK", "200 OK\r\nConnection: close"] {
        let (server, mut bodies) = early_server(status).await;
        let (_lab, at) = in_front_of(server).await;
        let mut client = Client::sending(at, post(SIZE)).await;
        assert_eq!(client.hear().await.status, 200);
        client.say(job()).await;
        drop(client);
        let body = timeout(BOUND, bodies.recv()).await.unwrap().unwrap();
        assert!(body.unwrap() == job(), "{status}");
    }
}

#[tokio::test]
pub async fn an_abandoned_upload_resets_the_server() {
    for status in ["200 OK", "401 Unauthorized"] {
        let (server, mut bodies) = early_server(status).await;
        let (lab, at) = in_front_of(server).await;
        let mut client = Client::sending(at, post(SIZE) + "half").await;
        client.hear().await;
        drop(client);
        let body = timeout(BOUND, bodies.recv()).await.unwrap().unwrap();
        assert_eq!(body.unwrap_err().kind(), ErrorKind::ConnectionReset);
        lab.wait_idle().await;
    }
}

#[tokio::test]
async fn an_upload_that_stalls_after_the_response_times_out() {
    let (server, _bodies) = early_server("200 OK").await;
    let (lab, at) = in_front_of(server).await;
    lab.change(|f, _| f.spec.client_timeout = Duration::from_secs(1));
    let mut client = Client::sending(at, post(SIZE) + "half").await;
    assert_eq!(client.hear().await.status, 200);
    expect_reset(&mut client.stream).await;
}

#[tokio::test]
pub async fn a_server_that_accepts_an_upload_and_dies_resets_the_client() {
    let server = handling(|mut reader| async move {
        reader.head().await?;
        reader.send(&whole("200 OK", b"")).await?;
        reader.read_u8().await?;
        reset(reader.stream);
        Ok(())
    })
    .await;
    let (_lab, at) = in_front_of(server).await;
    let mut client = Client::sending(at, post(SIZE)).await;
    assert_eq!(client.hear().await.status, 200);
    client.say("half").await;
    expect_reset(&mut client.stream).await;
}

/// Many clients read the response only after they have sent the whole body.
#[tokio::test]
async fn a_rejection_reaches_a_client_that_is_still_sending() {
    let server = handling(|mut reader| async move {
        reader.head().await?;
        let response = whole("413 Too Large\r\nConnection: close", b"too large");
        reader.send(&response).await
    })
    .await;
    let (_lab, at) = in_front_of(server).await;
    let mut client = Client::of(at).await;
    client
        .say([post(HUGE).into_bytes(), vec![0; HUGE]].concat())
        .await;
    let response = client.hear().await;
    assert_eq!((response.status, response.text()), (413, "too large"));
}

#[tokio::test]
pub async fn a_truncated_response_resets_the_client() {
    for (rest, with_reset) in [
        ("Content-Length: 9\r\n\r\nhalf", false),
        ("Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n", false),
        (
            "Transfer-Encoding: chunked\r\n\r\n4\r\nhalf\r\n0\r\n",
            false,
        ),
        ("\r\nhalf", true),
    ] {
        let server = handling(move |mut reader| async move {
            reader.head().await?;
            reader
                .send(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes())
                .await?;
            if with_reset {
                reset(reader.stream);
            }
            Ok(())
        })
        .await;
        let (_lab, at) = in_front_of(server).await;
        for version in ["1.0", "1.1"] {
            let mut client =
                Client::sending(at, format!("GET / HTTP/{version}\r\nHost: print\r\n\r\n")).await;
            expect_reset(&mut client.stream).await;
        }
    }
}

/// The kernel reports a reset only once. If a write gets that error, a read sees a clean EOF.
#[tokio::test]
async fn a_reset_during_an_upload_does_not_complete_the_response() {
    let server = handling(|mut reader| async move {
        reader.head().await?;
        reader.send(b"HTTP/1.0 500 Error\r\n\r\nhalf").await?;
        sleep(Duration::from_millis(500)).await;
        reset(reader.stream);
        Ok(())
    })
    .await;
    let (_lab, at) = in_front_of(server).await;
    let mut client = Client::sending(at, post(HUGE)).await;
    let _ = client.stream.write_all(&vec![0; HUGE]).await;
    let mut response = Vec::new();
    let _ = timeout(BOUND, client.read_to_end(&mut response))
        .await
        .unwrap();
    assert!(
        response.ends_with(b"half\r\n"),
        "{}",
        response.escape_ascii()
    );
}

/// The response waits in the proxy's buffers while the other timeouts expire. A stray line end,
/// which old clients send after a request, would make the kernel reset a closed socket.
#[tokio::test]
async fn a_client_that_pauses_gets_the_whole_response() {
    for (version, size) in [("1.0", SIZE), ("1.1", SIZE), ("1.1", HUGE)] {
        let (server_at, _) = answering(move |_| whole("200 OK", &vec![7; size])).await;
        let mut behind = backend_of(server_at);
        behind.server_timeout = Duration::from_secs(2);
        let mode = HttpMode {
            request_timeout: Duration::from_secs(2),
            ..HttpMode::default()
        };
        let (_lab, at) = http_lab(mode, behind).await;
        let mut client =
            Client::sending(at, format!("GET / HTTP/{version}\r\nHost: print\r\n\r\n")).await;
        sleep(Duration::from_secs(3)).await;
        client.say("\r\n").await;
        client.hear_head().await;
        let mut body = vec![0; size];
        in_time(client.read_exact(&mut body)).await;
        assert!(body == vec![7; size]);
    }
}
