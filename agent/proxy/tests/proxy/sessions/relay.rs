//! Tests relaying in both directions, half-closes, idle timeouts and view changes.

use crate::lab::*;
use ha_core::state::overlay::Liveness;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

fn noise(seed: u64, len: usize) -> Vec<u8> {
    (0..len as u64)
        .map(|i| (ha_core::base::hash::mix(seed ^ (i / 8)) >> (i % 8 * 8)) as u8)
        .collect()
}

async fn say_and_hear(
    stream: &mut TcpStream,
    say: &[u8],
    chunk: usize,
) -> std::io::Result<Vec<u8>> {
    let (mut r, mut w) = stream.split();
    let mut heard = Vec::new();
    let say = async {
        for part in say.chunks(chunk) {
            w.write_all(part).await?;
        }
        w.shutdown().await
    };
    let (reported, all) = tokio::join!(say, r.read_to_end(&mut heard));
    reported?;
    all?;
    Ok(heard)
}

#[tokio::test]
pub async fn every_byte_arrives_in_either_closing_order() {
    let rows: [(usize, usize, usize); 6] = [
        (8 << 20, 5 << 20, 1 << 20),
        (3 << 20, 9 << 20, 100_000),
        (0, 4 << 20, 70_000),
        (4 << 20, 0, 70_000),
        (0, 0, 1),
        (300_000, 200_000, 777),
    ];
    for (row, (up, down, chunk)) in rows.into_iter().enumerate() {
        let (up_bytes, down_bytes) = (noise(row as u64, up), noise(row as u64 + 100, down));
        let (expect, answer) = (up_bytes.clone(), down_bytes.clone());
        let at = serve(own_address(), move |mut s| {
            let (expect, answer) = (expect.clone(), answer.clone());
            async move {
                let heard = say_and_hear(&mut s, &answer, chunk).await?;
                assert!(
                    heard == expect,
                    "the server received other data: {} of {} bytes",
                    heard.len(),
                    expect.len()
                );
                Ok(())
            }
        })
        .await;
        let (lab, front) = Lab::in_front_of(1, at).await;
        let mut client = connect(front).await;
        let heard = timeout(BOUND, say_and_hear(&mut client, &up_bytes, chunk))
            .await
            .expect("in time")
            .unwrap();
        assert!(
            heard == down_bytes,
            "row {row}: {} of {} bytes",
            heard.len(),
            down_bytes.len()
        );
        lab.wait_idle().await;
        let c = lab.proxy.counters().servers.into_values().next().unwrap();
        assert_eq!(
            (c.bytes_in, c.bytes_out, c.total, c.now),
            (up as u64, down as u64, 1, 0),
            "row {row}"
        );
    }
}

#[tokio::test]
pub async fn a_client_that_reads_slowly_gets_everything() {
    let down = noise(7, 6 << 20);
    let answer = down.clone();
    let at = serve(own_address(), move |mut s| {
        let answer = answer.clone();
        async move { s.write_all(&answer).await }
    })
    .await;
    let (_lab, front) = Lab::in_front_of(1, at).await;
    let mut client = connect(front).await;
    client.shutdown().await.unwrap();
    let mut heard = Vec::new();
    let mut part = vec![0; 30_000];
    loop {
        let n = in_time(client.read(&mut part)).await;
        if n == 0 {
            break;
        }
        heard.extend_from_slice(&part[..n]);
        tokio::task::yield_now().await;
    }
    assert!(heard == down);
}

#[tokio::test]
pub async fn a_reset_is_forwarded_in_both_directions() {
    let (sender, mut reported) = tokio::sync::mpsc::channel(1);
    let at = serve(own_address(), move |mut s| {
        let sender = sender.clone();
        async move {
            let mut b = [0];
            let got = s.read(&mut b).await;
            if matches!(got, Ok(1)) {
                socket2::SockRef::from(&s).set_linger(Some(Duration::ZERO))?;
            } else {
                let _ = sender.send(got.err().map(|e| e.kind())).await;
            }
            Ok(())
        }
    })
    .await;
    let (lab, front) = Lab::in_front_of(1, at).await;
    let mut client = connect(front).await;
    client.write_all(b"x").await.unwrap();
    expect_reset(&mut client).await;
    let client = connect(front).await;
    until("connected", || {
        lab.proxy.counters().servers.values().any(|s| s.total == 2)
    })
    .await;
    reset(client);
    assert_eq!(
        timeout(BOUND, reported.recv()).await.unwrap().unwrap(),
        Some(std::io::ErrorKind::ConnectionReset)
    );
}

#[tokio::test]
pub async fn an_answer_given_while_the_client_still_sends_arrives() {
    // As with a 413 response, the server replies, sends EOF and closes with unread data.
    let at = serve(own_address(), |mut s| async move {
        let mut b = [0; 1000];
        s.read_exact(&mut b).await?;
        s.write_all(b"no").await?;
        s.shutdown().await?;
        tokio::time::sleep(Duration::from_millis(20)).await;
        Ok(())
    })
    .await;
    let (_lab, front) = Lab::in_front_of(1, at).await;
    let client = connect(front).await;
    let (mut r, mut w) = client.into_split();
    let sender = tokio::spawn(async move { while w.write_all(&[0; 10_000]).await.is_ok() {} });
    let mut answer = [0; 2];
    in_time(r.read_exact(&mut answer)).await;
    assert_eq!(&answer, b"no");
    timeout(BOUND, sender)
        .await
        .expect("the client's writes fail")
        .unwrap();
}

