//! Tests sending and accepting the PROXY protocol.

use crate::lab::*;
use ha_core::base::id::ServerId;
use ha_core::model::proxy_header::{self, HeaderParse, ProxiedAddresses};
use ha_core::model::{BindingMode, ClientLimit, SendProxy};
use ha_core::routing::view::BackendView;
use ha_core::state::stick::{StickEntry, StickKey};
use ha_proxy::SessionFilter;
use std::net::{IpAddr, SocketAddr};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::{Duration, Instant};

/// The address of the trusted proxies.
const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 77));
const UNTRUSTED: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(127, 0, 0, 78));
const BIG: usize = 8 << 20;

async fn lab(backend: BackendView) -> (Lab, SocketAddr) {
    let address = own_address();
    let [port] = free_ports(address).await;
    let mut frontend = frontend(address, &[port]);
    frontend.spec.accept_proxy = vec!["127.0.0.77".parse().unwrap(), "fd00::/8".parse().unwrap()];
    let lab = Lab::start(2, routes(frontend, backend)).await;
    (lab, SocketAddr::new(address, port))
}

fn ends(source: &str, destination: &str) -> ProxiedAddresses {
    ProxiedAddresses {
        source: source.parse().unwrap(),
        destination: destination.parse().unwrap(),
    }
}

/// A server that sends back the PROXY header as a line, and then echoes.
async fn reporting_server() -> SocketAddr {
    serve(own_address(), |mut s| async move {
        let mut bytes = Vec::new();
        let (length, ends) = loop {
            match proxy_header::read(&bytes) {
                HeaderParse::Complete { length, ends } => break (length, ends),
                HeaderParse::Incomplete => {
                    assert_ne!(s.read_buf(&mut bytes).await?, 0, "{bytes:?}")
                }
                HeaderParse::Invalid(why) => panic!("{why}: {bytes:?}"),
            }
        };
        let reported = ends.map_or("itself".to_owned(), |e| {
            format!("{} {}", e.source, e.destination)
        });
        s.write_all(format!("{reported}\n").as_bytes()).await?;
        s.write_all(&bytes[length..]).await?;
        let (mut r, mut w) = s.split();
        tokio::io::copy(&mut r, &mut w).await?;
        w.shutdown().await
    })
    .await
}

async fn line(client: &mut TcpStream) -> String {
    let mut line = String::new();
    loop {
        match name_of(client).await {
            '\n' => return line,
            c => line.push(c),
        }
    }
}

#[tokio::test]
pub async fn the_proxy_header_precedes_the_first_byte() {
    for version in [SendProxy::V1, SendProxy::V2] {
        let mut behind = backend_of(reporting_server().await);
        behind.send_proxy = version;
        let (lab, at) = Lab::tcp(1, behind).await;
        let mut client = connect(at).await;
        let own = client.local_addr().unwrap();
        // The header is sent without waiting for the client's first byte.
        assert_eq!(line(&mut client).await, format!("{own} {at}"));
        let (mut r, mut w) = client.into_split();
        let sent: Vec<u8> = (0..BIG).map(|n| (n * 7 % 251) as u8).collect();
        let copy = sent.clone();
        let writing = tokio::spawn(async move {
            w.write_all(&copy).await.unwrap();
            w.shutdown().await.unwrap();
        });
        let mut got = Vec::new();
        in_time(r.read_to_end(&mut got)).await;
        writing.await.unwrap();
        assert!(got == sent, "{} bytes came back of {BIG}", got.len());
        // The header's bytes do not count as the client's.
        until("counted", || lab.server_counters(1).bytes_in == BIG as u64).await;
    }
}

#[tokio::test]
async fn a_trusted_proxy_header_sets_the_client() {
    let mut behind = backend_of(reporting_server().await);
    behind.send_proxy = SendProxy::V2;
    let (lab, at) = lab(behind).await;
    let pairs = [
        ends("192.0.2.7:56324", "10.0.0.100:5022"),
        ends("[2001:db8::7]:1", "[2001:db8::100]:65535"),
    ];
    for version in [SendProxy::V1, SendProxy::V2] {
        for ends in pairs {
            let mut client = connect_from(PEER, at).await;
            let header = proxy_header::for_client(version, ends);
            client
                .write_all(&[&header[..], b"hello"].concat())
                .await
                .unwrap();
            let reported = line(&mut client).await;
            assert_eq!(reported, format!("{} {}", ends.source, ends.destination));
            let mut hello = [0; 5];
            client.read_exact(&mut hello).await.unwrap();
            assert_eq!(&hello, b"hello");
            let filter = SessionFilter {
                client: Some(ends.source.ip()),
                server: None,
            };
            let (found, _) = lab.proxy.sessions(filter, 10);
            assert_eq!(found[0].client, ends.source);
        }
    }
    // The header may be split anywhere.
    let mut client = connect_from(PEER, at).await;
    for byte in proxy_header::for_client(SendProxy::V1, pairs[0]) {
        client.write_all(&[byte]).await.unwrap();
        tokio::task::yield_now().await;
    }
    assert!(line(&mut client).await.starts_with("192.0.2.7:56324 "));
    // A header without addresses makes the peer the client.
    for version in [SendProxy::V1, SendProxy::V2] {
        let mut client = connect_from(PEER, at).await;
        let header = proxy_header::for_local(version);
        client.write_all(&header).await.unwrap();
        let own = client.local_addr().unwrap();
        assert_eq!(line(&mut client).await, format!("{own} {at}"));
    }
}

