//! The time limits of a delivery attempt.

use crate::outcome::DeliveryError;
use ha_os::source_ports;
use std::time::Duration;
use tokio::net::TcpStream;

/// The longest time that [`crate::send`] takes. An email with OAuth is the worst case.
pub const SEND_MAX: Duration = {
    let t = Timeouts::DEFAULT;
    let phases = t.request.as_secs() + t.session.as_secs() + t.smtp_data.as_secs();
    Duration::from_secs(phases + t.close.as_secs())
};

#[derive(Clone, Copy, Debug)]
pub struct Timeouts {
    /// For an HTTP request, a transfer to a syslog server, or the connection to a mail server.
    pub request: Duration,
    /// For each SMTP reply before the message data. Giving up then cannot cause a duplicate.
    pub smtp_reply: Duration,
    /// For the reply to the message data. The server usually delivers the message even if the
    /// client gives up, so RFC 5321, section 4.5.3.2.6, asks for 10 minutes.
    pub smtp_data: Duration,
    /// For all SMTP commands before the message data, or all PagerDuty requests of a message.
    pub session: Duration,
    /// For the receiver to close the connection. The message counts as delivered afterwards.
    pub close: Duration,
}

impl Timeouts {
    pub const DEFAULT: Timeouts = Timeouts {
        request: Duration::from_secs(15),
        smtp_reply: Duration::from_secs(60),
        smtp_data: Duration::from_secs(600),
        session: Duration::from_secs(300),
        close: Duration::from_secs(1),
    };
}

/// Opens a connection to a receiver.
pub(crate) async fn connect_within(
    timeout: Duration,
    (host, port): (&str, u16),
) -> Result<TcpStream, DeliveryError> {
    let cause = match within(timeout, source_ports::connect((host, port))).await {
        Ok(Ok(stream)) => return Ok(stream),
        Ok(Err(error)) => DeliveryError::temporary(error.to_string()),
        Err(silence) => silence,
    };
    Err(cause.context("cannot connect, so check the name, the port and the firewall"))
}

/// Fails with a temporary error if `work` takes longer than `timeout`.
pub(crate) async fn within<T>(
    timeout: Duration,
    work: impl Future<Output = T>,
) -> Result<T, DeliveryError> {
    let done = tokio::time::timeout(timeout, work).await;
    done.map_err(|_| DeliveryError::no_response(timeout))
}
