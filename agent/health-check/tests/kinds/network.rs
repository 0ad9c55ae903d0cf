//! Tests of the network checks against mock servers.

use super::{LOCALHOST, WITHIN, closed, found};
use ha_core::model::check::{
    CheckClose, CheckKind, CheckStatus, ExchangeStep, HttpCheck, HttpsCheck,
};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, UdpSocket};

/// How a server treats each connection.
#[derive(Clone, Copy)]
enum Behaviour {
    /// Sends this at once and keeps reading.
    Says(&'static str),
    /// Reads once, then sends this.
    Answers(&'static str),
    /// Sends this at one byte a second.
    Slowly(&'static str),
    /// Accepts and sends nothing.
    Silent,
    HangsUp,
}

async fn server(behaviour: Behaviour) -> u16 {
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut received = [0; 1024];
                match behaviour {
                    Behaviour::Says(text) => stream.write_all(text.as_bytes()).await.ok(),
                    Behaviour::Answers(text) => {
                        if stream.read(&mut received).await.is_err() {
                            return;
                        }
                        stream.write_all(text.as_bytes()).await.ok()
                    }
                    Behaviour::Slowly(text) => {
                        for byte in text.bytes() {
                            if stream.write_all(&[byte]).await.is_err() {
                                return;
                            }
                            tokio::time::sleep(Duration::from_secs(1)).await;
                        }
                        None
                    }
                    Behaviour::Silent => None,
                    Behaviour::HangsUp => return,
                };
                // Wait for the client to close.
                while stream.read(&mut received).await.is_ok_and(|n| n > 0) {}
            });
        }
    });
    port
}

fn exchange(send: &str, expect: &str) -> CheckKind {
    CheckKind::Exchange {
        port: None,
        steps: vec![step(send, expect)],
    }
}

fn step(send: &str, expect: &str) -> ExchangeStep {
    ExchangeStep {
        send: send.as_bytes().to_vec(),
        expect: Some(expect.to_owned()),
        within: 64,
    }
}

const IMAGE_NOW: &str = "000000011SERVER_PING000000008END_MARK000000013CLOSE_SESSION";
/// The start of a TLS record of 122 bytes with a ServerHello.
const HELLO: &str = "\u{16}\u{3}\u{3}\0\u{7a}\u{2}\0\0\u{76}";
const SHORT: Duration = Duration::from_millis(400);

/// The runtime has one thread, so the server's reset arrives before the check sees its connection.
#[tokio::test]
async fn a_tcp_check_passes_however_soon_the_server_resets() {
    let listener = std::net::TcpListener::bind((LOCALHOST, 0)).unwrap();
    let port = listener.local_addr().unwrap().port();
    let tcp = CheckKind::Tcp {
        port: None,
        close: CheckClose::Fin,
    };
    for sends_fin in [false, true] {
        let reset = async {
            let (stream, _) = listener.accept().unwrap();
            if sends_fin {
                stream.shutdown(std::net::Shutdown::Write).unwrap();
            }
            let socket = socket2::SockRef::from(&stream);
            socket.set_linger(Some(Duration::ZERO)).unwrap();
        };
        let (result, ()) = tokio::join!(biased; found(&tcp, port, WITHIN), reset);
        assert_eq!(result.status, CheckStatus::L4Ok, "{result}");
    }
}

