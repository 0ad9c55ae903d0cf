//! STARTTLS (RFC 3207) with a certificate verifier that the SMTP library cannot be given.

use crate::limited::{LimitedStream, SMTP_READ_MAX};
use crate::outcome::DeliveryError;
use crate::tls::{self, Trust};
use ha_os::source_ports;
use lettre::transport::smtp::client::AsyncTokioStream;
use lettre::transport::smtp::extension::ClientId;
use std::io;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// The library expects a greeting, which a server does not repeat after STARTTLS.
const GREETING: &[u8] = b"220 ready\r\n";

/// Returns an encrypted stream on which a session can begin.
pub(super) async fn connect(
    (host, port): (&str, u16),
    hello: &ClientId,
    trust: &Trust,
) -> Result<Box<dyn AsyncTokioStream>, DeliveryError> {
    let failed = |e: io::Error| DeliveryError::temporary(e.to_string());
    let mut stream = source_ports::connect((host, port)).await.map_err(failed)?;
    let peer = stream.peer_addr().map_err(failed)?;
    negotiate(&mut stream, hello).await.map_err(failed)?;
    let (read, write) = tokio::io::split(tls::handshake_on_thread(stream, host, trust).await?);
    let stream = tokio::io::join(GREETING.chain(read), write);
    Ok(Box::new(LimitedStream::new(stream, peer)))
}

/// Plain text that follows the last reply is dropped with the buffer.
async fn negotiate(stream: &mut TcpStream, hello: &ClientId) -> io::Result<()> {
    let (read, mut write) = stream.split();
    let mut lines = BufReader::new(read.take(SMTP_READ_MAX as u64)).lines();
    for command in ["", &format!("EHLO {hello}\r\n"), "STARTTLS\r\n"] {
        write.write_all(command.as_bytes()).await?;
        loop {
            let line = lines
                .next_line()
                .await?
                .ok_or(io::ErrorKind::UnexpectedEof)?;
            match line.as_bytes() {
                [b'2', _, _, b'-', ..] => {}
                [b'2', ..] => break,
                _ => return Err(io::Error::other(format!("cannot start TLS: {line}"))),
            }
        }
    }
    Ok(())
}
