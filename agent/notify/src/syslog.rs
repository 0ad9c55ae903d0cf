//! Sends one RFC 5424 line per event over UDP (RFC 5426), TCP (RFC 6587) or TLS (RFC 5425).
//!
//! Syslog has no acknowledgements. Over TCP and TLS, each notification therefore uses its own
//! connection, and a reset causes a retry because the server may have discarded data. The server
//! need not close the connection (RFC 6587, section 3.5).

use crate::message::{Message, MessageEvent};
use crate::outcome::DeliveryError;
use crate::timeouts::{Timeouts, connect_within, within};
use crate::{host_and_port, tls};
use ha_core::base::text::printable;
use ha_core::model::{SyslogFraming, Transport};
use ha_os::source_ports;
use std::fmt::Write as _;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;

/// The facility for audit log lines. Everything else uses `daemon`.
const AUDIT: u8 = 13;
const DAEMON: u8 = 3;
/// The largest `sequenceId` that RFC 5424 allows.
const SEQUENCE_MAX: u64 = 2_147_483_647;
/// The maximum number of bytes read and discarded. A syslog server sends nothing.
const REPLY_MAX: u64 = crate::RESPONSE_MAX as u64;
/// The largest UDP payload in bytes. A longer line could never be sent.
const DATAGRAM_MAX: usize = 65_507;

pub(crate) async fn send(
    message: &Message,
    over: Transport,
    framing: SyslogFraming,
    at: &str,
    timeouts: Timeouts,
) -> Result<(), DeliveryError> {
    let sent = transfer(message, over, framing, host_and_port(at)?, timeouts).await;
    sent.map_err(|error| error.context(format_args!("syslog server {at}")))
}

async fn transfer(
    message: &Message,
    over: Transport,
    framing: SyslogFraming,
    (host, port): (&str, u16),
    timeouts: Timeouts,
) -> Result<(), DeliveryError> {
    let lines = message.lines.iter().map(|l| line(message, l));
    if over == Transport::Udp {
        let sent = within(timeouts.request, send_udp(lines, host, port)).await?;
        return sent.map_err(failed);
    }
    let mut all = String::new();
    for line in lines {
        let _ = match framing {
            SyslogFraming::OctetCounting => write!(all, "{} {line}", line.len()),
            // Both the text and the JSON escape their own line feeds.
            SyslogFraming::Line => writeln!(all, "{line}"),
        };
    }
    let mut stream = connect_within(timeouts.request, (host, port)).await?;
    if over == Transport::Tls {
        let mut stream = tls::connect(stream, host, timeouts.request).await?;
        write_and_close(&mut stream, &all, timeouts).await?;
        return check_reset(stream.get_ref().0).map_err(failed);
    }
    write_and_close(&mut stream, &all, timeouts).await?;
    check_reset(&stream).map_err(failed)
}

fn failed(error: std::io::Error) -> DeliveryError {
    DeliveryError::temporary(error.to_string())
}

/// Checks for a reset. If the server closed before the data arrived, reads succeed and only the
/// socket reports the error.
fn check_reset(stream: &TcpStream) -> std::io::Result<()> {
    stream.take_error()?.map_or(Ok(()), Err)
}

async fn send_udp(
    lines: impl Iterator<Item = String>,
    host: &str,
    port: u16,
) -> std::io::Result<()> {
    let mut found = tokio::net::lookup_host((host, port)).await?;
    let to = found.next();
    let to =
        to.ok_or_else(|| std::io::Error::other("the host name does not resolve to an address"))?;
    let socket = source_ports::async_udp_socket(to)?;
    socket.connect(to).await?;
    for line in lines {
        let end = line.floor_char_boundary(DATAGRAM_MAX);
        socket.send(&line.as_bytes()[..end]).await?;
    }
    Ok(())
}

