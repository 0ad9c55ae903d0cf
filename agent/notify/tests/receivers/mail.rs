//! Email: recipients, timeouts, replies and MIME.

use crate::smtp_mock::SmtpMock;
use crate::{deliver, deliver_within, listen, message, server_down};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ha_notify::FailureKind::{LoginRefused, Permanent, Temporary, TooLarge};
use ha_notify::Timeouts;
use std::time::Duration;

const FROM: &str = "ha@example.org";

#[tokio::test]
async fn refused_recipients_are_reported_and_the_others_get_the_mail() {
    let server = SmtpMock::replying(&[
        ("RCPT TO:<gone@", "550 5.1.1 User unknown"),
        ("RCPT TO:<full@", "452 4.2.2 Mailbox full"),
    ])
    .await;
    let to = [
        "gone@example.org",
        "Ops <ops@example.org>",
        "full@example.org",
        "jörg@example.org",
        "b@example.org",
    ];
    let delivered = deliver(&server_down(), &server.channel(FROM, &to), None).await;
    let delivered = delivered.unwrap();
    let refused = delivered.refused.iter();
    let refused: Vec<_> = refused.map(|r| (&*r.recipient, r.is_permanent)).collect();
    assert_eq!(refused, [(to[3], true), (to[0], true), (to[2], false)]);
    assert_eq!(delivered.refused[1].reply, "550 5.1.1 User unknown");
    assert!(delivered.warning().unwrap().contains("gone@example.org"));
    let mails = server.mails();
    assert_eq!(mails.len(), 1);
    assert_eq!(mails[0].to, ["ops@example.org", "b@example.org"]);
}

#[tokio::test]
async fn replies_are_classified() {
    for (command, reply, kind) in [
        ("LOGIN", "535 5.7.8 Bad credentials", LoginRefused),
        ("LOGIN", "454 4.7.0 Try later", Temporary),
        ("MAIL", "530 5.7.0 Authentication required", LoginRefused),
        ("MAIL", "553 5.7.1 Not your address", Permanent),
        ("MAIL", "451 4.3.0 Local error", Temporary),
        ("RCPT", "550 5.1.1 User unknown", Permanent),
        ("RCPT", "450 4.2.0 Greylisted", Temporary),
        ("RCPT", "552 5.5.3 Too many recipients", Temporary),
        ("RCPT", "421 4.3.2 Shutting down", Temporary),
        ("DATA", "554 5.5.1 No valid recipients", Permanent),
        (".", "552 5.3.4 Message too big", TooLarge),
        (".", "554 5.7.1 Spam", Permanent),
        (".", "451 4.3.0 Queue full", Temporary),
    ] {
        let server = SmtpMock::replying(&[(command, reply)]).await;
        let channel = server.channel(FROM, &["ops@example.org"]);
        let error = deliver(&server_down(), &channel, Some("Xq7zzK")).await;
        let error = error.unwrap_err();
        assert_eq!(error.kind, kind, "{error}");
        assert_eq!(error.retry_after.is_some(), reply.starts_with("454"));
        let start = format!("mail server {}: ", server.address);
        assert!(
            error.text.starts_with(&start) && error.text.ends_with(reply),
            "{error}"
        );
        assert!(server.mails().is_empty());
    }
}

#[tokio::test]
async fn the_reply_to_the_final_dot_has_the_longest_timeout() {
    assert!(Timeouts::DEFAULT.smtp_data >= Duration::from_secs(600));
    let delay = Timeouts::DEFAULT.session + Duration::from_secs(60);
    let server = SmtpMock::start(delay, |_| None).await;
    let channel = server.channel(FROM, &["ops@example.org"]);
    let notification = server_down();
    let skip_the_delay = async {
        while server.mails().is_empty() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        // The clock runs again afterwards, because a paused one would not wait for the socket.
        tokio::time::pause();
        tokio::time::advance(delay).await;
        tokio::time::resume();
        std::future::pending().await
    };
    let sent = tokio::select! {
        sent = deliver(&notification, &channel, None) => sent,
        never = skip_the_delay => never,
    };
    assert_eq!(sent.unwrap().warning(), None);
    assert_eq!(server.mails().len(), 1);
}