#[tokio::test]
async fn each_kind_detects_healthy_faulty_slow_and_silent_servers() {
    use Behaviour::{Answers, HangsUp, Says, Silent, Slowly};
    use CheckStatus::{L4Con, L4Ok, L6Rsp, L6Tout, L7Ok, L7Rsp, L7Sts, L7Tout};
    let tcp = CheckKind::Tcp {
        port: None,
        close: CheckClose::Fin,
    };
    let http = |expect: Option<&str>| {
        CheckKind::Http(HttpCheck {
            expect: expect.map(str::to_owned),
            ..HttpCheck::default()
        })
    };
    let tls = CheckKind::Tls {
        port: None,
        sni: None,
        days: 14,
    };
    let https = CheckKind::Http(HttpCheck {
        tls: Some(HttpsCheck::default()),
        ..HttpCheck::default()
    });
    let hello = CheckKind::TlsHello {
        port: None,
        sni: None,
    };
    let agent = CheckKind::Agent { port: 1 };
    let ok = "HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nhello";
    let broken = "HTTP/1.1 503 Busy\r\nContent-Length: 0\r\n\r\n";
    let ping = exchange(IMAGE_NOW, "SUCCESS");
    let two = CheckKind::Exchange {
        port: None,
        steps: vec![step("", "^220"), step("QUIT\r\n", "221")],
    };
    for (kind, behaviour, within, expected, text) in [
        (&tcp, Silent, WITHIN, L4Ok, ""),
        (&tcp, HangsUp, WITHIN, L4Ok, ""),
        (&ping, Answers("000000007SUCCESS"), WITHIN, L7Ok, ""),
        (&ping, Answers("000000007FAILURE"), SHORT, L7Tout, ""),
        (&ping, HangsUp, WITHIN, L7Rsp, ""),
        (&ping, Silent, SHORT, L7Tout, ""),
        (&ping, Slowly("SUCCESS"), SHORT, L7Tout, ""),
        (
            &exchange("x", "SUCCESS"),
            Answers("0123456789012345678901234567890123456789012345678901234567890123SUCCESS"),
            WITHIN,
            L7Rsp,
            "and more",
        ),
        (
            &exchange("", "^220 "),
            Says("220 mail ESMTP\r\n"),
            WITHIN,
            L7Ok,
            "",
        ),
        (&two, Says("220 a\r\n221 b\r\n"), SHORT, L7Tout, ""),
        (&http(None), Answers(ok), WITHIN, L7Ok, ""),
        (&http(Some("hel+o")), Answers(ok), WITHIN, L7Ok, ""),
        (
            &http(Some("bye")),
            Answers(ok),
            WITHIN,
            L7Rsp,
            "does not match",
        ),
        (
            &http(None),
            Answers(broken),
            WITHIN,
            L7Sts,
            "expected status 200-399",
        ),
        (
            &http(None),
            Answers("220 mail\r\n"),
            WITHIN,
            L7Rsp,
            "no valid HTTP response",
        ),
        (&http(None), Slowly(ok), SHORT, L7Tout, ""),
        (&http(None), Silent, SHORT, L7Tout, ""),
        (&http(None), HangsUp, WITHIN, L7Rsp, ""),
        (&tls, Says("220 mail\r\n"), WITHIN, L6Rsp, ""),
        (&tls, Silent, SHORT, L6Tout, ""),
        (&hello, Says("220 mail\r\n"), WITHIN, L6Rsp, "not TLS"),
        (&hello, HangsUp, WITHIN, L6Rsp, ""),
        (&hello, Silent, SHORT, L6Tout, ""),
        (&agent, Says("75% drain\nup"), WITHIN, L7Ok, "75% drain"),
        (&agent, Silent, SHORT, L7Tout, ""),
        // The start of a handshake, and of a line that would report the server as up.
        (&tls, Slowly(HELLO), SHORT, L6Tout, ""),
        (&https, Slowly(HELLO), SHORT, L6Tout, ""),
        (&agent, Slowly("up\n"), SHORT, L7Tout, ""),
    ] {
        let port = server(behaviour).await;
        let kind = match kind {
            CheckKind::Agent { .. } => &CheckKind::Agent { port },
            kind => kind,
        };
        let found = found(kind, port, within).await;
        assert_eq!(found.status, expected, "{kind}: {found}");
        assert!(found.text.contains(text), "{kind}: {found}");
    }
    for kind in [&tcp, &ping, &http(None), &tls] {
        let found = found(kind, closed(), WITHIN).await;
        assert_eq!(found.status, L4Con, "{kind}: {found}");
    }
}

/// ImageNow receives exactly the configured bytes.
#[tokio::test]
async fn an_exchange_sends_exactly_the_configured_bytes() {
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let received = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut received = vec![0; IMAGE_NOW.len()];
        stream.read_exact(&mut received).await.unwrap();
        stream.write_all(b"000000007SUCCESS").await.unwrap();
        let more = stream.read_to_end(&mut received).await;
        (received, more.is_err())
    });
    let found = found(&exchange(IMAGE_NOW, "SUCCESS"), port, WITHIN).await;
    assert!(found.passed(), "{found}");
    let (received, reset) = received.await.unwrap();
    assert_eq!(received, IMAGE_NOW.as_bytes());
    assert!(reset, "a check leaves no half-closed connection behind");
}