/// Writes the data, shuts down the write side and waits briefly for the server to close.
async fn write_and_close(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    all: &str,
    timeouts: Timeouts,
) -> Result<(), DeliveryError> {
    let write = async {
        stream.write_all(all.as_bytes()).await?;
        stream.shutdown().await
    };
    within(timeouts.request, write).await?.map_err(failed)?;
    let (mut reply, mut sink) = (stream.take(REPLY_MAX), tokio::io::sink());
    match within(timeouts.close, tokio::io::copy(&mut reply, &mut sink)).await {
        // Many servers close without a TLS `close_notify`.
        Ok(Err(e)) if e.kind() != std::io::ErrorKind::UnexpectedEof => Err(failed(e)),
        Ok(Ok(REPLY_MAX..)) => Err(DeliveryError::temporary(
            "the server sent unexpected data: check that this is a syslog port",
        )),
        _ => Ok(()),
    }
}

fn line(message: &Message, line: &MessageEvent) -> String {
    // Audit log lines are JSON and have their own sequence numbers.
    let (facility, number) = match &line.audit_line {
        Some((n, _)) => (AUDIT, *n),
        None => (DAEMON, line.event),
    };
    let text = match &line.audit_line {
        Some((_, json)) => json.into(),
        None => printable(&line.text),
    };
    // Section 6.4: UTF-8 starts with a byte order mark. ASCII needs none.
    let mark = if text.is_ascii() { "" } else { "\u{feff}" };
    let priority = facility * 8 + line.severity.number();
    // Section 7.3.1: the sequence starts at 1. Tests and alerts without quorum have no number.
    let data = match number.checked_sub(1) {
        Some(n) => format!("[meta sequenceId=\"{}\"]", n % SEQUENCE_MAX + 1),
        None => "-".to_owned(),
    };
    format!(
        "<{priority}>1 {} {} ha-agent - {} {data} {mark}{text}",
        line.at,
        header_field(&message.node, 255),
        header_field(&line.kind, 32),
    )
}

/// Formats a header field: printable ASCII without spaces, or `-` if empty.
fn header_field(text: &str, max: usize) -> String {
    let printable = |c: char| if c.is_ascii_graphic() { c } else { '_' };
    let field: String = text.chars().take(max).map(printable).collect();
    if field.is_empty() {
        "-".to_owned()
    } else {
        field
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::tests::message;
    use tokio::net::TcpListener;

    /// The result must not depend on how fast the test's server runs.
    const PATIENT: Timeouts = Timeouts {
        close: std::time::Duration::from_secs(30),
        ..Timeouts::DEFAULT
    };
    const FIRST: &str = "<28>1 2027-01-15T08:00:00.000Z node-1 ha-agent - health [meta sequenceId=\"40\"] server b/s is DOWN: L4CON";

    #[test]
    fn a_line_follows_rfc_5424() {
        let mut notification =
            message(&["server b/s is DOWN: L4CON", "backend b has no server left"]);
        assert_eq!(line(&notification, &notification.lines[0]), FIRST);
        assert!(line(&notification, &notification.lines[1]).starts_with("<26>1 "));
        notification.lines[0].audit_line = Some((7, "{}".into()));
        let audit = line(&notification, &notification.lines[0]);
        assert!(audit.starts_with("<108>1 ") && audit.ends_with("sequenceId=\"7\"] {}"));
        assert_eq!(header_field("a b\u{e4}", 2), "a_");
        assert_eq!(header_field("", 9), "-");
    }

    #[tokio::test]
    async fn delivery_fails_if_the_server_closes_without_reading() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = listener.local_addr().unwrap().to_string();
        let notification = message(&["server b/s is DOWN: L4CON", "x"]);
        let sending = send(
            &notification,
            Transport::Tcp,
            SyslogFraming::default(),
            &at,
            PATIENT,
        );
        let reading = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut all = String::new();
            stream.read_to_string(&mut all).await.unwrap();
            all
        };
        let (sent, read) = tokio::join!(sending, reading);
        sent.unwrap();
        assert!(
            read.starts_with(&format!("{} {FIRST}", FIRST.len())),
            "{read}"
        );
        // The server closes with unread data, or before any data arrives.
        for waits in [true, false] {
            let resetting = async {
                let (stream, _) = listener.accept().await.unwrap();
                let mut some = [0];
                while waits && stream.peek(&mut some).await.unwrap() == 0 {}
            };
            let (sent, ()) = tokio::join!(
                send(
                    &notification,
                    Transport::Tcp,
                    SyslogFraming::default(),
                    &at,
                    PATIENT
                ),
                resetting
            );
            assert!(sent.is_err(), "{waits}");
        }
    }
}
