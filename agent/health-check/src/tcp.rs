//! The `tcp` check: tests whether the server accepts a connection.

use crate::platform::sockets;
use crate::progress::{ProbeProgress, with_timeout};
use crate::shortage::failure;
use ha_core::model::check::{CheckClose, CheckResult, CheckStatus, Probe};
use ha_os::source_ports;
use std::io;
use std::io::ErrorKind::{BrokenPipe, ConnectionReset};
use std::time::Duration;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};

pub(crate) async fn probe(asked: &Probe, close: CheckClose) -> CheckResult {
    with_timeout(asked, &ProbeProgress::default(), async {
        let connected = connect_with(asked, |socket| {
            if close == CheckClose::Rst {
                sockets::delay_handshake(socket);
            }
        });
        match connected.await? {
            Ok(stream) if close == CheckClose::Rst => reset_on_close(&stream),
            Ok(_) => {}
            // A reset proves that the handshake has completed, and whether it arrives before the
            // check closes is a race. Linux reports a reset after a FIN as a broken pipe.
            Err(error) if matches!(error.kind(), ConnectionReset | BrokenPipe) => {}
            Err(error) => return Err(connect_failure(asked, &error)),
        }
        Ok(CheckResult::connected())
    })
    .await
}

/// Connects to the server, and sends a PROXY header if one is configured.
pub(crate) async fn connect(asked: &Probe) -> Result<TcpStream, CheckResult> {
    let connected = connect_with(asked, |_| {}).await?;
    connected.map_err(|error| connect_failure(asked, &error))
}

/// The outer error says that this node has no socket, and the inner one that the connect failed.
async fn connect_with(
    asked: &Probe,
    prepare: impl Fn(&TcpSocket),
) -> Result<io::Result<TcpStream>, CheckResult> {
    let to = asked.to();
    let open = move || source_ports::tcp_socket(to).inspect(&prepare);
    let connected = source_ports::connect_with(to, open)
        .await
        .map_err(|e| failure(CheckStatus::SockErr, &e))?;
    Ok(match connected {
        Ok(stream) => greet(asked, stream).await,
        Err(error) => Err(error),
    })
}

async fn greet(asked: &Probe, mut stream: TcpStream) -> io::Result<TcpStream> {
    let greeting = asked.greeting(stream.local_addr()?);
    stream.write_all(&greeting).await?;
    Ok(stream)
}

fn connect_failure(asked: &Probe, error: &io::Error) -> CheckResult {
    match error.kind() {
        io::ErrorKind::TimedOut => CheckResult::timed_out(),
        io::ErrorKind::ConnectionRefused => CheckResult::refused(),
        _ if sockets::lacks_port_towards(asked.to(), error) => {
            CheckResult::of(CheckStatus::NoSocket)
                .with_text("the checking node has no source port left")
        }
        _ => failure(CheckStatus::L4Con, error),
    }
}

/// Makes the close send a reset, so that the server frees the connection at once.
pub(crate) fn reset_on_close(stream: &TcpStream) {
    // This fails only if the connection is already gone.
    let _ = socket2::SockRef::from(stream).set_linger(Some(Duration::ZERO));
}
