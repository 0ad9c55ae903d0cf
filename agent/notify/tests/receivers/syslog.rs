//! Syslog over UDP (RFC 5426), TCP (RFC 6587) and TLS (RFC 5425).

use crate::{Daemon, Stream, TRUSTED, channel, deliver, listen, message};
use ha_core::model::{Destination, SyslogFraming, Transport};
use std::time::Duration;
use tokio::io::AsyncReadExt as _;
use tokio::net::UdpSocket;

const HEADER: &str = "<28>1 2027-01-15T08:00:00.000Z node-1 ha-agent - health";

/// Splits a stream with octet counting.
fn frames(mut stream: &str) -> Vec<&str> {
    let mut frames = Vec::new();
    while let Some((length, rest)) = stream.split_once(' ') {
        let (frame, rest) = rest.split_at(length.parse().unwrap());
        frames.push(frame);
        stream = rest;
    }
    frames
}

#[tokio::test]
async fn a_server_that_keeps_the_connection_open_gets_one_copy() {
    let mut notification = message(&["Zürich is DOWN", "no quorum\nfor 12 s", "wrapped"]);
    notification.lines[1].event = 0;
    notification.lines[2].event = 2_147_483_648;
    let test = async |over| {
        let (listener, at) = listen().await;
        let channel = channel(Destination::Syslog { over, at });
        let read = async {
            let (stream, _) = listener.accept().await.unwrap();
            let mut stream: Box<dyn Stream> = match over {
                Transport::Tls => Box::new(TRUSTED.accept(stream).await.unwrap()),
                _ => Box::new(stream),
            };
            let mut all = String::new();
            stream.read_to_string(&mut all).await.unwrap();
            (all, stream)
        };
        let (sent, (all, _open)) = tokio::join!(deliver(&notification, &channel, None), read);
        sent.unwrap();
        let expected = [
            format!("{HEADER} [meta sequenceId=\"40\"] \u{feff}Zürich is DOWN"),
            format!("{HEADER} - no quorum\\u{{a}}for 12 s"),
            format!("{HEADER} [meta sequenceId=\"1\"] wrapped"),
        ];
        assert_eq!(frames(&all), expected);
    };
    tokio::join!(test(Transport::Tcp), test(Transport::Tls));
}

#[tokio::test]
async fn a_line_that_exceeds_a_datagram_is_truncated() {
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let channel = channel(Destination::Syslog {
        over: Transport::Udp,
        at: socket.local_addr().unwrap().to_string(),
    });
    let notification = message(&[&"ü".repeat(40_000), "short"]);
    deliver(&notification, &channel, None).await.unwrap();
    let mut buffer = vec![0; 1 << 16];
    for end in ["üü", "] short"] {
        let length = socket.recv(&mut buffer).await.unwrap();
        let line = std::str::from_utf8(&buffer[..length]).unwrap();
        assert!(line.starts_with(HEADER) && line.ends_with(end));
    }
}

async fn wait_for_lines(path: &str, count: usize) -> String {
    for _ in 0..1500 {
        let text = std::fs::read_to_string(path).unwrap_or_default();
        if text.lines().count() >= count {
            return text;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    panic!("{path} has fewer than {count} lines");
}

/// Like Logstash, this rsyslog splits the stream only at line feeds.
#[tokio::test]
#[ignore = "needs rsyslogd: use tests/run"]
async fn rsyslog_without_octet_counting_reads_line_framing() {
    let dir = format!(
        "{}/rsyslog-{}",
        env!("CARGO_TARGET_TMPDIR"),
        std::process::id()
    );
    let _ = std::fs::remove_dir_all(&dir);
    std::fs::create_dir(&dir).unwrap();
    let [config, port, log] = ["config", "port", "log"].map(|name| format!("{dir}/{name}"));
    let text = format!(
        r#"module(load="imtcp")
input(type="imtcp" address="127.0.0.1" port="0" listenPortFileName="{port}" supportOctetCountedFraming="off")
template(name="t" type="string" string="%hostname% %msg%\n")
if $app-name == "ha-agent" then action(type="omfile" file="{log}" template="t")
"#
    );
    std::fs::write(&config, text).unwrap();
    let Some(_running) = Daemon::start("rsyslogd", &["-n", "-iNONE", "-f", &config]) else {
        return;
    };
    let at = format!("127.0.0.1:{}", wait_for_lines(&port, 1).await.trim());
    let mut channel = channel(Destination::Syslog {
        over: Transport::Tcp,
        at,
    });
    channel.options.framing = SyslogFraming::Line;
    let notification = message(&["no quorum\nfor 12 s", "second"]);
    // rsyslog writes its port just before it listens.
    for _ in 0..300 {
        if deliver(&notification, &channel, None).await.is_ok() {
            break;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(
        wait_for_lines(&log, 2).await,
        "node-1 no quorum\\u{a}for 12 s\nnode-1 second\n"
    );
}
