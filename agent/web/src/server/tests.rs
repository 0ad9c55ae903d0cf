//! Tests access and limits over real sockets.

use super::*;
use crate::connections::CONNECTIONS_MAX;
use crate::testing::MockAgent;
use ha_core::state::trust::Access;
use std::net::SocketAddr;
use tokio::io::AsyncReadExt as _;
use tokio::net::TcpStream;

/// Ends a test that hangs.
const WITHIN: Duration = Duration::from_secs(60);

async fn start(
    secure: Option<TlsHandshake>,
    plain: &[&str],
) -> (SocketAddr, Arc<Site>, Arc<MockAgent>) {
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    let plain = plain.iter().map(|n| n.parse().unwrap()).collect();
    let options = ListenerOptions {
        allow: None,
        secure,
        plain,
        connections: ConnectionCounts::default(),
    };
    let here = Handle::current();
    here.spawn(serve(listener, options, site.clone(), here.clone()));
    (at, site, agent)
}

/// Sends `request` and returns everything received until the server closes.
async fn exchange(at: SocketAddr, request: &str) -> String {
    let mut stream = TcpStream::connect(at).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    rest(&mut stream).await
}

async fn rest(stream: &mut TcpStream) -> String {
    let mut all = Vec::new();
    // A reset also ends the connection.
    let read = timeout(WITHIN, stream.read_to_end(&mut all)).await;
    read.expect("the connection closes in time").ok();
    String::from_utf8_lossy(&all).into_owned()
}

fn get(path: &str, more: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: a:1\r\n{more}Connection: close\r\n\r\n")
}

/// A TLS acceptor that always fails. Plain HTTP never reaches it.
fn failing_tls() -> Option<TlsHandshake> {
    Some(Arc::new(|_| {
        Box::pin(async { Err(io::ErrorKind::Other.into()) })
    }))
}

#[tokio::test]
async fn a_link_signs_in_over_a_real_connection() {
    let (at, site, agent) = start(None, &[]).await;
    let refused = exchange(at, &get("/api/v1/status", "")).await;
    assert!(
        refused.starts_with("HTTP/1.1 401") && refused.contains("www-authenticate"),
        "{refused}"
    );
    let link = site.link(agent.visitor("alice", Access::Viewer)).unwrap();
    let entered = exchange(at, &get(&link, "")).await;
    let cookie = entered.lines().find_map(|l| l.strip_prefix("set-cookie: "));
    let cookie = cookie.and_then(|c| c.split(';').next()).expect(&entered);
    let page = exchange(at, &get("/", &format!("Cookie: {cookie}\r\n"))).await;
    assert!(
        page.starts_with("HTTP/1.1 200") && page.contains("primary-1"),
        "{page}"
    );
}

#[tokio::test]
async fn plain_http_is_read_only_and_limited_to_listed_networks() {
    let (at, site, agent) = start(failing_tls(), &["127.0.0.0/8"]).await;
    let response = exchange(at, &get("/api/v1/status", "")).await;
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    let link = site.link(agent.visitor("alice", Access::Admin)).unwrap();
    let response = exchange(at, &get(&link, "")).await;
    assert!(response.starts_with("HTTP/1.1 403"), "{response}");
    let written = "POST /change HTTP/1.1\r\nHost: a:1\r\nOrigin: http://a:1\r\nConnection: close\r\nContent-Length: 0\r\n\r\n";
    assert!(exchange(at, written).await.starts_with("HTTP/1.1 403"));
    let (at, ..) = start(failing_tls(), &["10.0.0.0/8"]).await;
    let response = exchange(at, &get("/api/v1/status", "")).await;
    assert!(response.contains("requires HTTPS"), "{response}");
}

#[tokio::test]
async fn one_connection_too_many_is_closed_and_idle_ones_do_not_stay() {
    let (at, ..) = start(None, &["127.0.0.1"]).await;
    let mut idle = Vec::new();
    for _ in 0..CONNECTIONS_MAX.0 {
        idle.push(TcpStream::connect(at).await.unwrap());
    }
    // Connections are accepted in order, so the next one is over the limit.
    assert_eq!(exchange(at, &get("/api/v1/status", "")).await, "");
    drop(idle.pop());
    let served = async { while exchange(at, &get("/api/v1/status", "")).await.is_empty() {} };
    timeout(WITHIN, served)
        .await
        .expect("a permit was released");
    // Incomplete headers time out too.
    idle[0].write_all(b"GET / HTTP/1.1\r\nHost:").await.unwrap();
    for stream in &mut idle[..2] {
        rest(stream).await;
    }
}

