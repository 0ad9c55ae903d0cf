//! Delivers one notification by email, webhook or syslog.
//!
//! `ha_core::control::notify` decides what to send and when.
//!
//! A message counts as delivered when the receiver confirms it: a mail server by its reply to the
//! message data, and a web server by a 2xx status. Syslog has no confirmation, so only a failed or
//! reset connection counts as a failure.

#![forbid(unsafe_code)]

mod format;
mod http;
mod limited;
mod mail;
mod message;
mod oauth;
mod outcome;
mod proxy;
mod redact;
mod syslog;
mod timeouts;
mod tls;
mod webhook;

pub use http::RESPONSE_MAX;
pub use limited::SMTP_READ_MAX;
pub use mail::is_address;
pub use message::{Advice, ConditionChange, Label, Lead, Message, MessageEvent, Prominence};
pub use outcome::{Delivered, DeliveryError, FailureKind, Refusal};
pub use timeouts::{SEND_MAX, Timeouts};
pub use webhook::{SECRET, is_url};

use ha_core::base::text::is_control;
use ha_core::model::{Destination, NotifyChannel};
use std::net::IpAddr;

/// The maximum length of an error message, in characters.
const ERROR_MAX: usize = 400;

/// The sender's identity and credentials.
#[derive(Clone, Copy, Debug)]
pub struct Sender<'a> {
    /// This node's address, used in the SMTP greeting.
    pub address: IpAddr,
    /// The value of the channel's secret.
    pub secret: Option<&'a str>,
    /// The value of the channel's `proxy_secret`.
    pub proxy_password: Option<&'a str>,
}

/// Makes one attempt to send the message, which takes at most [`SEND_MAX`]. Cancelling it earlier
/// can cause duplicates.
///
/// # Errors
/// See [`FailureKind`].
pub async fn send(
    message: &Message,
    channel: &NotifyChannel,
    sender: Sender<'_>,
) -> Result<Delivered, DeliveryError> {
    send_within(message, channel, sender, Timeouts::DEFAULT).await
}

/// Like [`send`], with other timeouts.
///
/// # Errors
/// See [`FailureKind`].
pub async fn send_within(
    message: &Message,
    channel: &NotifyChannel,
    sender: Sender<'_>,
    timeouts: Timeouts,
) -> Result<Delivered, DeliveryError> {
    attempt(message, channel, sender, timeouts, true).await
}

/// Like [`send`], but an email channel only logs in and tests its addresses.
///
/// # Errors
/// See [`FailureKind`].
pub async fn probe(
    message: &Message,
    channel: &NotifyChannel,
    sender: Sender<'_>,
) -> Result<Delivered, DeliveryError> {
    attempt(message, channel, sender, Timeouts::DEFAULT, false).await
}

async fn attempt(
    message: &Message,
    channel: &NotifyChannel,
    sender: Sender<'_>,
    timeouts: Timeouts,
    sends_mail: bool,
) -> Result<Delivered, DeliveryError> {
    let options = &channel.options;
    let mut result = match &channel.to {
        Destination::Mail {
            to,
            from,
            mailer,
            user,
        } => {
            let channel = mail::MailChannel {
                from,
                to,
                mailer,
                user: user.as_deref(),
                options,
            };
            mail::send(sends_mail.then_some(message), &channel, sender, timeouts).await
        }
        Destination::Webhook { url } => {
            let proxy = proxy::HttpProxy::of(options, sender.proxy_password);
            let sent = webhook::send(message, url, options, sender.secret, proxy, timeouts).await;
            sent.map(|()| Delivered::default())
        }
        Destination::Syslog { over, at } => {
            let sent = syslog::send(message, *over, options.framing, at, timeouts).await;
            sent.map(|()| Delivered::default())
        }
        Destination::Action { name } => Err(DeliveryError::permanent(format!(
            "action {name} is not a network channel and must be run by the agent"
        ))),
    };
    outcome::edit_texts(&mut result, one_line);
    result
}

/// Makes an error fit for logs, status and the web UI. The errors of all channels pass here.
fn one_line(text: &str) -> String {
    let words = text.split(|c: char| c.is_whitespace() || is_control(c));
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    words.join(" ").chars().take(ERROR_MAX).collect()
}

/// Formats an error with its causes, without duplicates.
fn with_causes(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(error) = cause {
        let cause_text = error.to_string();
        if !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        cause = error.source();
    }
    text
}

/// Splits a configured address such as `mail.example.org:587` or `[fd00::5]:25`.
fn host_and_port(at: &str) -> Result<(&str, u16), DeliveryError> {
    let parts = at.rsplit_once(':');
    let parts = parts.and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let invalid = || DeliveryError::permanent(format!("invalid address {at}: use HOST:PORT"));
    let (host, port) = parts.ok_or_else(invalid)?;
    Ok((host.trim_matches(['[', ']']), port))
}
