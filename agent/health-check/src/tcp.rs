//! The `tcp` check: tests whether the server accepts a connection.

use crate::progress::{ProbeProgress, with_timeout};
use ha_core::model::check::{CheckClose, CheckResult, CheckStatus, Probe};
use std::io;
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};

pub(crate) async fn probe(asked: &Probe, close: CheckClose) -> CheckResult {
    with_timeout(asked.within, &ProbeProgress::default(), async {
        let stream = connect(asked).await?;
        if close == CheckClose::Rst {
            reset_on_close(&stream);
        }
        Ok(CheckResult::connected())
    })
    .await
}

/// Connects to the server, and sends a PROXY header if one is configured.
pub(crate) async fn connect(asked: &Probe) -> Result<TcpStream, CheckResult> {
    let to = asked.to();
    let socket = if to.is_ipv4() {
        TcpSocket::new_v4()
    } else {
        TcpSocket::new_v6()
    };
    let socket =
        socket.map_err(|e| CheckResult::of(CheckStatus::SockErr).with_text(&e.to_string()))?;
    let failed = |e: io::Error| match e.kind() {
        io::ErrorKind::TimedOut => CheckResult::timed_out(),
        io::ErrorKind::ConnectionRefused => CheckResult::refused(),
        _ => CheckResult::refused().with_text(&e.to_string()),
    };
    let mut stream = socket.connect(to).await.map_err(failed)?;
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