#[tokio::test]
async fn untrusted_peers_are_refused_with_or_without_a_header() {
    let (lab, at) = lab(backend_of(echo_server("a").await)).await;
    let header = proxy_header::for_client(SendProxy::V1, ends("192.0.2.7:1", "10.0.0.1:2"));
    for sent in [&header[..], b"", b"GET / HTTP/1.1\r\n\r\n"] {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind((UNTRUSTED, 0).into()).unwrap();
        // The reset may arrive during the connect or before this write.
        if let Ok(mut outsider) = socket.connect(at).await {
            let _ = outsider.write_all(sent).await;
            expect_reset(&mut outsider).await;
        }
    }
    assert_eq!(
        (lab.proxy.counters().refused, lab.proxy.counters().total),
        (3, 0)
    );
    for sent in [
        &b"GET / HTTP/1.1\r\n\r\n"[..],
        b"PROXY TCP4 1\r\n",
        &[0; 5000],
    ] {
        let mut peer = connect_from(PEER, at).await;
        peer.write_all(sent).await.unwrap();
        expect_reset(&mut peer).await;
    }
    // A truncated header.
    let mut peer = connect_from(PEER, at).await;
    peer.write_all(&header[..10]).await.unwrap();
    peer.shutdown().await.unwrap();
    expect_reset(&mut peer).await;
    assert_eq!(lab.proxy.counters().total, 4);
    lab.wait_idle().await;
    let servers = lab.proxy.counters().servers;
    let reached: u64 = servers.values().map(|s| s.total).sum();
    assert_eq!(reached, 0, "no server was reached");
}

#[tokio::test]
async fn a_missing_proxy_header_times_out() {
    let (lab, at) = lab(backend_of(echo_server("a").await)).await;
    let begun = Instant::now();
    let mut silent = connect_from(PEER, at).await;
    let mut slow = connect_from(PEER, at).await;
    slow.write_all(b"PROXY TCP4 192").await.unwrap();
    expect_reset(&mut silent).await;
    expect_reset(&mut slow).await;
    let waited = begun.elapsed();
    assert!(waited > Duration::from_secs(4), "{waited:?}");
    lab.wait_idle().await;
}

#[test]
#[ignore = "bounds real time: use tests/run"]
fn a_missing_proxy_header_is_given_up_in_time() {
    ha_test_support::assert_ends_within(a_missing_proxy_header_times_out, Duration::from_secs(8));
}

#[tokio::test]
async fn limits_and_bindings_apply_to_the_proxied_client() {
    let servers = vec![
        server(1, echo_server("a").await),
        server(2, echo_server("b").await),
    ];
    let mut behind = backend("b", servers);
    behind.persistence = sticky(BindingMode::Async);
    let (lab, at) = lab(behind).await;
    lab.change(|f, _| {
        f.spec.limit = ClientLimit {
            sessions: Some(2),
            ..ClientLimit::default()
        };
    });
    let as_client = async |client: &str| {
        let mut stream = connect_from(PEER, at).await;
        let ends = ends(&format!("{client}:1000"), "10.0.0.100:5022");
        let header = proxy_header::for_client(SendProxy::V2, ends);
        stream.write_all(&header).await.unwrap();
        stream
    };
    let mut kept = Vec::new();
    for (client, id, name) in [
        ("192.0.2.1", 2, 'b'),
        ("192.0.2.2", 1, 'a'),
        ("192.0.2.3", 2, 'b'),
    ] {
        let key = StickKey {
            table: "b".into(),
            client: client.parse().unwrap(),
        };
        let bound = StickEntry {
            server: ServerId(id),
            host: [127, 0, 0, 1].into(),
            bound_at: wall(),
            used_at: wall(),
            expire: Duration::from_secs(1800),
        };
        lab.bind(key, bound);
        for _ in 0..2 {
            let mut stream = as_client(client).await;
            assert_eq!(name_of(&mut stream).await, name, "{client}");
            kept.push(stream);
        }
        expect_reset(&mut as_client(client).await).await;
    }
    let limited = lab.proxy.counters().frontends["f"].limited;
    assert_eq!(limited.connections, 3);
    assert_eq!(limited.last, Some(IpAddr::from([192, 0, 2, 3])));
}
