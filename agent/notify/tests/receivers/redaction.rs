//! Receivers that repeat the secret in their refusal.

use crate::http_mock::{HttpMock, response};
use crate::smtp_mock::SmtpMock;
use crate::{channel, deliver, server_down};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ha_core::model::Destination;
use std::time::Duration;

const SECRET: &str = "T0k/Zq8+w&Xv4=Lm9/pR2s";

/// Returns the error for a mail server that answers the command `at` with `text`.
async fn mail_error(secret: &str, at: &'static str, text: &str) -> String {
    let reply = format!("554 {text}");
    let script = move |line: &str| line.starts_with(at).then(|| reply.clone());
    let server = SmtpMock::start(Duration::ZERO, script).await;
    let channel = server.channel("ha@example.org", &["ops@example.org"]);
    let sent = deliver(&server_down(), &channel, Some(secret)).await;
    sent.unwrap_err().text
}

async fn webhook_error(url: String, secret: &str) -> String {
    let channel = channel(Destination::Webhook { url });
    let sent = deliver(&server_down(), &channel, Some(secret)).await;
    sent.unwrap_err().text
}

#[tokio::test]
async fn a_mail_error_keeps_the_reason_without_the_login() {
    let plain_login = STANDARD.encode(format!("\0ha@example.org\0{SECRET}"));
    for (secret, echo) in [
        (SECRET, SECRET),
        (SECRET, &SECRET[..9]),
        (SECRET, &SECRET[7..]),
        (SECRET, &STANDARD.encode(SECRET)),
        (SECRET, &plain_login),
        (SECRET, &plain_login[..30]),
        ("x7q", "x7q"),
        ("Grüße 1😀", "Grüße 1😀"),
    ] {
        for at in ["LOGIN", "RCPT"] {
            let error = mail_error(secret, at, &format!("no route ({echo}) here")).await;
            let reason = "554 no route ([redacted]) here";
            assert!(error.ends_with(reason), "{echo}: {error}");
        }
    }
}

#[tokio::test]
async fn truncation_leaves_no_part_of_the_secret() {
    for padding in (270..420).step_by(3) {
        let text = format!("{}{SECRET}{}", ".".repeat(padding), ".".repeat(200));
        let error = mail_error(SECRET, "EHLO", &text).await;
        assert!(!error.contains("T0") && error.len() <= 400, "{error}");
    }
}

/// A gap in the well-known host name would reveal that part of the password.
#[tokio::test]
async fn a_host_that_resembles_the_secret_is_shown() {
    let error = mail_error("127.0.0.Winter", "EHLO", "try later").await;
    assert!(
        error.starts_with("mail server 127.0.0.1:") && error.ends_with("try later"),
        "{error}"
    );
}

#[tokio::test]
async fn a_webhook_error_has_neither_the_body_nor_a_secret_host() {
    let server = HttpMock::start(None, |request| response("404 Not Found", &request.line)).await;
    let address = server.url.strip_prefix("http://").unwrap();
    let status = "the webhook returned 404 Not Found";
    let error = webhook_error(format!("{}/{{secret}}", server.url), SECRET).await;
    assert_eq!(error, format!("{address}: {status}"));
    let error = webhook_error("http://{secret}".into(), &format!("{address}/hook")).await;
    assert_eq!(error, format!("webhook: {status}"));
}
