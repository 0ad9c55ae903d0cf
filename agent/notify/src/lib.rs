//! Tells people what happened. Who is told what and when, `ha_core::notify` decides; this carries one message.
//!
//! ```text
//!   Message --tell--> mail (SMTP), webhook (HTTP, signed), syslog (RFC 5424 over udp, tcp, tls)
//! ```
//!
//! It is told when the receiver has said so: a mail server by its answer to the last line, a web server by a status
//! of 200 to 299, a syslog server by closing a connection that it has read to its end. By udp nobody says anything.

#![forbid(unsafe_code)]

mod limited;
mod mail;
mod message;
mod redact;
mod syslog;
mod tls;
mod webhook;
mod zone;

pub use limited::SAID_MAX;
pub use mail::is_address;
pub use message::{Line, Message};
pub use webhook::{ANSWER_MAX, SECRET, is_url};
pub use zone::{is_zone, minute_of_day};

use ha_core::model::Receiver;
use std::net::IpAddr;

/// The maximum length of an error message, in characters.
const ERROR_MAX: usize = 400;
/// The number of characters of an error that are searched for the secret. The rest is dropped.
const SEARCHED_MAX: usize = 2 * ANSWER_MAX;

/// What a receiver wants to know beside the message.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    /// The address of this node, by which it names itself to mail servers.
    pub address: IpAddr,
    /// A password, or a key that signs.
    pub secret: Option<&'a str>,
}

/// Sends the message. The caller limits the time.
///
/// # Errors
/// One line for the operator, with the secret redacted. The message may have arrived anyway if
/// only the reply was lost.
pub async fn tell(message: &Message, to: &Receiver, sender: Sender<'_>) -> Result<(), String> {
    let sent = send(message, to, sender).await;
    sent.map_err(|error| sanitize(&error, to, sender.secret))
}

/// Makes an error safe for logs, status and the web UI. The errors of all channels pass here.
fn sanitize(error: &str, to: &Receiver, secret: Option<&str>) -> String {
    let mut text: String = error.chars().take(SEARCHED_MAX).collect();
    if let Some(secret) = secret {
        let host = match to {
            Receiver::Mail { mailer: at, .. } | Receiver::Syslog { at, .. } => {
                host_and_port(at).ok().map(|(host, _)| host.to_owned())
            }
            Receiver::Webhook { url } => webhook::public_host(url),
            Receiver::Action { .. } => None,
        };
        text = redact::redact(&text, secret, &host.unwrap_or_default());
    }
    let words = text.split(|c: char| c.is_whitespace() || c.is_control());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join(" ").chars().take(ERROR_MAX).collect()
}

async fn send(message: &Message, to: &Receiver, sender: Sender<'_>) -> Result<(), String> {
    match to {
        Receiver::Mail {
            to,
            from,
            mailer,
            user,
        } => mail::tell(message, (from, to), mailer, user.as_deref(), sender).await,
        Receiver::Webhook { url } => webhook::tell(message, url, sender.secret).await,
        Receiver::Syslog { over, at } => syslog::tell(message, *over, at).await,
        Receiver::Action { name } => Err(format!("action {name} is run by the agent itself")),
    }
}

/// An error with its causes, each once.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let said = error.to_string();
        if !text.contains(&said) {
            text = format!("{text}: {said}");
        }
        cause = error.source();
    }
    text
}

/// A host and its port, as they stand in the configuration: `mail.example.org:587`, `[fd00::5]:25`.
fn host_and_port(at: &str) -> Result<(&str, u16), String> {
    let parts = at.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| format!("{at} is no HOST:PORT"))?;
    Ok((host.trim_matches(['[', ']']), port))
}
