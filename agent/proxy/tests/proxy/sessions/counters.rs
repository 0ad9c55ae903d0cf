//! Compares the counters with those of HAProxy 2.6 for the same traffic.

use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::model::Balance;
use ha_core::routing::counters::{Counters, PeakCounter, SumCounter, TimingPhase};
use std::net::SocketAddr;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Echoes, and aborts or closes on command.
async fn obedient() -> SocketAddr {
    serve(own_address(), |mut s| async move {
        let mut reported = [0; 100];
        loop {
            let n = s.read(&mut reported).await?;
            match &reported[..n] {
                b"" => return s.shutdown().await,
                b"RST" => {
                    reset(s);
                    return Ok(());
                }
                b"FIN" => {
                    s.write_all(b"bye").await?;
                    return s.shutdown().await;
                }
                other => s.write_all(other).await?,
            }
        }
    })
    .await
}

async fn say(client: &mut TcpStream, what: &[u8]) -> Vec<u8> {
    client.write_all(what).await.unwrap();
    let mut heard = vec![0; 100];
    let n = client.read(&mut heard).await.unwrap_or_default();
    heard.truncate(n);
    heard
}

fn sums(numbers: &Counters, of: &[SumCounter]) -> Vec<u64> {
    of.iter().map(|sum| numbers.sum(*sum)).collect()
}

#[tokio::test]
async fn sessions_are_counted_as_haproxy_counts_them() {
    let (lab, at) = Lab::in_front_of(2, obedient().await).await;
    let mut client = connect(at).await;
    assert_eq!(say(&mut client, b"hi").await, b"hi");
    drop(client);
    let mut client = connect(at).await;
    assert_eq!(say(&mut client, b"FIN").await, b"bye");
    drop(client);
    let mut client = connect(at).await;
    say(&mut client, b"hi").await;
    reset(client);
    lab.wait_idle().await;
    let mut client = connect(at).await;
    say(&mut client, b"RST").await;
    drop(client);
    // Two at once.
    let (mut one, mut two) = (connect(at).await, connect(at).await);
    say(&mut one, b"hi").await;
    say(&mut two, b"hi").await;
    drop((one, two));
    lab.wait_idle().await;

    let counters = lab.proxy.counters();
    let server = &counters.servers[&ServerId(1)];
    let (backend, frontend) = (&counters.backends["b"], &counters.frontends["f"]);
    use SumCounter::*;
    let everywhere = [Sessions, BytesIn, BytesOut];
    for numbers in [&server.numbers, &backend.numbers, &frontend.numbers] {
        assert_eq!(sums(numbers, &everywhere), [6, 2 * 4 + 3 + 3, 2 * 4 + 3]);
        assert!(numbers.peak(PeakCounter::Sessions) >= 2, "{numbers:?}");
        assert!(
            (1..=6).contains(&numbers.peak(PeakCounter::Rate)),
            "{numbers:?}"
        );
        assert!(numbers.last.0 > wall().0 - 60_000, "{numbers:?}");
    }
    let to_servers = [
        Connects,
        Balanced,
        ClientAborts,
        ServerAborts,
        ResponseErrors,
    ];
    let none = [Retries, Redispatches, Unconnected, Reuses];
    for numbers in [&server.numbers, &backend.numbers] {
        assert_eq!(sums(numbers, &to_servers), [6, 6, 1, 1, 1]);
        assert_eq!(sums(numbers, &none), [0; 4]);
        assert_eq!(numbers.means[TimingPhase::Total as usize].of, 6);
    }
    assert_eq!((server.now, backend.now, frontend.now), (0, 0, 0));
    assert!(counters.rate > 0 && counters.numbers.peak(PeakCounter::Sessions) >= 2);
    assert_eq!(sums(&counters.numbers, &everywhere), [6, 14, 11]);

    lab.proxy.reset_peaks();
    let numbers = lab.server_counters(1).numbers;
    assert_eq!(
        (numbers.peak(PeakCounter::Sessions), numbers.sum(Sessions)),
        (0, 6)
    );
}

/// Round robin over a refusing server and a working one. HAProxy shows `stot=2 wredis=2 lbtot=2`
/// and `stot=2 lbtot=2`, and `stot=2 wredis=2 lbtot=4 connect=4` for the backend.
#[tokio::test]
async fn a_session_that_goes_elsewhere_is_counted_at_both_servers() {
    let mut behind = backend(
        "b",
        vec![server(1, refusing().await), server(2, obedient().await)],
    );
    behind.balance = Balance::First;
    let (lab, at) = Lab::tcp(1, behind).await;
    for _ in 0..2 {
        let mut client = connect(at).await;
        say(&mut client, b"hi").await;
    }
    lab.wait_idle().await;
    let counters = lab.proxy.counters();
    let of = |id| &counters.servers[&ServerId(id)].numbers;
    use SumCounter::*;
    let shown = [
        Sessions,
        Redispatches,
        Retries,
        Balanced,
        Connects,
        Unconnected,
    ];
    assert_eq!(sums(of(1), &shown), [2, 2, 0, 2, 2, 0]);
    assert_eq!(sums(of(2), &shown), [2, 0, 0, 2, 2, 0]);
    let backend = &counters.backends["b"].numbers;
    assert_eq!(sums(backend, &shown), [2, 2, 0, 4, 4, 0]);
}

/// Without a usable server, HAProxy shows `econ=1` for the backend and nothing for the server.
#[tokio::test]
async fn a_session_without_a_server_is_counted_in_its_backend() {
    let mut down = server(1, obedient().await);
    down.up = false;
    let behind = backend("b", vec![down]);
    let (lab, at) = Lab::tcp(1, behind).await;
    expect_refused(at).await;
    let counted = || {
        let counters = lab.proxy.counters();
        let shown = [SumCounter::Sessions, SumCounter::Unconnected];
        let backend = sums(&counters.backends["b"].numbers, &shown);
        (
            backend,
            sums(&counters.servers[&ServerId(1)].numbers, &shown),
        )
    };
    until("it is counted", || counted() == (vec![1, 1], vec![0, 0])).await;
}
