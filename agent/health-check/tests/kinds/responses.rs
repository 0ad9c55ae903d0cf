//! Compares the `http` check with HAProxy on unusual responses, and the PROXY headers of checks.

use super::peers::Peer;
use super::{LOCALHOST, WITHIN, closed, found, found_on};
use ha_core::model::SendProxy;
use ha_core::model::check::{CheckKind, CheckResult, CheckStatus, ConnectOptions, HttpCheck};
use ha_health_check::CheckContext;
use std::fmt::Write as _;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

const FIRST_LINE: &str = "HTTP/1.1 200 OK\r\n";
const LAST_LINES: &str = "Content-Length: 5\r\n\r\nhello";

/// Responses, and whether HAProxy 2.6 passes them without and with `expect string hello`. `^`
/// stands for [`FIRST_LINE`], `$` for [`LAST_LINES`] and `~` for the header of a chunked body.
#[rustfmt::skip]
const RESPONSES: &[(&str, bool, bool)] = &[
    ("^$", true, true),
    ("HTTP/1.1  200 OK\r\n$", true, true),
    ("HTTP/1.1 200  OK\r\n$", true, true),
    ("HTTP/1.1\t200\tOK\r\n$", true, true),
    ("HTTP/1.1 200\r\n$", true, true),
    ("HTTP/1.1 0200 OK\r\n$", true, true),
    ("HTTP/1.1 200 é\x01\r\n$", true, true),
    ("HTTP/1.0 200 OK\nContent-Length: 5\n\nhello", true, true),
    ("\r\n\n^$", true, true),
    ("HTTP/1.2 200 OK\r\n$", true, true),
    ("HTTP/2.0 200 OK\r\n$", true, true),
    ("HTTP/0.9 200 OK\r\n$", true, true),
    ("RTSP/1.0 200 OK\r\n$", true, true),
    (" ^$", false, false),
    ("http/1.1 200 OK\r\n$", false, false),
    ("HTTP/2 200 OK\r\n$", false, false),
    ("HTTP/1.10 200 OK\r\n$", false, false),
    ("ICY 200 OK\r\n$", false, false),
    ("HTTP/1.1 200OK\r\n$", false, false),
    ("HTTP/1.1 200.1 OK\r\n$", false, false),
    ("HTTP/1.1 200 OK\r$", false, false),
    ("hello", false, false),
    ("^A: b\r\n c\r\n$", true, true),
    ("^A:\r\n\tc\r\n$", true, true),
    ("^A:\r\n$", true, true),
    ("^A: \x01\x7f\0é\r\n$", true, true),
    ("^ A: b\r\n$", false, false),
    ("^A : b\r\n$", false, false),
    ("^junk\r\n$", false, false),
    ("^: b\r\n$", false, false),
    ("^A(1): b\r\n$", false, false),
    ("^A: b\rc\r\n$", false, false),
    ("^A: b\r\n", false, false),
    ("^Content-Length: 5\r\n$", true, true),
    ("^Content-Length: 6\r\n$", false, false),
    ("^Content-Length: 5, 5\r\n\r\nhello", true, true),
    ("^Content-Length:\r\n 005 \r\n\r\nhello", true, true),
    ("^Content-Length: +5\r\n\r\nhello", false, false),
    ("^Content-Length:\r\n\r\nhello", false, false),
    ("^Content-Length: 9\r\n\r\nhello", true, true),
    ("^Content-Length: 2\r\n\r\nhello", true, false),
    ("^\r\nhello", true, true),
    ("HTTP/1.1 204 Empty\r\n$", true, false),
    ("^~2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n", true, true),
    ("^~2\nhe\n3\nllo\n0\n\n", true, true),
    ("^~2 ;x=y\r\nhe\r\n3 \r\nllo\r\n0\r\n\r\n", true, true),
    ("^~5\r\nhello\r\n", true, true),
    ("^~2\r\nhe\r\n0\r\nA: hello\r\n\r\n", true, false),
    ("^Content-Length: 2\r\n~5\r\nhello\r\n0\r\n\r\n", true, true),
    ("HTTP/1.0 200 OK\r\n~2\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n", true, true),
];

/// Answers each request with `template` and closes, in pieces of `piece` bytes.
async fn server(template: &str, piece: usize) -> u16 {
    let response = template
        .replace('^', FIRST_LINE)
        .replace('$', LAST_LINES)
        .replace('~', "Transfer-Encoding: chunked\r\n\r\n");
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.set_nodelay(true);
            let _ = stream.read(&mut [0; 1024]).await;
            for piece in response.as_bytes().chunks(piece) {
                let _ = stream.write_all(piece).await;
                tokio::task::yield_now().await;
            }
        }
    });
    port
}

async fn passes(port: u16) -> (bool, bool) {
    let check = async |expect: Option<&str>| {
        let kind = CheckKind::Http(HttpCheck {
            expect: expect.map(str::to_owned),
            ..HttpCheck::default()
        });
        found(&kind, port, WITHIN).await.passed()
    };
    (check(None).await, check(Some("hello")).await)
}