#[tokio::test]
async fn udp_detects_replies_and_closed_ports() {
    let socket = UdpSocket::bind((LOCALHOST, 0)).await.unwrap();
    let port = socket.local_addr().unwrap().port();
    tokio::spawn(async move {
        let mut received = [0; 100];
        while let Ok((n, from)) = socket.recv_from(&mut received).await {
            if &received[..n] == b"ping" {
                socket.send_to(b"pong", from).await.unwrap();
            }
        }
    });
    let udp = |send: &str, expect: Option<&str>| CheckKind::Udp {
        port: None,
        send: send.into(),
        expect: expect.map(str::to_owned),
    };
    use CheckStatus::{L4Con, L4Ok, L7Ok, L7Rsp, L7Tout};
    for (kind, port, within, expected) in [
        (udp("ping", Some("^pong$")), port, WITHIN, L7Ok),
        (udp("ping", Some("other")), port, WITHIN, L7Rsp),
        (udp("hush", Some("pong")), port, SHORT, L7Tout),
        (udp("hush", None), port, SHORT, L4Ok),
        (udp("ping", None), port, WITHIN, L4Ok),
        (udp("ping", Some("pong")), closed(), WITHIN, L4Con),
        (udp("ping", None), closed(), WITHIN, L4Con),
    ] {
        let found = found(&kind, port, within).await;
        assert_eq!(found.status, expected, "{found}");
    }
}

#[tokio::test]
async fn all_names_the_part_that_fails_and_any_passes_with_one() {
    let healthy = server(Behaviour::Silent).await;
    let tcp = |port| CheckKind::Tcp {
        port: Some(port),
        close: CheckClose::Rst,
    };
    let dead = closed();
    let all = CheckKind::All(vec![tcp(healthy), tcp(dead)]);
    let result = found(&all, healthy, WITHIN).await;
    let words = "connection refused or host unreachable";
    assert_eq!(result.to_string(), format!("L4CON: tcp {dead}: {words}"));
    let any = CheckKind::Any(vec![tcp(dead), tcp(healthy)]);
    assert!(found(&any, healthy, WITHIN).await.passed());
    let nested = CheckKind::All(vec![tcp(healthy), any]);
    assert!(found(&nested, healthy, WITHIN).await.passed());
    let neither = CheckKind::Any(vec![tcp(dead), CheckKind::Always { up: false }]);
    let result = found(&neither, healthy, WITHIN).await;
    let text = format!("L4CON: tcp {dead}, always down: {words}");
    assert_eq!(result.to_string(), text);
}

#[tokio::test]
async fn an_http_check_accepts_folded_headers() {
    let response = "HTTP/1.1 200 OK\r\nServer: old\r\n device\r\nContent-Length: 0\r\n\r\n";
    let port = server(Behaviour::Answers(response)).await;
    let result = found(&CheckKind::Http(HttpCheck::default()), port, WITHIN).await;
    assert_eq!(result.status, CheckStatus::L7Ok, "{result}");
}

#[tokio::test]
async fn a_tcp_check_reaches_the_application_only_with_fin() {
    for close in [CheckClose::Rst, CheckClose::Fin] {
        let listener = std::net::TcpListener::bind((LOCALHOST, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let port = listener.local_addr().unwrap().port();
        let kind = CheckKind::Tcp { port: None, close };
        // A stalled probe completes its handshake, because the kernel sends the delayed ACK.
        let mut stalled = 0;
        for _ in 0..20 {
            let start = tokio::time::Instant::now();
            assert!(found(&kind, port, WITHIN).await.passed());
            stalled += usize::from(start.elapsed() >= Duration::from_millis(40));
        }
        let accepted = listener.incoming().map_while(Result::ok).count();
        let expected = match close {
            CheckClose::Fin => 20..=20,
            _ => 0..=stalled,
        };
        assert!(expected.contains(&accepted), "{close:?}: {accepted}");
    }
}