#[tokio::test]
async fn a_server_without_a_greeting_times_out() {
    let mut server = SmtpMock::replying(&[]).await;
    let (_silent, address) = listen().await;
    server.address = address;
    let timeouts = Timeouts {
        smtp_reply: Duration::from_millis(50),
        ..Timeouts::DEFAULT
    };
    let channel = server.channel(FROM, &["ops@example.org"]);
    let error = deliver_within(&server_down(), &channel, None, timeouts).await;
    let error = error.unwrap_err();
    assert_eq!(error.kind, Temporary);
    assert!(error.text.ends_with("no response within 50ms"), "{error}");
}

#[tokio::test]
async fn a_password_is_not_sent_without_tls() {
    let server = SmtpMock::replying(&[("EHLO", "250-mock\r\n250 AUTH PLAIN")]).await;
    let channel = server.channel(FROM, &["ops@example.org"]);
    let error = deliver(&server_down(), &channel, Some("Xq7zzK")).await;
    assert!(error.unwrap_err().text.contains("STARTTLS is not offered"));
}

#[tokio::test]
async fn a_relay_that_requires_tls_and_fails_to_start_it_is_retried() {
    let server = SmtpMock::replying(&[
        ("STARTTLS", "454 4.7.0 TLS not available"),
        ("MAIL", "530 5.7.0 Must issue a STARTTLS command first"),
    ])
    .await;
    let channel = server.channel(FROM, &["ops@example.org"]);
    let error = deliver(&server_down(), &channel, None).await.unwrap_err();
    assert_eq!(error.kind, Temporary, "{error}");
    assert!(error.text.contains("STARTTLS failed (454"), "{error}");
}

/// Unfolds a header and decodes its encoded words (RFC 2047).
fn header(data: &str, name: &str) -> String {
    let head = data.split_once("\r\n\r\n").unwrap().0.replace("\r\n ", " ");
    let start = format!("{name}: ");
    let value = head.lines().find_map(|line| line.strip_prefix(&start));
    let value = value.unwrap_or_default().replace("?= =?", "?==?");
    let mut parts = value.split("=?utf-8?b?");
    let mut text = parts.next().unwrap().to_owned();
    for part in parts {
        let (word, rest) = part.split_once("?=").unwrap();
        text += &String::from_utf8(STANDARD.decode(word).unwrap()).unwrap();
        text += rest;
    }
    text
}

/// Decodes a quoted-printable body (RFC 2045).
fn body(data: &str) -> String {
    assert_eq!(
        header(data, "Content-Transfer-Encoding"),
        "quoted-printable"
    );
    let encoded = data.split_once("\r\n\r\n").unwrap().1.replace("=\r\n", "");
    let mut parts = encoded.split('=');
    let mut bytes = parts.next().unwrap().as_bytes().to_vec();
    for part in parts {
        bytes.push(u8::from_str_radix(&part[..2], 16).unwrap());
        bytes.extend(part[2..].bytes());
    }
    String::from_utf8(bytes).unwrap()
}

#[tokio::test]
async fn names_and_text_are_encoded_as_mime() {
    let server = SmtpMock::replying(&[]).await;
    let from = "Drucker Zürich <ha@example.org>";
    let channel = server.channel(from, &["\"Ops, Night\" <ops@example.org>"]);
    let long = "x".repeat(2000);
    let notification = message(&["server 東京/s is DOWN\r\nBcc: x@example.org", &long]);
    let sent = deliver(&notification, &channel, Some("Xq7zzK")).await;
    sent.unwrap();
    let mail = &server.mails()[0];
    // The envelope and the default login have the bare address.
    assert_eq!(mail.from, "ha@example.org");
    assert_eq!(mail.to, ["ops@example.org"]);
    assert_eq!(mail.login, "\0ha@example.org\0Xq7zzK");
    let event = r"server 東京/s is DOWN\u{d}\u{a}Bcc: x@example.org";
    for (name, value) in [
        ("MIME-Version", "1.0"),
        ("Content-Type", "text/plain; charset=utf-8"),
        ("Auto-Submitted", "auto-generated"),
        ("From", from),
        ("Subject", &format!("[site] WARNING: {event} (and 1 more)")),
        ("Bcc", ""),
    ] {
        assert_eq!(header(&mail.data, name), value, "{}", mail.data);
    }
    let body = body(&mail.data);
    assert!(body.contains(event) && body.contains(&long), "{body}");
}

