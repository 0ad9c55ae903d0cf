//! The `tcp` check: tests whether the server accepts a connection.

use crate::platform::sockets;
use crate::progress::{ProbeProgress, with_timeout};
use crate::shortage::failure;
use ha_core::model::check::{CheckClose, CheckResult, CheckStatus, Probe};
use ha_os::source_ports;
use std::io;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};

pub(crate) async fn probe(asked: &Probe, close: CheckClose) -> CheckResult {
    with_timeout(asked, &ProbeProgress::default(), async {
        let stream = connect_with(asked, |socket| {
            if close == CheckClose::Rst {
                sockets::delay_handshake(socket);
            }
        })
        .await?;
        if close == CheckClose::Rst {
            reset_on_close(&stream);
        }
        Ok(CheckResult::connected())
    })
    .await
}

/// Connects to the server, and sends a PROXY header if one is configured.
pub(crate) async fn connect(asked: &Probe) -> Result<TcpStream, CheckResult> {
    connect_with(asked, |_| {}).await
}

async fn connect_with(
    asked: &Probe,
    prepare: impl Fn(&TcpSocket),
) -> Result<TcpStream, CheckResult> {
    let to = asked.to();
    let failed = |e: io::Error| match e.kind() {
        io::ErrorKind::TimedOut => CheckResult::timed_out(),
        io::ErrorKind::ConnectionRefused => CheckResult::refused(),
        _ if sockets::lacks_port_towards(to, &e) => CheckResult::of(CheckStatus::NoSocket)
            .with_text("the checking node has no source port left"),
        _ => failure(CheckStatus::L4Con, &e),
    };
    let open = move || source_ports::tcp_socket(to).inspect(&prepare);
    let connected = source_ports::connect_with(to, open)
        .await
        .map_err(|e| failure(CheckStatus::SockErr, &e))?;
    let mut stream = connected.map_err(failed)?;
    let greeting = asked.greeting(stream.local_addr().map_err(failed)?);
    if !greeting.is_empty() {
        stream.write_all(&greeting).await.map_err(failed)?;
    }
    Ok(stream)
}

/// Makes the close send a reset, so that the server frees the connection at once.
pub(crate) fn reset_on_close(stream: &TcpStream) {
    // This fails only if the connection is already gone.
    let _ = socket2::SockRef::from(stream).set_linger(Some(Duration::ZERO));
}