#[tokio::test]
async fn a_silent_session_is_reset_by_the_idle_timeout_of_either_side() {
    let idle = Duration::from_millis(300);
    for (client_timeout, server_timeout) in [(idle, Duration::ZERO), (Duration::ZERO, idle)] {
        let (lab, at) = Lab::in_front_of(1, echo_server("a").await).await;
        lab.change(|f, b| {
            f.spec.client_timeout = client_timeout;
            b.server_timeout = server_timeout;
        });
        let began = Instant::now();
        expect_refused(at).await;
        assert!(began.elapsed() > idle * 2 / 3, "{:?}", began.elapsed());
        lab.wait_idle().await;
    }
}

#[tokio::test]
#[ignore = "bounds real time: use tests/run"]
async fn traffic_keeps_a_session_and_silence_ends_it_in_time() {
    for (client_ms, server_ms) in [(300, 0), (0, 300)] {
        let at = echo_server("a").await;
        let (address, [port]) = (own_address(), free_ports(own_address()).await);
        let (mut f, mut b) = (frontend(address, &[port]), backend_of(at));
        (f.spec.client_timeout, b.server_timeout) = (
            Duration::from_millis(client_ms),
            Duration::from_millis(server_ms),
        );
        let lab = Lab::start(1, routes(f, b)).await;
        let mut client = connect(SocketAddr::new(address, port)).await;
        assert_eq!(name_of(&mut client).await, 'a');
        // Occasional traffic keeps the session open for twice the timeout.
        let talking = Instant::now();
        while talking.elapsed() < Duration::from_millis(600) {
            echoes(&mut client).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let silent = Instant::now();
        expect_reset(&mut client).await;
        let after = silent.elapsed();
        ha_test_support::assert_timing!(
            Latency,
            after > Duration::from_millis(200) && after < Duration::from_millis(900),
            "{after:?}"
        );
        lab.wait_idle().await;
    }
}

#[tokio::test]
pub async fn a_half_close_starts_the_fin_timeout() {
    // The server sends its name and then stays silent.
    let mute = serve(own_address(), |mut s| async move {
        s.write_all(b"a").await?;
        std::future::pending().await
    });
    let mut b = backend_of(mute.await);
    b.server_fin_timeout = Duration::from_millis(300);
    let (lab, at) = Lab::tcp(1, b).await;
    let (mut goes_on, mut has_sent_all) = (connect(at).await, connect(at).await);
    for client in [&mut goes_on, &mut has_sent_all] {
        assert_eq!(name_of(client).await, 'a');
    }
    let begin = Instant::now();
    has_sent_all.shutdown().await.unwrap();
    expect_reset(&mut has_sent_all).await;
    assert!(
        begin.elapsed() >= Duration::from_millis(200),
        "{:?}",
        begin.elapsed()
    );
    assert_eq!(lab.proxy.counters().sessions, 1, "the other has no timeout");
}

#[tokio::test]
async fn a_client_times_out_after_the_servers_eof() {
    let has_sent_all = serve(own_address(), |mut s| async move {
        s.write_all(b"a").await?;
        s.shutdown().await?;
        std::future::pending().await
    });
    let (address, [port]) = (own_address(), free_ports(own_address()).await);
    let mut f = frontend(address, &[port]);
    f.spec.client_fin_timeout = Duration::from_millis(300);
    let lab = Lab::start(1, routes(f, backend_of(has_sent_all.await))).await;
    let begin = Instant::now();
    let mut stays = connect(SocketAddr::new(address, port)).await;
    assert_eq!(name_of(&mut stays).await, 'a');
    lab.wait_idle().await;
    let took = begin.elapsed();
    assert!(took >= Duration::from_millis(200), "{took:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_view_changes_disturb_no_session() {
    let (a, b) = (echo_server("a").await, echo_server("b").await);
    let (lab, at) = Lab::tcp(2, backend("b", vec![server(1, a), server(2, b)])).await;
    let clients: Vec<_> = (0..20)
        .map(|_| {
            tokio::spawn(async move {
                let mut client = connect(at).await;
                name_of(&mut client).await;
                let (message, mut back) = (noise(1, 50_000), vec![0; 50_000]);
                for _ in 0..100 {
                    let (mut r, mut w) = client.split();
                    let (reported, heard) =
                        tokio::join!(w.write_all(&message), r.read_exact(&mut back));
                    reported.unwrap();
                    heard.unwrap();
                    assert!(back == message);
                }
                for _ in 0..20 {
                    let mut new_client = connect(at).await;
                    name_of(&mut new_client).await;
                    echoes(&mut new_client).await;
                }
            })
        })
        .collect();
    for n in 0..1000u32 {
        lab.change(|f, b| {
            f.spec.maxconn = 1000 + n;
            b.servers[0].share = (n % 5 + 1) * 100;
            b.servers[1].maxconn = 500 + n % 3;
            b.servers[(n % 2) as usize].liveness = if n % 3 == 0 {
                Liveness::Suspect
            } else {
                Liveness::Heard
            };
        });
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for client in clients {
        timeout(BOUND, client)
            .await
            .expect("in time")
            .expect("undisturbed");
    }
    lab.wait_idle().await;
    assert_eq!(lab.proxy.counters().total, 20 + 20 * 20);
}