#[tokio::test]
async fn a_probe_tests_the_login_and_the_addresses_and_sends_nothing() {
    for (command, reply, fault) in [
        ("LOGIN", "235 2.7.0 OK", None),
        ("LOGIN", "535 5.7.8 wrong", Some(LoginRefused)),
        ("MAIL", "550 5.7.60 not this sender", Some(Permanent)),
        ("RCPT", "550 5.7.68 no Direct Send", Some(Permanent)),
        ("RCPT TO:<night", "550 5.1.1 unknown", Some(Permanent)),
        ("RCPT TO:<night", "451 4.7.1 greylisted", None),
        ("RSET", "502 5.5.1 not implemented", None),
    ] {
        let server = SmtpMock::replying(&[(command, reply)]).await;
        let channel = server.channel("ha@example.org", &["ops@example.org", "night@example.org"]);
        let sender = ha_notify::Sender {
            address: [127, 0, 0, 1].into(),
            secret: Some("S3CRET"),
            proxy_password: None,
        };
        let result = ha_notify::probe(&server_down(), &channel, sender).await;
        assert_eq!(result.err().map(|error| error.kind), fault);
        assert!(server.mails().is_empty());
    }
}

#[tokio::test]
async fn the_policies_of_microsoft_365_get_their_own_advice() {
    for (command, reply, kind, advice) in [
        (
            "LOGIN",
            "550 5.7.30 Basic authentication is not supported for Client Submission.",
            LoginRefused,
            "OAuth",
        ),
        (
            "LOGIN",
            "535 5.7.139 Authentication unsuccessful, basic authentication is disabled.",
            LoginRefused,
            "security defaults",
        ),
        (
            "MAIL",
            "530 5.7.57 Client not authenticated to send mail.",
            LoginRefused,
            "mx.microsoft",
        ),
        (
            "RCPT",
            "550 5.7.1 Service unavailable, Client host [192.0.2.1] blocked using Spamhaus.",
            Permanent,
            "check.spamhaus.org",
        ),
        ("RCPT", "550 5.7.708 Access denied", Permanent, "unblock"),
        (
            "RCPT",
            "550 5.7.64 TenantAttribution; Relay Access Denied",
            Permanent,
            "connector",
        ),
        (
            "RCPT",
            "451 4.4.62 Mail sent to the wrong Office 365 region",
            Temporary,
            "connector",
        ),
    ] {
        let server = SmtpMock::replying(&[(command, reply)]).await;
        let channel = server.channel(FROM, &["ops@example.org"]);
        let error = deliver(&server_down(), &channel, Some("Xq7zzK"))
            .await
            .unwrap_err();
        assert_eq!(error.kind, kind, "{error}");
        assert!(
            error.text.contains(advice) && error.text.ends_with(reply),
            "{error}"
        );
        assert!(!error.text.contains("check the user name"), "{error}");
    }
}

#[tokio::test]
async fn a_self_signed_certificate_gets_advice_and_no_password() {
    let authority = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    for (is_ca, advice) in [
        (rcgen::IsCa::NoCa, "is not trusted"),
        (authority, "CA:FALSE"),
    ] {
        let server = SmtpMock::replying(&[]).await;
        *server.tls.lock().unwrap() = crate::self_signed("127.0.0.1", is_ca).0;
        let channel = server.channel(FROM, &["ops@example.org"]);
        let error = deliver(&server_down(), &channel, Some("Xq7zzK"))
            .await
            .unwrap_err();
        assert!(
            error.kind == Temporary && error.text.contains(advice),
            "{error}"
        );
        assert!(server.mails().is_empty());
    }
}