#[tokio::test]
async fn unusual_responses_pass_or_fail_as_in_haproxy() {
    // HAProxy fails these two, but the check has always passed them.
    let more = [
        ("HTTP/1.1 100 Continue\r\n\r\n^$", true, true),
        ("^Transfer-Encoding: identity\r\n$", true, true),
    ];
    let mut wrong = Vec::new();
    for (response, plain, with_expect) in RESPONSES.iter().chain(&more) {
        for piece in [1, 1024] {
            if passes(server(response, piece).await).await != (*plain, *with_expect) {
                wrong.push((response, piece));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[tokio::test]
#[ignore = "needs haproxy: use tests/run"]
async fn the_installed_haproxy_agrees_with_the_table() {
    let mut config = String::new();
    let mut expected = Vec::new();
    for (n, (response, plain, with_expect)) in RESPONSES.iter().enumerate() {
        let port = server(response, 1024).await;
        for (name, rule, passes) in [
            ("a", "", plain),
            ("b", "http-check expect string hello", with_expect),
        ] {
            let server = format!("server s 127.0.0.1:{port} check inter 10s");
            writeln!(
                config,
                "backend {name}{n}\n option httpchk GET /\n {rule}\n {server}"
            )
            .unwrap();
            expected.push((response, *passes));
        }
    }
    // The port is chosen last, because one of the servers could otherwise take it.
    let (dir, admin) = (tempfile::tempdir().unwrap(), closed());
    let global = format!("global\n stats socket ipv4@127.0.0.1:{admin}\n max-spread-checks 100\n");
    let file = dir.path().join("haproxy.cfg");
    std::fs::write(&file, global + &config).unwrap();
    let Some(_haproxy) = Peer::start("haproxy", &["-db", "-f", &file.display().to_string()]) else {
        return;
    };
    let results = async || {
        let (mut stream, mut csv) = (
            TcpStream::connect((LOCALHOST, admin)).await.ok()?,
            String::new(),
        );
        stream.write_all(b"show stat -1 4 -1\n").await.ok()?;
        stream.read_to_string(&mut csv).await.ok()?;
        let mut rows = csv.lines().filter(|row| !row.is_empty());
        let column = rows.next()?.split(',').position(|c| c == "check_status")?;
        let status = |row: &str| Some(row.split(',').nth(column)?.strip_prefix('L')? == "7OK");
        rows.map(status).collect::<Option<Vec<bool>>>()
    };
    for _ in 0..600 {
        if let Some(results) = results().await {
            let seen: Vec<_> = expected.iter().map(|(r, _)| *r).zip(results).collect();
            assert_eq!(seen, expected);
            return;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    panic!("HAProxy did not check every server");
}

/// The bytes are those of HAProxy 2.6 with `check-send-proxy`.
#[tokio::test]
async fn a_part_sends_its_own_proxy_header_to_its_own_address() {
    for version in [SendProxy::V1, SendProxy::V2] {
        let listener = TcpListener::bind("127.0.0.2:0").await.unwrap();
        let at = listener.local_addr().unwrap();
        let options = ConnectOptions {
            addr: Some(at.ip()),
            send_proxy: Some(version),
            ..ConnectOptions::default()
        };
        let tcp = CheckKind::Tcp {
            port: Some(at.port()),
            close: ha_core::model::check::CheckClose::Fin,
        };
        let all = CheckKind::All(vec![CheckKind::Connect(options.into(), tcp.into())]);
        assert!(found(&all, closed(), WITHIN).await.passed());
        let ((mut stream, from), mut header) = (listener.accept().await.unwrap(), Vec::new());
        stream.read_to_end(&mut header).await.unwrap();
        let (source, ports) = (from.ip(), (from.port(), at.port()));
        let expected = match version {
            SendProxy::V1 => format!("PROXY TCP4 {source} 127.0.0.2 {} {}\r\n", ports.0, ports.1),
            _ => "\r\n\r\n\0\r\nQUIT\n\x20\0\0\0".to_owned(),
        };
        assert_eq!(header, expected.as_bytes());
    }
}

#[tokio::test]
async fn an_agent_line_may_be_long_and_end_with_a_carriage_return() {
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let line = format!("{} 50%\r", "x".repeat(300));
        stream.write_all(line.as_bytes()).await.unwrap();
        let _ = stream.read(&mut [0]).await;
    });
    let result = found(&CheckKind::Agent { port }, port, WITHIN).await;
    assert!(result.text.ends_with(" 50%"), "{result}");
}

#[tokio::test]
async fn a_check_sends_the_value_of_its_secret() {
    let listener = TcpListener::bind((LOCALHOST, 0)).await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = [0; 1024];
            let _ = stream.read(&mut request).await;
            if request.starts_with(b"GET /?key=right HTTP/1.1") {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await;
            }
        }
    });
    let kind = CheckKind::Http(HttpCheck {
        path: "/?key={secret}".to_owned(),
        secret: Some("k".to_owned()),
        ..HttpCheck::default()
    });
    for (value, status) in [
        (Ok("right"), "L7OK"),
        (Ok("wrong"), "L7RSP"),
        (Ok("right HTTP/1.1"), "SOCKERR"),
        (Err("not set"), "SOCKERR"),
    ] {
        let context = CheckContext::default();
        let failure = |why| CheckResult::of(CheckStatus::SockErr).with_text(why);
        let read = move |_: &str| value.map(str::to_owned).map_err(failure);
        context.read_secrets_with(Box::new(read));
        let result = found_on(&kind, port, WITHIN, context).await;
        assert_eq!(result.status.word(), status, "{value:?}");
    }
}