#[tokio::test]
async fn oversized_and_malformed_requests_are_refused() {
    let (at, ..) = start(None, &["127.0.0.1"]).await;
    let long = format!("X-Long: {}\r\n", "x".repeat(HEADERS_MAX));
    let refused = exchange(at, &get("/", &long)).await;
    assert!(
        refused.starts_with("HTTP/1.1 431") || refused.is_empty(),
        "{refused}"
    );
    // The second form exceeds the sockets' buffers, so that an early close would fail its sender.
    for size in [BODY_MAX + 1, 16 << 20] {
        let head = format!("POST /change HTTP/1.1\r\nHost: a\r\nContent-Length: {size}\r\n\r\n");
        let refused = exchange(at, &(head + &"x".repeat(size))).await;
        assert!(refused.starts_with("HTTP/1.1 413"), "{refused}");
        assert!(refused.contains(TOO_LARGE), "{refused}");
    }
    for wrong in [
        "\r\n\r\n",
        "GET\r\n\r\n",
        "\u{16}\u{3}\u{1}",
        "GET / HTTP/9.9\r\n\r\n",
    ] {
        let answer = exchange(at, wrong).await;
        assert!(
            answer.is_empty() || answer.starts_with("HTTP/1.1 400"),
            "{wrong:?}: {answer}"
        );
    }
}

#[tokio::test]
async fn the_allowed_networks_apply_before_tls_and_to_open_connections() {
    let only = |network: &str| vec![network.parse().unwrap()];
    let allow = watch::Sender::new(only("127.0.0.0/8"));
    let options = ListenerOptions {
        secure: failing_tls(),
        plain: only("127.0.0.1"),
        allow: Some(allow.subscribe()),
        connections: ConnectionCounts::default(),
    };
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let at = listener.local_addr().unwrap();
    Handle::current().spawn(serve(
        listener,
        options,
        Site::new(MockAgent::new()),
        Handle::current(),
    ));
    let connect = async || {
        let mut stream = TcpStream::connect(at).await.unwrap();
        stream
            .write_all(b"GET /none HTTP/1.1\r\nHost: a\r\n\r\n")
            .await
            .unwrap();
        stream.read_u8().await.unwrap();
        stream
    };
    let streams = [connect().await, connect().await];
    for (mut stream, (network, is_served)) in streams
        .into_iter()
        .zip([("127.0.0.1", true), ("10.0.0.0/8", false)])
    {
        allow.send_replace(only(network));
        stream.write_all(get("/none", "").as_bytes()).await.ok();
        assert_eq!(rest(&mut stream).await.contains("HTTP/1.1 404"), is_served);
    }
    assert_eq!(exchange(at, &get("/none", "")).await, "");
}

#[tokio::test]
async fn silent_connections_give_way_to_users() {
    use futures_util::FutureExt as _;
    let counts = ConnectionCounts::default();
    let take = |host: usize| counts.take(IpAddr::from([10, 0, 0, host as u8]));
    let is_evicted = |permit: &Permit| permit.evicted.notified().now_or_never().is_some();
    let flood: Vec<_> = (0..CONNECTIONS_MAX.1)
        .map(|n| take(n % 16).unwrap())
        .collect();

    // The oldest connection presents a session.
    let agent = MockAgent::new();
    let site = Site::new(agent.clone());
    let way = Ingress::Port {
        from: flood[0].share,
        open: false,
        anonymous: false,
        tls: true,
    };
    let link = site.link(agent.visitor("alice", Access::Admin)).unwrap();
    let request = Request::get(link).body(Bytes::new()).unwrap();
    let entered = site.handle(request, way.clone()).await;
    let request = Request::get("/")
        .header("cookie", entered.headers()["set-cookie"].clone())
        .extension(flood[0].clone());
    let page = site.handle(request.body(Bytes::new()).unwrap(), way).await;
    assert_eq!(page.status(), StatusCode::OK);

    let in_handshake = take(200).unwrap();
    assert!(is_evicted(&flood[1]));
    let more: Vec<_> = (0..2 * CONNECTIONS_MAX.1).map(|n| take(n % 16)).collect();
    assert!(!is_evicted(&flood[0]) && !is_evicted(&in_handshake));
    assert!(more.iter().all(Option::is_some));
}
