//! The `udp` check: sends a datagram, and waits for a reply or an ICMP port unreachable error.

use crate::pattern::compiled;
use crate::shortage::failure;
use ha_core::model::check::{CheckResult, CheckStatus};
use ha_os::source_ports;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

/// How long to wait for an ICMP error if no reply is expected.
const ICMP_ERROR_TIMEOUT: Duration = Duration::from_millis(300);
const DATAGRAM_MAX: usize = 65_535;

pub(crate) async fn probe(
    to: SocketAddr,
    within: Duration,
    send: &[u8],
    expect: Option<&str>,
) -> CheckResult {
    let time = match expect {
        Some(_) => within,
        None => within.min(ICMP_ERROR_TIMEOUT),
    };
    match tokio::time::timeout(time, ask(to, send, expect)).await {
        Ok(Ok(found) | Err(found)) => found,
        // No ICMP error arrived, so the port counts as open.
        Err(_) if expect.is_none() => CheckResult::connected(),
        Err(_) => CheckResult::of(CheckStatus::L7Tout),
    }
}

async fn ask(
    to: SocketAddr,
    send: &[u8],
    expect: Option<&str>,
) -> Result<CheckResult, CheckResult> {
    let pattern = expect.map(compiled).transpose()?;
    let broken = |e: io::Error| match e.kind() {
        // Windows reports a closed port as a reset.
        io::ErrorKind::ConnectionRefused | io::ErrorKind::ConnectionReset => CheckResult::refused(),
        _ => failure(CheckStatus::L4Con, &e),
    };
    let ours = |e: io::Error| failure(CheckStatus::SockErr, &e);
    let socket = source_ports::async_udp_socket(to).map_err(ours)?;
    socket.connect(to).await.map_err(broken)?;
    socket.send(send).await.map_err(broken)?;
    let mut answer = vec![0; DATAGRAM_MAX];
    let length = socket.recv(&mut answer).await.map_err(broken)?;
    let answer = &answer[..length];
    match (pattern, expect) {
        (Some(pattern), Some(expect)) if !pattern.is_match(answer) => {
            let text = format!(
                "expected {expect:?}, received {:?}",
                String::from_utf8_lossy(&answer[..length.min(60)])
            );
            Err(CheckResult::of(CheckStatus::L7Rsp).with_text(&text))
        }
        (None, _) => Ok(CheckResult::connected()),
        _ => Ok(CheckResult::of(CheckStatus::L7Ok)),
    }
}
